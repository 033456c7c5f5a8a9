"""Runs every change on a whole cluster, and on one with a broker away. After the broker's return, the two must be in the same state.

The exit status is 0 if every scene has passed, 1 if one has not or a verb or request is not classified, and 2 if the sweep could not
do its work.
"""

import argparse
import multiprocessing
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from absence_cases import FILES, SCENES, SECURED, Act
from absence_cluster import AWAY, Twin
from absence_wire import CHANGING, KEYS, NOT_SWEPT
from brokers import until
from sweep import enter_worker
from verbs import LAG_SECONDS, Setup, stands, unclassified
from wire import Refused, Rejected

# How long the broker stays away for the acts that wait for it, so that they meet its absence.
WAIT_SECONDS = 3
# How long the clusters may differ after all replicas are in sync. The controller adds replicas and raises minimums in this time.
SETTLE_SECONDS = 20
THREADS = 6

Leave = Callable[[Twin, int], None]


@dataclass
class Report:
    findings: list[str] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    requests: set[str] = field(default_factory=set)
    has_run: bool = False


def failure(twin: Twin, act: Act) -> Refused | None:
    try:
        act.run(twin)
    except Refused as error:
        return error
    except subprocess.TimeoutExpired:
        return Rejected("it does not end")
    return None


def set_up(twin: Twin, acts: list[Act]) -> None:
    twin.root.mkdir()
    for name, text in FILES.items():
        (twin.root / name).write_text(text)
    if acts is SECURED:
        twin.certify()
    twin.form()
    for need in dict.fromkeys(need for act in acts for need in act.needs):
        if isinstance(need, str):
            twin.must(need)
        else:
            need(twin)
    twin.await_sync()


def missing_results(twin: Twin, acts: list[Act]) -> list[str]:
    return [
        f"after {act.name}, `{act.case.look}` does not show /{act.case.shows}/"
        for act in acts
        if act.case and not until(partial(stands, twin, act.case), LAG_SECONDS)
    ]


def play_whole(twin: Twin, acts: list[Act]) -> None:
    set_up(twin, acts)
    with ThreadPoolExecutor(THREADS) as threads:
        errors = zip(acts, threads.map(partial(failure, twin), acts), strict=True)
    if wrong := [f"{act.name} fails: {error}" for act, error in errors if error] or missing_results(twin, acts):
        raise Refused(f"in the whole cluster, {'; '.join(wrong)}")


def play_absence(twin: Twin, acts: list[Act], leave: Leave, report: Report) -> None:
    set_up(twin, acts)
    leave(twin, AWAY)
    with ThreadPoolExecutor(THREADS) as threads:
        outcomes = {act: threads.submit(failure, twin, act) for act in acts if not act.waits}
    with ThreadPoolExecutor(len(acts)) as threads:
        outcomes |= {act: threads.submit(failure, twin, act) for act in acts if act.waits}
        done, _ = wait(outcomes.values(), WAIT_SECONDS)
        twin.start(AWAY)
    twin.await_sync()
    for act, outcome in outcomes.items():
        error = outcome.result()
        if isinstance(error, Rejected) or (error and not act.waits):
            report.findings.append(f"{act.name} {'gets a final error' if isinstance(error, Rejected) else 'has to wait'}: {error}")
        else:
            report.counts["at once" if outcome in done and not error else "waited"] += 1
        if error and (again := failure(twin, act)):
            report.findings.append(f"{act.name} also fails after the return: {again}")
    report.findings += missing_results(twin, acts)


def compare(whole: Twin, other: Twin, report: Report) -> None:
    """The broker that was away leads all that it can, so that its own records and offsets are compared."""
    deadline = time.monotonic() + SETTLE_SECONDS
    while True:
        is_last = time.monotonic() > deadline
        other.await_sync()
        other.lead(AWAY)
        expected, found = whole.state(), other.state()
        differences = defaultdict(list)
        for key in sorted(expected | found):
            if expected.get(key) != found.get(key):
                thing, _, fact = key.rpartition(": ")
                differences[thing].append(f"{fact} {found.get(key)} instead of {expected.get(key)}")
        if is_last or not differences:
            break
        time.sleep(3)
    report.counts["facts"] = len(expected)
    report.findings += [f"{thing} differs: {'; '.join(facts)}" for thing, facts in differences.items()]


