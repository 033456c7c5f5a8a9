"""Lets a volume be missing, late, swapped or back again, on one, two and three brokers, at each stage of a start.

The exit status is 0 if every case has passed, 1 if one has not, and 2 if the sweep could not do its work.
"""

import argparse
import multiprocessing
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import partial
from itertools import product
from pathlib import Path

from brokers import addresses, until
from machine import copy_into
from sweep import enter_worker
from volume_site import ADVICE, Mounts, Site, count_on, files
from wire import Refused

# The number of brokers, those whose volumes are hit, and whether the last of these has the only copy of a partition.
# In `seedless` the first broker has no seeds.
LAYOUTS = {
    "one": (1, (1,), False),
    "first-of-two": (2, (1,), False),
    "last-of-two": (2, (2,), False),
    "first-of-three": (3, (1,), False),
    "seedless": (3, (1,), False),
    "last-of-three": (3, (3,), False),
    "only-copy": (3, (3,), True),
    "two-of-three": (3, (2, 3), False),
    "all-three": (3, (1, 2, 3), False),
}
STAGES: dict[str, Callable[[Site, int], bool]] = {
    "locked": Site.has_locked,
    "quorum": Site.has_quorum_node,
    "registered": Site.has_registered,
    "serving": Site.is_ready,
}


@dataclass
class Trial:
    """A case in progress. Its brokers have formed a cluster on their volumes, and those in `hit` are stopped."""

    site: Site
    hit: tuple[int, ...]
    stage: str
    foreign: Path
    findings: list[str] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)

    def start_until_stage(self) -> None:
        """Leaves the brokers that still run frozen."""
        site, last = self.site, self.hit[-1]
        for broker in self.hit:
            site.start(broker)
        if not site.reach(last, STAGES[self.stage]):
            self.counts["waited for a person"] += 1
            self.check_advice(last)
        elif self.stage == "serving":
            site.command(
                "topic", "create", f"new-{time.monotonic_ns()}", "-r", len(site.brokers), "-b", addresses([last]), "--timeout", "2s"
            )
            site.write("meanwhile", 2)
        for broker in self.hit:
            site.reach(broker, Site.has_locked)
        site.freeze(*self.running())

    def running(self) -> list[int]:
        return [broker for broker in self.hit if self.site.is_running(broker)]

    def check_advice(self, broker: int) -> None:
        """A broker that has exited can speak only through its log."""
        site = self.site
        texts: dict[str, Callable[[], str]] = {"the log": lambda: site.output(broker).replace(str(site.mounts.root), "")}
        if site.is_running(broker):
            texts["/readyz"] = lambda: site.readiness(broker)
            texts["doctor"] = lambda: site.command("doctor", "--timeout", "3s").stdout

        def is_helpful(text: Callable[[], str]) -> bool:
            return bool(ADVICE.search(text())) or site.is_ready(broker)

        for name, text in texts.items():
            if not until(partial(is_helpful, text), site.patience / 3):
                self.findings.append(f"{name} does not say what to do: {text()[-250:] if name == 'the log' else text()[:250]}")

    def change_under_brokers(self, volumes: dict[int, Path | None]) -> None:
        """Mounts these volumes, or unmounts. Each running broker must exit, and leave what is at its path now as it is."""
        site, running = self.site, self.running()
        for broker, volume in volumes.items():
            if volume:
                site.mounts.attach(volume, broker)
            else:
                site.mounts.detach(broker)
        before = {broker: files(site.mounts.disk(broker)) for broker in running}
        for broker in running:
            site.processes[broker].send_signal(signal.SIGCONT)
        for broker in running:
            self.counts["changed under a running broker"] += 1
            if not site.has_exited_as_displaced(broker):
                self.findings.append(f"broker {broker} does not exit with the reason: {site.output(broker)[-200:]}")
            if files(site.mounts.disk(broker)) != before[broker]:
                self.findings.append(f"broker {broker} has written into a directory that it has not locked")

    def kill(self) -> None:
        for broker in self.hit:
            self.site.processes[broker].kill()
            self.site.processes[broker].wait()

    def mount(self, volumes: dict[int, Path | None]) -> None:
        for broker, volume in volumes.items():
            self.site.mounts.detach(broker)
            if volume:
                self.site.mounts.attach(volume, broker)

    def own(self) -> dict[int, Path | None]:
        return {broker: self.site.mounts.volume(broker) for broker in self.hit}

    def go_on_with_what_is_there(self) -> None:
        self.kill()
        self.stage = "serving"
        self.start_until_stage()


