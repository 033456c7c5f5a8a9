"""Confluent's serializers for Python and Java, Connect's AvroConverter and `highwater` read each other's records.

Arguments: the brokers, the registry's URLs, the trust file, and the program. Each round has a new version of every schema,
which refers to another schema. Between rounds, a line on stdout asks for a broker to be killed, and one on stdin says that it is.
"""

import json
import os
import subprocess
import sys
from collections.abc import Callable
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition  # type: ignore[import-not-found]
from confluent_kafka.schema_registry import (  # type: ignore[import-not-found]
    Schema,
    SchemaReference,
    SchemaRegistryClient,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer  # type: ignore[import-not-found]
from confluent_kafka.schema_registry.error import SchemaRegistryError  # type: ignore[import-not-found]
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer  # type: ignore[import-not-found]
from confluent_kafka.schema_registry.protobuf import (  # type: ignore[import-not-found]
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext  # type: ignore[import-not-found]
from google.protobuf import (  # type: ignore[import-untyped]
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
)

SERVERS, URLS, TRUST, PROGRAM = sys.argv[1:]
KAFKA = {"bootstrap.servers": SERVERS, "security.protocol": "SASL_SSL", "ssl.ca.location": TRUST, "log_level": 0}
KAFKA |= {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "shop", "sasl.password": "secret", "reconnect.backoff.max.ms": 200}
IN_JAVA = {"avro": ["avro", "connect"], "protobuf": ["protobuf"], "json": []}

# A serializer and its deserializer.
Codec = tuple[Callable[..., Any], Callable[..., Any]]


def registry(password: str = "secret") -> SchemaRegistryClient:
    """A client that has nothing cached, and tries each broker once."""
    return SchemaRegistryClient({"url": URLS, "ssl.ca.location": TRUST, "basic.auth.user.info": f"shop:{password}", "max.retries": 0})


def avro(client: SchemaRegistryClient, names: str) -> Codec:
    customer = {"type": "record", "name": "Customer", "fields": [{"name": "name", "type": "string"}]}
    client.register_schema("avro-customer", Schema(json.dumps(customer), "AVRO"))
    fields = [{"name": "customer", "type": "Customer"}] + [{"name": name, "type": "int", "default": 0} for name in names]
    text = json.dumps({"type": "record", "name": "Order", "fields": fields})
    return AvroSerializer(client, Schema(text, "AVRO", [SchemaReference("Customer", "avro-customer", 1)])), AvroDeserializer(registry())


def json_schema(client: SchemaRegistryClient, names: str) -> Codec:
    customer = {"type": "object", "properties": {"name": {"type": "string"}}}
    client.register_schema("json-customer", Schema(json.dumps(customer), "JSON"))
    fields = {"customer": {"$ref": "customer.json"}} | {name: {"type": "integer"} for name in names}
    text = json.dumps({"title": "Order", "type": "object", "properties": fields, "additionalProperties": False})
    schema = Schema(text, "JSON", [SchemaReference("customer.json", "json-customer", 1)])
    return JSONSerializer(schema, client), JSONDeserializer(None, schema_registry_client=registry())


def protobuf(client: SchemaRegistryClient, names: str) -> Codec:
    customer = descriptor_pb2.FileDescriptorProto(name="customer.proto", package="shop", syntax="proto3")
    customer.message_type.add(name="Customer").field.add(name="name", number=1, type="TYPE_STRING", label="LABEL_OPTIONAL")
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", package="shop", syntax="proto3", dependency=[customer.name])
    # Records name their message by its index, and 0 has a short form.
    file.message_type.add(name="Unused")
    order = file.message_type.add(name="Order")
    order.field.add(name="customer", number=1, type="TYPE_MESSAGE", type_name=".shop.Customer", label="LABEL_OPTIONAL")
    for number, name in enumerate(names, 2):
        order.field.add(name=name, number=number, type="TYPE_INT32", label="LABEL_OPTIONAL")
    pool = descriptor_pool.DescriptorPool()
    pool.Add(customer)
    pool.Add(file)
    message = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))
    write, read = ProtobufSerializer(message, client), ProtobufDeserializer(message, schema_registry_client=registry())
    return lambda value, at: write(message(**value), at), lambda data, at: json_format.MessageToDict(read(data, at))


def highwater(*words: str, text: str = "") -> str:
    return subprocess.run([PROGRAM, *words], input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def ask_java(*words: object) -> Any:
    assert java.stdout
    print(*words, file=java.stdin, flush=True)
    return json.loads(java.stdout.readline())


def consume(topic: str, count: int) -> list[bytes]:
    consumer = Consumer(KAFKA | {"group.id": "unused", "enable.auto.commit": False, "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(topic, 0, 0)])
    records = consumer.consume(count, 60)
    consumer.close()
    return [record.value() for record in records]


def exchange(topic: str, serializers: Callable[..., Codec], fields: str, written: list[object]) -> None:
    def order(writer: str) -> object:
        written.append({"customer": {"name": f"Zoë of {writer}"}} | dict.fromkeys(fields, -1 - len(written)))
        return written[-1]

    at = SerializationContext(topic, MessageField.VALUE)
    write, read = serializers(registry(), fields)
    producer.produce(topic, write(order("python"), at))
    assert producer.flush(60) == 0
    message = ["--message", "shop.Order"] if topic == "protobuf" else []
    highwater("produce", topic, "--schema", "latest", *message, text=json.dumps(order("highwater")))
    for writer in IN_JAVA[topic]:
        assert ask_java("write", writer, topic, json.dumps(order(writer))) == len(written) - 1

    records = consume(topic, len(written))
    seen = {reader: ask_java("read", reader, topic, len(written)) for reader in IN_JAVA[topic]}
    seen["python"] = [read(data, at) for data in records]
    seen["highwater"] = [json.loads(line) for line in highwater("consume", topic, "-e", "--decode").splitlines()]
    for reader, values in seen.items():
        assert values == written, (topic, reader, values, written)
    if topic == "protobuf":
        assert len({data[:5] for data in records}) == len(fields), "a descriptor and its text have the same id"


try:
    registry("wrong").get_subjects()
    sys.exit("a wrong password was accepted")
except SchemaRegistryError as error:
    assert error.error_code == 40101, error

command = ["java", "-XX:TieredStopAtLevel=1", "-Dfile.encoding=UTF-8", "-cp", os.environ["KAFKA_SCHEMAS_CLASSPATH"], "Schemas.java"]
with subprocess.Popen([*command, SERVERS, URLS, TRUST], stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as java:
    producer = Producer(KAFKA | {"enable.idempotence": True})
    written: dict[str, list[object]] = {topic: [] for topic in IN_JAVA}
    for number in range(3):
        if number > 0:
            input("kill\n")
        for topic, serializers in [("avro", avro), ("protobuf", protobuf), ("json", json_schema)]:
            exchange(topic, serializers, "abc"[: number + 1], written[topic])
