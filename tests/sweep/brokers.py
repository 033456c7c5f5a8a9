"""The three broker processes of a machine, and the commands of the binary."""

import json
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Self

import wire
from machine import BROKERS, Machine, copy_into
from wire import Partition, Refused

# The broker whose files are damaged.
DAMAGED = 1
# The session keeps its default, so that a busy machine does not have brokers fenced. Waiting for it needs no processor.
SETTINGS = (
    "admin.listen=off",
    "console.listen=off",
    "schemas.listen=off",
    "kafka.auto.create.topics=off",
    "network.spin=off",
    "network.threads=1",
    "shutdown.timeout=2s",
    "leader.balance.interval=off",
    "groups.partitions=1",
    "transactions.partitions=1",
    "transaction.max.timeout=1d",
    "storage.min.free.bytes=16MiB",
    "storage.journal.bytes=4MiB",
)
# A process that is started with this does not outlive the sweep.
MORTAL = ("setpriv", "--pdeathsig", "KILL")
# With these, the work of the background is done within seconds.
EAGER = ("storage.scrub.interval=1s", "storage.retention.check.interval=500ms")


def native_port(broker: int) -> int:
    return 7170 + broker


def kafka_port(broker: int) -> int:
    return 9090 + broker


def addresses(brokers: Iterable[int]) -> str:
    return ",".join(f"127.0.0.1:{native_port(broker)}" for broker in brokers)


def until(condition: Callable[[], object], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True


class Cluster:
    def __init__(self, machine: Machine, binary: Path, patience: float) -> None:
        """`patience` is the number of seconds after which something that has to happen counts as having failed."""
        self.machine, self.binary, self.patience = machine, binary, patience
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.node_ids = {broker: broker for broker in BROKERS}
        self.log_starts = dict.fromkeys(BROKERS, 0)
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(machine.root)}
        for broker in BROKERS:
            self.log(broker).write_text("")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def log(self, broker: int) -> Path:
        return self.machine.root / f"broker{broker}.log"

    def output(self, broker: int) -> str:
        """Returns what the broker has printed since its last start."""
        return self.log(broker).read_bytes()[self.log_starts[broker] :].decode(errors="replace")

    def start(self, broker: int, *settings: str) -> None:
        command = [*MORTAL, str(self.binary), "broker", "--data-dir", str(self.machine.data(broker))]
        command += ["--listen", addresses([broker]), "--node-id", str(self.node_ids[broker])]
        own = (f"cluster.seeds={addresses(BROKERS)}", f"kafka.listeners=kafka://127.0.0.1:{kafka_port(broker)}")
        for setting in (*SETTINGS, *own, *settings):
            command += ["--set", setting]
        self.log_starts[broker] = self.log(broker).stat().st_size
        with self.log(broker).open("ab") as log:
            self.processes[broker] = subprocess.Popen(command, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def is_running(self, broker: int) -> bool:
        return broker in self.processes and self.processes[broker].poll() is None

    def is_ready(self, broker: int) -> bool:
        return self.is_running(broker) and " ready: " in self.output(broker)

    def is_listening(self, broker: int) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", native_port(broker))) == 0

    def running(self) -> list[int]:
        return [broker for broker in BROKERS if self.is_running(broker)]

    def stop(self, broker: int) -> None:
        self.processes[broker].terminate()
        if not until(lambda: not self.is_running(broker), self.patience):
            raise Refused(f"broker {broker} does not stop")

    def freeze(self, *brokers: int) -> None:
        for broker in brokers:
            self.processes[broker].send_signal(signal.SIGSTOP)
        for broker in brokers:
            os.waitid(os.P_PID, self.processes[broker].pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def kill(self) -> None:
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()

    def copy_while_running(self, broker: int, copy: Path) -> None:
        """Copies a data directory as a snapshot of its disk would."""
        self.freeze(broker)
        copy_into(self.machine.data(broker), copy)
        self.processes[broker].send_signal(signal.SIGCONT)

    def command(self, *words: object) -> subprocess.CompletedProcess[str]:
        """Runs the binary. It finds the running brokers in its environment, so that a remedy can be run as it is printed."""
        line = [str(self.binary), *map(str, words)]
        environment = {**self.environment, "HIGHWATER_BOOTSTRAP": addresses(reversed(self.running() or BROKERS))}
        try:
            return subprocess.run(
                [*MORTAL, *line], env=environment, input="", capture_output=True, errors="replace", timeout=self.patience, check=False
            )
        except subprocess.TimeoutExpired as error:
            raise Refused(f"`highwater {' '.join(line[1:])}` does not end") from error

    def once(self, *words: object) -> str:
        done = self.command(*words)
        if done.returncode != 0:
            said = " ".join((done.stderr or done.stdout).split())[:400]
            raise Refused(f"`highwater {' '.join(map(str, words[:2]))}` exits with {done.returncode}: {said}")
        return done.stdout

    def must(self, *words: object) -> str:
        return wire.persist(lambda: self.once(*words), self.patience)

    def ask(self, *words: object) -> Any:
        return json.loads(self.must(*words, "-o", "json"))

    def client(self) -> wire.Client:
        return wire.Client([kafka_port(broker) for broker in self.running()], self.patience)

    def await_health(self) -> None:
        """Returns when three brokers serve and vote, and every replica is in sync, or when a broker has ended."""

        def attempt() -> None:
            if not until(lambda: self.running() != list(BROKERS) or all(map(self.is_ready, BROKERS)), self.patience):
                raise Refused(f"broker {next(one for one in BROKERS if not self.is_ready(one))} neither serves nor ends")
            if self.running() == list(BROKERS):
                self.once("cluster", "health", "--wait", "healthy", "--timeout", "5s")
                members = json.loads(self.once("cluster", "quorum", "-o", "json"))["members"]
                if sum(member["voter"] for member in members) != len(BROKERS):
                    raise Refused("the quorum does not have three voters")

        wire.persist(attempt, self.patience)

    def lead(self, broker: int, partitions: Iterable[Partition]) -> None:
        """Makes a broker the leader of these partitions, and waits until all brokers know that."""
        wanted = list(partitions)

        def attempt() -> None:
            others = sorted({one for asked in self.running() for one in wire.not_led_by(kafka_port(broker), wanted, kafka_port(asked))})
            if others:
                self.once("partition", "elect", *others, "--to", self.node_ids[broker])
                raise Refused(f"broker {broker} does not lead {others[0]}")

        wire.persist(attempt, self.patience)
