"""Leaves brokers half alive, and checks that every partition with a core takes writes within 10 s and that the cluster heals.

The cases are three/CUTS, five/SEED, FAULT/controller, FAULT/other and control/FAULT. C is the controller, and the cut AC means
that A cannot call C. The exit status is 0 if every case has passed, 1 if one has not, and 2 if the sweep could not do its work.
"""

import argparse
import math
import multiprocessing
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from pathlib import Path

import cut_cases
from cut_cases import CONTROLS, Case, Fault
from cut_cluster import Brokers
from cut_trial import PROMISE_SECONDS, Outcome, Trial
from sweep import ROUTINE, enter_worker
from wire import Refused

# A start takes more CPU time than all the rest, so clusters start one after the other.
START_PAUSE_SECONDS = 2


@dataclass(frozen=True)
class Setup:
    binary: Path
    patience: float
    # An empty directory, on which each cluster mounts its own files.
    root: Path
    logs: Path | None


def run_case(setup: Setup, case: Case, results: Connection) -> None:
    enter_worker()
    outcome = Outcome(case)
    try:
        brokers = Brokers(setup.root, setup.binary, case.brokers, setup.patience)
        trial = Trial(brokers, outcome)
        try:
            trial.run()
        except Refused as error:
            outcome.error = str(error)
        for node in brokers.processes:
            name = f"{trial.letters.get(node, '')}{node}"
            lines = brokers.log(node).read_text(errors="replace").splitlines()
            unusual = [line for line in lines if not any(word in line for word in ROUTINE)]
            outcome.warnings += "".join(f"    broker {name}: {line[:300]}\n" for line in unusual[-6:])
            if setup.logs:
                setup.logs.mkdir(parents=True, exist_ok=True)
                shutil.copy(brokers.log(node), setup.logs / f"{case.name.replace('/', '.')}.{name}.log")
    except (OSError, LookupError, ValueError, subprocess.SubprocessError):
        # The other cases are still worth their time.
        outcome.error = traceback.format_exc()
    results.send(outcome)


def run_all(setup: Setup, cases: list[Case], jobs: int) -> Iterator[Outcome]:
    """Each case has a process, with which its namespaces end."""
    forks, waiting = multiprocessing.get_context("fork"), list(cases)
    running: dict[Connection, tuple[Case, BaseProcess]] = {}
    try:
        while waiting or running:
            # A case that saturates the machine would spoil the times of the others.
            together = [*waiting[:1], *(case for case, _ in running.values())]
            room = 1 if any(case.fault is Fault.SATURATED for case in together) else jobs
            if waiting and len(running) < room:
                case, (results, theirs) = waiting.pop(0), forks.Pipe(duplex=False)
                running[results] = case, forks.Process(target=run_case, args=(setup, case, theirs))
                running[results][1].start()
                theirs.close()
                time.sleep(START_PAUSE_SECONDS)
                continue
            ready = wait(list(running))
            for results in [one for one in running if one in ready]:
                case, process = running.pop(results)
                try:
                    yield results.recv()
                except EOFError:
                    yield Outcome(case, error="its process has ended without a result")
                results.close()
                process.join()
    finally:
        for _, process in running.values():
            process.kill()
            process.join()


def seconds(duration: float | None) -> str:
    return "never" if duration is None or math.isinf(duration) else f"after {duration:.1f} s"


def show(outcome: Outcome) -> None:
    case = outcome.case
    name = f"{case.name} ({'+'.join(case.cuts)})" if case.brokers > 3 else case.name
    if outcome.error:
        print(f"{name:<32} COULD NOT RUN: {outcome.error}")
    else:
        writable = f"writable {seconds(outcome.writable)}" if outcome.promised else "no core"
        if 0 < outcome.promised < case.brokers:
            writable += f" ({outcome.promised} of {case.brokers} partitions have a core)"
        verdict = "FAILED" if outcome.findings else "passed"
        print(f"{name:<32} {verdict}  {writable}, leader changes {outcome.changes}, healthy {seconds(outcome.healed)}")
    for finding in outcome.findings:
        print(f"    {finding}")
    if outcome.error or outcome.findings:
        print(outcome.warnings, end="")
    sys.stdout.flush()


def summarize(outcomes: list[Outcome]) -> int:
    broken = [one for one in outcomes if one.error]
    ran = [one for one in outcomes if not one.error]
    controls = [one for one in ran if one.case.fault in CONTROLS]
    faults = [one for one in ran if one.case.fault not in CONTROLS]
    times = {one.case.name: one.writable for one in faults if one.writable is not None}
    print()
    for one in outcomes:
        if one.error or one.findings:
            print(f"{'could not run' if one.error else 'failed'}: {one.case.name}")
    in_time = sum(took <= PROMISE_SECONDS for took in times.values())
    print(f"cases {len(faults)}, passed {sum(not one.findings for one in faults)}, with a core {len(times)}, writable in time {in_time}")
    print(f"controls {len(controls)}, passed {sum(not one.findings for one in controls)}")
    if times:
        slowest = max(times, key=times.__getitem__)
        print(f"the slowest is {slowest}: writable {seconds(times[slowest])}")
    return 2 if broken else 1 if any(one.findings for one in ran) else 0


def named(pattern: str) -> list[Case]:
    if seed := re.fullmatch(r"five/(\d+)", pattern):
        return [cut_cases.among_five(int(seed[1]))]
    return [case for case in cut_cases.all_cases() if fnmatchcase(case.name, pattern)]


def main() -> int:
    parser = argparse.ArgumentParser(prog=".ci/cuts", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="CASE", help="names of cases, in which * stands for any text")
    parser.add_argument("--binary", type=Path, required=True, help="the build of highwater to test")
    parser.add_argument("--jobs", type=int, default=4, help="the clusters that run side by side")
    parser.add_argument("--patience", type=float, default=90, help="the seconds to wait for a cluster to start or to heal")
    parser.add_argument("--logs", type=Path, help="a directory in which the logs of the brokers are kept")
    parser.add_argument("--list", action="store_true", help="print the names of the cases, and run nothing")
    arguments = parser.parse_args()
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    for pattern in arguments.names:
        if not named(pattern):
            parser.error(f"no case matches {pattern}; `--list '*'` shows their names")
    cases = list(dict.fromkeys(case for pattern in arguments.names for case in named(pattern))) or cut_cases.repeatable_cases()
    if arguments.list:
        print("\n".join(case.name for case in cases))
        return 0
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))
    outcomes = []
    with tempfile.TemporaryDirectory(prefix="highwater-cuts-") as root:
        setup = Setup(arguments.binary.resolve(), arguments.patience, Path(root), arguments.logs)
        for outcome in run_all(setup, cases, arguments.jobs):
            show(outcome)
            outcomes.append(outcome)
    return summarize(outcomes)


if __name__ == "__main__":
    sys.exit(main())
