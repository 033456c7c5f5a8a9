"""Chooses the steps of `.ci/run` from the files of the checkout alone, so that a tree gets the same tests on any machine.

`steps.toml` says which files each slow step watches, and `results.txt` has the last result of each step.
"""

import argparse
import hashlib
import os
import subprocess
import sys
import tomllib
from dataclasses import astuple, dataclass
from fnmatch import fnmatchcase
from pathlib import Path

RESULTS = Path(".ci/results.txt")
HEAD = "# Written by .ci/run, the oldest result first: step, result, number of passes, digest of its files, digest of the tree.\n"


@dataclass(frozen=True)
class Step:
    name: str
    minutes: float
    watches: list[str]


@dataclass(frozen=True)
class Result:
    outcome: str = "none"
    passes: int = 0
    watched: str = "-"
    tree: str = "-"


def file_digests() -> dict[str, str]:
    """Every file that git has or would add, apart from the results."""
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"])
    paths = sorted({Path(name) for name in os.fsdecode(listed).split("\0")} - {RESULTS})
    return {str(path): hashlib.sha256(path.read_bytes()).hexdigest() for path in paths if path.is_file()}


def read_results() -> dict[str, Result]:
    results = {}
    for line in RESULTS.read_text().splitlines():
        match line.split():
            case [] | ["#", *_]:
                pass
            case [name, "passed" | "failed" as outcome, passes, watched, tree] if passes.isdecimal():
                results[name] = Result(outcome, int(passes), watched, tree)
            case _:
                sys.exit(f"{RESULTS} has an invalid line: {line}")
    return results


class Checkout:
    def __init__(self) -> None:
        table = tomllib.loads(Path(".ci/steps.toml").read_text())
        self.core: list[str] = table["core"]
        self.budget: float = table["budget"]
        self.slow = {name: Step(name, **row) for name, row in table["slow"].items()}
        self.files = file_digests()
        self.results = read_results()
        self.tree = self.digest([""])

    def digest(self, prefixes: list[str]) -> str:
        digest = hashlib.sha256()
        for prefix in prefixes:
            found = [f"{path} {content}\n" for path, content in self.files.items() if fnmatchcase(path, prefix + "*")]
            if not found:
                sys.exit(f".ci/steps.toml watches {prefix}, but no file's path begins so")
            digest.update(os.fsencode("".join(found)))
        return digest.hexdigest()[:12]

    def watched(self, name: str) -> str:
        return self.digest(self.slow[name].watches) if name in self.slow else "-"

    def result(self, name: str) -> Result:
        return self.results.get(name, Result())

    def due(self) -> list[str]:
        """The steps that have failed, and then the slow ones whose files have changed, the longest without a pass first."""
        by_age = [name for name in self.slow if name not in self.results] + [name for name in self.results if name in self.slow]
        due = [name for name in by_age if self.result(name).watched != self.watched(name)]
        failed = [name for name, result in self.results.items() if result.outcome == "failed"]
        return failed + [name for name in due if name not in failed]

    def within_budget(self) -> list[str]:
        """A step that has failed is never postponed."""
        chosen, left = [], self.budget
        for name in filter(self.slow.__contains__, self.due()):
            if self.slow[name].minutes <= left or self.result(name).outcome == "failed":
                chosen.append(name)
                left -= self.slow[name].minutes
        return chosen

    def unproven(self, names: list[str]) -> list[str]:
        return [name for name in names if (self.result(name).outcome, self.result(name).tree) != ("passed", self.tree)]

    def record(self, name: str, outcome: str, watched: str, tree: str) -> None:
        passes = self.results.pop(name, Result()).passes + (outcome == "passed")
        self.results[name] = Result(outcome, passes, watched, tree)
        rows = ("{:18} {} {:3} {:12} {}\n".format(step, *astuple(result)) for step, result in self.results.items())
        RESULTS.write_text(HEAD + "".join(rows))


def require_same_files(commit: str) -> None:
    """The results are compared too, because they have chosen the steps of that commit."""
    changed = subprocess.check_output(["git", "diff", "--name-only", commit, "--"], text=True)
    changed += subprocess.check_output(["git", "ls-files", "--others", "--exclude-standard"], text=True)
    if changed:
        sys.exit(f"the gate of {commit} says nothing about this checkout, in which {changed.split()[0]} differs")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    verbs = parser.add_subparsers(dest="verb", required=True)
    verbs.add_parser("gate", help="print the core, and the due steps that fit into the budget")
    verbs.add_parser("due", help="print all due steps")
    verbs.add_parser("accept", help="record that the gate has passed for this commit").add_argument("words", nargs=1)
    verbs.add_parser("reject", help="record that these steps have failed in the gate").add_argument("words", nargs="+")
    verbs.add_parser("unproven", help="print those steps that have not passed on this very tree").add_argument("words", nargs="+")
    verbs.add_parser("digests", help="print the two digests of a step, before it runs").add_argument("words", nargs=1)
    verbs.add_parser("record", help="store a step, its result and those digests").add_argument("words", nargs=4)
    arguments, checkout = parser.parse_args(), Checkout()
    match arguments.verb:
        case "gate":
            print(*checkout.core, *checkout.within_budget())
        case "due":
            print(*checkout.due())
        case "reject":
            for name in arguments.words:
                checkout.record(name, "failed", checkout.watched(name), checkout.tree)
        case "accept":
            require_same_files(*arguments.words)
            for name in checkout.core + checkout.within_budget():
                checkout.record(name, "passed", checkout.watched(name), checkout.tree)
        case "unproven":
            print(*checkout.unproven(arguments.words))
        case "digests":
            print(checkout.watched(*arguments.words), checkout.tree)
        case "record":
            checkout.record(*arguments.words)


if __name__ == "__main__":
    main()
