"""librdkafka's share consumer. `queues.py SERVERS` runs the scenarios side by side, each with a topic and a group of its name.
`queues.py NAME SERVERS` does what Worker.java does.
"""

import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import (  # type: ignore[import-not-found]
    AcknowledgeType,
    KafkaError,
    Message,
    Producer,
    ShareConsumer,
    admin,
)

COMMON = {"bootstrap.servers": sys.argv[-1]}
EXPLICIT = {"share.acknowledgement.mode": "explicit"}
ACCEPT, RELEASE, REJECT = AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT
DEADLINE = 60


def create(name: str, settings: dict[str, str]) -> None:
    """Creates the topic, and configures the group before it exists."""
    client = admin.AdminClient(COMMON)
    client.create_topics([admin.NewTopic(name, 1, 3)])[name].result()
    settings = settings | {"share.auto.offset.reset": "earliest"}
    changes = [admin.ConfigEntry(*pair, incremental_operation=admin.AlterConfigOpType.SET) for pair in settings.items()]
    group = admin.ConfigResource(admin.ResourceType.GROUP, name, incremental_configs=changes)
    client.incremental_alter_configs([group])[group].result()
    described = client.describe_configs([group])[group].result()
    assert {key: described[key].value for key in settings} == settings, described


def send(name: str, numbers: range, codec: str = "none") -> None:
    producer = Producer(COMMON | {"compression.type": codec, "enable.idempotence": True})
    for number in numbers:
        producer.produce(name, f"{number:0100}", str(number % 5))
    assert producer.flush(DEADLINE) == 0


def join(name: str, settings: dict[str, str]) -> ShareConsumer:
    consumer = ShareConsumer(COMMON | {"group.id": name} | settings)
    consumer.subscribe([name])
    return consumer


def work(consumer: ShareConsumer, count: int, verdict: Callable[[int], AcknowledgeType] | None = None) -> list[Message]:
    """Returns at least this many deliveries. With a verdict, it acknowledges them explicitly."""
    found: list[Message] = []
    deadline = time.monotonic() + DEADLINE
    while len(found) < count:
        assert time.monotonic() < deadline, attempts(found)
        for message in consumer.poll(0.1):
            assert message.error() is None, message.error()
            found.append(message)
            if verdict:
                consumer.acknowledge(message, verdict(int(message.value())))
        if verdict:
            commit(consumer)
    return found


def commit(consumer: ShareConsumer) -> None:
    check([error for error in consumer.commit_sync().values() if error], [])


def attempts(messages: list[Message]) -> list[tuple[int, int]]:
    return [(int(message.value()), message.delivery_count()) for message in messages]


def check(found: object, expected: object) -> None:
    assert found == expected, f"{found} instead of {expected}"


def implicit(name: str) -> None:
    """The second consumer gets nothing that the first one has accepted."""
    create(name, {})
    for numbers in range(3000), range(3000, 3010):
        send(name, numbers)
        with join(name, {}) as consumer:
            check(attempts(work(consumer, len(numbers))), [(number, 1) for number in numbers])
            commit(consumer)


def explicit(name: str) -> None:
    dead = f"dlq.{name}"
    create(dead, {})
    letters = {"errors.deadletterqueue.topic.name": dead, "errors.deadletterqueue.copy.record.enable": "true"}
    create(name, letters | {"share.delivery.count.limit": "3"})
    send(name, range(4))
    with join(name, EXPLICIT) as consumer:
        found = work(consumer, 6, lambda number: [ACCEPT, REJECT, RELEASE, ACCEPT][number])
        check(attempts(found), [(0, 1), (1, 1), (2, 1), (3, 1), (2, 2), (2, 3)])
    with join(dead, {}) as consumer:
        counts = [(int(one.value()), dict(one.headers())["__dlq.errors.delivery.count"]) for one in work(consumer, 2)]
        check(counts, [(1, b"1"), (2, b"3")])


def expiry(name: str) -> None:
    create(name, {"share.record.lock.duration.ms": "1000"})
    send(name, range(1))
    with join(name, {}) as idle:
        check(attempts(work(idle, 1)), [(0, 1)])
        with join(name, {}) as heir:
            check(attempts(work(heir, 1)), [(0, 2)])
            check([error.args[0].code() for error in idle.commit_sync().values()], [KafkaError.INVALID_RECORD_STATE])


def order(name: str) -> None:
    """The first record of each key fails once, and the others of its key wait for it. Batches of every codec are thinned."""
    create(name, {"order": "key", "backoff": "1100ms"})
    for index, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
        send(name, range(index * 30, index * 30 + 30), codec)
    released: dict[int, float] = {}

    def verdict(number: int) -> AcknowledgeType:
        if number % 5 not in released:
            released[number % 5] = time.monotonic()
            return RELEASE
        assert time.monotonic() - released[number % 5] >= 1, "no back-off"
        return ACCEPT

    with join(name, EXPLICIT) as consumer:
        found = attempts(work(consumer, 155, verdict))
    for key in range(5):
        check([number for number, _ in found if number % 5 == key], [key, *range(key, 150, 5)])


def serve(name: str) -> None:
    def note(event: str, message: Message) -> None:
        os.write(1, f"{name} {event} {int(message.value())}\n".encode())

    consumer = join("jobs", EXPLICIT | {"max.poll.records": "20", "log_level": "2"})
    while True:
        accepted = []
        for message in consumer.poll(1):
            time.sleep(0.005)
            fails = message.offset() % 7 == 0 and message.delivery_count() == 1
            note("releases" if fails else "accepts", message)
            consumer.acknowledge(message, RELEASE if fails else ACCEPT)
            if not fails:
                accepted.append(message)
        confirmed = {at.partition for at, error in consumer.commit_sync().items() if error is None}
        for message in accepted:
            if message.partition() in confirmed:
                note("confirmed", message)


if len(sys.argv) > 2:
    serve(sys.argv[1])
with ThreadPoolExecutor() as pool:
    list(pool.map(lambda scenario: scenario(scenario.__name__), [implicit, explicit, expiry, order]))
