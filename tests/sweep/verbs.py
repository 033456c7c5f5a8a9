"""Kills the controller at each step of each verb that changes something. The verb must finish, or say truly what stands.

A round is named SCENE/MOMENT/STEP, and SCENE/MOMENT stands for all its steps. The exit status is 0 if every round has passed,
1 if one has not or a verb is not classified, and 2 if the sweep could not do its work.
"""

import argparse
import multiprocessing
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import partial
from itertools import count
from pathlib import Path

from brokers import until
from sweep import enter_worker
from verb_cases import CLASSIFIED, FILES, IN_DOUBT, SCENES, Case
from verb_cluster import VOTERS, Cluster
from verb_relay import Moment, Trap
from wire import Refused

SERIES = [f"{scene}/{moment.value}" for moment in Moment for scene in SCENES]
# How long the metadata of a broker may lag behind a command that has succeeded.
LAG_SECONDS = 10


@dataclass(frozen=True)
class Setup:
    binary: Path
    patience: float
    root: Path


def unclassified(binary: Path, *words: str) -> Iterator[str]:
    """The verbs under these words, as the help lists them, that have neither a case nor a reason."""
    if " ".join(words) in CLASSIFIED:
        return
    text = subprocess.run([binary, "help", *words], capture_output=True, text=True, check=True).stdout
    listed = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    names = [name for name in re.findall(r"(?m)^  ([a-z][\w-]*)", listed) if name != "help"]
    if not names:
        yield " ".join(("highwater", *words))
    for name in names:
        yield from unclassified(binary, *words, name)


def matches(pattern: str, text: str) -> bool:
    return bool(re.search(pattern.removeprefix("!"), text)) != pattern.startswith("!")


def stands(cluster: Cluster, case: Case) -> bool:
    status, shown = cluster.run(case.look)
    # Status 5 says that the thing does not exist.
    is_answer = status == 0 or (status == 5 and case.shows.startswith("!"))
    return is_answer and matches(cluster.expand(case.shows), shown)


def judge(cluster: Cluster, case: Case, status: int, said: str) -> str:
    """Returns what is wrong, if anything."""
    if status == 0 and not matches(case.says, said):
        return f"succeeds with other words than /{case.says}/: {said}"
    if status != 0:
        # A command that was held before it could see what exists may have to leave its outcome open.
        may_doubt = cluster.trap.moment is Moment.BEFORE and IN_DOUBT in said
        if not may_doubt and not (case.admits and matches(case.admits, said)):
            return f"exits with {status}: {said}"
        if not until(lambda: stands(cluster, case) or cluster.run(case.line)[0] == 0, cluster.patience):
            return f"does not finish when it is repeated: {cluster.read('output')}"
    if not until(lambda: stands(cluster, case), LAG_SECONDS):
        return f"succeeds, but `{case.look}` does not show /{case.shows}/: {cluster.read('output')}"
    return ""


def prepare(cluster: Cluster, cases: list[Case]) -> int:
    """Returns the controller. It also leads all that it can, so that coordinators and leaders die with it."""
    for name, text in FILES.items():
        (cluster.root / name).write_text(text)
    cluster.form()
    for need in dict.fromkeys(need for case in cases for need in case.needs):
        if isinstance(need, str):
            cluster.must(need)
        else:
            need(cluster)
    controller = cluster.controller()
    cluster.variables["OTHER"] = str(next(node for node in VOTERS if node != controller))
    partitions = [f"{one['topic']}/{one['partition']}" for one in cluster.ask("partition list") if controller in one["isr"]]
    if partitions:
        cluster.must(f"partition elect {' '.join(partitions)} --to {controller}")
    return controller


