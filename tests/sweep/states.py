"""Prepares the data directories that the cases begin with.

The first life of the cluster takes long, so it happens once, and ends with an orderly stop, after which a copy is as good as
the original. The second life, which ends with the stop of the case, happens on each machine.
"""

import copy
from dataclasses import dataclass
from enum import Enum, IntEnum
from pathlib import Path

import wire
from brokers import DAMAGED, EAGER, Cluster, addresses, kafka_port, until
from machine import BROKERS, empty
from wire import OFFSETS, TRANSACTIONS, Refused
from workload import COMPACTED, STREAMS, Ledger, Workload

# A broker stores the progress of its scrubber when it has run for this long.
SCRUB_SECONDS = 60


class Stop(Enum):
    ORDERLY = "orderly"
    KILL = "kill"
    POWER = "power"


class History(IntEnum):
    """What the first life has. Each longer history takes much more time, and has all files of the shorter ones."""

    SHORT = 0
    # The quorum has a snapshot and has purged its log, and the scrubber has stored its progress.
    LONG = 1
    TWO_SNAPSHOTS = 2


class Age(Enum):
    """The moments at which the directory of the damaged broker is copied, for older versions of its files."""

    FIRST_SNAPSHOT = "first-snapshot"
    PREVIOUS_LIFE = "previous-life"
    # This copy has only the file `checkpoints`, which the last writes are too recent to change.
    EARLIER_CHECKPOINTS = "earlier-checkpoints"
    BEFORE_LAST_WRITES = "before-last-writes"


@dataclass(frozen=True)
class State:
    directories: Path
    older: dict[Age, Path]
    ledger: Ledger


def start_all(cluster: Cluster) -> None:
    for broker in BROKERS:
        if not cluster.is_running(broker):
            cluster.start(broker, *EAGER)
    cluster.await_health()
    if cluster.running() != list(BROKERS):
        raise Refused("a broker whose files are intact has ended")


def stop_in_order(cluster: Cluster) -> None:
    """The broker that will be damaged is the last one in sync, and the one that will start with it is the first to leave."""
    for broker in (2, 3, DAMAGED):
        cluster.stop(broker)
        if cluster.processes[broker].returncode != 0:
            raise Refused(f"broker {broker} has stopped with the status {cluster.processes[broker].returncode}")


def logs_of(cluster: Cluster, topic: str) -> list[Path]:
    return [path.parent for path in cluster.machine.data(DAMAGED).glob("*/partition.toml") if f'"{topic}"' in path.read_text()]


def await_background(cluster: Cluster) -> None:
    """Waits until each finished segment of the damaged broker is sealed and, in the compacted topic, compacted."""
    data = cluster.machine.data(DAMAGED)
    compacted = logs_of(cluster, COMPACTED[0].topic)

    def is_done() -> bool:
        finished = [path for log in data.glob("*/") for path in sorted(log.glob("*.log"))[:-1]]
        is_sealed = all(path.with_suffix(".seal").exists() for path in finished)
        is_compacted = all("-" in path.name for path in finished if path.parent in compacted)
        return is_sealed and is_compacted and all((log / "cleaned").exists() for log in compacted)

    if not until(is_done, cluster.patience):
        raise Refused("the finished segments are not sealed and compacted")


def outdate_checkpoints(cluster: Cluster, workload: Workload, older: Path) -> None:
    """Copies the shared checkpoints into the directory `older`, and then lets the broker write newer ones."""
    path = cluster.machine.data(DAMAGED) / "checkpoints"
    if not until(path.exists, cluster.patience):
        raise Refused("the shared checkpoints are not written")
    content = path.read_bytes()
    older.mkdir(exist_ok=True)
    (older / path.name).write_bytes(content)
    workload.send(STREAMS)
    if not until(lambda: path.read_bytes() != content, cluster.patience):
        raise Refused("the shared checkpoints are not written again")


def snapshot_metadata(cluster: Cluster) -> None:
    """Changes the metadata until the quorum has made a new snapshot, and has purged its log."""
    purged, week = cluster.machine.data(DAMAGED) / "raft" / "purged", 7 * 24 * 3600 * 1000

    def content() -> bytes:
        return purged.read_bytes() if purged.exists() else b""

    before = content()
    cluster.must("topic", "create", "changing", "--if-not-exists")
    for _ in range(400):
        wire.persist(lambda: wire.set_retentions(kafka_port(DAMAGED), "changing", range(week, week + 50)), cluster.patience)
        if content() != before:
            cluster.must("topic", "delete", "changing", "--yes")
            return
    raise Refused("the quorum makes no snapshot")


def first_life(cluster: Cluster, store: Path, history: History) -> State:
    directories = store / history.name
    older = {Age.FIRST_SNAPSHOT: directories / "first-snapshot", Age.PREVIOUS_LIFE: directories / str(DAMAGED)}
    for broker in BROKERS:
        empty(cluster.machine.data(broker))
    if history is not History.SHORT:
        # A broker that is alone makes the thousands of entries in a quarter of the time.
        cluster.start(DAMAGED, *EAGER, f"cluster.seeds={addresses([DAMAGED])}")
        snapshot_metadata(cluster)
    if history is History.TWO_SNAPSHOTS:
        cluster.copy_while_running(DAMAGED, older[Age.FIRST_SNAPSHOT])
        snapshot_metadata(cluster)
    start_all(cluster)
    workload = Workload(cluster, Ledger())
    workload.begin()
    await_background(cluster)
    if history is not History.SHORT and not until((cluster.machine.data(DAMAGED) / "scrub").exists, SCRUB_SECONDS + cluster.patience):
        raise Refused("the scrubber does not store its progress")
    stop_in_order(cluster)
    cluster.machine.save(directories)
    return State(directories, older, workload.ledger)


def second_life(cluster: Cluster, first: State, stop: Stop) -> State:
    machine = cluster.machine
    older = first.older | {age: machine.root / age.value for age in (Age.EARLIER_CHECKPOINTS, Age.BEFORE_LAST_WRITES)}
    machine.restore(first.directories)
    machine.flush()
    start_all(cluster)
    workload = Workload(cluster, copy.deepcopy(first.ledger))
    led = [*workload.ledger.records, OFFSETS, TRANSACTIONS]
    cluster.lead(DAMAGED, led)
    workload.fill_segment()
    workload.fill_indexes()
    outdate_checkpoints(cluster, workload, older[Age.EARLIER_CHECKPOINTS])
    await_background(cluster)
    cluster.copy_while_running(DAMAGED, older[Age.BEFORE_LAST_WRITES])
    # A copy that takes longer than a second makes the others take over, and the last writes might then miss this broker.
    cluster.lead(DAMAGED, led)
    workload.end()
    if stop is Stop.ORDERLY:
        stop_in_order(cluster)
    else:
        cluster.freeze(*BROKERS)
        if stop is Stop.POWER:
            machine.cut_power()
        cluster.kill()
    if stop is Stop.POWER:
        machine.boot()
    machine.save(machine.root / "stopped")
    return State(machine.root / "stopped", older, workload.ledger)
