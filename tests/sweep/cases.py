"""The table of all cases, and the trials in which they run."""

from dataclasses import dataclass
from enum import Enum

from states import Age, History, Stop
from wire import OFFSETS, TRANSACTIONS, Partition
from workload import COMPACTED, JOBS, LARGE, LATE, PLAIN, TRIMMED

QUORUM = Partition("highwater-raft", 0)


class Way(Enum):
    """Unless it is said otherwise, damage hits the newest part of a file, where it looks most like an unfinished write."""

    FLIP = "flip"
    ZEROS = "zeros"
    CUT = "cut"
    MISSING = "missing"
    OLDER = "older"
    # In the first batch of a segment.
    FLIP_EARLY = "flip-early"
    ZEROS_EARLY = "zeros-early"
    # In the leader epoch of the last batch, which its checksum does not cover.
    FLIP_EPOCH = "flip-epoch"


class Place(Enum):
    """Which file is meant, if a log has several of the kind."""

    NEWEST = "newest"
    OLDEST = "oldest"
    ACTIVE = "active"
    SEALED = "sealed"


CHANGES = (Way.FLIP, Way.ZEROS, Way.CUT, Way.MISSING)
FIVE = (*CHANGES, Way.OLDER)
WHOLESALE = (Way.MISSING, Way.OLDER)
CRASHES = (Stop.KILL, Stop.POWER)


@dataclass(frozen=True)
class Target:
    name: str
    kind: str
    # A file that is written only once has no older version.
    ways: tuple[Way, ...] = FIVE
    log: Partition | None = None
    place: Place = Place.NEWEST
    age: Age = Age.PREVIOUS_LIFE
    stops: tuple[Stop, ...] = tuple(Stop)
    history: History = History.SHORT


def active_segment(name: str, log: Partition) -> Target:
    return Target(name, "log", tuple(Way), log, Place.ACTIVE, Age.BEFORE_LAST_WRITES)


def directory(name: str, log: Partition) -> Target:
    return Target(name, "log-directory", WHOLESALE, log, age=Age.BEFORE_LAST_WRITES)


