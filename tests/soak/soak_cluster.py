"""Three secured brokers and a client in containers, on a network that has no route out."""

import re
import secrets
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from growth import DESCRIPTORS, FILES, MEMORY, SERIES, THREADS, Sample

BROKERS = ("broker1", "broker2", "broker3")
DATA = "/var/lib/highwater"
PATIENCE_SECONDS = 180

SETTINGS = (
    "groups.partitions=6",
    "transactions.partitions=6",
    # What a broker keeps for days by default would look like a leak.
    "offsets.retention=1m",
    "transactional.id.expiration=1m",
    # Background work that is rare by default runs in every round or two.
    "storage.retention.check.interval=5s",
    "storage.scrub.interval=1m",
    "leader.balance.interval=5s",
)

# glibc keeps up to 235 KiB of freed blocks for each thread, and each of its arenas keeps its own peak. With some 60 threads, that
# exceeds the allowance for memory, and fills so slowly that it would look like a leak. Memory that is never freed still counts.
ALLOCATOR = "glibc.malloc.tcache_count=0:glibc.malloc.arena_max=1"

# The image has no HTTP client. The token of the data directory is valid over loopback.
SCRAPE = rf"""
exec 3<>/dev/tcp/127.0.0.1/7180
printf 'GET /metrics HTTP/1.0\r\nHost: localhost\r\nAuthorization: Bearer %s\r\n\r\n' "$(<{DATA}/admin.token)" >&3
cat <&3
"""


class Failed(Exception):
    """The product has not done what it must."""


class Broken(Exception):
    """The test could not do its work."""