def play(cluster: Cluster, cases: list[Case]) -> tuple[list[Case], list[str]]:
    """Returns the cases that have reached the step, and the findings."""
    controller, trap = prepare(cluster, cases), cluster.trap
    others = [node for node in VOTERS if node != controller]
    seeds = others if trap.moment is Moment.RELAYED else [controller, *others]
    pairs = [cluster.spawn_watched(case.line, f"case{number}", seeds) for number, case in enumerate(cases)]
    cluster.expect(lambda: all(command.held_at or process.poll() is not None for command, process in pairs), "all are held or have ended")
    reached = [case for case, (command, _) in zip(cases, pairs, strict=True) if command.held_at]
    if reached:
        cluster.kill(controller)
        trap.sprung.set()
        cluster.expect(lambda: cluster.controller() != controller, "another broker is the controller")
        cluster.start(controller)
    trap.sprung.set()
    findings = []
    for number, (case, (command, process)) in enumerate(zip(cases, pairs, strict=True)):
        if wrong := judge(cluster, case, process.wait(cluster.patience), cluster.read(f"case{number}")):
            findings.append(f"`{case.line}`, held at {command.held_at or 'nothing'}, {' '.join(wrong.split())[:600]}")
    return reached, findings


def run_series(setup: Setup, name: str) -> int:
    """Each round has a new cluster. A case leaves the series when it has no further step."""
    scene, moment, *only = name.split("/")
    cases, status = SCENES[scene], 0
    for step in map(int, only) if only else count(1):
        title, trap = f"{scene}/{moment}/{step}", Trap(Moment(moment), step)
        with tempfile.TemporaryDirectory(dir=setup.root) as root, ExitStack() as cleanup:
            cleanup.callback(trap.sprung.set)
            try:
                cases, findings = play(Cluster(setup.binary, Path(root), trap, setup.patience, cleanup), cases)
                if step == 1 and not cases and not findings:
                    raise Refused("no command was held")
            except (Refused, OSError, subprocess.SubprocessError) as error:
                print(f"{title:<26} COULD NOT RUN: {error}", flush=True)
                return 2
        print(f"{title:<26} {'FAILED' if findings else 'passed'}  commands held: {len(cases)}", *findings, sep="\n    ", flush=True)
        status = max(status, int(bool(findings)))
        if not cases:
            break
    return status


def named(pattern: str) -> list[str]:
    if step := re.fullmatch(r"(.*)/([1-9]\d*)", pattern):
        return [f"{name}/{step[2]}" for name in SERIES if fnmatchcase(name, step[1])]
    return [name for name in SERIES if fnmatchcase(name, pattern)]


def main() -> int:
    parser = argparse.ArgumentParser(prog=".ci/verbs", description=__doc__)
    parser.add_argument("names", nargs="*", default=["*"], metavar="ROUND", help="names of rounds, in which * stands for any text")
    parser.add_argument("--binary", type=Path, required=True, help="the build of highwater to test")
    parser.add_argument("--jobs", type=int, default=3, help="the clusters that run side by side")
    parser.add_argument("--patience", type=float, default=90, help="the seconds to wait for a cluster or a command")
    parser.add_argument("--list", action="store_true", help="print the names, and run nothing")
    arguments = parser.parse_args()
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    for pattern in arguments.names:
        if not named(pattern):
            parser.error(f"no round matches {pattern}; `--list` shows their names")
    names = list(dict.fromkeys(name for pattern in arguments.names for name in named(pattern)))
    if arguments.list:
        print("\n".join(names))
        return 0
    binary = arguments.binary.resolve()
    if wrong := list(unclassified(binary)):
        print("tests/sweep/verb_cases.py has these verbs in neither SCENES nor NOT_SWEPT:", *wrong, sep="\n    ")
        return 1
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))
    # The files are in memory, so that a disk that stalls elects no controller.
    with (
        tempfile.TemporaryDirectory(prefix="highwater-verbs-", dir="/dev/shm") as root,
        multiprocessing.get_context("fork").Pool(arguments.jobs, enter_worker) as workers,
    ):
        return max(workers.imap_unordered(partial(run_series, Setup(binary, arguments.patience, Path(root))), names))


if __name__ == "__main__":
    sys.exit(main())
