"""A cluster behind relays, and the commands that run against it."""

import json
import os
import re
import shlex
import socket
import struct
import subprocess
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, TypeVar

from brokers import MORTAL, SETTINGS, until
from verb_relay import Command, Relay, Trap, frames
from wire import Refused, persist, string

T = TypeVar("T")

VOTERS = (1, 2, 3)
QUICK = (
    "cluster.session.timeout=3s",
    "balance.on.node.add=off",
    "heal.disk.max.percent=100",
)


class Cluster:
    def __init__(self, binary: Path, root: Path, trap: Trap, patience: float, cleanup: ExitStack) -> None:
        self.binary, self.root, self.trap, self.patience, self.cleanup = binary, root, trap, patience, cleanup
        self.relays: dict[int, Relay] = {}
        self.brokers: dict[int, subprocess.Popen[bytes]] = {}
        # What stands for $NAME in a command.
        self.variables: dict[str, str] = {}

    def reserve_port(self) -> int:
        """The socket never listens. It keeps the port from others, also while its broker is dead."""
        holder = self.cleanup.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return int(holder.getsockname()[1])

    def bootstrap(self) -> str:
        return ",".join(relay.address for relay in self.relays.values())

    def port(self, node: int) -> int:
        return self.relays[node].port

    def expand(self, text: str) -> str:
        return re.sub(r"\$([A-Z]+)", lambda name: self.variables[name[1]], text)

    def spawn(self, line: str, output: str, relays: Sequence[Relay] = (), is_endless: bool = False) -> subprocess.Popen[bytes]:
        """Starts `highwater LINE`, with one record as its input. It tries the `relays` in their order."""
        seeds = ",".join(relay.address for relay in relays) or self.bootstrap()
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.root)}
        if not line.startswith("broker "):
            environment["HIGHWATER_BOOTSTRAP"] = seeds
        words = [*MORTAL, str(self.binary), *shlex.split(self.expand(line))]
        reading, writing = os.pipe()
        os.write(writing, b"first-record\n")
        if is_endless:
            self.cleanup.callback(os.close, writing)
        else:
            os.close(writing)
        with (self.root / output).open("wb") as out, os.fdopen(reading) as record:
            process = subprocess.Popen(words, cwd=self.root, env=environment, stdin=record, stdout=out, stderr=out)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process

    def spawn_watched(self, line: str, output: str, seeds: Sequence[int]) -> tuple[Command, subprocess.Popen[bytes]]:
        """Starts a command that the trap can hold."""
        command = Command()
        own = {node: Relay(common.port, self.trap, command) for node, common in self.relays.items()}
        for node, relay in own.items():
            self.cleanup.callback(relay.close)
            command.endpoints[self.relays[node].endpoint] = relay.endpoint
        return command, self.spawn(line, output, [own[node] for node in seeds])

    def read(self, output: str) -> str:
        return (self.root / output).read_text(errors="replace")

    def run(self, line: str) -> tuple[int, str]:
        return self.spawn(line, "output").wait(self.patience), self.read("output")

    def once(self, line: str) -> str:
        status, said = self.run(line)
        if status != 0:
            raise Refused(f"`{line}` exits with {status}: {said}")
        return said

    def persist(self, attempt: Callable[[], T]) -> T:
        return persist(attempt, self.patience, 0.1)

    def must(self, line: str) -> str:
        return self.persist(lambda: self.once(line))

    def ask(self, line: str) -> Any:
        return json.loads(self.must(f"{line} -o json"))

    def expect(self, condition: Callable[[], object], what: str) -> None:
        if not until(condition, self.patience):
            raise Refused(f"waited in vain until {what}")

    def launch(self, name: str, *settings: str) -> subprocess.Popen[bytes]:
        flags = " ".join(f"--set {shlex.quote(setting)}" for setting in (*SETTINGS, *QUICK, *settings))
        return self.spawn(f"broker --data-dir {name} {flags}", f"{name}.log")

    def await_ready(self, name: str) -> None:
        self.expect(lambda: " ready: " in self.read(f"{name}.log"), f"{name} is ready")

    def start(self, *nodes: int) -> None:
        for node in nodes:
            if node not in self.relays:
                self.relays[node] = Relay(self.reserve_port(), self.trap)
                self.cleanup.callback(self.relays[node].close)
        seeds = ",".join(self.relays[node].address for node in VOTERS)
        common = (f"cluster.seeds={seeds}", f"tier.store=file://{self.root}/store", "kafka.listeners=kafka://127.0.0.1:0")
        for node in nodes:
            relay = self.relays[node]
            own = (f"node.id={node}", f"listen=127.0.0.1:{relay.port}", f"advertised.listen={relay.address}")
            self.brokers[node] = self.launch(f"broker{node}", *common, *own)
        for node in nodes:
            self.await_ready(f"broker{node}")

    def form(self) -> None:
        (self.root / "store").mkdir()
        self.start(*VOTERS)
        self.expect(lambda: sum(one["voter"] for one in self.ask("cluster quorum")["members"]) == len(VOTERS), "three brokers vote")

    def start_source(self) -> None:
        """Starts another cluster, from which commands copy."""
        self.variables.update({name: f"127.0.0.1:{self.reserve_port()}" for name in ("SOURCE", "KAFKA", "REGISTRY")})
        store = f"tier.store=file://{self.root}/other-store"
        self.variables["STORE"] = store.partition("=")[2]
        (self.root / "other-store").mkdir()
        self.launch("source", "listen=$SOURCE", "kafka.listeners=kafka://$KAFKA", "schemas.listen=$REGISTRY", store)
        self.await_ready("source")

    def kill(self, node: int) -> None:
        self.brokers[node].kill()
        self.brokers[node].wait()

    def controller(self) -> int:
        return int(self.ask("cluster quorum")["leader_id"])

    def pause_moves(self) -> None:
        """Sends AlterThrottles with a rate of 0 for all followers, which no verb does."""
        hello = struct.pack(">HHI", 0, 1, 1) + b"HWP1" + string("sweep") + string("1") + b"\0\0"
        throttle = struct.pack(">HHIIBBBQB", 96, 1, 2, 1, 0, 1, 1, 0, 0)
        with socket.create_connection(("127.0.0.1", self.port(1)), self.patience) as connection:
            answers = frames(connection)
            for request in (hello, throttle):
                connection.sendall(struct.pack(">I", len(request)) + request)
                if (answer := next(answers, b""))[8:10] != b"\0\0":
                    raise Refused(f"the throttle is refused: {answer!r}")
