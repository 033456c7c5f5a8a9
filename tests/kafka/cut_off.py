"""What CutOff.java does, with librdkafka. The arguments, the input and the output are the same."""

import sys
import threading
import time

from confluent_kafka import (  # type: ignore[import-not-found]
    Consumer,
    KafkaException,
    Producer,
    TopicPartition,
)

TOPIC, SERVERS, DEADLINE = sys.argv[1], sys.argv[2], 50
sent: list[str] = []


class Member:
    def __init__(self, protocol: str) -> None:
        self.protocol = protocol
        self.found: set[bytes] = set()
        settings = {"group.id": f"{TOPIC}-{protocol}", "group.protocol": protocol}
        self.consumer = Consumer(settings | {"bootstrap.servers": SERVERS, "auto.offset.reset": "earliest"})
        self.consumer.subscribe([TOPIC])

    def poll(self) -> None:
        for message in self.consumer.consume(1000, 0.02):
            if message.error() is None:
                self.found.add(message.value())
            elif message.error().fatal():
                raise KafkaException(message.error())

    def finishes(self) -> bool:
        """Whether it has read every record, and has committed that."""
        if len(self.found) < len(sent):
            return False
        try:
            (committed,) = self.consumer.commit(offsets=[TopicPartition(TOPIC, 0, len(sent))], asynchronous=False)
            error = committed.error
        except KafkaException as failure:
            error = failure
        if error is not None:
            print(f"the {self.protocol} consumer repeats a commit: {error}", file=sys.stderr)
        return error is None


def on_delivery(error: object, _: object) -> None:
    assert error is None, error


def send(value: str) -> None:
    sent.append(value)
    producer.produce(TOPIC, value, partition=0, on_delivery=on_delivery)


def poll() -> None:
    producer.poll(0)
    for member in members:
        member.poll()


def deliver(value: str) -> None:
    """Sends a record, and waits until both consumers have finished with it and with all before it."""
    end = time.monotonic() + DEADLINE
    send(value)
    while len(producer) > 0:
        assert time.monotonic() < end, f"the producer has no acknowledgement of record {value}"
        poll()
    for member in members:
        while not member.finishes():
            read = f"{len(member.found)} of {len(sent)}"
            assert time.monotonic() < end, f"the {member.protocol} consumer has not committed, and has read {read}"
            poll()


producer = Producer({"bootstrap.servers": SERVERS, "enable.idempotence": True})
members = [Member("classic"), Member("consumer")]
deliver("0")
print("working", flush=True)

reader = threading.Thread(target=sys.stdin.read, daemon=True)
reader.start()
while reader.is_alive():
    send(str(len(sent)))
    poll()
    time.sleep(0.02)
deliver("last")
for one in members:
    one.consumer.close()
