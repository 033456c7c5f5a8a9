"""One case of `.ci/cuts`: the fault lasts for twice the promised time, and then the cluster has to heal."""

import json
import math
import re
import time
from dataclasses import dataclass, field
from itertools import pairwise, permutations
from typing import Any

from brokers import until
from cut_cases import CONTROLS, LETTERS, OF_ONE_DISK, Case, Fault, Link, has_core
from cut_cluster import FLUSH_SECONDS, Brokers
from cut_traffic import Traffic
from wire import Partition, Refused, persist

TOPIC = "cuts"
PROMISE_SECONDS = 10
FAULT_SECONDS = 2 * PROMISE_SECONDS
# Brokers call a part slow only if they have seen it quicker.
CALM_SECONDS = 3
# A partition without an acknowledgement for longer than this does not take writes.
PAUSE_SECONDS_MAX = 2
# A leader may go to a broker that then turns out to lack the controller, and on to another one. It returns when leaders are balanced.
CHANGES_MAX = 3
# The exit status of `cluster health` if something is missing.
UNHEALTHY = 2


@dataclass
class Outcome:
    case: Case
    # The partitions that have a core, and the seconds until the last of them took writes for good.
    promised: int = 0
    writable: float | None = None
    # The most changes of one partition's leader.
    changes: int = 0
    # The seconds from the end of the fault until the cluster was healthy.
    healed: float | None = None
    findings: list[str] = field(default_factory=list)
    # Why the case could not run.
    error: str = ""
    warnings: str = ""


def named_links(evidence: str) -> set[Link]:
    """Reads sentences such as "Broker 1 gets no answer to its calls to broker 2 and broker 3."."""
    sentences = re.findall(r"Broker (\d+) ([^.]*)\.", evidence)
    return {(int(caller), int(called)) for caller, rest in sentences for called in re.findall(r"broker (\d+)", rest)}