def run_scene(setup: Setup, leave: Leave | None, scene: str) -> Report:
    acts, report, start = SCENES[scene], Report(), time.monotonic()
    # A process dies with the thread that has started it, so the thread of the whole cluster lives to the end.
    with tempfile.TemporaryDirectory(dir=setup.root) as root, ExitStack() as cleanup, ThreadPoolExecutor(1) as thread:
        whole, other = (Twin(setup.binary, Path(root, name), setup.patience, cleanup) for name in ("whole", "other"))
        try:
            control = thread.submit(play_whole, whole, acts)
            if leave:
                play_absence(other, acts, leave, report)
            else:
                play_whole(other, acts)
            control.result()
            compare(whole, other, report)
            verdict = "FAILED" if report.findings else "passed"
            report.has_run, report.requests = True, whole.kafka.succeeded
        except (Refused, OSError, subprocess.SubprocessError) as error:
            verdict = f"COULD NOT RUN: {error}"
    lines = [" ".join(finding.split())[:600] for finding in report.findings]
    print(f"{scene:<12} {verdict}  cases: {len(acts)}  ({time.monotonic() - start:.0f} s)", *lines, sep="\n    ", flush=True)
    return report


def conclude(scenes: list[str], reports: list[Report]) -> int:
    acts = [act for scene in scenes for act in SCENES[scene]]
    counts = sum((one.counts for one in reports), Counter[str]())
    sent = CHANGING.keys() & {name for one in reports for name in one.requests}
    findings = sum(len(one.findings) for one in reports)
    print(
        f"{len(acts)} cases in {len(scenes)} scenes, with {len({act.case.verb for act in acts if act.case})} verbs",
        f"and {len(sent)} of Kafka's {len(KEYS)} requests: {counts['at once']} succeeded during the absence,",
        f"{counts['waited']} waited for the return; {counts['facts']} facts compared; {findings} findings",
    )
    if not all(one.has_run for one in reports):
        return 2
    if len(scenes) == len(SCENES) and (unsent := CHANGING.keys() - sent):
        print("tests/sweep/absence_cases.py has no case that sends", *sorted(unsent))
        return 1
    return int(findings > 0)


def main() -> int:
    parser = argparse.ArgumentParser(prog=".ci/absences", description=__doc__)
    parser.add_argument("scenes", nargs="*", metavar="SCENE", help=f"{', '.join(SCENES)}; all if none is named")
    parser.add_argument("--binary", type=Path, required=True, help="the build of highwater to test")
    ways = parser.add_mutually_exclusive_group()
    ways.add_argument("--control", action="store_true", help="take no broker away, so that a finding is a fault of the sweep")
    ways.add_argument("--kill", action="store_true", help="kill the broker instead of stopping it, and begin before it is fenced")
    parser.add_argument("--jobs", type=int, default=3, help="the pairs of clusters that run side by side")
    parser.add_argument("--patience", type=int, default=90, help="the seconds to wait for a cluster or a request")
    arguments = parser.parse_args()
    if min(arguments.jobs, arguments.patience) < 1:
        parser.error("--jobs and --patience must be at least 1")
    scenes, binary = list(dict.fromkeys(arguments.scenes or SCENES)), arguments.binary.resolve()
    if unknown := set(scenes) - SCENES.keys():
        parser.error(f"there is no scene {min(unknown)}; --help lists them")
    if not binary.is_file():
        parser.error(f"{binary} is not a file")
    wrong = [f"{verb}, in tests/sweep/verb_cases.py" for verb in unclassified(binary)]
    classified = {*CHANGING, *" ".join(NOT_SWEPT.values()).split()}
    wrong += [f"{name}, in tests/sweep/absence_wire.py" for name in KEYS if name not in classified]
    if wrong:
        print("These need a case, or a reason in NOT_SWEPT:", *wrong, sep="\n    ")
        return 1
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))
    with (
        tempfile.TemporaryDirectory(prefix="highwater-absences-", dir="/dev/shm") as root,
        multiprocessing.get_context("fork").Pool(arguments.jobs, enter_worker) as workers,
    ):
        leave = None if arguments.control else Twin.kill if arguments.kill else Twin.stop
        play = partial(run_scene, Setup(binary, arguments.patience, Path(root)), leave)
        return conclude(scenes, list(workers.imap_unordered(play, scenes)))


if __name__ == "__main__":
    sys.exit(main())
