"""Compares what a cluster serves with the ledger. It is a client, and knows nothing of how brokers recover."""

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum

import batches
import wire
from batches import Record
from brokers import Cluster
from wire import OFFSETS, TRANSACTIONS, Fetched, Partition, Refused
from workload import COMPACTED, GROUP, JOBS, QUEUE, Ledger, work

# The key and the value of the records that the checker writes.
PROBE = b"probe"
ABORT_MARKER = b"\0\0\0\0"
Fetch = Callable[[dict[Partition, int]], dict[Partition, Fetched]]


class Harm(Enum):
    """The worst comes first."""

    LOST = "lost"
    CHANGED = "changed"
    UNREADABLE = "unreadable"
    STUCK = "stuck"


@dataclass(frozen=True)
class Finding:
    harm: Harm
    partition: Partition | None
    text: str

    def __str__(self) -> str:
        return f"{self.partition}: {self.text}" if self.partition else self.text


def committed(found: list[batches.Batch], aborted: set[tuple[int, int]]) -> dict[int, Record]:
    """Leaves out markers and aborted transactions, as a consumer does."""
    records, waiting = {}, set(aborted)
    aborting: set[int] = set()
    for batch in found:
        begun = {(producer, first) for producer, first in waiting if first <= batch.last_offset}
        waiting -= begun
        aborting |= {producer for producer, _ in begun}
        if batch.attributes & batches.CONTROL:
            if any(record.key == ABORT_MARKER for record in batch.records.values()):
                aborting.discard(batch.producer)
        elif not (batch.attributes & batches.TRANSACTIONAL and batch.producer in aborting):
            records.update(batch.records)
    return records


