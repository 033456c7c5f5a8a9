"""Runs Failover.java, and reads its records with librdkafka meanwhile. Prints how many records librdkafka has written itself."""

import os
import subprocess
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer

SERVERS, TOPIC, SECONDS, DEADLINE = sys.argv[1], "failover", 25, 60

environment = {**os.environ, "CLASSPATH": os.environ["KAFKA_4_CLASSPATH"]}
java = ["java", "Failover.java", *sys.argv[1:3], str(SECONDS)]
java = subprocess.Popen(java, env=environment, stdout=subprocess.PIPE, text=True)
found = {"classic": set(), "consumer": set()}
sent = threading.Event()


def consume(protocol):
    settings = {"group.id": f"librdkafka-{protocol}", "group.protocol": protocol}
    settings |= {"bootstrap.servers": SERVERS, "auto.offset.reset": "earliest"}
    consumer = Consumer(settings | {"topic.metadata.refresh.interval.ms": 1000})
    consumer.subscribe([TOPIC])
    while not sent.is_set():
        message = consumer.poll(0.1)
        if message is None:
            continue
        if message.error() is None:
            found[protocol].add(int.from_bytes(message.value(), "big"))
        elif message.error().fatal():
            raise KafkaException(message.error())
    consumer.close()


consumers = [threading.Thread(target=consume, args=[protocol]) for protocol in found]
for consumer in consumers:
    consumer.start()
producer = Producer({"bootstrap.servers": SERVERS, "enable.idempotence": True})
written = 0
while java.poll() is None:
    producer.produce("idempotent", str(written), partition=0)
    written += 1
    time.sleep(0.01)
output, _ = java.communicate()
count = int(output.split()[0]) if java.returncode == 0 else 0
end = time.time() + DEADLINE
while any(len(values) < count for values in found.values()) and time.time() < end:
    time.sleep(0.1)
sent.set()
for consumer in consumers:
    consumer.join()
assert java.returncode == 0, output
assert producer.flush(DEADLINE) == 0
print(written)
assert all(values == set(range(count)) for values in found.values()), {
    protocol: f"{len(values)} of {count}" for protocol, values in found.items()
}