def attempt(words: Sequence[str], text: str = "") -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(["docker", *words], input=text, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
    except subprocess.TimeoutExpired as error:
        raise Failed(f"`docker {' '.join(words)}` has not ended within {PATIENCE_SECONDS} s") from error


def docker(*words: str) -> str:
    done = attempt(words)
    if done.returncode != 0:
        raise Broken(f"`docker {' '.join(words)}` has failed: {done.stderr.strip()}")
    return done.stdout


class Cluster:
    def __init__(self, image: str, memory_mib: int, results: Path) -> None:
        self.image = image
        self.memory_mib = memory_mib
        self.results = results
        self.prefix = f"highwater-soak-{secrets.token_hex(4)}"
        self.starts = dict.fromkeys(BROKERS, 1)
        self.repeated_commands = 0

    def name(self, part: str) -> str:
        return f"{self.prefix}-{part}"

    def start(self) -> None:
        label = f"--label={self.prefix}"
        docker("network", "create", "--internal", label, self.prefix)
        for volume in ("pki", *BROKERS):
            docker("volume", "create", label, self.name(volume))
        run = ["run", label, "--pull=never", "--no-healthcheck", "--read-only", "--tmpfs=/tmp", "--cap-drop=ALL"]
        keys = f"--volume={self.name('pki')}:/pki"
        nodes = [f"--node={node}={broker}" for node, broker in enumerate(BROKERS, 1)]
        docker(*run, "--rm", "--network=none", keys, self.image, "highwater", "security", "init", "--dir=/pki", *nodes)

        # Some engines would pass the name of a stopped broker on to the host's name servers.
        run += ["--detach", f"{keys}:ro", f"--network={self.prefix}", "--dns=127.0.0.1", "--dns-search=."]
        seeds = ",".join(f"{broker}:7175" for broker in BROKERS)
        for node, broker in enumerate(BROKERS, 1):
            docker(
                *run,
                f"--name={self.name(broker)}",
                f"--network-alias={broker}",
                f"--memory={self.memory_mib}m",
                f"--memory-swap={self.memory_mib}m",
                f"--volume={self.name(broker)}:{DATA}",
                f"--env=HIGHWATER_CONFIG=/pki/node-{node}/highwater.toml",
                f"--env=GLIBC_TUNABLES={ALLOCATOR}",
                "--env=HIGHWATER_SECURITY_MODE=on",
                f"--env=HIGHWATER_CLUSTER_SEEDS={seeds}",
                f"--env=HIGHWATER_ADVERTISED_LISTEN={broker}:7171",
                f"--env=HIGHWATER_KAFKA_ADVERTISED_LISTENERS={broker}:9092",
                self.image,
                "highwater",
                "broker",
                *(f"--set={setting}" for setting in SETTINGS),
            )
        docker(
            *run,
            f"--name={self.name('client')}",
            f"--env=HIGHWATER_BOOTSTRAP={','.join(f'{broker}:7171' for broker in BROKERS)}",
            "--env=HIGHWATER_CLIENT_CONFIG=/pki/user-admin/client.toml",
            self.image,
            "sleep",
            "infinity",
        )
        self.await_health()

    def remove(self) -> None:
        """Removes all that has the label of this run, also after a start that has failed half-way."""
        for kind, listing, removal in (("container", ["--all"], ["--force", "--volumes"]), ("volume", [], []), ("network", [], [])):
            if found := docker(kind, "ls", "--quiet", f"--filter=label={self.prefix}", *listing).split():
                docker(kind, "rm", *removal, *found)

    def save_logs(self) -> None:
        for broker in BROKERS:
            with (self.results / f"{broker}.log").open("w") as log:
                subprocess.run(["docker", "logs", self.name(broker)], stdout=log, stderr=log, check=False)

    def in_client(self, *words: str) -> list[str]:
        """The arguments with which `docker` runs this command in the client's container."""
        return ["exec", "--interactive", self.name("client"), *words]

    def highwater(self, *words: str, text: str = "") -> str:
        """Runs a command that is safe to repeat. One may fail if a restart takes its answer, but not three times."""
        for _ in range(3):
            done = attempt(self.in_client("highwater", *words), text)
            if done.returncode == 0:
                return done.stdout
            problem = f"`highwater {' '.join(words)}` has ended with {done.returncode}: {done.stderr.strip()}"
            print(problem, file=sys.stderr)
            self.repeated_commands += 1
            time.sleep(2)
        raise Failed(problem)

    def await_health(self) -> None:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            self.check_running()
            done = attempt(self.in_client("highwater", "cluster", "health", "--wait=healthy", "--timeout=20s"))
            if done.returncode == 0 and all(self.is_ready(broker) for broker in BROKERS):
                return
            if time.monotonic() > deadline:
                raise Failed(f"the cluster is not healthy after {PATIENCE_SECONDS} s: {done.stdout}{done.stderr}")
            time.sleep(1)

    def is_ready(self, broker: str) -> bool:
        return attempt(["exec", self.name(broker), "highwater", "health"]).returncode == 0

    def state(self, broker: str, field: str) -> str:
        return docker("inspect", f"--format={{{{.State.{field}}}}}", self.name(broker)).strip()

    def check_running(self) -> None:
        for broker in BROKERS:
            if self.state(broker, "Running") != "true":
                cause = ", out of memory" if self.state(broker, "OOMKilled") == "true" else ""
                raise Failed(f"{broker} has ended by itself with {self.state(broker, 'ExitCode')}{cause}")

    def restart(self, broker: str, kill: bool) -> None:
        self.check_running()
        docker("kill", f"--signal={'KILL' if kill else 'TERM'}", self.name(broker))
        status = docker("wait", self.name(broker)).strip()
        if not kill and status != "0":
            raise Failed(f"{broker} has ended with {status} after SIGTERM")
        docker("start", self.name(broker))
        self.starts[broker] += 1

    def sample(self, broker: str, keep_as: str) -> Sample:
        """Measures a broker, and keeps the lists behind the numbers, which show what has grown."""

        def listing(kind: str, script: str) -> list[str]:
            # A file may go away while it is listed, so the status says nothing.
            done = attempt(["exec", self.name(broker), "bash", "-c", script])
            if not done.stdout:
                self.check_running()
                raise Broken(f"cannot list the {kind} of {broker}: {done.stderr.strip()}")
            (self.results / f"{broker}-{kind}-{keep_as}.txt").write_text(done.stdout)
            return done.stdout.splitlines()

        status = dict(re.findall(r"^(\w+):\s+(\d+)", "\n".join(listing("status", "cat /proc/1/status")), re.MULTILINE))
        descriptors = listing("descriptors", r"find /proc/1/fd -mindepth 1 -printf '%l\n' | sort")
        files = listing("files", f"find {DATA} | sort")
        response = listing("metrics", SCRAPE)
        if " 200 " not in response[0] or response[-1] != "# EOF":
            raise Failed(f"{broker} has not sent all its metrics: {response[0]}")
        values = {
            # Mapped files are left out, because the kernel takes their pages back when it needs them.
            MEMORY: int(status["RssAnon"]) + int(status["VmPTE"]) + int(status["VmSwap"]),
            DESCRIPTORS: len(descriptors),
            THREADS: int(status["Threads"]),
            FILES: len(files),
            SERIES: sum(not line.startswith("#") for line in response[response.index("") + 1 :]),
        }
        return Sample(self.starts[broker], values)
