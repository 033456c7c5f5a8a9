"""The clients in Python, as drivers of tests/external/kafka_clients/exchange.rs. The first argument names the library."""

import asyncio
import os
import ssl
import sys

TOPIC, DEADLINE = "exchange", 90
LIBRARY, SERVERS, COMMAND, *ARGUMENTS = sys.argv[1:]
LOGIN = os.environ.get("LOGIN")
MECHANISM, USER, PASSWORD, TRUST = LOGIN.split(" ", 3) if LOGIN else [None] * 4


def of_librdkafka():
    """The settings for the connections."""
    login = {"security.protocol": "SASL_SSL", "ssl.ca.location": TRUST}
    login |= {"sasl.mechanism": MECHANISM, "sasl.username": USER, "sasl.password": PASSWORD}
    return {"bootstrap.servers": SERVERS} | (login if LOGIN else {})


def of_python():
    """The same for aiokafka and kafka-python."""
    login = dict(security_protocol="SASL_SSL", ssl_context=ssl.create_default_context(cafile=TRUST))
    login |= dict(sasl_mechanism=MECHANISM, sasl_plain_username=USER, sasl_plain_password=PASSWORD)
    return dict(bootstrap_servers=SERVERS) | (login if LOGIN else {})


def show(offset, key, value, headers):
    texts = ["NULL" if data is None else data.decode() for data in (key, value)]
    print(offset, *texts, ",".join(f"{name}={data.decode()}" for name, data in headers))


class Confluent:
    async def produce(self, codec, records, headers):
        from confluent_kafka import Producer

        producer = Producer(of_librdkafka() | {"compression.type": codec or "none", "enable.idempotence": True})
        producer.list_topics(TOPIC, DEADLINE)
        for key, value in records:
            producer.produce(TOPIC, value, key, headers=headers)
        assert producer.flush(DEADLINE) == 0

    async def consume(self, group, count):
        from confluent_kafka import Consumer

        consumer = Consumer(of_librdkafka() | {"group.id": group, "auto.offset.reset": "earliest"})
        consumer.subscribe([TOPIC])
        for _ in range(count):
            record = consumer.poll(DEADLINE)
            assert record.error() is None, record.error()
            show(record.offset(), record.key(), record.value(), record.headers())
        consumer.close()


class Aio:
    async def produce(self, codec, records, headers):
        from aiokafka import AIOKafkaProducer

        async with AIOKafkaProducer(**of_python(), compression_type=codec, enable_idempotence=True) as producer:
            await asyncio.gather(*[await producer.send(TOPIC, value, key, headers=headers) for key, value in records])

    async def consume(self, group, count):
        from aiokafka import AIOKafkaConsumer

        async with AIOKafkaConsumer(TOPIC, **of_python(), group_id=group, auto_offset_reset="earliest") as consumer:
            for _ in range(count):
                record = await consumer.getone()
                show(record.offset, record.key, record.value, record.headers)
            await consumer.commit()


class Pure:
    async def produce(self, codec, records, headers):
        from kafka import KafkaProducer

        producer = KafkaProducer(**of_python(), compression_type=codec, acks="all")
        for sent in [producer.send(TOPIC, value, key, headers=headers) for key, value in records]:
            sent.get(DEADLINE)
        producer.close()

    async def consume(self, group, count):
        from kafka import KafkaConsumer

        consumer = KafkaConsumer(TOPIC, **of_python(), group_id=group, auto_offset_reset="earliest")
        for _, record in zip(range(count), consumer):
            show(record.offset, record.key, record.value, record.headers)
        consumer.commit()
        consumer.close()


async def main():
    client = {"confluent-kafka": Confluent, "aiokafka": Aio, "kafka-python": Pure}[LIBRARY]()
    if COMMAND == "consume":
        await client.consume(ARGUMENTS[0], int(ARGUMENTS[1]))
        return
    records = [[text.encode() or None for text in line.split(":")] for line in ARGUMENTS[0].splitlines()]
    for codec in ARGUMENTS[1:]:
        await client.produce(None if codec == "none" else codec, records, [("codec", codec.encode())])


asyncio.run(main())
