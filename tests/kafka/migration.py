"""Groups change to KIP-848 and back by rolling restarts. No partition has two owners, and both kinds of members commit."""

import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from threading import Thread
from typing import Any

from confluent_kafka import (  # type: ignore[import-not-found]
    Consumer,
    ConsumerGroupTopicPartitions,
    ConsumerGroupType,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[import-not-found]

SERVERS, PARTITIONS, DEADLINE = sys.argv[1], 4, 60
# The name of a group and its topic, its classic assignor, and whether its members are static.
GROUPS = [("eager", "range", False), ("cooperative", "cooperative-sticky", False), ("static", "range", True)]

admin = AdminClient({"bootstrap.servers": SERVERS})
producer = Producer({"bootstrap.servers": SERVERS})


class Group:
    def __init__(self, name: str, assignor: str, is_static: bool) -> None:
        self.name, self.assignor, self.is_static = name, assignor, is_static
        self.members: dict[str, Any] = {}
        self.owners: dict[int, str] = {}
        self.read: set[tuple[int, int]] = set()
        self.rounds = 0

    def close(self, slot: str) -> None:
        """In another thread: a member that closes during a rebalance waits for it, and so for a poll of the other member."""
        closing = Thread(target=self.members.pop(slot).close, daemon=True)
        closing.start()
        self.wait(lambda: not closing.is_alive(), f"end of member {slot}")

    def restart(self, slot: str, protocol: str) -> None:
        if slot in self.members:
            self.close(slot)
        settings = {
            "bootstrap.servers": SERVERS,
            "group.id": self.name,
            "group.protocol": protocol,
            "auto.offset.reset": "earliest",
            "auto.commit.interval.ms": 100,
            "fetch.wait.max.ms": 50,
        }
        if protocol == "classic":
            settings |= {"partition.assignment.strategy": self.assignor, "heartbeat.interval.ms": 200}
        if self.is_static:
            settings["group.instance.id"] = slot

        def assigned(_: Any, partitions: list[Any]) -> None:
            for one in partitions:
                owner = self.owners.setdefault(one.partition, slot)
                assert owner == slot, f"{self.name}: {owner} and {slot} own partition {one.partition}"

        def revoked(_: Any, partitions: list[Any]) -> None:
            for one in partitions:
                self.owners.pop(one.partition, None)

        self.members[slot] = Consumer(settings)
        self.members[slot].subscribe([self.name], on_assign=assigned, on_revoke=revoked)

    def wait(self, condition: Callable[[], bool], what: object) -> None:
        end = time.time() + DEADLINE
        while not condition():
            assert time.time() < end, f"{self.name}, round {self.rounds}: no {what}; owners {self.owners}"
            for member in self.members.values():
                message = member.poll(0.02)
                if message is not None:
                    assert message.error() is None, message.error()
                    self.read.add((message.partition(), message.offset()))

    def committed(self) -> list[int]:
        """Not through a member: its request would wait for a rebalance, which waits for this thread to poll the other member."""
        partitions = [TopicPartition(self.name, number) for number in range(PARTITIONS)]
        answers = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(self.name, partitions)])
        return [one.offset for one in answers[self.name].result(DEADLINE).topic_partitions]

    def type(self) -> Any:
        return admin.describe_consumer_groups([self.name])[self.name].result(DEADLINE).type

    def settle(self, group_type: Any) -> None:
        """Both members get their share, read one more record of each partition, and commit it."""
        self.wait(lambda: sorted(self.owners.values()) == ["a", "a", "b", "b"], "even assignment")
        self.wait(lambda: self.type() == group_type, group_type)
        for number in range(PARTITIONS):
            producer.produce(self.name, b"x", partition=number)
        self.rounds += 1
        self.wait(lambda: len(self.read) == self.rounds * PARTITIONS, "records")
        self.wait(lambda: self.committed() == [self.rounds] * PARTITIONS, "commits")


def migrate(settings: tuple[str, str, bool]) -> None:
    group = Group(*settings)
    group.restart("a", "classic")
    for slot, protocol, group_type in [
        ("b", "classic", ConsumerGroupType.CLASSIC),
        ("a", "consumer", ConsumerGroupType.CONSUMER),
        ("b", "consumer", ConsumerGroupType.CONSUMER),
        ("a", "classic", ConsumerGroupType.CONSUMER),
        ("b", "classic", ConsumerGroupType.CLASSIC),
    ]:
        group.restart(slot, protocol)
        group.settle(group_type)
    for slot in list(group.members):
        group.close(slot)


for created in admin.create_topics([NewTopic(name, PARTITIONS, int(sys.argv[2])) for name, _, _ in GROUPS]).values():
    created.result(DEADLINE)
with ThreadPoolExecutor(len(GROUPS)) as pool:
    list(pool.map(migrate, GROUPS))
