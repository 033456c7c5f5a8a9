"""Quix Streams counts records by key, exactly once. It is killed in a transaction, and restores its state from the changelog."""

import importlib
import itertools
import json
import multiprocessing
import signal
import sys
import tempfile
from typing import Any

# The environment of the type checker does not have the clients.
confluent = importlib.import_module("confluent_kafka")
quix = importlib.import_module("quixstreams")

SERVERS, REPLICAS, DEADLINE = sys.argv[1], int(sys.argv[2]), 90
PARTITIONS, KEYS, ROUNDS = 2, [f"key-{number}" for number in range(10)], 30
RECORDS = len(KEYS) * ROUNDS
# The records of a transaction, and the transactions that the first run commits.
TRANSACTION, COMMITS = 50, 2


def count(_value: Any, state: Any) -> int:
    total: int = state.get("count", 0) + 1
    state.set("count", total)
    return total


def application(state_directory: str, records: int) -> None:
    app = quix.Application(
        SERVERS,
        consumer_group="quix",
        processing_guarantee="exactly-once",
        auto_offset_reset="earliest",
        state_dir=state_directory,
        commit_every=TRANSACTION,
        commit_interval=DEADLINE,
        # With the same identities, the second run does not wait for the session and the transaction of the first to time out.
        consumer_extra_config={"group.instance.id": "only"},
        producer_extra_config={"transactional.id": "only"},
    )
    config = quix.models.TopicConfig(num_partitions=PARTITIONS, replication_factor=REPLICAS)
    events, counts = (app.topic(name, config=config) for name in ("events", "counts"))
    if records == RECORDS:
        with app.get_producer() as producer:
            for key in KEYS * ROUNDS:
                producer.produce(events.name, key=key, value="{}")
        die_before_commit(COMMITS)
    app.dataframe(events).apply(count, stateful=True).to_topic(counts)
    app.run(count=records, collect=False)


def die_before_commit(number: int) -> None:
    """At that point, the brokers have the output, the changelog and the offsets of the open transaction."""
    commit, commits = quix.kafka.Producer.commit_transaction, itertools.count()

    def commit_or_die(*arguments: Any, **options: Any) -> None:
        if next(commits) == number:
            signal.raise_signal(signal.SIGKILL)
        commit(*arguments, **options)

    quix.kafka.Producer.commit_transaction = commit_or_die


def run(records: int) -> int | None:
    """Runs the application with an empty state directory until it has processed so many records. Returns its exit code."""
    with tempfile.TemporaryDirectory() as directory:
        process = multiprocessing.get_context("fork").Process(target=application, args=(directory, records))
        process.start()
        process.join(DEADLINE)
        code = process.exitcode
        process.kill()
        process.join()
        return code


def read(topic: str, isolation: str) -> dict[bytes, list[int]]:
    """The values of each key."""
    settings = {"bootstrap.servers": SERVERS, "group.id": "observer", "enable.auto.commit": False, "fetch.wait.max.ms": 10}
    consumer = confluent.Consumer(settings | {"isolation.level": isolation, "enable.partition.eof": True})
    consumer.assign([confluent.TopicPartition(topic, number, confluent.OFFSET_BEGINNING) for number in range(PARTITIONS)])
    values: dict[bytes, list[int]] = {}
    ended: set[int] = set()
    while len(ended) < PARTITIONS:
        record = consumer.poll(DEADLINE)
        if record.error() is None:
            values.setdefault(record.key(), []).append(json.loads(record.value()))
        else:
            assert record.error().code() == confluent.KafkaError._PARTITION_EOF, record.error()
            ended.add(record.partition())
    consumer.close()
    return values


assert run(RECORDS) == -signal.SIGKILL
assert run(RECORDS - COMMITS * TRANSACTION) == 0
# A new producer starts only when the last transaction has all its markers.
confluent.Producer({"bootstrap.servers": SERVERS, "transactional.id": "only"}).init_transactions(DEADLINE)

committed = read("counts", "read_committed")
assert committed == {key.encode(): list(range(1, ROUNDS + 1)) for key in KEYS}, committed
written = read("counts", "read_uncommitted")
assert sum(map(len, written.values())) == RECORDS + TRANSACTION, written
changelog = read("changelog__quix--events--default", "read_committed")
assert [values[-1] for values in changelog.values()] == [ROUNDS] * len(KEYS), changelog
