"""A cluster from which one broker goes away, and its lasting state."""

import json
import re
import threading
import tomllib
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import batches
import wire
from absence_wire import TOPIC, Kafka
from verb_cluster import VOTERS, Cluster
from verb_relay import Moment, Trap
from wire import Partition, Refused

AWAY = 3
# With three partitions, each broker is a coordinator, and is preferred for a part of each topic.
SETTINGS = (
    "num.partitions=3",
    "groups.partitions=3",
    "transactions.partitions=3",
    "kafka.auto.create.topics=on",
    "cluster.session.timeout=6s",
    "shutdown.timeout=30s",
)
# Each command lists things: the field that names one, and the fields that must not depend on the absence.
LISTINGS = {
    "node list": ("node_id", "voter draining fenced"),
    "group list": ("name", "state members protocol"),
    "queue list": ("name", "kind is_paused topics ready leased dead dead_total dead_letter_error settings"),
    "txn list": ("transactional_id", "state"),
    "schema list": ("subject", "version schema"),
    "user list": ("name", "administrator passwords"),
    "token list": ("name", "user"),
}
# The name of an import's group ends in a random id.
RANDOM_ID = re.compile(r"\.[0-9a-f]{8}(?=: )")

Facts = Iterator[tuple[str, object]]


class Twin(Cluster):
    """One cluster of a pair. It has no relays, so a broker that is away refuses connections. Threads can share it."""

    def __init__(self, binary: Path, root: Path, patience: float, cleanup: ExitStack) -> None:
        super().__init__(binary, root, Trap(Moment.BEFORE, 0), patience, cleanup)
        self.ports = {node: self.reserve_port() for node in VOTERS}
        self.kafka_ports = {node: self.reserve_port() for node in VOTERS}
        self.security: dict[int, tuple[str, ...]] = {}
        # The topics whose brokers the cases choose.
        self.assigned: set[str] = set()
        self.kafka = Kafka(list(self.kafka_ports.values()), patience)
        self.variables.update(OTHER="2", OWNKAFKA=f"127.0.0.1:{self.kafka_ports[1]}")

    def bootstrap(self) -> str:
        return ",".join(f"127.0.0.1:{self.port(node)}" for node in reversed(VOTERS))

    def port(self, node: int) -> int:
        return self.ports.get(node, 0)

    def run(self, line: str) -> tuple[int, str]:
        output = f"output{threading.get_ident()}"
        return self.spawn(line, output).wait(self.patience), self.read(output)

    def certify(self) -> None:
        """Prepares the brokers for the mode `permissive`, in which clients need no login."""
        self.once("security init " + " ".join(f"--node {node}=127.0.0.1" for node in VOTERS))
        addresses = {node: f"127.0.0.1:{self.reserve_port()}" for node in VOTERS}
        for node, address in addresses.items():
            self.security[node] = (
                "security.mode=permissive",
                f"broker.listen={address}",
                f"cluster.seeds={','.join(addresses.values())}",
                f"broker.tls.certificate.file=pki/node-{node}/node.pem",
                f"broker.tls.key.file=pki/node-{node}/node.key",
                f"broker.tls.trust.file=pki/node-{node}/nodes-ca.pem",
            )

    def start(self, *nodes: int) -> None:
        common = (*SETTINGS, f"cluster.seeds={self.bootstrap()}", f"tier.store=file://{self.root}/store")
        for node in nodes:
            listeners = (f"listen=127.0.0.1:{self.port(node)}", f"kafka.listeners=kafka://127.0.0.1:{self.kafka_ports.get(node, 0)}")
            self.brokers[node] = self.launch(f"broker{node}", f"node.id={node}", *listeners, *common, *self.security.get(node, ()))
        for node in nodes:
            self.await_ready(f"broker{node}")

    def stop(self, node: int) -> None:
        self.brokers[node].terminate()
        self.brokers[node].wait(self.patience)

    def await_sync(self) -> None:
        """Waits for the replicas of running brokers, except those that a move adds, because a throttle may hold them."""
        running = {node for node, process in self.brokers.items() if process.poll() is None}

        def attempt() -> None:
            for one in self.ask("partition list"):
                if late := running.intersection(one["replicas"]).difference(one["isr"], one["adding"]):
                    raise Refused(f"{one['topic']}/{one['partition']} does not get in sync on {late}")

        wire.persist(attempt, self.patience)

    def lead(self, node: int) -> None:
        def attempt() -> None:
            wanted = [one for one in self.ask("partition list") if node in one["isr"] and one["leader"] != node]
            if names := [f"{one['topic']}/{one['partition']}" for one in wanted]:
                self.once(f"partition elect {' '.join(names)} --to {node}")

        self.persist(attempt)

    def state(self) -> dict[str, object]:
        partitions = self.ask("partition list")
        facts = (*self.topics(partitions), *self.records(partitions), *self.listed())
        return {RANDOM_ID.sub("", key): value for key, value in facts}

    def topics(self, partitions: list[Any]) -> Facts:
        """Where the cluster chooses the brokers, they depend on the order of creation, so only their numbers are compared."""
        names = sorted({one["topic"] for one in partitions})
        for name in names:
            own = [one for one in partitions if one["topic"] == name]
            yield f"topic {name}: replicas", [len(one["replicas"]) for one in own]
            if name in self.assigned:
                yield f"topic {name}: assignment", [one["replicas"] for one in own]
            # A topic with fewer replicas is safer on the brokers that run, so it may avoid the absent one.
            if len(own[0]["replicas"]) >= len(VOTERS):
                yield f"topic {name}: preferred leaders per broker", sorted(Counter(one["replicas"][0] for one in own).values())
            if name.startswith("__"):
                yield from ((f"topic {name}: {one['key']}", one["value"]) for one in self.ask(f"topic config {name}"))
        for name, settings in self.kafka.settings(TOPIC, [name for name in names if not name.startswith("__")]).items():
            for key, value in settings.items():
                yield f"topic {name}: {key}", value

    def records(self, partitions: list[Any]) -> Facts:
        """A record without a key may be in any partition, so those of a topic are taken together."""
        public = [Partition(one["topic"], one["partition"]) for one in partitions if not one["topic"].startswith("__")]
        starts, unlisted = self.kafka.at_leaders(dict.fromkeys(public, -2), wire.offsets_at)
        fetched, unread = self.kafka.at_leaders(starts, wire.fetch)
        for partition, reason in (unlisted | unread).items():
            raise Refused(f"{partition} cannot be read: {reason}")
        for name in {one.topic for one in public}:
            own = [found for one, found in fetched.items() if one.topic == name]
            data = [batch for found in own for batch in batches.decode(found.data) if not batch.attributes & batches.CONTROL]
            yield f"topic {name}: records", sorted(record.value for batch in data for record in batch.records.values())
            yield f"topic {name}: start offsets", sorted(found.start for found in own)
            yield f"topic {name}: aborted transactions", sum(len(found.aborted) for found in own)

    def listed(self) -> Facts:
        for kind, entries in tomllib.loads(self.must("apply --export")).items():
            for entry in entries:
                if kind == "topic":
                    yield f"topic {entry['name']}: replication factor", entry.get("replicas")
                    yield f"topic {entry['name']}: stored settings", entry.get("settings")
                elif kind == "deleted-user":
                    yield f"{kind} {entry['name']}: exists", True
                else:
                    yield f"{kind} {json.dumps(entry)}: exists", True
        for line, (name, fields) in LISTINGS.items():
            for one in self.ask(line):
                for field in fields.split():
                    yield f"{line.split()[0]} {one[name]}: {field}", one[field]
        for one in self.ask("group list"):
            offsets = self.kafka.committed_offsets(one["name"])
            yield f"group {one['name']}: offsets", {str(partition): offset for partition, offset in offsets.items()}
