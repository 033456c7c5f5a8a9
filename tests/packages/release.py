"""The release under test, and the containers of the tests. `.ci/packages` makes the release and runs the tests."""

import itertools
import os
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
FOLDER = Path(os.environ["RELEASE"])
# Of the names of all containers and networks.
PREFIX = os.environ["PREFIX"]
ARCHITECTURE = os.environ.get("ARCHITECTURE", "x86_64")
PLATFORM, IMAGE_SUFFIX = {"x86_64": ("amd64", ""), "aarch64": ("arm64", "-aarch64")}[ARCHITECTURE]
(BINARY,) = FOLDER.glob(f"highwater-*-linux-{ARCHITECTURE}")
(PACKAGE,) = FOLDER.glob(f"*_{PLATFORM}.deb")
VERSION = BINARY.name.removeprefix("highwater-").removesuffix(f"-linux-{ARCHITECTURE}")
DEADLINE = 120
_numbers = itertools.count()


def attempt(*command: object, timeout: float = DEADLINE, input: str = "", **options: Any) -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail."""
    words = [str(word) for word in command]
    return subprocess.run(words, check=False, capture_output=True, text=True, timeout=timeout, input=input, **options)


def run(*command: object, **options: Any) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = attempt(*command, **options)
    assert done.returncode == 0, f"{done.args} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def wait_until(what: str, observe: Callable[[], object]) -> None:
    began = time.monotonic()
    while not observe():
        assert time.monotonic() - began < DEADLINE, f"not within {DEADLINE} s: {what}"
        time.sleep(0.1)


def load_image(variant: str) -> str:
    """Loads an archive into the Docker Engine, and returns the tag of its image."""
    loaded = run("docker", "load", "--input", FOLDER / f"highwater-{VERSION}-image-{variant}{IMAGE_SUFFIX}.tar.gz")
    tag = loaded.split("Loaded image: ")[1].strip()
    platform = run("docker", "image", "inspect", "--format={{.Architecture}}", tag).strip()
    assert platform == PLATFORM, f"{tag} is an image for {platform}"
    return tag


def unique() -> str:
    return f"{PREFIX}-{os.getpid()}-{next(_numbers)}"


class Container:
    def __init__(self, name: str) -> None:
        self.name = name

    def attempt(self, *command: object, **options: Any) -> subprocess.CompletedProcess[str]:
        return attempt("docker", "exec", "--interactive", self.name, *command, **options)

    def run(self, *command: object, **options: Any) -> str:
        return run("docker", "exec", "--interactive", self.name, *command, **options)

    def inspect(self, template: str) -> str:
        return run("docker", "inspect", "--format", template, self.name).strip()


class Case(unittest.TestCase):
    def directory(self) -> Path:
        """A temporary directory that other users can enter."""
        path = Path(self.enterContext(tempfile.TemporaryDirectory()))
        path.chmod(0o755)
        return path

    def start(self, *arguments: object) -> Container:
        """`docker run`. The container is removed after the test, and its log is shown if the test has failed."""
        name = unique()
        self.addCleanup(self._remove, name)
        run("docker", "run", "--detach", "--name", name, *arguments)
        return Container(name)

    def _remove(self, name: str) -> None:
        outcome = self._outcome  # type: ignore[attr-defined]
        if not outcome.success or outcome.result.failures or outcome.result.errors:
            log = attempt("docker", "logs", "--tail=40", name)
            print(f"--- {name}\n{log.stdout}{log.stderr}")
        attempt("docker", "rm", "--force", "--volumes", name)
