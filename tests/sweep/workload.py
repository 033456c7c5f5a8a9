"""What clients do before the brokers stop, and the ledger of all that was acknowledged to them."""

import time
from collections.abc import Iterable
from dataclasses import dataclass, field

import batches
import wire
from batches import Record
from brokers import DAMAGED, Cluster
from wire import Partition, Refused

PLAIN = [Partition("plain", number) for number in range(9)]
COMPACTED = [Partition("compacted", number) for number in range(5)]
TRIMMED, JOBS, LATE, LARGE = (Partition(topic, 0) for topic in ("trimmed", "jobs", "late", "large"))
STREAMS = [*PLAIN, *COMPACTED, TRIMMED]
GROUP, QUEUE = "readers", "chores"
SMALL_SEGMENTS = ("segment.bytes=64KiB", "max.message.bytes=32KiB", "index.interval.bytes=256")
# A segment has room for 15 batches of this size.
FILLING_VALUE_BYTES = 2048
# A batch of two such values is too large for the journal, so only its segment has it.
LARGE_VALUE_BYTES = 70 << 10


@dataclass
class Producer:
    identity: tuple[int, int]
    transaction: str = ""
    sequences: dict[Partition, int] = field(default_factory=dict)


@dataclass
class Ledger:
    records: dict[Partition, dict[int, Record]] = field(default_factory=dict)
    aborted: set[tuple[Partition, int]] = field(default_factory=set)
    starts: dict[Partition, int] = field(default_factory=dict)
    offsets: dict[Partition, int] = field(default_factory=dict)
    # The last transaction of each of these producers has committed, or is open and has to be able to commit.
    committers: list[Producer] = field(default_factory=list)
    # The only batch of an idempotent producer, with its offset. It is older than the snapshots of the producers.
    repeatable: dict[Partition, tuple[bytes, int]] = field(default_factory=dict)
    waiting_jobs: list[str] = field(default_factory=list)
    topic_ids: dict[str, str] = field(default_factory=dict)
    # Each record has a later timestamp than the one before it.
    clock: int = 0


def work(cluster: Cluster, count: int, delivered: set[str]) -> None:
    """Accepts this many jobs. Those that were delivered are added to the set, even if the worker fails."""
    done = cluster.machine.root / "jobs"
    done.write_text("")
    try:
        cluster.once("queue", "work", QUEUE, "--number", count, "--", "sh", "-c", '{ cat; echo; } >>"$0"', done)
    finally:
        delivered.update(done.read_text(errors="replace").split())


