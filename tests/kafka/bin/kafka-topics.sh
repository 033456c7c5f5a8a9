#!/usr/bin/env bash
# What librdkafka's tests want of Kafka's tool, with the native protocol (librdkafka.py sets HIGHWATER).
set -euo pipefail
servers=${2//:9092/:7171} verb=$3 name=$5
shift 5
words=()
while [ $# -gt 0 ]; do
    case $1 in
        --replication-factor) words+=(--replicas "$2") ;;
        --partitions) words+=(--partitions "$2") ;;
        # A batch of the default size does not fit into such a segment.
        --config) [[ $2 = segment.bytes=1048576 ]] && words+=(--config max.message.bytes=512KiB)
            [[ $2 = file.delete.delay.ms=* ]] || words+=(--config "$2") ;;
    esac
    shift 2
done
case $verb in
    --create) "$HIGHWATER" topic create "$name" "${words[@]}" --bootstrap "$servers" ;;
    --alter) "$HIGHWATER" topic add-partitions "$name" --to "${words[1]}" --bootstrap "$servers" ;;
    --delete) "$HIGHWATER" topic delete "$name" --yes --bootstrap "$servers" ;;
esac