# The targets of one list are in different logs, and are damaged in the same trial. A broker that finds damage in one log may
# distrust all its logs, which would hide what it overlooks in another. So only files that a start treats alike share a list.
TOGETHER = [
    [
        active_segment("active-segment", PLAIN[0]),
        active_segment("jobs-segment", JOBS),
        active_segment("offsets-segment", OFFSETS),
        active_segment("transactions-segment", TRANSACTIONS),
    ],
    [
        directory("partition-directory", PLAIN[0]),
        directory("compacted-directory", COMPACTED[0]),
        directory("offsets-directory", OFFSETS),
        directory("transactions-directory", TRANSACTIONS),
    ],
    [
        Target("sealed-segment", "log", (*FIVE, Way.FLIP_EPOCH), PLAIN[0], Place.SEALED),
        Target("first-segment", "log", CHANGES, PLAIN[1], Place.OLDEST),
        Target("compacted-segment", "log", FIVE, COMPACTED[0], Place.SEALED),
    ],
    [
        Target("index", "index", FIVE, PLAIN[0], Place.SEALED),
        Target("timeindex", "timeindex", CHANGES, PLAIN[1], Place.SEALED),
        # Until an orderly stop, the indexes of such small segments are in `checkpoints`.
        Target("active-index", "index", CHANGES, PLAIN[2], Place.ACTIVE, stops=(Stop.ORDERLY,)),
        Target("active-timeindex", "timeindex", CHANGES, PLAIN[3], Place.ACTIVE, stops=(Stop.ORDERLY,)),
        Target("seal", "seal", CHANGES, PLAIN[4]),
        Target("time", "time", CHANGES, PLAIN[5], Place.SEALED),
        Target("producers", "producers", FIVE, PLAIN[6]),
        Target("leader-epochs", "leader-epochs", FIVE, PLAIN[7]),
        Target("compacted-index", "index", CHANGES, COMPACTED[0], Place.SEALED),
        Target("compacted-seal", "seal", CHANGES, COMPACTED[1]),
        Target("cleaned", "cleaned", FIVE, COMPACTED[2]),
        Target("quorum-index", "index", CHANGES, QUORUM),
    ],
]
ALONE = [
    # No checkpoint and no journal tells of the last write to these logs.
    Target("segment-after-large-write", "log", (*FIVE, Way.FLIP_EPOCH), LARGE, Place.ACTIVE, Age.BEFORE_LAST_WRITES),
    Target("segment-after-first-write", "log", CHANGES, LATE, Place.ACTIVE),
    Target("aborted", "aborted", CHANGES, PLAIN[0]),
    Target("checkpoint", "checkpoint", FIVE, TRIMMED),
    Target("partition-name", "partition.toml", CHANGES, PLAIN[0]),
    Target("journal", "journal", age=Age.BEFORE_LAST_WRITES, stops=CRASHES),
    Target("checkpoints", "checkpoints", age=Age.EARLIER_CHECKPOINTS, stops=CRASHES),
    Target("clean-shutdown", "clean-shutdown", stops=(Stop.ORDERLY,)),
    Target("broker-epoch", "broker-epoch"),
    Target("known-logs", "known-logs"),
    Target("data-dir", "data-dir"),
    Target("identity", "identity", CHANGES),
    Target("lock", "lock", (Way.MISSING,)),
    Target("reserve", "reserve", (Way.MISSING,)),
    Target("quorum-segment", "log", (*FIVE, Way.FLIP_EPOCH), QUORUM, Place.ACTIVE, Age.BEFORE_LAST_WRITES),
    Target("quorum-checkpoint", "checkpoint", FIVE, QUORUM, history=History.LONG),
    Target("quorum-leader-epochs", "leader-epochs", FIVE, QUORUM),
    Target("quorum-name", "partition.toml", CHANGES, QUORUM),
    directory("quorum-directory", QUORUM),
    Target("vote", "vote"),
    Target("committed", "committed"),
    Target("purged", "purged", age=Age.FIRST_SNAPSHOT, history=History.LONG),
    Target("snapshot", "snapshot", age=Age.FIRST_SNAPSHOT, history=History.LONG),
    Target("scrub", "scrub", CHANGES, history=History.LONG),
    Target("raft-directory", "raft", WHOLESALE),
    Target("data-directory", "data-directory", WHOLESALE, age=Age.BEFORE_LAST_WRITES),
    Target("data-directory-of-previous-life", "data-directory", (Way.OLDER,)),
]


@dataclass(frozen=True)
class Case:
    stop: Stop
    target: Target
    way: Way

    def __str__(self) -> str:
        return f"{self.stop.value}/{self.target.name}/{self.way.value}"


@dataclass(frozen=True)
class Trial:
    """One start of the cluster. A trial without cases is a control."""

    stop: Stop
    cases: tuple[Case, ...] = ()

    def names(self) -> list[str]:
        return [str(case) for case in self.cases] or [f"{self.stop.value}/control"]

    def hits_quorum(self) -> bool:
        kinds = ("vote", "committed", "purged", "snapshot", "raft")
        return bool(self.cases) and all(case.target.log == QUORUM or case.target.kind in kinds for case in self.cases)

    def history(self) -> History:
        if any(case.way is Way.OLDER and case.target.age is Age.FIRST_SNAPSHOT for case in self.cases):
            return History.TWO_SNAPSHOTS
        return max((case.target.history for case in self.cases), default=History.SHORT)


def all_trials() -> list[Trial]:
    trials = []
    for stop in Stop:
        trials.append(Trial(stop))
        for targets in [*TOGETHER, *([target] for target in ALONE)]:
            for way in Way:
                cases = tuple(Case(stop, target, way) for target in targets if way in target.ways and stop in target.stops)
                if cases:
                    trials.append(Trial(stop, cases))
    return trials