class Workload:
    def __init__(self, cluster: Cluster, ledger: Ledger) -> None:
        self.cluster, self.ledger, self.client = cluster, ledger, cluster.client()
        self.producer = Producer(self.client.new_producer())

    def create(self, partitions: list[Partition], *settings: str) -> None:
        options = [word for setting in settings for word in ("--config", setting)]
        self.cluster.must("topic", "create", partitions[0].topic, "-p", len(partitions), "-r", 3, "--if-not-exists", *options)
        self.ledger.records.update({one: {} for one in partitions})
        self.cluster.lead(DAMAGED, partitions)

    def record(self, partition: Partition, size: int, is_timed: bool) -> Record:
        count = len(self.ledger.records[partition])
        self.ledger.clock = max(self.ledger.clock + 1, int(time.time() * 1000))
        # Every third key is never used again, so compaction leaves records in each segment.
        key = f"key-{count if count % 3 == 0 else count % 3}"
        value = f"{partition}:{self.ledger.clock}".ljust(size, ".")
        return Record(key.encode(), value.encode(), self.ledger.clock if is_timed else -1)

    def send(
        self, partitions: Iterable[Partition], producer: Producer | None = None, size: int = 150, is_timed: bool = True
    ) -> dict[Partition, tuple[bytes, int]]:
        """Appends a batch of two records to each partition, exactly once. Returns the batches with their offsets."""
        producer = producer or self.producer
        name = producer.transaction
        records = {one: [self.record(one, size, is_timed) for _ in range(2)] for one in partitions}
        attributes = batches.TRANSACTIONAL if name else 0
        encoded = {one: batches.encode(two, *producer.identity, producer.sequences.get(one, 0), attributes) for one, two in records.items()}
        offsets, reasons = self.client.at_leaders(encoded, lambda port, asked: wire.produce(port, asked, name))
        for one, reason in reasons.items():
            raise Refused(f"{one} takes no records: {reason}")
        for one, offset in offsets.items():
            self.ledger.records[one].update(enumerate(records[one], offset))
            producer.sequences[one] = producer.sequences.get(one, 0) + len(records[one])
        return {one: (encoded[one], offset) for one, offset in offsets.items()}

    def transact(self, commits: bool | None) -> None:
        """Writes to all streams in a transaction, which stays open if `commits` is None."""
        name = f"transaction-{self.ledger.clock}"
        producer = Producer(self.client.new_producer(name), name)
        self.client.begin_transaction(name, producer.identity, STREAMS)
        sent = self.send(STREAMS, producer)
        if commits is not None:
            self.client.end_transaction(name, producer.identity, commits)
        if commits is False:
            self.ledger.aborted.update((one, offset + index) for one, (_, offset) in sent.items() for index in range(2))
        else:
            self.ledger.committers.append(producer)

    def commit_offsets(self) -> None:
        self.ledger.offsets = {one: max(self.ledger.records[one]) + 1 for one in STREAMS}
        self.client.commit_offsets(GROUP, self.ledger.offsets)

    def add_and_do_jobs(self) -> None:
        """Adds two jobs and accepts one."""
        _, offset = self.send([JOBS], size=0)[JOBS]
        self.ledger.waiting_jobs += [self.ledger.records[JOBS][offset + index].value.decode() for index in range(2)]
        accepted: set[str] = set()
        work(self.cluster, 1, accepted)
        self.ledger.waiting_jobs.remove(accepted.pop())

    def write_everything(self) -> None:
        self.add_and_do_jobs()
        self.transact(commits=True)
        self.transact(commits=False)
        self.send(STREAMS, is_timed=False)
        self.commit_offsets()

    def fill_segment(self) -> None:
        """Writes until each stream has begun a new segment."""
        for _ in range(16):
            self.send(STREAMS, size=FILLING_VALUE_BYTES)

    def fill_indexes(self) -> None:
        """Writes enough batches for two entries of a time index."""
        for _ in range(17):
            self.send(STREAMS)

    def begin(self) -> None:
        """Creates the topics, and writes their first segments."""
        self.create(PLAIN, *SMALL_SEGMENTS)
        self.create(COMPACTED, *SMALL_SEGMENTS, "cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01")
        self.create([TRIMMED], *SMALL_SEGMENTS)
        self.create([JOBS])
        self.create([LARGE])
        self.send([LARGE])
        self.cluster.must("queue", "create", QUEUE, "--topic", JOBS.topic, "--config", "dead.letters=none", "--if-not-exists")
        # A replica that is rebuilt cannot know a producer whose records were all trimmed.
        self.ledger.repeatable = self.send([*PLAIN, *COMPACTED], Producer(self.client.new_producer()))
        self.write_everything()
        self.fill_segment()
        self.write_everything()
        self.ledger.starts[TRIMMED] = max(self.ledger.records[TRIMMED])
        self.cluster.must("topic", "trim", TRIMMED.topic, "--before", self.ledger.starts[TRIMMED])

    def end(self) -> None:
        """Makes the last writes of every kind. The brokers stop right after them."""
        self.create([LATE])
        topics = self.cluster.ask("topic", "list", "--internal")
        self.ledger.topic_ids = {topic["name"]: topic["topic_id"] for topic in topics}
        self.write_everything()
        # The kernel would do this within half a minute. So a loss of power takes only what follows, and leaves every file with content.
        self.cluster.machine.flush()
        self.transact(commits=None)
        self.commit_offsets()
        self.send([LARGE], size=LARGE_VALUE_BYTES)
        self.send([*STREAMS, LATE])
