#!/usr/bin/env bash
# kcat, as a driver of tests/external/kafka_clients/exchange.rs.
set -euo pipefail

options=(-b "$1")
if [ -n "${LOGIN:-}" ]; then
    read -r mechanism user password trust <<<"$LOGIN"
    options+=(-X security.protocol=SASL_SSL -X "ssl.ca.location=$trust")
    options+=(-X "sasl.mechanism=$mechanism" -X "sasl.username=$user" -X "sasl.password=$password")
fi
if [ "$2" = consume ]; then
    exec kcat "${options[@]}" -G "$3" -c "$4" -X auto.offset.reset=earliest -Z -f '%o %k %s %h\n' exchange
fi
for codec in "${@:4}"; do
    kcat "${options[@]}" -P -t exchange -X "compression.type=$codec" -H "codec=$codec" -K : -Z <<<"$3"
done
