"""Clients that write to every leader that any broker names, so that the times are those of the brokers and not of a client."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import count

import batches
import wire
from batches import Record
from brokers import kafka_port
from wire import Fetched, Partition, Refused

# The pause between two requests of a thread, and so the precision of all times.
PAUSE_SECONDS = 0.25


@dataclass(frozen=True)
class Acknowledged:
    sent: float
    at: float
    broker: int
    offset: int
    record: Record


@dataclass(frozen=True)
class Named:
    """The leaders in one broker's Metadata."""

    asked: float
    answered: float
    broker: int
    leaders: dict[Partition, int]


class Traffic:
    def __init__(self, nodes: list[int], partitions: list[Partition], record_bytes: int) -> None:
        self.nodes, self.value = nodes, b"x" * record_bytes
        self.acknowledged: dict[Partition, list[Acknowledged]] = {one: [] for one in partitions}
        self.named: list[Named] = []
        self.latest: dict[int, dict[Partition, int]] = {node: {} for node in nodes}
        self.is_over = threading.Event()

    @contextmanager
    def flowing(self) -> Iterator[None]:
        # A broker that does not answer must hold up no request to another one.
        threads = [threading.Thread(target=self.watch, args=(node,)) for node in self.nodes]
        threads += [threading.Thread(target=self.write, args=(node, one)) for node in self.nodes for one in self.acknowledged]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self.is_over.set()
            for thread in threads:
                thread.join()

    def watch(self, node: int) -> None:
        brokers = {kafka_port(one): one for one in self.nodes}
        while not self.is_over.wait(PAUSE_SECONDS):
            asked = time.monotonic()
            try:
                self.latest[node] = {one: brokers[port] for one, port in wire.leaders(kafka_port(node)).items()}
            except Refused:
                self.latest[node] = {}
            self.named.append(Named(asked, time.monotonic(), node, self.latest[node]))

    def write(self, node: int, partition: Partition) -> None:
        numbers = count()
        while not self.is_over.wait(PAUSE_SECONDS):
            if any(leaders.get(partition) == node for leaders in self.latest.values()):
                record = Record(f"{node}-{next(numbers)}".encode(), self.value, int(time.time() * 1000))
                sent = time.monotonic()
                with suppress(Refused):
                    code, offset = wire.produce(kafka_port(node), {partition: batches.encode([record])})[partition]
                    wire.succeed(code)
                    self.acknowledged[partition].append(Acknowledged(sent, time.monotonic(), node, offset, record))

    def all_written_since(self, moment: float) -> bool:
        return all(any(one.sent > moment for one in acknowledged) for acknowledged in self.acknowledged.values())

    def missing(self, partition: Partition, patience: float) -> list[int]:
        """Returns the offsets at which a reader does not find the record that was acknowledged with them."""
        client = wire.Client([kafka_port(node) for node in self.nodes], patience)
        found: dict[int, Record] = {}
        offset, last = 0, max(one.offset for one in self.acknowledged[partition])

        def fetch(port: int, offsets: dict[Partition, int]) -> dict[Partition, tuple[int, Fetched]]:
            # The high watermark of a new leader may be behind for a moment, so an empty answer does not mark the end.
            code, answer = wire.fetch(port, offsets)[partition]
            return {partition: (code or (0 if answer.data else wire.UNSTABLE), answer)}

        while offset <= last:
            answers, reasons = client.at_leaders({partition: offset}, fetch)
            if reasons:
                raise Refused(f"{partition} has acknowledged offset {last}, but cannot be read from {offset}: {reasons[partition]}")
            read = batches.decode(answers[partition].data)
            for batch in read:
                found |= batch.records
            offset = read[-1].last_offset + 1
        return [one.offset for one in self.acknowledged[partition] if found.get(one.offset) != one.record]
