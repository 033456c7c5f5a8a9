"""Prints the topic "orders" as a member of the group "shipping". The group handles each order at least once."""

import os
import signal
import sys
import threading

from confluent_kafka import Consumer, KafkaException, TopicPartition

SERVERS = os.environ.get("BOOTSTRAP_SERVERS", "127.0.0.1:9092")


def report(_: Consumer, partitions: list[TopicPartition]) -> None:
    print(f"assigned {[one.partition for one in partitions]}", file=sys.stderr)


def main() -> None:
    stop = threading.Event()
    signal.signal(signal.SIGINT, lambda *_: stop.set())
    signal.signal(signal.SIGTERM, lambda *_: stop.set())

    with Consumer({
        "bootstrap.servers": SERVERS,
        "group.id": "shipping",
        # This applies to partitions in which the group has committed nothing yet.
        "auto.offset.reset": "earliest",
        # By default, the client may commit a record that the program has not handled yet.
        "enable.auto.offset.store": False,
    }) as consumer:
        consumer.subscribe(["orders"], on_assign=report)
        while not stop.is_set():
            order = consumer.poll(0.5)
            if order is None:
                continue
            if order.error():
                raise KafkaException(order.error())
            customer, item = order.key() or b"", order.value() or b""
            print(f"{customer.decode()}:{item.decode()}", flush=True)
            # The client commits stored offsets every five seconds, before it gives up a partition, and when it closes.
            consumer.store_offsets(order)


if __name__ == "__main__":
    main()
