"""Writes an Avro record to the topic "sales", and then prints that topic as a member of the group "reports"."""

import os
import signal
import threading

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

SERVERS = os.environ.get("BOOTSTRAP_SERVERS", "127.0.0.1:9092")
REGISTRY = os.environ.get("SCHEMA_REGISTRY_URL", "http://127.0.0.1:7190")
VALUES = SerializationContext("sales", MessageField.VALUE)
SALE = """{"type": "record", "name": "Sale", "fields": [
    {"name": "item", "type": "string"},
    {"name": "price", "type": "int", "default": 0}
]}"""


def write(registry: SchemaRegistryClient) -> None:
    # The serializer registers the schema under "sales-value", and fails if it is incompatible with the one there.
    serialize = AvroSerializer(registry, SALE)
    value = serialize({"item": "tea", "price": 3}, VALUES)
    producer = Producer({"bootstrap.servers": SERVERS, "enable.idempotence": True})
    outcomes: list[KafkaError | None] = []
    producer.produce("sales", value, on_delivery=lambda error, _: outcomes.append(error))
    producer.flush()
    if outcomes[0] is not None:
        raise KafkaException(outcomes[0])


def read(registry: SchemaRegistryClient) -> None:
    stop = threading.Event()
    signal.signal(signal.SIGINT, lambda *_: stop.set())
    signal.signal(signal.SIGTERM, lambda *_: stop.set())

    # Each record has the id of its schema, which the deserializer fetches from the registry.
    deserialize = AvroDeserializer(registry)
    with Consumer({
        "bootstrap.servers": SERVERS,
        "group.id": "reports",
        "auto.offset.reset": "earliest",
        "enable.auto.offset.store": False,
    }) as consumer:
        consumer.subscribe(["sales"])
        while not stop.is_set():
            record = consumer.poll(0.5)
            if record is None:
                continue
            if record.error():
                raise KafkaException(record.error())
            # A record that cannot be decoded ends the program before its offset is stored, so it is not skipped.
            print(deserialize(record.value(), VALUES), flush=True)
            consumer.store_offsets(record)


def main() -> None:
    registry = SchemaRegistryClient({"url": REGISTRY})
    write(registry)
    read(registry)


if __name__ == "__main__":
    main()
