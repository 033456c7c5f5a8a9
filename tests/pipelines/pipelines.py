"""Follows `docs/guides/PIPELINES.md`, restarts the brokers under load, and counts the records: `pipelines.py HIGHWATER`.

`.ci/pipelines` installs the programs and names the jars.
"""

import importlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

GUIDE = Path(__file__).resolve().parents[2] / "docs/guides/PIPELINES.md"
DEADLINE = 150
BROKERS = (1, 2, 3)
SETTINGS = (
    "admin.listen=off",
    "console.listen=off",
    "schemas.listen=off",
    "network.spin=off",
    "network.threads=1",
    "groups.partitions=3",
    "transactions.partitions=3",
    "storage.min.free.bytes=0",
    "storage.journal.bytes=4MiB",
    "heal.disk.max.percent=100",
)
# The jars come without Kafka's scripts. A short run takes less CPU time without the optimizing compiler.
CONNECT = """#!/bin/sh
exec setpriv --pdeathsig KILL java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dlog4j2.level=WARN -cp "$CONNECT_CLASSPATH" \\
    org.apache.kafka.connect.cli.ConnectDistributed "$@"
"""
# The guide's table shows only the last change of a row. These tables get every record of both topics.
OBSERVERS = """
CREATE TABLE seen_changes (id Int32, quantity Int32, deleted UInt8) ENGINE = Memory;
CREATE MATERIALIZED VIEW see_changes TO seen_changes AS SELECT id, quantity, __deleted = 'true' AS deleted FROM order_changes;
CREATE TABLE logs (line String) ENGINE = Kafka('127.0.0.1:9092', 'logs', 'logs', 'LineAsString') SETTINGS kafka_flush_interval_ms = 1000;
CREATE TABLE seen_lines (id Int32) ENGINE = Memory;
CREATE MATERIALIZED VIEW see_lines TO seen_lines AS SELECT toInt32OrZero(extract(line, 'order ([0-9]+)')) AS id FROM logs;
"""
# The rows before it are the guide's, and may pass before the observers exist.
FIRST_ORDER = 100

# The id of a row, its quantity, and whether it is deleted.
Change = tuple[int, int, bool]


