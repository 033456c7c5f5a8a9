"""Clients that come and go. No name is used twice, so whatever a broker keeps for a name adds up."""

import time
from collections import deque

from soak_cluster import BROKERS, Cluster, Failed, attempt

# These two topics last for the whole run, and only retention and compaction keep them small.
STREAM = "stream"
TABLE = "table"
RECORDS = 100
TOPICS_PER_VISIT = 4

# Nothing expires for ten minutes after a coordinator has changed, so the groups of the broker that keeps restarting never would.
ABANDONED_SECONDS_MAX = 15 * 60

# Connections that end before their handshake, on the ports for clients, brokers, Kafka's clients and operators.
KNOCK = f"for host in {' '.join(BROKERS)}; do for port in 7171 7175 9092 7180; do true <>/dev/tcp/$host/$port; done; done"


class Churn:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.visits = 0
        self.abandoned: deque[tuple[float, str]] = deque()

    def prepare(self) -> None:
        highwater = self.cluster.highwater
        create = ["topic", "create", "--if-not-exists", "-p3", "-r3", "-csegment.ms=10s"]
        highwater(*create, STREAM, "-cretention.ms=30s")
        highwater(*create, TABLE, "-ccleanup.policy=compact", "-cmax.compaction.lag.ms=20s")
        # The first group and the first transaction create the internal topics.
        self.visit()
        # With the default ratio, segments wait for a pass in proportion to the state, which never expires on a restarting broker.
        prompt = ["segment.ms=1m", "delete.retention.ms=1m", "min.cleanable.dirty.ratio=0.01"]
        for topic in ("__offsets", "__transactions"):
            highwater("topic", "config", topic, "set", *prompt)

    def rows(self) -> dict[str, str]:
        """What the latest visit has written."""
        return {f"key-{key}": f"{self.visits:0200}" for key in range(RECORDS)}

    def visit(self) -> None:
        """Creates topics, a group, four producers and a transactional id, uses them, and deletes what can be deleted."""
        self.visits += 1
        highwater = self.cluster.highwater
        name = f"visit-{self.visits}"
        topics = [f"{name}-{number}" for number in range(TOPICS_PER_VISIT)]
        text = "".join(f"{key}:{value}\n" for key, value in self.rows().items())
        highwater("topic", "create", *topics, "--if-not-exists", "-p2", "-r3")
        for topic in (STREAM, TABLE, topics[0]):
            highwater("produce", topic, "-K:", text=text)
        highwater("produce", topics[1], "-K:", f"--transaction={name}", text=text)
        highwater("consume", topics[1], "-e", f"-g{name}")
        highwater("group", "delete", name, "--if-exists", "-y")
        highwater("topic", "delete", *topics, "--if-exists", "-y")
        # A broker that is restarting refuses these.
        attempt(self.cluster.in_client("timeout", "10", "bash", "-c", KNOCK))

    def run(self, visits: int) -> None:
        for _ in range(visits):
            self.visit()
        self.abandon_group()

    def abandon_group(self) -> None:
        """Kills a member, so that its session and then its group have to expire."""
        group = f"abandoned-{self.visits}"
        attempt(self.cluster.in_client("timeout", "--signal=KILL", "3", "highwater", "consume", STREAM, f"-g{group}"))
        self.abandoned.append((time.monotonic(), group))
        while self.abandoned[0][0] < time.monotonic() - ABANDONED_SECONDS_MAX:
            self.cluster.highwater("group", "delete", self.abandoned.popleft()[1], "--if-exists", "-y")

    def check(self) -> list[str]:
        """Fails if the table has lost a row. Returns the kinds of cleaning that have removed no record."""
        table, stream = (self.cluster.highwater("consume", topic, "-e", r"-f%k:%v\n").splitlines() for topic in (TABLE, STREAM))
        if dict(line.split(":") for line in table) != self.rows():
            raise Failed(f"the topic {TABLE} does not have the newest row of each key")
        return [work for work, kept in (("compaction", table), ("retention", stream)) if len(kept) >= self.visits * RECORDS]
