"""Kafka's clients, which write and count records while a test changes the cluster."""

import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from confluent_kafka import (  # type: ignore[import-not-found]
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from namespace import DEADLINE, Namespace, wait_until

PARTITIONS = 6
PERIOD = 0.05
Settings = dict[str, Any]


def administrator(space: Namespace) -> Settings:
    """The settings of a client, from the Secrets that the brokers mount."""
    settings = {"bootstrap.servers": f"{space.service}:9092", "log_level": 0}
    secrets = space.kubectl("get", "secrets", "--output=name").split()
    if "secret/highwater" in secrets:
        trust, password = space.secret("highwater", "nodes-ca.pem"), space.secret("highwater", "admin.password").strip()
    elif "secret/highwater-admin" in secrets:
        source = ("highwater-0-tls", "ca.crt") if "secret/highwater-0-tls" in secrets else ("highwater-certificates", "nodes-ca.pem")
        trust, password = space.secret(*source), space.secret("highwater-admin", "password")
    else:
        return settings
    return settings | {"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin",
                       "sasl.password": password, "ssl.ca.pem": trust}


def read(settings: Settings, topic: str) -> list[int]:
    """All committed records."""
    consumer = Consumer(settings | {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    found: list[int] = []
    ended: set[int] = set()
    deadline = time.monotonic() + DEADLINE
    while len(ended) < PARTITIONS:
        assert time.monotonic() < deadline, f"{topic} cannot be read to its end"
        if (message := consumer.poll(1)) is None:
            continue
        if not message.error():
            found.append(int(message.value()))
        elif message.error().code() == KafkaError._PARTITION_EOF:
            ended.add(message.partition())
    consumer.close()
    return found


class Traffic:
    """Writes numbers to all partitions of `counted`. A copier moves them to `copied`, exactly once."""

    def __init__(self, space: Namespace, *, copies: bool) -> None:
        self.settings = administrator(space)
        self.sent = self.copied = 0
        # By the number of a record: the seconds until its acknowledgement.
        self.waits: dict[int, float] = {}
        self.errors: list[object] = []
        self.ends_writing, self.ends_copying = threading.Event(), threading.Event()
        self.writer = self.start(self.write)
        self.copier = self.start(self.copy) if copies else None

    def start(self, work: Callable[[], None]) -> threading.Thread:
        thread = threading.Thread(target=work, daemon=True)
        thread.start()
        return thread

    def write(self) -> None:
        producer = Producer(self.settings | {"enable.idempotence": True, "message.timeout.ms": DEADLINE * 1000})
        due = time.monotonic()
        while not self.ends_writing.is_set():
            note = partial(self.note, self.sent, time.monotonic())
            producer.produce("counted", str(self.sent), partition=self.sent % PARTITIONS, on_delivery=note)
            self.sent += 1
            due += PERIOD
            while (left := due - time.monotonic()) > 0:
                producer.poll(left)
        producer.flush(DEADLINE)

    def note(self, number: int, began: float, error: object, _: object) -> None:
        if error:
            self.errors.append(error)
        else:
            self.waits[number] = time.monotonic() - began

    def copy(self) -> None:
        consumer = Consumer(self.settings | {"group.id": "copier", "enable.auto.commit": False, "auto.offset.reset": "earliest"})
        consumer.subscribe(["counted"])
        producer = Producer(self.settings | {"transactional.id": "copier"})
        try:
            producer.init_transactions(DEADLINE)
            while not self.ends_copying.is_set():
                if messages := [one for one in consumer.consume(1000, 1) if not one.error()]:
                    producer.begin_transaction()
                    for message in messages:
                        producer.produce("copied", message.value(), partition=message.partition())
                    positions = consumer.position(consumer.assignment())
                    producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), DEADLINE)
                    producer.commit_transaction(DEADLINE)
                    self.copied += len(messages)
        except KafkaException as error:
            self.errors.append(error)
        consumer.close()

    def catch_up(self) -> None:
        """Waits until every partition has taken a new record."""
        numbers = range(self.sent + PARTITIONS)
        wait_until("all records are acknowledged", lambda: self.errors or all(number in self.waits for number in numbers))
        assert not self.errors, self.errors

    @contextmanager
    def during(self, what: str) -> Iterator[None]:
        """Measures the slowest acknowledgement."""
        self.catch_up()
        first, began = self.sent, time.time()
        yield
        end = self.sent
        self.catch_up()
        slowest, number = max((self.waits[number], number) for number in range(first, end))
        sent = time.strftime("%T", time.gmtime(began + (number - first) * PERIOD))
        print(f"\n  {what}: {end - first} records; the slowest took {slowest:.2f} s (partition {number % PARTITIONS}, {sent})", end=" ")

    def check(self) -> None:
        self.ends_writing.set()
        self.writer.join()
        if self.copier:
            wait_until("all records are copied", lambda: self.errors or self.copied >= self.sent)
            self.ends_copying.set()
            self.copier.join()
        assert not self.errors and len(self.waits) == self.sent, self.errors
        expected = Counter(range(self.sent))
        for topic in ["counted", "copied"] if self.copier else ["counted"]:
            found = Counter(read(self.settings, topic))
            assert found == expected, f"{topic}: {(expected - found).total()} records are lost, and {(found - expected).total()} too many"
        print(f"\n  all {self.sent} records are there, once each", end=" ")


@contextmanager
def counted(space: Namespace, *, copies: bool = False) -> Iterator[Traffic]:
    """Afterwards, the cluster must have every record exactly once."""
    space.highwater("topic", "create", "counted", "copied", f"--partitions={PARTITIONS}", "--replicas=3")
    traffic = Traffic(space, copies=copies)
    try:
        traffic.catch_up()
        if copies:
            wait_until("the copier works", lambda: traffic.errors or traffic.copied)
        yield traffic
        traffic.check()
    finally:
        traffic.ends_writing.set()
        traffic.ends_copying.set()