def say(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


class Machine:
    """A directory, and programs that end with the test, even if that is killed."""

    def __init__(self, binary: str, cleanup: ExitStack) -> None:
        self.cleanup = cleanup
        self.root = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="highwater-pipelines-")))
        # PostgreSQL may run as another user.
        self.root.chmod(0o711)
        self.programs: dict[str, subprocess.Popen[bytes]] = {}
        self.native = {broker: f"127.0.0.1:{self.reserve_port()}" for broker in BROKERS}
        self.kafka = {broker: f"127.0.0.1:{self.reserve_port()}" for broker in BROKERS}
        self.connect = f"127.0.0.1:{self.reserve_port()}"
        self.postgres_port = str(self.reserve_port())
        (self.root / "connect.log").touch()
        (self.root / "bin").mkdir()
        (self.root / "bin/highwater").symlink_to(binary)
        self.environment = {
            "PATH": f"{self.root}/bin:{os.environ['PATH']}:/usr/sbin",
            "HOME": str(self.root),
            "CONNECT_CLASSPATH": os.environ["CONNECT_CLASSPATH"],
            "PGHOST": str(self.root / "postgres"),
            "PGPORT": self.postgres_port,
            "PGUSER": "postgres",
        }

    def reserve_port(self) -> int:
        """The socket never listens. It keeps the port from others, also while its server is away."""
        holder = self.cleanup.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return int(holder.getsockname()[1])

    def localize(self, text: str) -> str:
        own = {"127.0.0.1:9092": ",".join(self.kafka.values()), "127.0.0.1:8083": self.connect, "5432": self.postgres_port}
        return re.sub("|".join(own), lambda shown: own[shown[0]], text)

    def start(self, name: str, *command: str, end: signal.Signals = signal.SIGKILL, user: str | None = None) -> None:
        with (self.root / f"{name}.log").open("ab") as log:
            words = ["setpriv", "--pdeathsig", end.name, *command]
            process = subprocess.Popen(words, cwd=self.root, env=self.environment, user=user, stdin=subprocess.PIPE, stdout=log, stderr=log)
        self.programs[name] = process
        self.cleanup.callback(process.wait, DEADLINE)
        self.cleanup.callback(process.send_signal, end)

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        environment = {**self.environment, "HIGHWATER_BOOTSTRAP": ",".join(self.native.values())}
        command = ["bash", "-euc", script]
        return subprocess.run(
            command, cwd=self.root, env=environment, input="", capture_output=True, text=True, timeout=DEADLINE, check=False
        )

    def run(self, script: str) -> str:
        done = self.attempt(script)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def wait(self, what: str, condition: Callable[[], object], meanwhile: Callable[[], None] = lambda: None) -> None:
        end = time.monotonic() + DEADLINE
        while not condition():
            ended = [name for name, process in self.programs.items() if process.poll() is not None]
            assert not ended, f"{ended} ended before {what}"
            assert b"Task is being killed" not in (self.root / "connect.log").read_bytes(), f"Debezium has failed before {what}"
            assert time.monotonic() < end, f"waited in vain until {what}"
            meanwhile()
            time.sleep(0.2)
        say(what)

    def succeeds(self, script: str) -> Callable[[], bool]:
        return lambda: self.attempt(script).returncode == 0

    def start_broker(self, broker: int) -> None:
        own = (f"cluster.seeds={','.join(self.native.values())}", f"kafka.listeners={self.kafka[broker]}")
        flags = ["--node-id", str(broker), "--data-dir", f"data{broker}", "--listen", self.native[broker]]
        self.start(f"broker{broker}", "highwater", "broker", *flags, *(f"--set={setting}" for setting in (*SETTINGS, *own)))

    def is_healthy(self) -> bool:
        """Whether all brokers serve and vote, and every replica is in sync."""
        checks = (f"highwater cluster health -b {address} --wait healthy --timeout 1s" for address in self.native.values())
        quorum = self.attempt(" && ".join(f"{check} >&2" for check in checks) + " && highwater cluster quorum -o json")
        return quorum.returncode == 0 and sum(member["voter"] for member in json.loads(quorum.stdout)["members"]) == len(BROKERS)

    def start_postgres(self) -> None:
        programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
        home = self.root / "postgres"
        home.mkdir()
        # It refuses to run as root.
        user = "postgres" if os.geteuid() == 0 else None
        if user:
            shutil.chown(home, user)
        script = f"""{programs}/initdb --no-sync --username postgres --auth-local trust --auth-host scram-sha-256 {home}/data &&
            exec {programs}/postgres -D {home}/data -h 127.0.0.1 -k {home} -c wal_level=logical -c fsync=off"""
        self.start("postgres", "sh", "-c", script, end=signal.SIGQUIT, user=user)
        self.wait("PostgreSQL has its database", self.succeeds("createdb shop"))

    def install_connect(self) -> None:
        script, plugin = self.root / "bin/connect-distributed.sh", self.root / "plugins/debezium"
        script.write_text(CONNECT)
        script.chmod(0o755)
        plugin.mkdir(parents=True)
        for jar in os.environ["DEBEZIUM_JARS"].splitlines():
            shutil.copy(jar, plugin)

    def start_rsyslog(self, output: str) -> None:
        socket_input = f'module(load="imuxsock" SysSock.Use="off")\ninput(type="imuxsock" Socket="{self.root}/syslog")\n'
        (self.root / "rsyslog.conf").write_text(socket_input + output)
        self.start("rsyslog", "rsyslogd", "-n", "-iNONE", "-f", f"{self.root}/rsyslog.conf")
        self.wait("rsyslog listens", (self.root / "syslog").exists)

    def show_logs(self) -> None:
        for log in sorted(self.root.glob("*.log")):
            print(f"==== the end of {log.name}", *log.read_text(errors="replace").splitlines()[-40:], sep="\n")
        print(self.attempt(f"curl -sS --max-time 10 http://{self.connect}/connectors/shop/status").stdout)


class ClickHouse:
    def __init__(self, machine: Machine) -> None:
        # The linter's environment does not have this package.
        self.session: Any = importlib.import_module("chdb.session").Session(str(machine.root / "clickhouse"))
        machine.cleanup.callback(self.session.close)

    def query(self, statements: str) -> str:
        return str(self.session.query(statements, "CSV"))

    def rows(self, query: str) -> list[tuple[int, ...]]:
        return [tuple(map(int, line.split(","))) for line in self.query(query).splitlines()]

    def has(self, order: int) -> bool:
        return all(self.rows(f"SELECT id FROM {table} WHERE id = {order}") for table in ("seen_changes", "seen_lines"))


class Shop:
    """The load. Each order is a row and a line of the log, and some rows are changed or deleted later."""

    def __init__(self, machine: Machine) -> None:
        machine.start("psql", "psql", "--quiet", "--set", "ON_ERROR_STOP=1", "shop")
        self.database = machine.programs["psql"].stdin
        self.log = machine.cleanup.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        self.log.settimeout(DEADLINE)
        self.log.connect(str(machine.root / "syslog"))
        self.orders = range(FIRST_ORDER, FIRST_ORDER)
        self.changes: list[Change] = []

    def sell(self) -> None:
        first = self.orders.stop
        self.orders = range(self.orders.start, first + 20)
        statements = ""
        for order in range(first, self.orders.stop):
            self.log.send(f"<14>shop: order {order}".encode())
            statements += f"INSERT INTO orders VALUES ({order}, 'item {order}', 1);\n"
            self.changes.append((order, 1, False))
        statements += f"UPDATE orders SET quantity = 2 WHERE id = {first};\nDELETE FROM orders WHERE id = {first + 1};\n"
        self.changes += [(first, 2, False), (first + 1, 0, True)]
        assert self.database
        self.database.write(statements.encode())
        self.database.flush()


