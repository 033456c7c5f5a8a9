"""Damages each kind of file of one broker in each way, after each kind of stop, and checks that the cluster loses nothing.

A case is named STOP/FILE/WAY, and a control without damage STOP/control. The exit status is 0 if every case has healed, 1 if
one has not, and 2 if the sweep could not do its work.
"""

import argparse
import multiprocessing
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections import Counter
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

import cases
import kinds
import states
from brokers import Cluster
from cases import Trial
from checker import Harm
from machine import BROKERS, Machine, die_with_parent
from states import History, State, Stop
from trials import Broken, Outcome, Run
from wire import Refused

ROUTINE = (" INFO ", " ready: ", "does not survive a reboot")
HEALED = ("healed by itself", "healed by the named remedy")


@dataclass(frozen=True)
class Setup:
    binary: Path
    patience: float
    # The directory that all processes share.
    store: Path
    logs: Path | None


@dataclass(frozen=True)
class Report:
    trial: Trial
    outcomes: list[Outcome]
    seconds: float
    # Why the trial has no outcomes.
    error: str
    warnings: str


class Worker:
    """The machine of a process, and the state after the stop that its last trial began with."""

    current: "Worker | None" = None

    def __init__(self, setup: Setup) -> None:
        self.machine = Machine(setup.store / "machine")
        self.prepared: tuple[tuple[Path, Stop], State] | None = None

    @staticmethod
    def cluster(setup: Setup) -> tuple["Worker", Cluster]:
        Worker.current = Worker.current or Worker(setup)
        return Worker.current, Cluster(Worker.current.machine, setup.binary, setup.patience)


def warnings(cluster: Cluster) -> str:
    text = ""
    for broker in BROKERS:
        lines = [line for line in cluster.log(broker).read_text(errors="replace").splitlines() if not any(word in line for word in ROUTINE)]
        text += "".join(f"    broker {broker}: {line[:300]}\n" for line in lines[-12:])
    return text


def prepare(setup: Setup, history: History) -> State:
    with Worker.cluster(setup)[1] as cluster:
        try:
            return states.first_life(cluster, setup.store, history)
        except Refused as error:
            raise Broken(f"the cluster cannot be prepared: {error}\n{warnings(cluster)}") from error


def run_trial(task: tuple[Setup, State, Trial]) -> Report:
    setup, first, trial = task
    worker, cluster = Worker.cluster(setup)
    outcomes, error, began = [], "", time.monotonic()
    try:
        if worker.prepared is None or worker.prepared[0] != (first.directories, trial.stop):
            worker.prepared = None
            with cluster:
                worker.prepared = (first.directories, trial.stop), states.second_life(cluster, first, trial.stop)
            cluster, began = Worker.cluster(setup)[1], time.monotonic()
        with cluster:
            outcomes = Run(cluster, worker.prepared[1], trial).outcomes()
    except (Broken, Refused) as cause:
        error = str(cause)
    except (OSError, LookupError, ValueError, subprocess.SubprocessError):
        # The other trials are still worth their time.
        error = traceback.format_exc()
    if setup.logs:
        setup.logs.mkdir(parents=True, exist_ok=True)
        for broker in BROKERS:
            shutil.copy(cluster.log(broker), setup.logs / f"{trial.names()[0].replace('/', '.')}.{broker}.log")
    return Report(trial, outcomes, time.monotonic() - began, error, warnings(cluster))


def show(report: Report) -> None:
    if report.error:
        print(f"{', '.join(report.trial.names())}: COULD NOT RUN: {report.error}")
    for outcome in report.outcomes:
        verdict = outcome.verdict().upper() if outcome.findings else outcome.verdict() if report.trial.cases else "passed"
        remedy = f" ({outcome.remedy})" if outcome.remedy else ""
        print(f"{outcome.name:<50} {report.seconds:4.0f} s  {verdict}{remedy}")
        for finding in outcome.findings[:5]:
            print(f"    {finding}")
    if report.error or any(outcome.findings for outcome in report.outcomes):
        print(report.warnings, end="")
    sys.stdout.flush()


