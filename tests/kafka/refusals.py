"""Does with librdkafka what Refusals.java does, with and without idempotence: `refusals.py SERVERS`."""

import sys
import time
from functools import partial

from confluent_kafka import KafkaError, Message, Producer  # type: ignore[import-not-found]

TOPIC = "refusals"
RECORDS = 40
DAY = 86_400_000
NOW = int(time.time() * 1000)


def framed(number: int) -> str:
    return f"\0\0\0\0\1{number:0100}"


# The fields that spoil a record, and its error.
REASONS: list[tuple[dict[str, object], int]] = [
    ({"value": framed(0) * 100}, KafkaError.MSG_SIZE_TOO_LARGE),
    ({"key": None}, KafkaError.INVALID_RECORD),
    ({"value": "x"}, KafkaError.INVALID_RECORD),
    ({"timestamp": NOW - DAY}, KafkaError.INVALID_TIMESTAMP),
    ({"timestamp": NOW + DAY}, KafkaError.INVALID_TIMESTAMP),
]


def run(is_idempotent: bool, fault: dict[str, object], position: int, first: int) -> dict[int, int]:
    """Returns the errors by the position of their records. A stall ends as a timeout of good records."""
    settings = {"enable.idempotence": is_idempotent, "batch.num.messages": 1, "message.timeout.ms": 20_000}
    producer = Producer(settings | {"bootstrap.servers": sys.argv[1]})
    records: list[dict[str, object]] = [{"key": f"k{number}", "value": framed(number)} for number in range(first, first + RECORDS)]
    records.insert(position, records[0] | fault)
    errors: dict[int, int] = {}

    def report(index: int, error: KafkaError | None, _: Message) -> None:
        if error:
            errors[index] = error.code()

    for index, record in enumerate(records):
        producer.produce(TOPIC, on_delivery=partial(report, index), **record)
    assert producer.flush(60) == 0
    return errors


written = 0
for is_idempotent in (True, False):
    for fault, code in REASONS:
        for position in (0, RECORDS // 2, RECORDS):
            errors = run(is_idempotent, fault, position, written)
            assert errors == {position: code}, (is_idempotent, list(fault), position, errors)
            written += RECORDS
print(written)
