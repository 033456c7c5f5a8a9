"""Writes transactions to a tiered topic with librdkafka, or reads them: `tiered.py write|read|outage SERVERS`."""

import io
import logging
import sys

from confluent_kafka import Consumer, Producer, TopicPartition  # type: ignore[import-not-found]
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[import-not-found]

STEP, SERVERS = sys.argv[1:3]
TOPIC, RECORDS, FIRST_TIME = "tiered", 3000, 1_700_000_000_000
COMMON = {"bootstrap.servers": SERVERS}
READER = COMMON | {"group.id": "reader", "auto.offset.reset": "error"}


def is_committed(number: int) -> bool:
    return number // 100 % 3 != 1


def write() -> None:
    settings = {"remote.storage.enable": "true", "local.retention.ms": "1000", "retention.ms": "-1"}
    admin = AdminClient(COMMON)
    admin.create_topics([NewTopic(TOPIC, 1, 3, config=settings)])[TOPIC].result()
    producer = Producer(COMMON | {"transactional.id": "writer", "batch.size": 16384})
    producer.init_transactions()
    for first in range(0, RECORDS, 100):
        producer.begin_transaction()
        for number in range(first, first + 100):
            producer.produce(TOPIC, f"{number:01000}", timestamp=FIRST_TIME + number)
        producer.flush()
        if is_committed(first):
            producer.commit_transaction()
        else:
            producer.abort_transaction()


def expect(consumer: Consumer, number: int) -> None:
    message = consumer.poll(60)
    assert message.error() is None, message.error()
    assert int(message.value()) == number, (message.offset(), number)


def read() -> None:
    # With a short queue, most records are fetched after the pause.
    small = {"queued.max.messages.kbytes": 64, "max.partition.fetch.bytes": 65536, "fetch.queue.backoff.ms": 10}
    consumer = Consumer(READER | small)

    assert consumer.get_watermark_offsets(TopicPartition(TOPIC, 0))[0] == 0
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    for number in filter(is_committed, range(RECORDS)):
        expect(consumer, number)
        if number == 500:
            print("paused", flush=True)
            sys.stdin.read()
    # Before the first marker, which has the present time and so ends every search.
    consumer.assign(consumer.offsets_for_times([TopicPartition(TOPIC, 0, FIRST_TIME + 77)]))
    expect(consumer, 77)
    consumer.close()


def outage() -> None:
    # librdkafka repeats a refused fetch by itself, and mentions it only in its log.
    log, logger = io.StringIO(), logging.getLogger("librdkafka")
    logging.basicConfig(stream=log, level=logging.DEBUG)
    consumer = Consumer(READER | {"debug": "fetch"}, logger=logger)
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    while "KAFKA_STORAGE_ERROR" not in log.getvalue():
        message = consumer.poll(0.1)
        assert message is None, (message.offset(), message.error())
    print("refused", flush=True)
    for number in filter(is_committed, range(RECORDS)):
        expect(consumer, number)
    consumer.close()


{"write": write, "read": read, "outage": outage}[STEP]()
