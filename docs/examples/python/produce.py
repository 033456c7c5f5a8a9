"""Sends each line of its input, such as "ann:tea", to the topic "orders". The text before the colon is the key."""

import os
import sys

from confluent_kafka import KafkaError, Message, Producer

SERVERS = os.environ.get("BOOTSTRAP_SERVERS", "127.0.0.1:9092")


def main() -> None:
    producer = Producer({
        "bootstrap.servers": SERVERS,
        # The client retries by itself. With this setting, a retry neither repeats nor reorders records.
        "enable.idempotence": True,
        # This puts a key into the same partition as Java's client and Highwater's own do.
        "partitioner": "murmur2_random",
    })
    failures = 0

    def report(error: KafkaError | None, record: Message) -> None:
        nonlocal failures
        if error is not None:
            failures += 1
            print(f"the order of {record.key()!r} failed: {error.str()}", file=sys.stderr)

    try:
        for line in sys.stdin:
            customer, _, item = line.rstrip("\n").partition(":")
            # produce() only puts the record into a buffer, and fails if that is full. So wait if the broker is behind.
            while len(producer) >= 1000:
                producer.poll(0.1)
            producer.produce("orders", key=customer, value=item, on_delivery=report)
            # This calls report() for the records whose outcome is known.
            producer.poll(0)
    finally:
        # Without this, the records in the buffer would be lost when the program ends.
        producer.flush()
    if failures:
        sys.exit(f"orders without an acknowledgement: {failures}")
    print("all orders are stored")


if __name__ == "__main__":
    main()
