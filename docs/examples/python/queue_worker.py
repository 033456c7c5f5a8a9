"""Works on the queue "mail", which reads the topic "orders". A job can be delivered twice, so it must be safe to repeat."""

import os
import signal
import sys
import threading

from confluent_kafka import AcknowledgeType, KafkaException, Message, ShareConsumer

SERVERS = os.environ.get("BOOTSTRAP_SERVERS", "127.0.0.1:9092")


def send_mail(job: Message) -> None:
    """Stands for your own work. The item "spam" always fails, and "flaky" fails at the first attempt."""
    item = (job.value() or b"").decode()
    if item == "spam":
        raise ValueError("we do not sell spam")
    if item == "flaky" and job.delivery_count() == 1:
        raise ConnectionError("the mail server is busy")
    print(f"mailed {item}", flush=True)


def main() -> None:
    stop = threading.Event()
    signal.signal(signal.SIGINT, lambda *_: stop.set())
    signal.signal(signal.SIGTERM, lambda *_: stop.set())

    with ShareConsumer({
        "bootstrap.servers": SERVERS,
        "group.id": "mail",
        "share.acknowledgement.mode": "explicit",
        # Take only as many jobs as you can finish within the queue's lease, which is 30 seconds by default.
        "max.poll.records": 20,
    }) as worker:
        worker.subscribe(["orders"])
        while not stop.is_set():
            for job in worker.poll(0.5):
                if job.error():
                    raise KafkaException(job.error())
                try:
                    send_mail(job)
                except ConnectionError as error:
                    print(f"retrying later: {error}", file=sys.stderr)
                    worker.acknowledge(job, AcknowledgeType.RELEASE)
                except ValueError as error:
                    print(f"rejected: {error}", file=sys.stderr)
                    worker.acknowledge(job, AcknowledgeType.REJECT)
                else:
                    worker.acknowledge(job, AcknowledgeType.ACCEPT)
            # The commit returns an outcome for each partition, and does not raise an exception if one of them fails.
            for partition, failure in worker.commit_sync().items():
                if failure is not None:
                    print(f"jobs of partition {partition.partition} may be delivered again: {failure}", file=sys.stderr)


if __name__ == "__main__":
    main()
