"""Kafka Connect: a worker copies a file into a topic, and the topic into another file. It is killed, and goes on."""

import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType

SERVERS, REPLICAS, DEADLINE = sys.argv[1], sys.argv[2], 90
STORES = ["config", "offset", "status"]

admin = AdminClient({"bootstrap.servers": SERVERS})
directory = tempfile.TemporaryDirectory()
source, sink, settings, log = (
    pathlib.Path(directory.name, name) for name in ("source", "sink", "settings", "log")
)
lines = {
    "bootstrap.servers": SERVERS,
    "group.id": "connect",
    "key.converter": "org.apache.kafka.connect.storage.StringConverter",
    "value.converter": "org.apache.kafka.connect.storage.StringConverter",
    **{f"{store}.storage.topic": f"connect-{store}" for store in STORES},
    **{f"{store}.storage.replication.factor": REPLICAS for store in STORES},
    "offset.storage.partitions": 1,
    "offset.flush.interval.ms": 500,
    "session.timeout.ms": 6000,
    "heartbeat.interval.ms": 1500,
    "scheduled.rebalance.max.delay.ms": 0,
    "listeners": "http://127.0.0.1:0",
    "plugin.discovery": "service_load",
}
settings.write_text("".join(f"{key}={value}\n" for key, value in lines.items()))


def start():
    environment = {**os.environ, "CLASSPATH": os.environ["KAFKA_3_CLASSPATH"]}
    worker = ["java", "org.apache.kafka.connect.cli.ConnectDistributed", str(settings)]
    return subprocess.Popen(worker, env=environment, stdout=log.open("a"), stderr=subprocess.STDOUT)


def wait(condition, what):
    end = time.time() + DEADLINE
    while not condition():
        assert time.time() < end and worker.poll() is None, f"{what}\n{log.read_text()}"
        time.sleep(0.1)


def copied(count):
    return sink.exists() and len(sink.read_text().splitlines()) >= count


worker = start()
try:
    stores = {f"connect-{store}" for store in STORES}
    wait(lambda: stores <= admin.list_topics(timeout=10).topics.keys(), "no topics")
    for store in stores:
        resource = ConfigResource(ResourceType.TOPIC, store)
        (described,) = admin.describe_configs([resource]).values()
        assert described.result(DEADLINE)["cleanup.policy"].value == "compact"

    # The worker takes connectors from this topic. Its HTTP interface needs libraries that the jars do not have.
    producer = Producer({"bootstrap.servers": SERVERS})
    for name, connector in {
        "source": {"connector.class": "FileStreamSource", "file": str(source), "topic": "lines"},
        "sink": {"connector.class": "FileStreamSink", "file": str(sink), "topics": "lines"},
    }.items():
        value = {"properties": {"name": name, "tasks.max": "1", **connector}}
        producer.produce("connect-config", key=f"connector-{name}", value=json.dumps(value))
    assert producer.flush(DEADLINE) == 0

    expected = [f"line {number}" for number in range(200)]
    source.write_text("".join(f"{line}\n" for line in expected[:100]))
    wait(lambda: copied(100), "lines are missing")
    # Connect delivers at least once, so both connectors must have stored their positions before the kill.
    observer = Consumer({"bootstrap.servers": SERVERS, "group.id": "connect-sink", "enable.auto.commit": False})
    wait(lambda: observer.committed([TopicPartition("lines", 0)], DEADLINE)[0].offset == 100, "the sink stores no offset")
    observer.assign([TopicPartition("connect-offset", 0, OFFSET_BEGINNING)])
    end = {"position": source.stat().st_size}
    wait(lambda: (stored := observer.poll(0)) and json.loads(stored.value()) == end, "the source stores no position")
    observer.close()
    worker.kill()
    worker.wait()
    with source.open("a") as file:
        file.writelines(f"{line}\n" for line in expected[100:])
    worker = start()
    wait(lambda: copied(200), "lines are missing after the restart")
    assert sink.read_text().splitlines() == expected
finally:
    worker.kill()
    worker.wait()
