#!/usr/bin/env bash
# kcat, as a driver of tests/tests/kafka_clients/exchange.rs.
set -euo pipefail

if [ "$2" = consume ]; then
    exec kcat -b "$1" -G "$3" -c "$4" -X auto.offset.reset=earliest -Z -f '%o %k %s %h\n' exchange
fi
for codec in "${@:4}"; do
    kcat -b "$1" -P -t exchange -X "compression.type=$codec" -H "codec=$codec" -K : -Z <<<"$3"
done
