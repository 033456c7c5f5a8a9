"""A node loses its network."""

import time
from functools import partial

from confluent_kafka import Producer  # type: ignore[import-not-found]
from namespace import DEADLINE, Namespace, run
from traffic import PARTITIONS, counted

# With the defaults, a client that has sent a request to the lost broker waits long for the response, and asks nobody else.
IMPATIENT = {"socket.timeout.ms": 2000, "request.timeout.ms": 2000, "topic.metadata.refresh.interval.ms": 500}


def time_to_write(producer: Producer) -> float:
    """The seconds until every partition has acknowledged a record."""
    began = time.monotonic()
    missing = set(range(PARTITIONS))

    def note(partition: int, error: object, _: object) -> None:
        if not error:
            missing.discard(partition)

    while missing:
        assert time.monotonic() - began < DEADLINE, f"the partitions {missing} take no writes"
        for partition in missing:
            producer.produce("probe", "", partition=partition, on_delivery=partial(note, partition))
        time.sleep(0.2)
        producer.poll(0)
    return time.monotonic() - began


class CutOff(Namespace):
    def test_the_brokers_take_writes_soon_after_the_node_of_the_controller_is_cut_off(self) -> None:
        self.helm("install", "--wait")
        link = self.node_of("highwater-0").replace("node", "v")
        self.addCleanup(run, "kubectl", "wait", "--for=condition=Ready", "nodes", "--all", f"--timeout={DEADLINE}s")
        self.addCleanup(run, "ip", "link", "set", link, "up")
        with counted(self) as traffic:
            self.highwater("topic", "create", "probe", f"--partitions={PARTITIONS}")
            producer = Producer(traffic.settings | IMPATIENT)
            time_to_write(producer)
            producer.flush(DEADLINE)
            with traffic.during("a client with its default time-outs"):
                run("ip", "link", "set", link, "down")
                took = time_to_write(producer)
                print(f"\n  all partitions took writes after {took:.1f} s", end=" ")
            run("ip", "link", "set", link, "up")
            run("kubectl", "wait", "--for=condition=Ready", "nodes", "--all", f"--timeout={DEADLINE}s")
            self.wait_for_brokers()
        self.assertLess(took, 10)