class Checker:
    def __init__(self, cluster: Cluster, ledger: Ledger) -> None:
        self.cluster, self.ledger = cluster, ledger
        self.waiting_jobs = set(ledger.waiting_jobs)
        self.findings: list[Finding] = []
        # Partitions that have used up the patience once are not asked again.
        self.given_up: set[Partition] = set()

    def note(self, harm: Harm, partition: Partition | None, text: str) -> None:
        if (finding := Finding(harm, partition, text)) not in self.findings:
            self.findings.append(finding)

    def give_up(self, harm: Harm, what: str, reasons: Mapping[Partition, object]) -> None:
        for partition, reason in reasons.items():
            self.note(harm, partition, f"{what}: {reason}")
            self.given_up.add(partition)

    def partitions(self) -> list[Partition]:
        return [one for one in self.ledger.records if one not in self.given_up]

    def start(self, partition: Partition) -> int:
        return self.ledger.starts.get(partition, 0)

    def required(self, partition: Partition) -> dict[int, Record]:
        """Returns the records that a consumer must get. Compaction may leave only the last one of each key."""
        written = sorted(self.ledger.records[partition].items())
        kept = {at: record for at, record in written if at >= self.start(partition) and (partition, at) not in self.ledger.aborted}
        last = {record.key: at for at, record in kept.items()}
        return {at: record for at, record in kept.items() if partition not in COMPACTED or last[record.key] == at}

    def compare(self, partition: Partition, served: dict[int, Record], is_complete: bool) -> None:
        written = self.ledger.records[partition]
        for at, record in served.items():
            if (partition, at) in self.ledger.aborted and record.key != PROBE:
                self.note(Harm.CHANGED, partition, f"the aborted record at offset {at} is served as committed")
                break
            # A probe in the place of a record shows that the record is lost.
            if record != written.get(at) and (record.key, record.value) != (PROBE, PROBE):
                self.note(Harm.CHANGED, partition, f"the record that is served at offset {at} was not written there")
                break
        required = self.required(partition)
        missing = [at for at in required if at not in served or served[at].key == PROBE]
        if is_complete and missing:
            self.note(Harm.LOST, partition, f"{len(missing)} of {len(required)} records are missing, the first at offset {missing[0]}")

    def decode(self, partition: Partition, data: bytes) -> list[batches.Batch]:
        try:
            return batches.decode(data)
        except batches.Malformed as error:
            self.give_up(Harm.CHANGED, "bytes are served that nobody has written", {partition: error})
            return []

    def scan(self, fetch: Fetch, ends: dict[Partition, int], is_complete: bool) -> None:
        """Reads each partition up to its end, or until `fetch` has nothing for it."""
        positions = {one: self.start(one) for one in ends}
        served: dict[Partition, dict[int, Record]] = {one: {} for one in ends}
        while positions:
            answers, asked, positions = fetch(positions), positions, {}
            for one, answer in answers.items():
                found = self.decode(one, answer.data)
                served[one].update({at: record for at, record in committed(found, set(answer.aborted)).items() if at >= asked[one]})
                if found and asked[one] <= found[-1].last_offset < ends[one]:
                    positions[one] = found[-1].last_offset + 1
        for one, records in served.items():
            self.compare(one, records, is_complete and one not in self.given_up)

    def glance(self, port: int) -> None:
        """Reads what a broker serves while it recovers. That may be nothing, but it must not be wrong."""

        def fetch(positions: dict[Partition, int]) -> dict[Partition, Fetched]:
            try:
                return {one: answer for one, (code, answer) in wire.fetch(port, positions).items() if code == 0}
            except Refused:
                return {}

        self.scan(fetch, {one: max(self.ledger.records[one]) for one in self.partitions()}, is_complete=False)

    def check_records(self) -> None:
        """Appends a probe to each partition, and reads up to it. So a record that is missing is not merely late."""
        client = self.cluster.client()
        probe = batches.encode([Record(PROBE, PROBE, self.ledger.clock + 1)])
        ends, reasons = client.at_leaders(dict.fromkeys(self.partitions(), probe), wire.produce)
        self.give_up(Harm.UNREADABLE, "it is not served", reasons)

        def fetch_stable(port: int, asked: dict[Partition, int]) -> dict[Partition, tuple[int, Fetched]]:
            answers = wire.fetch(port, asked)
            for one, (code, answer) in answers.items():
                if answer.start > self.start(one):
                    self.note(Harm.LOST, one, f"the log starts at offset {answer.start} instead of {self.start(one)}")
                    self.given_up.add(one)
                    answers[one] = (0, answer)
                elif code == 0 and not (answer.stable_end > ends[one] and answer.data):
                    answers[one] = (wire.UNSTABLE, answer)
            return answers

        def fetch(positions: dict[Partition, int]) -> dict[Partition, Fetched]:
            answers, reasons = client.at_leaders(positions, fetch_stable)
            self.give_up(Harm.UNREADABLE, "it cannot be read to its end", reasons)
            return answers

        for one, end in ends.items():
            if end <= max(self.ledger.records[one]):
                self.give_up(Harm.LOST, "acknowledged offsets are used again", {one: f"{end} to {max(self.ledger.records[one])}"})
        self.scan(fetch, {one: end for one, end in ends.items() if one not in self.given_up}, is_complete=True)

    def check_transactions(self) -> None:
        """Commits the open transaction, and repeats the commits of the others."""
        client = self.cluster.client()
        for producer in self.ledger.committers if TRANSACTIONS not in self.given_up else []:
            try:
                client.end_transaction(producer.transaction, producer.identity, commits=True)
            except Refused as error:
                harm = Harm.LOST if isinstance(error, wire.Rejected) else Harm.UNREADABLE
                self.give_up(harm, f"{producer.transaction} cannot commit", {TRANSACTIONS: error})
                return

    def check_offsets(self) -> None:
        if OFFSETS in self.given_up:
            return
        try:
            if self.cluster.client().committed_offsets(GROUP) != self.ledger.offsets:
                self.note(Harm.LOST, OFFSETS, "the group's offsets are not the last ones that it has committed")
        except Refused as error:
            self.give_up(Harm.UNREADABLE, "the group's offsets cannot be read", {OFFSETS: error})

    def check_stored(self) -> None:
        self.check_transactions()
        self.check_offsets()
        self.check_records()

    def check_producers(self) -> None:
        """A batch that is sent again must get its first offset, and must not be stored twice."""
        repeated = {one: data for one, (data, _) in self.ledger.repeatable.items() if one not in self.given_up}
        offsets, reasons = self.cluster.client().at_leaders(repeated, wire.produce)
        self.give_up(Harm.CHANGED, "a producer cannot repeat its batch", reasons)
        for one, offset in offsets.items():
            if offset != self.ledger.repeatable[one][1]:
                self.give_up(Harm.CHANGED, "a repeated batch is stored again", {one: f"at offset {offset}"})

    def check_look_ups(self, partitions: Iterable[Partition]) -> None:
        """Finds one record of each batch by its offset and by its time, which takes every entry of the indexes."""
        client = self.cluster.client()
        wanted = {one: list(self.required(one).items())[::2] for one in partitions if one in self.partitions()}
        for index in range(max(map(len, wanted.values()), default=0)):
            records = {one: listed[index] for one, listed in wanted.items() if index < len(listed) and one not in self.given_up}
            offsets = {one: at for one, (at, _) in records.items()}
            answers, reasons = client.at_leaders(offsets, lambda port, asked: wire.fetch(port, asked, 1))
            times = {one: record.timestamp for one, (_, record) in records.items() if record.timestamp >= 0}
            found, more_reasons = client.at_leaders(times, wire.offsets_at)
            self.give_up(Harm.UNREADABLE, "a look-up fails", reasons | more_reasons)
            for one, answer in answers.items():
                at, record = records[one]
                is_served = any(batch.records.get(at) == record for batch in self.decode(one, answer.data))
                # The marker of a transaction has an offset and a time too, and may precede the record.
                first = found.get(one, at)
                is_found = first == at or (0 <= first < at and first not in self.ledger.records[one])
                if (answer.data and not is_served) or not is_found:
                    self.give_up(Harm.CHANGED, "a look-up by offset or time finds another record", {one: f"offset {at}"})

    def check_with_checksums(self, topics: Iterable[str]) -> None:
        """Reads with Highwater's own client, which verifies each batch."""
        for topic in topics:
            served: dict[Partition, dict[int, Record]] = {one: {} for one in self.ledger.records if one.topic == topic}
            if not served or self.given_up.intersection(served):
                continue
            try:
                lines = self.cluster.must("consume", topic, "-e", "--output", "json").splitlines()
            except Refused as error:
                self.note(Harm.UNREADABLE, None, str(error))
                continue
            for line in map(json.loads, lines):
                time = -1 if line.get("timestamp") is None else line["timestamp"]
                record = Record(line.get("key", "").encode(), line.get("value", "").encode(), time)
                served[Partition(topic, line["partition"])][line["offset"]] = record
            for one, records in served.items():
                self.compare(one, records, is_complete=True)

    def check_jobs(self) -> None:
        """Empties the queue. Each waiting job must be delivered, and no job that was accepted."""
        if self.given_up & {JOBS, OFFSETS}:
            return
        delivered: set[str] = set()

        def attempt() -> None:
            counts = json.loads(self.cluster.once("queue", "describe", QUEUE, "-o", "json"))
            if backlog := sum(counts[state] for state in ("ready", "leased", "waiting", "blocked")):
                work(self.cluster, backlog, delivered)
                raise Refused(f"the queue still has {backlog} jobs")

        try:
            wire.persist(attempt, self.cluster.patience)
        except Refused as error:
            self.give_up(Harm.UNREADABLE, "the jobs cannot be done", {JOBS: error})
            return
        if missing := self.waiting_jobs - delivered:
            self.note(Harm.LOST, JOBS, f"{len(missing)} of {len(self.waiting_jobs)} waiting jobs are not delivered")
        if again := delivered - self.waiting_jobs - {PROBE.decode()}:
            self.note(Harm.LOST, OFFSETS, f"{len(again)} jobs are delivered that were not waiting")
        self.waiting_jobs = set()
