"""Runs one trial: damages the stopped broker, lets it start first, and follows the cluster until it is whole again."""

import json
import re
import shlex
from dataclasses import dataclass, field

import damage
import kinds
import wire
from brokers import DAMAGED, EAGER, Cluster, kafka_port, until
from cases import QUORUM, Case, Trial
from checker import Checker, Finding, Harm
from machine import BROKERS, empty
from states import State, Stop
from wire import OFFSETS, TRANSACTIONS, Refused
from workload import PLAIN

# The third broker starts when the damaged one serves. It starts earlier if the two have not elected a controller in the first of
# these times, or if the damaged one does not serve within the second, which is longer than a session.
ELECTION_SECONDS, REGISTRATION_SECONDS = 5, 9
REJOIN = re.compile(r"`highwater (quorum rejoin[^`]*)`")
START_EMPTY = re.compile(r"node remove|empty data directory|use an empty one")
# A broker logs this after a start that it does not trust.
DOUBT = "there is no proof that the logs have everything"


@dataclass
class Outcome:
    name: str
    findings: list[Finding] = field(default_factory=list)
    remedy: str = ""

    def verdict(self) -> str:
        harms = [harm for harm in Harm if any(finding.harm is harm for finding in self.findings)]
        return harms[0].value if harms else "healed by the named remedy" if self.remedy else "healed by itself"


class Broken(Exception):
    """The sweep itself cannot do its work."""