class Trial:
    def __init__(self, brokers: Brokers, outcome: Outcome) -> None:
        self.brokers, self.outcome, self.case = brokers, outcome, outcome.case
        self.note = outcome.findings.append
        self.partitions = [Partition(TOPIC, number) for number in range(self.case.brokers)]
        self.traffic = Traffic(brokers.nodes, self.partitions, 4000 if self.case.fault is Fault.LARGE_PACKETS else 100)
        self.letters: dict[int, str] = {}
        self.victims: list[int] = []
        # The links that the fault affects, or all links of a broker that it affects.
        self.spoiled: set[Link] = set()

    def run(self) -> None:
        with self.brokers.running(on_slow_disks=self.case.fault in FLUSH_SECONDS):
            self.brokers.await_quorum()
            self.brokers.ask("topic", "create", TOPIC, "--partitions", len(self.partitions), "--replicas", 3, "--if-not-exists")
            with self.traffic.flowing():
                self.await_writes()
                time.sleep(CALM_SECONDS)
                self.suffer_and_heal(self.await_even_leaders())
            for node in self.brokers.ended():
                self.note(f"{self.letters[node]} has ended")
            self.check_records()

    def await_writes(self) -> None:
        now = time.monotonic()
        if not until(lambda: self.traffic.all_written_since(now), self.brokers.patience):
            raise Refused("not all partitions take writes")

    def states(self) -> dict[Partition, Any]:
        return {Partition(TOPIC, one["partition"]): one for one in self.brokers.ask("partition", "list", TOPIC)}

    def await_even_leaders(self) -> dict[Partition, Any]:
        """Returns the states of a healthy cluster in which every broker leads. The starts of other clusters may have starved one."""

        def attempt() -> dict[Partition, Any]:
            self.brokers.await_health()
            states = self.states()
            # The controller would give any other leadership back, perhaps during the fault.
            are_preferred = all(one["leader"] == one["replicas"][0] for one in states.values())
            if not are_preferred or {one["leader"] for one in states.values()} != set(self.brokers.nodes):
                self.brokers.once("partition", "elect")
                self.await_writes()
                raise Refused("not every broker leads its own partition before the fault")
            return states

        return persist(attempt, self.brokers.patience)

    def cast(self, controller: int, voters: list[int]) -> None:
        """Gives the brokers their letters."""
        nodes = dict(zip(LETTERS, sorted(self.brokers.nodes, key=lambda node: (node != controller, node not in voters)), strict=False))
        self.letters = {node: letter for letter, node in nodes.items()}
        self.spoiled = {(nodes[cut[0]], nodes[cut[1]]) for cut in self.case.cuts}
        if self.case.victim:
            self.victims = [nodes[self.case.victim]]
            self.spoiled = {(one, other) for one, other in permutations(self.brokers.nodes, 2) if self.victims[0] in (one, other)}
        elif self.case.fault in CONTROLS:
            self.victims = self.brokers.nodes

    def suffer_and_heal(self, before: dict[Partition, Any]) -> None:
        calm, quorum = time.monotonic(), self.brokers.ask("cluster", "quorum")
        voters = [member["node_id"] for member in quorum["members"] if member["voter"]]
        self.cast(quorum["leader_id"], voters)
        promised = [one for one, state in before.items() if has_core(state["replicas"], voters, self.spoiled)]
        self.outcome.promised = len(promised)
        with self.brokers.suffering(self.case.fault, self.spoiled, self.victims):
            began = time.monotonic()
            time.sleep(PROMISE_SECONDS)
            if promised and self.case.fault not in CONTROLS:
                self.check_what_the_operator_sees()
            time.sleep(max(0, began + FAULT_SECONDS - time.monotonic()))
            ended = time.monotonic()
        try:
            self.brokers.await_health()
            self.outcome.healed = time.monotonic() - ended
            self.await_writes()
            self.check_changes(before, calm, quorum["leader_id"])
        except Refused as error:
            self.note(f"the cluster does not heal: {error}")
        for partition in promised:
            self.check_writes(partition, began, ended)
            self.check_metadata(partition, began + PROMISE_SECONDS, ended)

    def check_writes(self, partition: Partition, began: float, ended: float) -> None:
        times = sorted(one.at - began for one in self.traffic.acknowledged[partition] if began < one.sent and one.at < ended)
        # Where all disks are slow, so are all writes.
        longest = PROMISE_SECONDS if self.case.fault in CONTROLS else PAUSE_SECONDS_MAX
        pauses = [(start, end) for start, end in pairwise([0, *times, ended - began]) if end - start > longest]
        since = pauses[-1][1] if pauses else times[0]
        if since == ended - began:
            since = math.inf
        self.outcome.writable = max(since, self.outcome.writable or 0)
        if since > PROMISE_SECONDS:
            self.note(f"{partition} takes no writes {' and '.join(f'from {start:.1f} to {end:.1f} s' for start, end in pauses)}")

    def check_metadata(self, partition: Partition, start: float, end: float) -> None:
        """A leader is the right one if it acknowledges a record at about that time."""
        wrong = set()
        for named in self.traffic.named:
            leader = named.leaders.get(partition)
            if start <= named.asked <= end - PAUSE_SECONDS_MAX and leader is not None:
                first, last = named.asked - PAUSE_SECONDS_MAX, named.answered + PAUSE_SECONDS_MAX
                writers = {one.broker for one in self.traffic.acknowledged[partition] if first <= one.at <= last}
                if writers and leader not in writers:
                    wrong.add((self.letters[named.broker], self.letters[leader]))
        for broker, letter in sorted(wrong):
            self.note(f"the Metadata of {broker} names {letter} as the leader of {partition}, while another broker leads it")

    def check_changes(self, before: dict[Partition, Any], calm: float, controller: int) -> None:
        """Counts the changes since the time `calm`, at which the partitions had the states `before`."""
        is_control = self.case.fault in CONTROLS
        for partition, state in self.states().items():
            written = sorted(self.traffic.acknowledged[partition], key=lambda one: one.offset)
            writers = [before[partition]["leader"], *(one.broker for one in written if one.sent > calm)]
            changes = sum(one != other for one, other in pairwise(writers))
            self.outcome.changes = max(self.outcome.changes, changes)
            # The epoch also counts leaders that took no write, and the times without a leader between them.
            epochs = state["leader_epoch"] - before[partition]["leader_epoch"]
            if max(changes, epochs / 2) > (0 if is_control else CHANGES_MAX):
                self.note(f"the writes to {partition} have moved {changes} times, and its leader epoch has grown by {epochs}")
        if is_control and self.brokers.ask("cluster", "quorum")["leader_id"] != controller:
            self.note("the controller has changed")

    def check_what_the_operator_sees(self) -> None:
        # The operator may reach any broker first. This one has the fewest faults.
        at = sorted(self.brokers.nodes, key=lambda node: sum(node in link for link in self.spoiled))
        health = self.brokers.command("cluster", "health", at=at)
        if health.returncode != UNHEALTHY:
            self.note(f"`cluster health` exits with {health.returncode}: {' '.join((health.stdout + health.stderr).split())[:200]}")
        doctor = self.brokers.command("doctor", "-o", "json", at=at)
        findings = json.loads(doctor.stdout or "{}").get("findings")
        if findings is None:
            self.note(f"`doctor` exits with {doctor.returncode}: {' '.join(doctor.stderr.split())[:200]}")
            return
        for finding in findings:
            if "node remove" in json.dumps(finding):
                self.note(f"the finding {finding['code']} offers `node remove`")
        evidence = "".join(finding["evidence"] for finding in findings if finding["code"] == "link-down")
        links = named_links(evidence)
        disks = {subject["node_id"] for finding in findings if finding["code"] == "disk-down" for subject in finding["subjects"]}
        if self.case.fault is Fault.CUTS:
            # A long list ends with "and 2 more".
            is_named = links == self.spoiled or bool(links and re.search(r"\d more", evidence))
        elif self.case.fault is Fault.STARVED:
            is_named = bool(links or disks)
        else:
            is_named = bool(disks if self.case.fault in OF_ONE_DISK else links)
        if not is_named or not links <= self.spoiled or not disks <= set(self.victims):
            parts = [f"the link {self.letters[caller]}{self.letters[called]}" for caller, called in sorted(links)]
            parts += [f"the disk of {self.letters[node]}" for node in sorted(disks)]
            codes = ", ".join(finding["code"] for finding in findings) or "none"
            self.note(f"`doctor` names {', '.join(parts) or 'no link and no disk'}; its findings: {codes}")

    def check_records(self) -> None:
        for partition in self.partitions:
            try:
                if missing := self.traffic.missing(partition, self.brokers.patience):
                    self.note(f"{partition} has LOST {len(missing)} acknowledged records, the first at offset {min(missing)}")
            except Refused as error:
                self.note(str(error))
                return
