"""A small client of Kafka's protocol. Unlike a real one it can ask one particular broker, and it hides no answer."""

import socket
import struct
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple, TypeVar

T = TypeVar("T")
U = TypeVar("U")

# The key and the version of each request. These versions have no tagged fields.
PRODUCE, FETCH, LIST_OFFSETS, METADATA, OFFSET_COMMIT, OFFSET_FETCH = (0, 3), (1, 5), (2, 1), (3, 1), (8, 2), (9, 2)
FIND_COORDINATOR, INIT_PRODUCER_ID, ADD_PARTITIONS, END_TRANSACTION, ALTER_CONFIGS = (10, 1), (22, 0), (24, 0), (26, 0), (33, 0)
GROUP, TRANSACTION = 0, 1
# The coordinator does not know the producer, its epoch or its transaction.
FINAL_CODES = (47, 48, 49, 90)
# Kafka's OFFSET_NOT_AVAILABLE.
UNSTABLE = 78
ANSWER_SECONDS = 20


class Partition(NamedTuple):
    topic: str
    number: int

    def __str__(self) -> str:
        return f"{self.topic}/{self.number}"


# Each of these internal topics has one partition in the sweep, so its leader coordinates all groups or transactions.
OFFSETS, TRANSACTIONS = Partition("__offsets", 0), Partition("__transactions", 0)


class Refused(Exception):
    """A request has failed. It may succeed when it is repeated."""


class Rejected(Refused):
    """A request has failed, and would fail again."""


@dataclass(frozen=True)
class Fetched:
    high_watermark: int
    stable_end: int
    start: int
    # The producer and the first offset of each aborted transaction.
    aborted: list[tuple[int, int]]
    data: bytes


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def array(items: Iterable[bytes]) -> bytes:
    listed = list(items)
    return struct.pack(">i", len(listed)) + b"".join(listed)


def by_topic(fields: Mapping[Partition, bytes]) -> bytes:
    def of(topic: str) -> bytes:
        return array(struct.pack(">i", one.number) + value for one, value in fields.items() if one.topic == topic)

    return array(string(topic) + of(topic) for topic in sorted({one.topic for one in fields}))


class Answer:
    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, count: int) -> bytes:
        start, self.at = self.at, self.at + max(count, 0)
        return self.data[start : self.at]

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size), "big", signed=True)

    def string(self) -> str:
        return self.take(self.number(2)).decode()

    def array(self, item: Callable[[], T]) -> list[T]:
        return [item() for _ in range(self.number(4))]

    def by_topic(self, fields: Callable[[], T]) -> dict[Partition, T]:
        found = {}
        for _ in range(self.number(4)):
            topic = self.string()
            for _ in range(self.number(4)):
                partition = Partition(topic, self.number(4))
                found[partition] = fields()
        return found


def succeed(*codes: int) -> None:
    for code in filter(None, codes):
        raise (Rejected if code in FINAL_CODES else Refused)(f"the error code is {code}")


def connect(port: int) -> socket.socket:
    try:
        return socket.create_connection(("127.0.0.1", port), ANSWER_SECONDS)
    except OSError as error:
        raise Refused(f"port {port} does not answer: {error}") from error


def call(port: int, api: tuple[int, int], body: bytes, kept: socket.socket | None = None) -> Answer:
    """Each request has a connection of its own, unless the caller has `kept` one to this port."""
    request = struct.pack(">hhi", *api, 0) + string("sweep") + body
    try:
        with kept.dup() if kept else connect(port) as connection, connection.makefile("rb") as answers:
            connection.sendall(struct.pack(">i", len(request)) + request)
            (size,) = struct.unpack(">i", answers.read(4))
            data = answers.read(size)
    except (OSError, struct.error) as error:
        raise Refused(f"port {port} does not answer: {error}") from error
    if len(data) < size:
        raise Refused(f"port {port} has closed the connection within an answer")
    return Answer(data[4:])