def summarize(reports: list[Report]) -> int:
    verdicts = Counter(outcome.verdict() for report in reports if report.trial.cases for outcome in report.outcomes)
    controls = [outcome for report in reports if not report.trial.cases for outcome in report.outcomes]
    failed = [outcome for report in reports for outcome in report.outcomes if outcome.findings]
    broken = [name for report in reports if report.error for name in report.trial.names()]
    print()
    for outcome in failed:
        print(f"{outcome.verdict()}: {outcome.name}")
    for name in broken:
        print(f"could not run: {name}")
    counts = [f"{verdict} {verdicts[verdict]}" for verdict in (*HEALED, *(harm.value for harm in Harm))]
    print(f"cases {verdicts.total()}, {', '.join(counts)}")
    print(f"controls {len(controls)}, passed {sum(not outcome.findings for outcome in controls)}")
    return 2 if broken else 1 if failed else 0


def named(patterns: list[str]) -> list[Trial]:
    """Returns the trials with only the cases that match a pattern."""
    trials = cases.all_trials()
    for pattern in patterns:
        if not any(fnmatchcase(name, pattern) for trial in trials for name in trial.names()):
            raise Broken(f"no case matches {pattern}; --list shows their names")

    def matches(name: object) -> bool:
        return any(fnmatchcase(str(name), pattern) for pattern in patterns)

    chosen = [trial for trial in trials if any(map(matches, trial.names()))]
    return [Trial(trial.stop, tuple(filter(matches, trial.cases))) for trial in chosen]


def enter_worker() -> None:
    die_with_parent()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)


def sweep(trials: list[Trial], setup: Setup, jobs: int) -> int:
    targets = {case.target.kind for trial in cases.all_trials() for case in trial.cases}
    if spared := kinds.DAMAGED_KINDS.keys() - targets:
        raise Broken(f"tests/sweep/cases.py has no case for {', '.join(sorted(spared))}")
    (setup.store / "machine").mkdir()
    # The longest history that is needed serves all trials that need a long one.
    longest = max(trial.history() for trial in trials)
    groups: dict[History, list[Trial]] = {}
    for trial in trials:
        groups.setdefault(History.SHORT if trial.history() is History.SHORT else longest, []).append(trial)
    reports = []
    with multiprocessing.get_context("fork").Pool(min(jobs, len(trials)), enter_worker) as pool:
        firsts = {history: pool.apply_async(prepare, (setup, history)) for history in sorted(groups)}
        tasks = ((setup, first.get(), trial) for history, first in firsts.items() for trial in groups[history])
        for report in pool.imap_unordered(run_trial, tasks):
            show(report)
            reports.append(report)
    return summarize(reports)


def main() -> int:
    parser = argparse.ArgumentParser(prog=".ci/sweep", description=__doc__)
    parser.add_argument("names", nargs="*", default=["*"], metavar="CASE", help="names of cases, in which * stands for any text")
    parser.add_argument("--binary", type=Path, required=True, help="the build of highwater to test")
    parser.add_argument("--jobs", type=int, default=8, help="the clusters that run side by side")
    parser.add_argument("--patience", type=float, default=120, help="the seconds to wait for anything that has to happen")
    parser.add_argument("--logs", type=Path, help="a directory in which the logs of the brokers are kept")
    parser.add_argument("--list", action="store_true", help="print the names of the cases, a line for each trial, and run nothing")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))
    try:
        trials = named(arguments.names)
        if arguments.list:
            print("\n".join(" ".join(trial.names()) for trial in trials))
            return 0
        with tempfile.TemporaryDirectory(prefix="highwater-sweep-") as store:
            setup = Setup(arguments.binary.resolve(), arguments.patience, Path(store), arguments.logs)
            return sweep(trials, setup, arguments.jobs)
    except (Broken, OSError) as error:
        print(f"sweep: {error}", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
