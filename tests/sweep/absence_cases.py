"""What the sweep of absences runs: all cases of the sweep of subcommands, further ones in which replicas are placed, and Kafka's requests."""

import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import batches
import verb_cases
import wire
from absence_cluster import Twin
from absence_wire import BROKER, GROUP, TOPIC
from verb_cases import (
    JOBS,
    RULE,
    Case,
    Preparation,
    group,
    in_source,
    queue,
    schema,
    tiered,
    topic,
)
from verb_cluster import Cluster
from wire import Refused, Rejected

FILES = verb_cases.FILES | {
    "new.toml": """
        topic = [{name = "declared"}, {name = "declared-three", replicas = 3, settings.min.insync.replicas = 2}]
        queue = [{name = "declared", topics = ["declared"]}]
        user = [{name = "declared"}]
        acl = [{principal = "declared", allow = ["read"], topics = ["declared"]}]
        quota = [{user = "declared", produce-bytes = "1MiB"}]""",
    "wider.toml": 'topic = [{name = "declared-wider", partitions = 6}]',
    "thicker.toml": 'topic = [{name = "declared-thicker", replicas = 3, settings.min.insync.replicas = 2}]',
}
ERRORS = json.loads((Path(__file__).parents[2] / "protocol/schema.json").read_text())["errors"]
RETRIED = [one["name"] for one in ERRORS if one["remedy"] in ("BackOff", "RefreshMetadata")]
TIMED_OUT = 3
# These cases of the sweep of subcommands end only when the absent broker has built or reported its replicas, or when the cluster is healthy.
WAITING = ("partition move goes/0=3 --wait", "tier drop warm -y", "balance run -w", "cluster grow", "node replace 4 --with 5 -y")
MILLISECONDS = 15_000
THREE = "-p 3 -r 3"
ROTATED = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
READ, ALLOW, SHA_256, ACCEPT = 3, 3, 1, 1


@dataclass(frozen=True)
class Act:
    name: str
    # It raises `Rejected` for an error that clients do not retry, and `Refused` for others.
    run: Callable[[Twin], object]
    needs: tuple[Preparation, ...] = ()
    # Whether it cannot finish without the absent broker.
    waits: bool = False
    # The case of the sweep of subcommands, which says what must stand afterwards.
    case: Case | None = None


def command(line: str, *needs: Preparation, waits: bool = False, case: Case | None = None) -> Act:
    def run(twin: Twin) -> None:
        status, said = twin.run(f"{line} -o json" if waits else line)
        if status != 0:
            is_retried = status == TIMED_OUT or any(f'"{code}"' in said for code in RETRIED)
            raise (Refused if is_retried else Rejected)(f"status {status}: {said}")

    return Act(f"`{line}`", run, needs, waits, case)


def verbs(scene: str) -> list[Act]:
    return [command(one.line, *one.needs, waits=one.line in WAITING, case=one) for one in verb_cases.SCENES[scene]]


def request(api: str, *values: object, needs: tuple[Preparation, ...] = (), at: str = "", waits: bool = False) -> Act:
    """`at` is the group whose coordinator gets the request."""
    return Act(f"{api}{values}", lambda twin: twin.kafka.send(api, *values, to=twin.kafka.coordinator(at) if at else None), needs, waits)


def steps(run: Callable[[Twin], object], *needs: Preparation) -> Act:
    return Act(run.__name__, run, needs)


def filled(name: str) -> tuple[str, ...]:
    return topic(name), f"produce {name}"


def assign(twin: Twin, name: str, replicas: list[list[int]]) -> None:
    twin.assigned.add(name)
    twin.kafka.send("CreateTopics", [(name, -1, -1, list(enumerate(replicas)), [])], MILLISECONDS, False)


def placed(name: str, *replicas: int) -> tuple[Preparation, ...]:
    """A topic with one record on these brokers."""

    def create(twin: Cluster) -> None:
        assert isinstance(twin, Twin)
        assign(twin, name, [list(replicas)])
        produce(twin, name)

    return (create,)


def produce(twin: Twin, name: str, transaction: str | None = None, producer: list[int] | None = None) -> None:
    number, epoch = producer or twin.kafka.send("InitProducerId", None, MILLISECONDS)[2:]
    record = batches.Record(b"key", b"value", int(time.time() * 1000))
    batch = batches.encode([record], number, epoch, 0, batches.TRANSACTIONAL if transaction else 0)
    twin.kafka.send("Produce", transaction, -1, MILLISECONDS, [(name, [(0, batch)])], to=twin.kafka.leader(name))


def create_by_first_use(twin: Twin) -> None:
    twin.kafka.send("Metadata", [(b"", "k-auto")], True, False, False)
    produce(twin, "k-auto")


