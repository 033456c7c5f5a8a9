"""Reads consecutive numbers in a rack with librdkafka, up to the record "end": `racks.py RACK SERVERS`."""

import sys

from confluent_kafka import Consumer, TopicPartition  # type: ignore[import-not-found]


def read(rack: str, servers: str) -> int:
    settings = {"bootstrap.servers": servers, "group.id": "racks", "client.rack": rack}
    consumer = Consumer(settings | {"auto.offset.reset": "error", "enable.auto.commit": False})
    consumer.assign([TopicPartition("racks", 0, 0)])
    count = 0
    while True:
        message = consumer.poll(120)
        assert message is not None, f"nothing came after {count} records"
        assert message.error() is None, message.error()
        if message.value() == b"end":
            consumer.close()
            return count
        assert int(message.value()) == count, (message.value(), count)
        count += 1


print(read(sys.argv[1], sys.argv[2]))