def persist(attempt: Callable[[], T], seconds: float, pause: float = 0.25) -> T:
    """Repeats an attempt until it is not refused. After the deadline, the last refusal is raised."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return attempt()
        except Refused as error:
            if isinstance(error, Rejected) or time.monotonic() > deadline:
                raise
        time.sleep(pause)


def produce(port: int, batches: Mapping[Partition, bytes], transaction: str = "") -> dict[Partition, tuple[int, int]]:
    """Returns the error code and the base offset. All replicas in sync have to acknowledge."""
    head = (string(transaction) if transaction else struct.pack(">h", -1)) + struct.pack(">hi", -1, 5000)
    answer = call(port, PRODUCE, head + by_topic({one: struct.pack(">i", len(data)) + data for one, data in batches.items()}))
    return answer.by_topic(lambda: (answer.number(2), answer.number(8), answer.number(8))[:2])


def fetch(port: int, offsets: Mapping[Partition, int], size: int = 1 << 20) -> dict[Partition, tuple[int, Fetched]]:
    """Returns the error code and what a reader of committed records gets."""
    wanted = by_topic({one: struct.pack(">qqi", offset, -1, size) for one, offset in offsets.items()})
    answer = call(port, FETCH, struct.pack(">iiiib", -1, 0, 0, 32 << 20, 1) + wanted)
    answer.take(4)

    def fields() -> tuple[int, Fetched]:
        code, high_watermark, stable_end, start = (answer.number(size) for size in (2, 8, 8, 8))
        aborted = answer.array(lambda: (answer.number(8), answer.number(8)))
        return code, Fetched(high_watermark, stable_end, start, aborted, answer.take(answer.number(4)))

    return answer.by_topic(fields)


def offsets_at(port: int, times: Mapping[Partition, int]) -> dict[Partition, tuple[int, int]]:
    """Returns the error code and the first offset at or after the time."""
    answer = call(port, LIST_OFFSETS, struct.pack(">i", -1) + by_topic({one: struct.pack(">q", at) for one, at in times.items()}))
    return answer.by_topic(lambda: (answer.number(2), answer.number(8), answer.number(8))[::2])


def leaders(port: int) -> dict[Partition, int]:
    """Returns the port of the leader of each partition that has one. Internal topics are not listed."""
    answer = call(port, METADATA, struct.pack(">i", -1))
    brokers = answer.array(lambda: (answer.number(4), answer.string(), answer.number(4), answer.string()))
    ports, found = {node: port for node, _, port, _ in brokers}, {}
    answer.take(4)
    for _ in range(answer.number(4)):
        _, topic, _ = answer.number(2), answer.string(), answer.number(1)
        for _ in range(answer.number(4)):
            _, number, leader = answer.number(2), answer.number(4), answer.number(4)
            for _ in ("replicas", "replicas in sync"):
                answer.take(4 * answer.number(4))
            if leader in ports:
                found[Partition(topic, number)] = ports[leader]
    return found


def coordinator(port: int, kind: int, name: str) -> int:
    answer = call(port, FIND_COORDINATOR, string(name) + bytes([kind]))
    _, code, _, _, _, found = answer.take(4), answer.number(2), answer.string(), answer.take(4), answer.string(), answer.number(4)
    succeed(code)
    return found


def not_led_by(leader: int, partitions: list[Partition], port: int) -> list[Partition]:
    """Returns the partitions that do not have their leader at the port `leader`, as the broker at `port` sees it."""
    known = leaders(port)
    for partition, kind in ((OFFSETS, GROUP), (TRANSACTIONS, TRANSACTION)):
        if partition in partitions:
            known[partition] = coordinator(port, kind, "any")
    return [one for one in partitions if known.get(one) != leader]


def set_retentions(port: int, topic: str, values: Iterable[int]) -> None:
    """Changes a setting once for each value, and each change is an entry of the quorum's log."""
    with connect(port) as connection:
        for value in values:
            # A request may name a topic only once.
            change = b"\2" + string(topic) + array([string("retention.ms") + string(str(value))])
            answer = call(port, ALTER_CONFIGS, array([change]) + b"\0", connection)
            answer.take(8)
            succeed(answer.number(2))