def back(trial: Trial) -> None:
    """The broker starts without its volume, and is killed before that is mounted."""
    trial.mount(dict.fromkeys(trial.hit))
    trial.start_until_stage()


def late(trial: Trial) -> None:
    """The volume is mounted under a broker that has started without it."""
    back(trial)
    trial.change_under_brokers(trial.own())


def twice(trial: Trial) -> None:
    """The volume is late at two starts, so that the second one finds the directory of the first."""
    late(trial)
    trial.kill()
    trial.site.await_health()
    trial.site.write("between", 5)
    for broker in trial.hit:
        trial.site.stop(broker)
    late(trial)


def stranded(trial: Trial) -> None:
    """The directory that has replaced a late volume gets the only copy of a partition, which a person has to move."""
    site, broker = trial.site, trial.hit[-1]
    back(trial)
    site.processes[broker].send_signal(signal.SIGCONT)
    site.add_only_copy(broker)
    site.write("stranded", site.patience)
    trial.change_under_brokers(trial.own())
    trial.go_on_with_what_is_there()
    trial.kill()
    trial.mount({broker: None})
    site.await_health()
    site.must("partition", "move", "single/0=1", "--wait")


def rolling(trial: Trial) -> None:
    """In a rolling reboot each broker replaces its former self. Then all volumes are back at once, and a person follows the advice."""
    site = trial.site
    site.await_health()
    for broker in trial.hit:
        site.stop(broker)
        trial.mount({broker: None})
        site.await_health()
        site.write("replaced", site.patience)
    trial.mount(trial.own())
    trial.go_on_with_what_is_there()
    trial.kill()
    trial.mount(dict.fromkeys(trial.hit))
    for broker in trial.hit:
        site.await_health()
        site.stop(broker)
        trial.mount({broker: site.mounts.volume(broker)})
    site.await_health()


def gone(trial: Trial) -> None:
    """The volume is unmounted under the broker, whose next start finds the empty mount point."""
    trial.start_until_stage()
    trial.change_under_brokers(dict.fromkeys(trial.hit))
    trial.go_on_with_what_is_there()


def swapped(trial: Trial) -> None:
    """The volume of another cluster's broker with the same node id is mounted over the right one, and is there at the next start."""
    volumes = {broker: trial.site.mounts.root / f"foreign{broker}" for broker in trial.hit}
    for broker, volume in volumes.items():
        copy_into(trial.foreign / f"volume{broker}", volume)
    trial.start_until_stage()
    trial.change_under_brokers(dict(volumes))
    own = {topic: set(values) for topic, values in trial.site.acknowledged.items()}
    trial.go_on_with_what_is_there()
    trial.kill()
    if len(trial.hit) == len(trial.site.brokers):
        # No broker is left that could object. They are the other cluster, which must keep what it has acknowledged.
        for value in trial.site.acknowledged["orders"] - own["orders"]:
            if not any(count_on(volume, value) for volume in volumes.values()):
                trial.findings.append(f"the other cluster has lost {value}")
        trial.site.acknowledged = own
    for broker, volume in volumes.items():
        if count_on(volume, "foreign-") < count_on(trial.foreign / f"volume{broker}", "foreign-"):
            trial.findings.append(f"broker {broker} has removed records of the other cluster")


def exchanged(trial: Trial) -> None:
    """The brokers start with each other's volumes."""
    others = trial.hit[1:] + trial.hit[:1]
    trial.mount({broker: trial.site.mounts.volume(other) for broker, other in zip(trial.hit, others, strict=True)})
    trial.start_until_stage()


EVENTS = {event.__name__: event for event in (back, late, gone, swapped, twice, exchanged, stranded, rolling)}
# In these layouts a start on an empty directory waits before its part in the quorum, as the stage `serving` shows.
UNREACHED = set(product(("back", "late"), ("first-of-two", "only-copy", "two-of-three"), ("quorum", "registered")))
CASES = [
    *("/".join(case) for case in product(("back", "late", "gone", "swapped"), LAYOUTS, STAGES) if case not in UNREACHED),
    *(f"twice/{layout}/serving" for layout in LAYOUTS),
    *(f"exchanged/{layout}/serving" for layout in ("two-of-three", "all-three")),
    *(f"stranded/{layout}/serving" for layout in ("last-of-two", "last-of-three")),
    *(f"rolling/{layout}/serving" for layout in ("two-of-three", "all-three")),
]