def create_with_described_default(twin: Twin) -> None:
    factor = twin.kafka.settings(BROKER, ["1"], lambda: twin.kafka_ports[1])["1"]["default.replication.factor"]
    twin.kafka.send("CreateTopics", [("k-described", 3, int(factor), [], [])], MILLISECONDS, False)


def delete_records(twin: Twin) -> None:
    twin.kafka.send("DeleteRecords", [("k-trimmed", [(0, 1)])], MILLISECONDS, to=twin.kafka.leader("k-trimmed"))


def use_classic_group(twin: Twin) -> None:
    send, name = twin.kafka.to_group, "k-classic"
    subscription = bytes(2) + wire.array([wire.string("jobs")]) + bytes(4)
    assignment = bytes(2) + wire.by_topic({wire.Partition("jobs", 0): b""}) + bytes(4)
    _, generation, _, _, member = send("JoinGroup", name, 60_000, "", "consumer", [("range", subscription)])
    send("SyncGroup", name, generation, member, [(member, assignment)])
    send("Heartbeat", name, generation, member)
    send("OffsetCommit", name, generation, member, -1, [("jobs", [(0, 1, "")])])
    send("LeaveGroup", name, member)


def use_consumer_group(twin: Twin) -> None:
    send, name = twin.kafka.to_group, "k-consumer"
    send("OffsetCommit", name, -1, "", -1, [("jobs", [(0, 1, "")])])
    *_, member, _ = send("ConsumerGroupHeartbeat", name, "member", 0, None, None, 60_000, ["jobs"], None, [])
    send("ConsumerGroupHeartbeat", name, member, -1, None, None, -1, None, None, None)


def use_transaction(twin: Twin) -> None:
    kafka, name = twin.kafka, "k-paid"
    coordinator = kafka.coordinator(name, wire.TRANSACTION)
    producer = kafka.send("InitProducerId", name, 600_000, to=coordinator)[2:]
    kafka.send("AddPartitionsToTxn", name, *producer, [(name, [0])], to=coordinator)
    produce(twin, name, name, producer)
    kafka.send("AddOffsetsToTxn", name, *producer, name, to=coordinator)
    kafka.send("TxnOffsetCommit", name, name, *producer, [("jobs", [(0, 1, "")])], to=kafka.coordinator(name))
    kafka.send("EndTxn", name, *producer, True, to=coordinator)


def use_share_group(twin: Twin) -> None:
    kafka, name, member = twin.kafka, "k-share", "c3dlZXAtbWVtYmVyLTAwMQ"
    kafka.send("IncrementalAlterConfigs", [(GROUP, name, [("share.auto.offset.reset", 0, "earliest")])], False)
    ((_, _, topic_id, *_),) = kafka.send("Metadata", [(b"", "jobs")], False, False, False)[-1]
    kafka.to_group("ShareGroupHeartbeat", name, member, 0, None, ["jobs"])

    def work() -> None:
        port = kafka.leader("jobs")()
        # A share session ends with its connection.
        with wire.connect(port) as kept:
            for epoch in range(10):
                found = kafka.once(port, "ShareFetch", name, member, epoch, 500, 1, 1 << 20, 1, 1, [(topic_id, [(0, [])])], [], kept=kept)
                if any(acquired for _, partitions in found[-1] for *_, acquired in partitions):
                    kafka.once(port, "ShareAcknowledge", name, member, -1, [(topic_id, [(0, [(0, 0, [ACCEPT])])])], kept=kept)
                    return
        raise Refused("ShareFetch gets no record")

    twin.persist(work)
    kafka.to_group("ShareGroupHeartbeat", name, member, -1, None, None)


def write_dead_letter(twin: Twin) -> None:
    twin.once("queue create rejected --topic jobs --if-not-exists")
    twin.once("queue work rejected -n 1 -- sh -c 'exit 65'")
    twin.expect(lambda: "first-record" in twin.run("queue dead rejected")[1], "the job is dead")