class Client:
    """Finds leaders and coordinators, and repeats each request for up to `seconds`."""

    def __init__(self, ports: list[int], seconds: float) -> None:
        self.ports, self.seconds, self.turn = ports, seconds, 0

    def any_port(self) -> int:
        self.turn += 1
        return self.ports[self.turn % len(self.ports)]

    def at_leaders(
        self, questions: Mapping[Partition, T], ask: Callable[[int, dict[Partition, T]], Mapping[Partition, tuple[int, U]]]
    ) -> tuple[dict[Partition, U], dict[Partition, str]]:
        """Returns the answers, and for each partition without one the last reason."""
        answers: dict[Partition, U] = {}
        reasons = dict.fromkeys(questions, "no broker answers")

        def attempt() -> None:
            known = leaders(self.any_port())
            reasons.update({one: "it has no leader" for one in reasons if one not in known})
            for port in {known[one] for one in reasons if one in known}:
                asked = {one: questions[one] for one in reasons if known.get(one) == port}
                reasons.update(dict.fromkeys(asked, f"its leader at port {port} does not answer"))
                for one, (code, answer) in ask(port, asked).items():
                    reasons[one] = f"its leader at port {port} answers with the error code {code}"
                    if code == 0:
                        answers[one] = answer
                        del reasons[one]
            if reasons:
                raise Refused

        try:
            persist(attempt, self.seconds)
        except Refused:
            return answers, reasons
        return answers, {}

    def at_coordinator(self, kind: int, name: str, api: tuple[int, int], body: bytes, read: Callable[[Answer], T]) -> T:
        def attempt() -> T:
            return read(call(coordinator(self.any_port(), kind, name), api, string(name) + body))

        return persist(attempt, self.seconds)

    def commit_offsets(self, group: str, offsets: Mapping[Partition, int]) -> None:
        fields = by_topic({one: struct.pack(">q", offset) + string("") for one, offset in offsets.items()})
        body = struct.pack(">i", -1) + string("") + struct.pack(">q", -1) + fields
        self.at_coordinator(GROUP, group, OFFSET_COMMIT, body, succeed_for_partitions)

    def committed_offsets(self, group: str) -> dict[Partition, int]:
        def read(answer: Answer) -> dict[Partition, int]:
            found = answer.by_topic(lambda: (answer.number(8), answer.string(), answer.number(2)))
            succeed(answer.number(2), *(code for _, _, code in found.values()))
            return {one: offset for one, (offset, _, _) in found.items()}

        return self.at_coordinator(GROUP, group, OFFSET_FETCH, struct.pack(">i", -1), read)

    def new_producer(self, transaction: str = "") -> tuple[int, int]:
        """Returns the id and the epoch of the producer."""

        def read(answer: Answer) -> tuple[int, int]:
            answer.take(4)
            succeed(answer.number(2))
            return answer.number(8), answer.number(2)

        timeout = struct.pack(">i", 24 * 3600 * 1000)
        if transaction:
            return self.at_coordinator(TRANSACTION, transaction, INIT_PRODUCER_ID, timeout, read)
        return persist(lambda: read(call(self.any_port(), INIT_PRODUCER_ID, struct.pack(">h", -1) + timeout)), self.seconds)

    def begin_transaction(self, name: str, producer: tuple[int, int], partitions: Iterable[Partition]) -> None:
        def read(answer: Answer) -> None:
            answer.take(4)
            succeed_for_partitions(answer)

        body = struct.pack(">qh", *producer) + by_topic(dict.fromkeys(partitions, b""))
        self.at_coordinator(TRANSACTION, name, ADD_PARTITIONS, body, read)

    def end_transaction(self, name: str, producer: tuple[int, int], commits: bool) -> None:
        def read(answer: Answer) -> None:
            answer.take(4)
            succeed(answer.number(2))

        self.at_coordinator(TRANSACTION, name, END_TRANSACTION, struct.pack(">qh?", *producer, commits), read)


def succeed_for_partitions(answer: Answer) -> None:
    succeed(*answer.by_topic(lambda: answer.number(2)).values())