class Run:
    def __init__(self, cluster: Cluster, state: State, trial: Trial) -> None:
        self.cluster, self.state, self.trial = cluster, state, trial
        self.data = cluster.machine.data(DAMAGED)
        self.checker = Checker(cluster, state.ledger)
        self.wounds: dict[Case, damage.Wound] = {}
        self.remedy = ""

    def outcomes(self) -> list[Outcome]:
        self.cluster.machine.restore(self.state.directories)
        self.know_all_files()
        for case in self.trial.cases:
            try:
                self.wounds[case] = damage.inflict(case, self.data, self.state)
            except damage.NotDamaged as error:
                raise Broken(f"{case} damages nothing: {error}") from error
        self.cluster.machine.flush()
        try:
            self.recover()
        except Refused as error:
            self.checker.note(Harm.STUCK, None, str(error))
        self.cluster.kill()
        self.know_all_files()
        if not self.trial.cases:
            return [Outcome(self.trial.names()[0], self.checker.findings, self.remedy)]
        return [Outcome(str(case), self.findings_of(case), self.remedy) for case in self.trial.cases]

    def findings_of(self, case: Case) -> list[Finding]:
        """Returns all findings but those in the log of another case."""
        others = {other.target.log for other in self.trial.cases if other != case} - {None}
        return [finding for finding in self.checker.findings if finding.partition not in others]

    def know_all_files(self) -> None:
        for broker in BROKERS:
            if unknown := kinds.unknown_files(self.cluster.machine.data(broker)):
                raise Broken(f"broker {broker} has files whose kind is not in tests/sweep/kinds.py: {', '.join(unknown)}")

    def recover(self) -> None:
        self.start_in_order()
        try:
            self.await_health()
        except Refused:
            # Data that is lost or changed is worse than a cluster that stays unhealthy.
            self.checker.check_stored()
            raise
        if not self.trial.cases:
            self.check_control()
        self.checker.check_stored()
        self.read_from_damaged_broker()
        self.await_whole_files()

    def start_in_order(self) -> None:
        cluster = self.cluster
        # The controller's own broker registers first, and so is the first to leave the replicas in sync. A damaged log does most
        # harm if the other broker is the controller, and a damaged voter if it is the controller itself.
        hesitant = 2 if self.trial.hits_quorum() else DAMAGED
        for broker in (DAMAGED, 2):
            cluster.start(broker, f"cluster.election.timeout={2 if broker == hesitant else 1}s")
            until(lambda: all(cluster.is_listening(one) for one in cluster.running()), cluster.patience)

        def is_decided() -> bool:
            return cluster.is_ready(DAMAGED) or not cluster.is_running(DAMAGED)

        if until(lambda: is_decided() or cluster.is_ready(2), ELECTION_SECONDS):
            until(is_decided, REGISTRATION_SECONDS)
        cluster.start(3)
        if cluster.is_ready(DAMAGED):
            self.checker.glance(kafka_port(DAMAGED))

    def await_health(self) -> None:
        cluster = self.cluster
        cluster.await_health()
        if cluster.running() == [2, 3] and not self.remedy:
            self.follow_refusal()
            cluster.await_health()
        for broker in set(BROKERS) - set(cluster.running()):
            raise Refused(f"broker {broker} has ended: {self.last_words(broker)}")

    def last_words(self, broker: int) -> str:
        output = self.cluster.output(broker)
        _, found, error = f"\n{output}".rpartition("\nerror: ")
        return " ".join((error if found else output[-400:]).split())

    def follow_refusal(self) -> None:
        """The other two brokers must serve everything, and the remedy that the refusal names must bring the broker back."""
        cluster, refusal = self.cluster, self.last_words(DAMAGED)
        self.checker.check_stored()
        self.checker.check_jobs()
        if not any(self.is_named(wound, refusal) for wound in self.wounds.values()):
            self.checker.note(Harm.STUCK, None, f"the refusal does not name the damaged file: {refusal}")
        if rejoin := REJOIN.search(refusal):
            self.remedy = "quorum rejoin"
            cluster.must(*shlex.split(rejoin[1]))
        elif START_EMPTY.search(refusal):
            self.remedy = "an empty data directory"
            cluster.must("node", "remove", DAMAGED, "--force", "--yes")
            empty(self.data)
            cluster.node_ids[DAMAGED] = len(BROKERS) + 1
        else:
            raise Refused(f"the refusal names no remedy that the sweep can follow: {refusal}")
        cluster.start(DAMAGED)

    def is_named(self, wound: damage.Wound, refusal: str) -> bool:
        """A file of a log or of the quorum may be named by its directory, since only their contents taken together show the damage."""
        name = wound.path.relative_to(self.data)
        if not name.parts:
            return "data directory" in refusal or str(self.data) in refusal
        is_metadata_log = name.parts[0].replace("-", "").startswith(QUORUM.topic.encode().hex())
        words = [name.name, *(["metadata log"] if is_metadata_log else [])]
        return str(self.data / name.parts[0]) in refusal or (str(self.data) in refusal and any(word in refusal for word in words))

    def check_control(self) -> None:
        """Shows that the restored directories still stand for their stop: only a loss of power leaves a doubt."""
        has_doubt = DOUBT in self.cluster.output(DAMAGED)
        if has_doubt != (self.trial.stop is Stop.POWER):
            raise Broken(f"the broker {'distrusts' if has_doubt else 'trusts'} its intact files after the stop '{self.trial.stop.value}'")

    def read_from_damaged_broker(self) -> None:
        """A leader that meets damage makes way, so the reads are repeated until it has led throughout."""
        cluster, checker = self.cluster, self.checker
        logs = [case.target.log for case in self.trial.cases if case.target.log not in (None, QUORUM)]
        damaged = [log for log in logs if log] or [PLAIN[0]]

        def attempt() -> None:
            led = [one for one in [*self.state.ledger.records, OFFSETS, TRANSACTIONS] if one not in checker.given_up]
            cluster.lead(DAMAGED, led)
            checker.check_stored()
            checker.check_look_ups(damaged)
            checker.check_producers()
            checker.check_with_checksums(sorted({one.topic for one in damaged}))
            if others := wire.not_led_by(kafka_port(DAMAGED), led, kafka_port(DAMAGED)):
                raise Refused(f"the damaged broker does not stay the leader of {others[0]}")

        wire.persist(attempt, cluster.patience)
        checker.check_jobs()

    def flaws(self) -> list[Finding]:
        wounds = {case: wound for case, wound in self.wounds.items() if wound.is_open()}
        found = [Finding(Harm.STUCK, case.target.log, f"{wound.path.name} is not repaired") for case, wound in wounds.items()]
        logs = [path for path in self.data.iterdir() if kinds.kind_of(path, self.data) == "log-directory"]
        verified = self.cluster.command("log", "verify", *logs, "-o", "json")
        if not verified.stdout:
            return [*found, Finding(Harm.STUCK, None, f"`highwater log verify` fails: {verified.stderr.strip()}")]
        owners = {wound.path.parent.name: case.target.log for case, wound in self.wounds.items()}
        for flaw in json.loads(verified.stdout)["findings"]:
            *_, directory, name = flaw["file"].split("/")
            found.append(Finding(Harm.STUCK, owners.get(directory), f"{name} is not whole: {flaw['problem']}"))
        return found

    def await_whole_files(self) -> None:
        """What no read has met is left to the scrubber. It was slow so far, or it would have found the damage before the reads."""
        if self.flaws():
            self.cluster.stop(DAMAGED)
            self.cluster.start(DAMAGED, *EAGER)
            self.await_health()

            def attempt() -> None:
                # An orderly stop writes the own files of each log that has grown.
                self.checker.check_records()
                self.cluster.stop(DAMAGED)
                self.cluster.start(DAMAGED, *EAGER)
                self.await_health()
                if self.flaws():
                    raise Refused

            try:
                wire.persist(attempt, self.cluster.patience, pause=2)
            except Refused:
                self.checker.findings += self.flaws()
        self.await_health()
