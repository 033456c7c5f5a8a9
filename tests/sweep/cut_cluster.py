"""Brokers with default settings in namespaces of their own, and the faults that leave them half alive."""

import json
import math
import os
import signal
import subprocess
import threading
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from itertools import cycle
from pathlib import Path
from typing import Any

import wire
from brokers import MORTAL, addresses, kafka_port, native_port, until
from cut_cases import Fault, Link
from machine import isolate, run
from slow_disk import SlowDisk
from wire import Refused

LISTENERS = ("admin.listen=off", "console.listen=off", "schemas.listen=off")
# The packet filter knows the broker that has opened a connection by its group id, which is this plus its node id.
GROUPS = 7000
# The packets that are dropped, in the words of nft.
DROPPED = {Fault.CUTS: "", Fault.LOSS: "numgen random mod 100 < 30", Fault.LARGE_PACKETS: "meta length > 1000"}
# The duration of a flush. A sync takes one or two, and may wait for those of other syncs.
FLUSH_SECONDS = {Fault.HUNG_DISK: math.inf, Fault.CRAWLING_DISK: 0.3, Fault.SLOW_DISKS: 0.15}
# For how many seconds a broker stands still, and for how many all run before the next one does.
RHYTHMS = {Fault.STARVED: (0.495, 0.005), Fault.PAUSES: (0.5, 1.5)}
# The processes that compete for each core of a saturated machine.
BUSY_PER_CORE = 8


class Brokers:
    def __init__(self, root: Path, binary: Path, count: int, patience: float) -> None:
        """Moves this process into new namespaces. `patience` is the number of seconds to wait for what has to happen."""
        isolate(root)
        # Packets have the size that they have on Ethernet.
        run("ip", "link", "set", "lo", "mtu", "1500", "gso_max_segs", "1")
        self.root, self.binary, self.patience = root, binary, patience
        self.nodes = list(range(1, count + 1))
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(root)}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.disks: dict[int, SlowDisk] = {}

    def log(self, node: int) -> Path:
        return self.root / f"broker{node}.log"

    @contextmanager
    def running(self, on_slow_disks: bool) -> Iterator[None]:
        """Without `on_slow_disks` the files lie in memory. All brokers have the same kind of disk, since they compare theirs."""
        with ExitStack() as undo:
            for node in self.nodes if on_slow_disks else ():
                self.disks[node] = SlowDisk(self.root / f"disk{node}")
                undo.callback(self.disks[node].remove)
            for disk in self.disks.values():
                disk.mount()
            # A connection is marked when it is opened, so the filter has to be there first.
            self.drop((), "")
            undo.callback(self.kill)
            for node in self.nodes:
                self.start(node)
            yield

    def start(self, node: int) -> None:
        command = [*MORTAL, str(self.binary), "broker", "--data-dir", str(self.root / f"disk{node}" / "data")]
        command += ["--listen", addresses([node]), "--node-id", str(node)]
        for setting in (*LISTENERS, f"cluster.seeds={addresses(self.nodes)}", f"kafka.listeners=kafka://127.0.0.1:{kafka_port(node)}"):
            command += ["--set", setting]
        with self.log(node).open("ab") as log:
            self.processes[node] = subprocess.Popen(
                command, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, group=GROUPS + node
            )

    def kill(self) -> None:
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()

    def ended(self) -> list[int]:
        return [node for node, process in self.processes.items() if process.poll() is not None]

    def command(self, *words: object, at: Collection[int] = (), seconds: int = 5) -> subprocess.CompletedProcess[str]:
        line = [*MORTAL, str(self.binary), *map(str, words), "--bootstrap", addresses(at or self.nodes), "--timeout", f"{seconds}s"]
        try:
            return subprocess.run(
                line, env=self.environment, input="", capture_output=True, errors="replace", timeout=seconds + self.patience, check=False
            )
        except subprocess.TimeoutExpired as error:
            raise Refused(f"`highwater {' '.join(map(str, words))}` does not end") from error

    def once(self, *words: object) -> str:
        done = self.command(*words)
        if done.returncode != 0:
            said = " ".join((done.stdout + done.stderr).split())[:400]
            raise Refused(f"`highwater {' '.join(map(str, words[:2]))}` exits with {done.returncode}: {said}")
        return done.stdout

    def ask(self, *words: object) -> Any:
        return json.loads(wire.persist(lambda: self.once(*words, "-o", "json"), self.patience))

    def await_health(self) -> None:
        wire.persist(lambda: self.once("cluster", "health", "--wait", "healthy"), self.patience)

    def await_quorum(self) -> None:
        def is_ready(node: int) -> bool:
            return " ready: " in self.log(node).read_text(errors="replace")

        def attempt() -> None:
            members = self.ask("cluster", "quorum")["members"]
            if len(members) != len(self.nodes) or sum(member["voter"] for member in members) < 3:
                raise Refused("the quorum is not complete")

        if not until(lambda: self.ended() or all(map(is_ready, self.nodes)), self.patience) or self.ended():
            raise Refused("not all brokers start")
        wire.persist(attempt, self.patience, pause=1)
        self.await_health()

    def drop(self, links: Collection[Link], condition: str) -> None:
        """Drops packets on arrival, so that their sender learns nothing. Clients lose none."""
        marks = [f"meta skgid {GROUPS + node} ct direction original ct mark set {node}" for node in self.nodes]
        drops = [f"meta l4proto tcp ct mark {one} ct original proto-dst {native_port(other)} {condition} drop" for one, other in links]
        lines = ["table inet cuts {}", "delete table inet cuts", "table inet cuts {"]
        for hook, rules in (("output", marks), ("input", drops)):
            lines += [f"chain {hook} {{", f"type filter hook {hook} priority 0", *rules, "}"]
        subprocess.run(["nft", "--file", "-"], input="\n".join([*lines, "}\n"]), text=True, check=True)

    @contextmanager
    def suffering(self, fault: Fault, links: Collection[Link], victims: Collection[int]) -> Iterator[None]:
        """A fault of the network affects the links, and any other one the victims."""
        with ExitStack() as undo:
            if fault in DROPPED:
                undo.callback(self.drop, (), "")
                self.drop(links, DROPPED[fault])
            elif fault in FLUSH_SECONDS:
                for node in victims:
                    undo.callback(self.disks[node].delay, 0)
                    self.disks[node].delay(FLUSH_SECONDS[fault])
            elif fault is Fault.SATURATED:
                for _ in range(BUSY_PER_CORE * len(os.sched_getaffinity(0))):
                    busy = subprocess.Popen([*MORTAL, "sh", "-c", "while :; do :; done"])
                    undo.callback(busy.wait)
                    undo.callback(busy.kill)
            else:
                is_over = threading.Event()
                thread = threading.Thread(target=self.interrupt, args=(victims, *RHYTHMS[fault], is_over))
                thread.start()
                undo.callback(thread.join)
                undo.callback(is_over.set)
            yield

    def interrupt(self, victims: Collection[int], stands: float, runs: float, is_over: threading.Event) -> None:
        for node in cycle(victims):
            self.processes[node].send_signal(signal.SIGSTOP)
            is_over.wait(stands)
            self.processes[node].send_signal(signal.SIGCONT)
            if is_over.wait(runs):
                return