def follow_the_guide(machine: Machine) -> ClickHouse:
    blocks = [machine.localize(block.partition("\n")[2]) for block in GUIDE.read_text().split("```")[1::2]]
    table, worker, connector, engine, changes, query, shown, topic, rsyslog = blocks
    machine.run(table)
    machine.start("connect", "bash", "-euc", worker)
    machine.wait("Connect is ready", machine.succeeds(f"curl --fail http://{machine.connect}/health"))
    machine.run(connector)
    clickhouse = ClickHouse(machine)
    machine.run(topic)
    clickhouse.query(engine + machine.localize(OBSERVERS))
    machine.wait("the existing rows are copied", lambda: clickhouse.rows("SELECT count() FROM orders FINAL") == [(2,)])
    machine.run(changes)
    machine.wait("ClickHouse has the rows that the guide shows", lambda: clickhouse.query(query) == shown)
    machine.start_rsyslog(rsyslog)
    return clickhouse


def restart_the_brokers(machine: Machine, clickhouse: ClickHouse, shop: Shop) -> None:
    def await_a_new_order(when: str) -> None:
        order = shop.orders.stop
        machine.wait(f"records flow {when}", lambda: clickhouse.has(order), shop.sell)

    def restart(brokers: tuple[int, ...], end: signal.Signals) -> None:
        processes = [machine.programs.pop(f"broker{broker}") for broker in brokers]
        shop.sell()
        for process in processes:
            process.send_signal(end)
        machine.wait(f"{end.name} has ended the brokers {list(brokers)}", lambda: None not in [one.poll() for one in processes], shop.sell)
        if brokers != BROKERS:
            await_a_new_order("without that broker")
        for broker in brokers:
            machine.start_broker(broker)
        machine.wait("the cluster is healthy again", machine.is_healthy, shop.sell)

    await_a_new_order("through both pipelines")
    for end in (signal.SIGTERM, signal.SIGKILL):
        for broker in BROKERS:
            restart((broker,), end)
    restart(BROKERS, signal.SIGKILL)
    await_a_new_order("again")


def same(what: str, found: Iterable[object], expected: Iterable[object]) -> None:
    has, wants = Counter(found), Counter(expected)
    lost, extra = list((wants - has).elements()), list((has - wants).elements())
    say(f"{what}: {has.total()} of {wants.total()}, {len(lost)} lost, {len(extra)} too many")
    assert has == wants, f"lost: {lost[:20]}, too many: {extra[:20]}"


def count(machine: Machine, clickhouse: ClickHouse, shop: Shop) -> None:
    def seen() -> list[tuple[int, ...]]:
        return clickhouse.rows(f"SELECT DISTINCT * FROM seen_changes WHERE id >= {FIRST_ORDER}")

    def lines() -> list[tuple[int, ...]]:
        return clickhouse.rows(f"SELECT DISTINCT id FROM seen_lines WHERE id >= {FIRST_ORDER}")

    machine.wait("all changes have arrived", lambda: len(seen()) >= len(shop.changes))
    machine.wait("all lines have arrived", lambda: len(lines()) >= len(shop.orders))
    rows = map(json.loads, machine.run("highwater consume shop.public.orders -e").splitlines())
    stored = [(row["id"], row["quantity"] or 0, row["__deleted"] == "true") for row in rows if row["id"] >= FIRST_ORDER]
    same("changes in the topic", stored, shop.changes)
    same("changes that ClickHouse has read", seen(), shop.changes)
    # When a broker fails, rsyslog retries a line that it has already given to its producer.
    logged = re.findall(r"shop: order (\d+)", machine.run("highwater consume logs -e"))
    same(f"different lines among the {len(logged)} of the topic", set(map(int, logged)), shop.orders)
    copy = clickhouse.query("SELECT id, item, quantity FROM orders FINAL").replace('"', "")
    original = machine.run("psql shop --csv --tuples-only -c 'SELECT id, item, quantity FROM orders'")
    same("rows in ClickHouse", copy.splitlines(), original.splitlines())


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as cleanup:
        machine = Machine(sys.argv[1], cleanup)
        try:
            for broker in BROKERS:
                machine.start_broker(broker)
            machine.start_postgres()
            machine.install_connect()
            machine.wait("the cluster is healthy", machine.is_healthy)
            clickhouse = follow_the_guide(machine)
            shop = Shop(machine)
            restart_the_brokers(machine, clickhouse, shop)
            count(machine, clickhouse, shop)
        except Exception:
            machine.show_logs()
            raise


main()