@dataclass(frozen=True)
class Setup:
    binary: Path
    patience: float
    store: Path
    logs: Path | None


def make_foreign(setup: Setup, size: int) -> None:
    with Site(Mounts(setup.store / "machine"), setup.binary, setup.patience, size) as site:
        site.form("foreign", None)
        for broker in site.brokers:
            site.stop(broker)
            copy_into(site.mounts.volume(broker), setup.store / str(size) / f"volume{broker}")


def run_case(setup: Setup, name: str) -> Counter[str]:
    event, layout, stage = name.split("/")
    (size, hit, has_only_copy), began = LAYOUTS[layout], time.monotonic()
    with Site(Mounts(setup.store / "machine"), setup.binary, setup.patience, size, 1 if layout == "seedless" else None) as site:
        trial = Trial(site, hit, stage, setup.store / str(size))
        verdict = "could not run"
        try:
            site.form("first", hit[-1] if has_only_copy else None)
            for broker in hit:
                site.stop(broker)
            verdict = "failed"
            site.write("away", 1)
            EVENTS[event](trial)
            # All that a person does is to mount the right volumes, and to start their brokers.
            trial.kill()
            trial.mount(trial.own())
            site.await_health()
            if not site.write("last", setup.patience):
                trial.findings.append("the healthy cluster takes no records")
            lost = site.missing_records()
            trial.counts.update({"records": sum(map(len, site.acknowledged.values())), "records lost": len(lost)})
            trial.findings += [f"lost in {record}" for record in lost]
        except (Refused, OSError, subprocess.SubprocessError) as error:
            trial.findings.append(str(error))
        verdict = verdict if trial.findings else "passed"
        if setup.logs:
            for broker in site.brokers:
                (setup.logs / f"{name.replace('/', '.')}.{broker}.log").write_bytes(site.log(broker).read_bytes())
    lines = [" ".join(finding.split())[:500] for finding in trial.findings]
    print(f"{name:<36} {verdict}  ({time.monotonic() - began:.0f} s)", *lines, sep="\n    ", flush=True)
    return trial.counts + Counter([verdict])


def main() -> int:
    parser = argparse.ArgumentParser(prog=".ci/volumes", description=__doc__)
    parser.add_argument("names", nargs="*", default=["*"], metavar="CASE", help="names of cases, in which * stands for any text")
    parser.add_argument("--binary", type=Path, required=True, help="the build of highwater to test")
    parser.add_argument("--jobs", type=int, default=1, help="the clusters that run side by side")
    parser.add_argument("--patience", type=float, default=90, help="the seconds to wait for a cluster to start or to heal")
    parser.add_argument("--logs", type=Path, help="an existing directory in which the logs of the brokers are kept")
    parser.add_argument("--list", action="store_true", help="print the names of the cases, and run nothing")
    arguments = parser.parse_args()
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    for pattern in arguments.names:
        if not any(fnmatchcase(name, pattern) for name in CASES):
            parser.error(f"no case matches {pattern}; `--list` shows their names")
    names = [name for name in CASES if any(fnmatchcase(name, pattern) for pattern in arguments.names)]
    if arguments.list:
        print("\n".join(names))
        return 0
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))
    with (
        tempfile.TemporaryDirectory(prefix="highwater-sweep-") as store,
        multiprocessing.get_context("fork").Pool(arguments.jobs, enter_worker) as workers,
    ):
        setup = Setup(arguments.binary.resolve(), arguments.patience, Path(store), arguments.logs)
        (setup.store / "machine").mkdir()
        sizes = {LAYOUTS[name.split("/")[1]][0] for name in names if name.startswith("swapped/")}
        try:
            workers.map(partial(make_foreign, setup), sizes, chunksize=1)
        except (Refused, OSError) as error:
            print(f"the other cluster could not be made: {error}")
            return 2
        counts = sum(workers.imap_unordered(partial(run_case, setup), names), Counter[str]())
    shown = ("passed", "failed", "could not run", "waited for a person", "changed under a running broker", "records", "records lost")
    print(f"{len(names)} cases;", "; ".join(f"{what}: {counts[what]}" for what in shown))
    return 2 if counts["could not run"] else int(counts["failed"] > 0)


if __name__ == "__main__":
    sys.exit(main())
