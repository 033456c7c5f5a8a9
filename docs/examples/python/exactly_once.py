"""Writes exactly one record to the topic "invoices" for each record of the topic "orders".

The argument is the transactional id. Give each instance its own, and the same one again after a restart.
"""

import os
import signal
import sys
import threading
import time

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)

SERVERS = os.environ.get("BOOTSTRAP_SERVERS", "127.0.0.1:9092")


def copy(orders: list[Message], consumer: Consumer, producer: Producer) -> None:
    """Commits the invoices together with the group's offsets, or else lets the consumer read the orders again."""
    starts: dict[int, TopicPartition] = {}
    ends: dict[int, TopicPartition] = {}
    for order in orders:
        partition, offset = order.partition(), order.offset()
        assert partition is not None and offset is not None
        starts.setdefault(partition, TopicPartition("orders", partition, offset))
        ends[partition] = TopicPartition("orders", partition, offset + 1)

    producer.begin_transaction()
    try:
        for order in orders:
            producer.produce("invoices", key=order.key(), value=b"invoice for " + (order.value() or b""))
        # The broker refuses the offsets if the group has gone on without this member.
        producer.send_offsets_to_transaction(list(ends.values()), consumer.consumer_group_metadata(), 60)
        # The commit fails if any invoice was not delivered.
        producer.commit_transaction()
    except KafkaException as exception:
        error = exception.args[0]
        # produce() reports _STATE if an earlier record has already made the transaction fail.
        if not error.txn_requires_abort() and error.code() != KafkaError._STATE:
            # This producer cannot go on, or the outcome is unknown. The next start continues at the right place.
            raise
        producer.abort_transaction()
        print(f"aborted, and trying again: {error.str()}", file=sys.stderr)
        # An abort does not move the consumer back. Without this, the orders would be skipped.
        for start in starts.values():
            consumer.seek(start)
        time.sleep(1)
    else:
        print(f"invoices committed: {len(orders)}", flush=True)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit("usage: exactly_once.py TRANSACTIONAL_ID")
    stop = threading.Event()
    signal.signal(signal.SIGINT, lambda *_: stop.set())
    signal.signal(signal.SIGTERM, lambda *_: stop.set())

    producer = Producer({"bootstrap.servers": SERVERS, "transactional.id": sys.argv[1], "partitioner": "murmur2_random"})
    # This ends the open transaction of the previous producer with this id, and refuses its further writes.
    producer.init_transactions()
    orders: list[Message] = []

    def forget(_: Consumer, partitions: list[TopicPartition]) -> None:
        # poll() calls this in a rebalance. The next owner of these partitions reads their uncommitted orders again.
        revoked = {one.partition for one in partitions}
        orders[:] = [order for order in orders if order.partition() not in revoked]

    with Consumer({
        "bootstrap.servers": SERVERS,
        "group.id": "billing",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        "isolation.level": "read_committed",
    }) as consumer:
        consumer.subscribe(["orders"], on_revoke=forget)
        while not stop.is_set():
            # Wait for one order, and then take those that have arrived with it.
            while len(orders) < 500 and (order := consumer.poll(0 if orders else 0.5)) is not None:
                if order.error():
                    raise KafkaException(order.error())
                orders.append(order)
            if orders:
                copy(orders, consumer, producer)
                orders.clear()


if __name__ == "__main__":
    main()