# Each of these needs an internal topic. They run in a cluster that has none, and in one that has all.
USES = [
    command("consume jobs -g readers -e", *JOBS),
    command("produce billed --transaction bill", topic("billed")),
    command(schema("first")),
    command("apply new.toml"),
    steps(write_dead_letter, *JOBS),
    steps(use_classic_group, *JOBS),
    steps(use_consumer_group, *JOBS),
    steps(use_share_group, *JOBS),
    steps(use_transaction, *JOBS, topic("k-paid")),
]
PLACEMENTS = [
    command("topic create plain"),
    command("topic create three -p 6 -r 3"),
    command("topic create two -r 2"),
    command("topic create strict -c min.insync.replicas=3"),
    command("topic add-partitions longer --to 6", topic("longer", THREE)),
    command("topic set-replicas thicker --to 3", *placed("thicker", 1, 2), waits=True),
    command("topic set-replicas leaner --to 2", topic("leaner", THREE)),
    command("topic config lax unset min.insync.replicas", topic("lax", "-p 1 -c min.insync.replicas=1")),
    command("partition move onto/0=3,1", *placed("onto", 1, 2)),
    command("partition move off/0=1,2 --wait", *placed("off", 3, 1)),
    command("apply wider.toml", topic("declared-wider", THREE)),
    command("apply thicker.toml", *placed("declared-thicker", 1, 2), waits=True),
    command("kafka-script kafka-topics.sh --bootstrap-server $OWNKAFKA --create --topic scripted"),
]
# The source of the sweep of subcommands has one broker. These copy topics that have three replicas.
COPIES = [
    command("backup restore own --as restored --no-groups", *filled("original"), "backup create own --topic original"),
    command("tier recover --topic stored --as recovered", *tiered("stored"), "tier flush stored", "topic delete stored -y"),
    command("mirror run triple -r 3 --once --no-schemas --from $KAFKA", *in_source("triple")),
]
REQUESTS = [
    steps(create_by_first_use),
    steps(create_with_described_default),
    steps(delete_records, *placed("k-trimmed", 3, 1, 2)),
    request("CreateTopics", [("k-plain", -1, -1, [], [])], MILLISECONDS, False),
    request("CreateTopics", [("k-three", 3, 3, [], [("min.insync.replicas", "2")])], MILLISECONDS, False),
    Act("CreateTopics on named brokers", lambda twin: assign(twin, "k-assigned", ROTATED)),
    Act("CreateTopics on the absent broker alone", lambda twin: assign(twin, "k-only", [[3]]), waits=True),
    request("CreatePartitions", [("k-longer", 6, None)], MILLISECONDS, False, needs=(topic("k-longer", THREE),)),
    request("CreatePartitions", [("k-added", 3, [(one,) for one in ROTATED[1:]])], MILLISECONDS, False, needs=placed("k-added", 1, 2, 3)),
    request("DeleteTopics", ["k-deleted"], MILLISECONDS, needs=placed("k-deleted", 3, 1, 2)),
    request("AlterConfigs", [(TOPIC, "k-set", [("retention.ms", "86400000")])], False, needs=(topic("k-set"),)),
    request("IncrementalAlterConfigs", [(TOPIC, "k-strict", [("min.insync.replicas", 0, "3")])], False, needs=(topic("k-strict"),)),
    request("AlterPartitionReassignments", MILLISECONDS, [("k-onto", [(0, [3, 1])])], needs=placed("k-onto", 1, 2)),
    request("AlterPartitionReassignments", MILLISECONDS, [("k-more", [(0, [1, 2, 3])])], needs=placed("k-more", 1, 2)),
    request("AlterPartitionReassignments", MILLISECONDS, [("k-fewer", [(0, [3, 1])])], needs=placed("k-fewer", 1, 2, 3)),
    request("AlterPartitionReassignments", MILLISECONDS, [("k-turned", [(0, [3, 1, 2])])], needs=placed("k-turned", 1, 2, 3)),
    request("ElectLeaders", 0, [("k-near", [0])], MILLISECONDS, needs=(*placed("k-near", 1, 2, 3), "partition elect k-near/0 --to 2")),
    request("ElectLeaders", 0, [("k-far", [0])], MILLISECONDS, needs=placed("k-far", 3, 1, 2), waits=True),
]
# Their clusters get certificates, because requests for ACLs are refused while security is off.
SECURED = [
    request("CreateAcls", [(TOPIC, "orders", "User:kim", "*", READ, ALLOW)]),
    request("DeleteAcls", [(TOPIC, "orders", "User:lou", "*", READ, ALLOW)], needs=(f"acl allow lou {RULE}",)),
    request("AlterClientQuotas", [([("user", "kim")], [("producer_byte_rate", 1e6, False)])], False),
    request("AlterUserScramCredentials", [], [("kim", SHA_256, 4096, bytes(range(16)), bytes(range(32)))]),
]
GROUP_REQUESTS = [
    request("DeleteGroups", ["k-gone"], needs=group("k-gone"), at="k-gone"),
    request("OffsetDelete", "k-blank", [("jobs", [0])], needs=group("k-blank"), at="k-blank"),
    request("AlterShareGroupOffsets", "k-skipped", [("jobs", [(0, 1)])], needs=queue("k-skipped"), at="k-skipped"),
    request("DeleteShareGroupOffsets", "k-cleared", [("jobs",)], needs=queue("k-cleared"), at="k-cleared"),
]

# The acts of a scene share one pair of clusters and one absence.
SCENES = {scene: verbs(scene) for scene in verb_cases.SCENES} | {"first-use": USES, "secured": SECURED}
SCENES["topics"] += PLACEMENTS + REQUESTS
SCENES["coordinated"] += USES + GROUP_REQUESTS
SCENES["copies"] += COPIES
