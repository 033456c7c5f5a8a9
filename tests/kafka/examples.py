"""Runs the programs in `docs/examples` against an empty cluster: `examples.py LANGUAGE SERVERS REGISTRY HIGHWATER`.

HIGHWATER is the binary, which prepares and reads the topics. It finds the cluster by HIGHWATER_BOOTSTRAP.
"""

import ast
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

LANGUAGE, SERVERS, REGISTRY, HIGHWATER = sys.argv[1:]
SOURCES = Path(__file__).resolve().parents[2] / "docs/examples" / LANGUAGE
DEADLINE = 60
LARGE = "dan:" + "x" * 30000
ORDERS = [f"customer {number % 20}:item {number}" for number in range(200)] + ["ann:flaky", "bob:spam", LARGE]


def highwater(*arguments: str, lines: list[str] | None = None) -> list[str]:
    text = "".join(f"{line}\n" for line in lines or [])
    return subprocess.check_output([HIGHWATER, *arguments], input=text, text=True, timeout=DEADLINE).splitlines()


def records(topic: str, layout: str = "%k:%v") -> list[str]:
    return highwater("consume", topic, "-e", "-f", layout + "\\n")


def same(found: list[str], expected: list[str]) -> None:
    different = {line[:50] for line in found + expected if found.count(line) != expected.count(line)}
    assert not different, f"{len(found)} records for {len(expected)}, which differ in {different}"


def command(name: str) -> list[str]:
    if LANGUAGE == "python":
        return [sys.executable, str(SOURCES / f"{name}.py")]
    if LANGUAGE == "java":
        # A short run takes less CPU time without the optimizing compiler.
        return ["java", "-XX:TieredStopAtLevel=1", name.title().replace("_", "")]
    return [f"{os.environ['KAFKA_GO_EXAMPLES']}/{name}"]


@dataclass
class Example:
    process: subprocess.Popen[bytes]
    output: Path
    errors: Path

    def lines(self) -> list[str]:
        return self.output.read_text().splitlines()

    def wait_until(self, condition: Callable[[], bool]) -> None:
        end = time.monotonic() + DEADLINE
        while not condition():
            assert self.process.poll() is None, "the example has ended"
            assert time.monotonic() < end, "the deadline has passed"
            time.sleep(0.2)

    def stop(self) -> list[str]:
        self.process.terminate()
        assert self.process.wait(DEADLINE) == (128 + signal.SIGTERM if LANGUAGE == "java" else 0)
        assert "Exception in thread" not in self.errors.read_text()
        return self.lines()


@contextmanager
def running(name: str, *arguments: str) -> Iterator[Example]:
    with tempfile.NamedTemporaryFile() as output, tempfile.NamedTemporaryFile() as errors:
        process = subprocess.Popen([*command(name), *arguments], stdout=output, stderr=errors)
        example = Example(process, Path(output.name), Path(errors.name))
        try:
            yield example
        finally:
            process.kill()
            process.wait()
            print(f"{name} has printed {len(example.lines())} lines, and these errors:\n{example.errors.read_text()}")


def produce(orders: list[str]) -> subprocess.CompletedProcess[str]:
    text = "\n".join(orders)
    return subprocess.run(command("produce"), input=text, text=True, capture_output=True, timeout=DEADLINE, check=False)


def the_producer_stores_orders_or_reports_them() -> None:
    highwater("topic", "create", "orders", "--partitions", "3", "-c", "max.message.bytes=40000")
    highwater("topic", "create", "expected", "--partitions", "3")
    highwater("produce", "expected", "-K", ":", lines=ORDERS)
    refused = produce(["eve:" + "x" * 50000])
    assert refused.returncode == 1 and "without an acknowledgement: 1" in refused.stderr, refused
    stored = produce(ORDERS)
    assert stored.returncode == 0, stored
    # Each order has the partition and the offset that Highwater's own producer gives it.
    same(records("orders", "%p %o %k:%v"), records("expected", "%p %o %k:%v"))


def the_group_reads_and_commits_every_order() -> None:
    with running("consume") as consumer:
        consumer.wait_until(lambda: len(consumer.lines()) >= len(ORDERS))
        same(consumer.stop(), ORDERS)
    same(highwater("consume", "orders", "-e", "--group", "shipping"), [])


def each_order_gets_one_invoice_despite_an_abort() -> None:
    # Until the limit is raised, the invoice for the large order makes its transaction fail.
    highwater("topic", "create", "invoices", "--partitions", "3", "-c", "max.message.bytes=20000")
    with running("exactly_once", "billing-1") as copier:
        copier.wait_until(lambda: "aborted" in copier.errors.read_text())
        highwater("topic", "config", "invoices", "set", "max.message.bytes=1000000")
        copier.wait_until(lambda: len(records("invoices")) >= len(ORDERS))
        copier.stop()
    same(records("invoices"), [order.replace(":", ":invoice for ") for order in ORDERS])
    same(highwater("consume", "orders", "-e", "--group", "billing"), [])


def the_worker_accepts_retries_and_rejects() -> None:
    highwater("queue", "create", "mail", "--topic", "orders")
    mails = ["mailed " + order.split(":")[1] for order in ORDERS if order != "bob:spam"]
    with running("queue_worker") as worker:
        worker.wait_until(lambda: len(worker.lines()) >= len(mails) and bool(records("mail.dead")))
        same(worker.stop(), mails)
        errors = worker.errors.read_text()
        assert errors.count("retrying later") == errors.count("rejected") == 1
    same(records("mail.dead"), ["bob:spam"])


def avro_records_are_exchanged_with_the_command_line() -> None:
    highwater("topic", "create", "sales")
    sales = [{"item": "tea", "price": 3}, {"item": "milk", "price": 2}]
    with running("avro_records") as example:
        example.wait_until(lambda: len(example.lines()) >= 1)
        highwater("produce", "sales", "--schema", "latest", lines=[json.dumps(sales[1])])
        example.wait_until(lambda: len(example.lines()) >= 2)
        assert [ast.literal_eval(line) for line in example.stop()] == sales
    assert [json.loads(line) for line in highwater("consume", "sales", "-e", "--decode")] == sales


def main() -> None:
    os.environ.update(BOOTSTRAP_SERVERS=SERVERS, SCHEMA_REGISTRY_URL=REGISTRY)
    scenarios = [the_group_reads_and_commits_every_order]
    if LANGUAGE != "go":
        scenarios += [
            each_order_gets_one_invoice_despite_an_abort,
            the_worker_accepts_retries_and_rejects,
            avro_records_are_exchanged_with_the_command_line,
        ]
    with tempfile.TemporaryDirectory() as classes, ThreadPoolExecutor() as pool:
        if LANGUAGE == "java":
            os.environ["CLASSPATH"] = f"{classes}:{os.environ['KAFKA_SCHEMAS_CLASSPATH']}"
            subprocess.check_call(["javac", "-Xlint", "-Werror", "-d", classes, *SOURCES.glob("*.java")])
        the_producer_stores_orders_or_reports_them()
        for outcome in [pool.submit(scenario) for scenario in scenarios]:
            outcome.result()


main()
