"""Relays the frames of Highwater's protocol, and holds commands at a chosen step until the controller is dead."""

import json
import socket
import struct
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from wire import string

APIS = {api["api"]: api for api in json.loads((Path(__file__).parents[2] / "protocol/schema.json").read_text())["apis"]}
# The actions Plan and Status of Balance.
READING_ACTIONS = (b"\0", b"\2")
# These APIs carry reads or dry runs as well as changes, so each different request is a step.
MIXED = ("Balance", "AlterQueue", "CallRegistry", "CreateTopics", "AlterConfigs", "SetReplicas")


class Moment(Enum):
    # Before a request arrives. Reads count too, so this includes the waits.
    BEFORE = "before"
    # After a change, before the command has the answer.
    AFTER = "after"
    # After a change, before the broker that has passed it on has the answer.
    RELAYED = "relayed"


@dataclass
class Command:
    """A running command. A request that it repeats is a new step only if it has made a change in between."""

    # Each command has its own relays, so that its requests can be told from others. Answers name them instead of the common ones.
    endpoints: dict[bytes, bytes] = field(default_factory=dict)
    steps: set[tuple[str, bytes, int]] = field(default_factory=set)
    changes: set[tuple[str, bytes]] = field(default_factory=set)
    # The API at which it is held.
    held_at: str = ""

    def readdress(self, answer: bytes) -> bytes:
        for common, own in self.endpoints.items():
            answer = answer.replace(common, own)
        return answer

    def is_new_step(self, frame: bytes, moment: Moment) -> bool:
        api = APIS[int.from_bytes(frame[4:6], "big")]
        name, body = api["name"], frame[12:] if api["name"] in MIXED else b""
        is_change = api["repeat"] != "Freely" and not (name == "Balance" and body[:1] in READING_ACTIONS)
        if is_change:
            self.changes.add((name, body))
        counts = {Moment.BEFORE: name != "Hello", Moment.AFTER: is_change, Moment.RELAYED: is_change and api["answered_by"] == "Controller"}
        step = (name, body, 0 if is_change else len(self.changes))
        if not counts[moment] or step in self.steps:
            return False
        self.steps.add(step)
        return True


class Trap:
    def __init__(self, moment: Moment, step: int) -> None:
        self.moment, self.step = moment, step
        self.lock = threading.Lock()
        # The requests that a broker is about to pass on, by API and body.
        self.passed_on: dict[bytes, Command] = {}
        self.sprung = threading.Event()

    def catches(self, sender: Command | None, frame: bytes) -> Command | None:
        """Returns the command that is to be held at this request, or at its answer."""
        with self.lock:
            content = frame[4:6] + frame[12:]
            if sender is None:
                return self.passed_on.pop(content, None)
            if not sender.is_new_step(frame, self.moment) or len(sender.steps) != self.step:
                return None
            if self.moment is Moment.RELAYED:
                self.passed_on[content] = sender
                return None
            return sender

    def hold(self, command: Command, request: bytes) -> None:
        if not self.sprung.is_set():
            command.held_at = APIS[int.from_bytes(request[4:6], "big")]["name"]


def frames(connection: socket.socket) -> Iterator[bytes]:
    with connection.makefile("rb") as stream:
        while len(head := stream.read(4)) == 4:
            (size,) = struct.unpack(">I", head)
            if len(rest := stream.read(size)) < size:
                return
            yield head + rest


class Link:
    """One connection through a relay."""

    def __init__(self, near: socket.socket, far: socket.socket, trap: Trap, sender: Command | None) -> None:
        self.near, self.far, self.trap, self.sender = near, far, trap, sender
        # The requests whose answers get lost, by correlation id.
        self.doomed: dict[bytes, tuple[Command, bytes]] = {}

    def pass_requests(self) -> None:
        for frame in frames(self.near):
            if not self.trap.sprung.is_set() and (command := self.trap.catches(self.sender, frame)):
                if self.trap.moment is Moment.BEFORE:
                    self.trap.hold(command, frame)
                    self.trap.sprung.wait()
                else:
                    self.doomed[frame[8:12]] = command, frame
            self.far.sendall(frame)

    def pass_answers(self) -> None:
        for frame in frames(self.far):
            if doomed := self.doomed.pop(frame[4:8], None):
                # Other answers go on, because brokers share this connection with other requests.
                self.trap.hold(*doomed)
                threading.Thread(target=self.close_after, args=(self.trap.sprung.wait,), daemon=True).start()
            else:
                self.near.sendall(self.sender.readdress(frame) if self.sender else frame)

    def close_after(self, work: Callable[[], object]) -> None:
        with suppress(OSError):
            work()
        for end in (self.near, self.far):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class Relay:
    """An address of one broker: the one that it advertises, or the one for a single command."""

    def __init__(self, port: int, trap: Trap, sender: Command | None = None) -> None:
        self.port, self.trap, self.sender = port, trap, sender
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.endpoint = string("127.0.0.1") + struct.pack(">H", self.listener.getsockname()[1])
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with suppress(OSError), self.listener:
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, near: socket.socket) -> None:
        with suppress(OSError), near, socket.create_connection(("127.0.0.1", self.port)) as far:
            for end in (near, far):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link = Link(near, far, self.trap, self.sender)
            answers = threading.Thread(target=link.close_after, args=(link.pass_answers,), daemon=True)
            answers.start()
            link.close_after(link.pass_requests)
            answers.join()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
