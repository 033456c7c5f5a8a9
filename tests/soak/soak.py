"""Runs three secured brokers in small containers under churn and restarts, and fails if their resources keep growing.

The exit status is 0 if the test has passed, 1 if it has failed, and 2 if it could not do its work or was too short for a verdict.
"""

import argparse
import csv
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from churn import Churn
from growth import MEMORY, RESOURCES, ROUNDS_MIN, Sample, trends
from soak_cluster import BROKERS, PATIENCE_SECONDS, Broken, Cluster, Failed

VERIFY_SECONDS = 20
# They take turns, because each has a fixed rate, and together they can starve a small machine.
VERIFY_PARTS = ("group", "table", "copy", "transfers", "queue")
# The exit status of `highwater verify` if too little has happened.
INSUFFICIENT = 6


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number above 0")
    return int(text)


def victim_of(round_number: int, is_early: bool) -> str | None:
    """The broker that restarts in a round.

    Each does in every third round, because a coordinator that moved more often would never see a member's session end. Later
    two stay up, so that leaks add up in the controller, which soon is one of them, and in a broker that is not the controller.
    """
    broker = BROKERS[(round_number - 1) % len(BROKERS)]
    return broker if is_early or broker == BROKERS[-1] else None


class Soak:
    def __init__(self, cluster: Cluster, visits: int, rate: int) -> None:
        self.cluster = cluster
        self.visits = visits
        self.rate = rate
        self.churn = Churn(cluster)
        self.samples: dict[str, list[Sample]] = {broker: [] for broker in BROKERS}
        self.rounds = 0
        self.valid_rounds = 0

    def run(self, seconds: int) -> None:
        self.cluster.start()
        self.churn.prepare()
        began = time.monotonic()
        while (elapsed := time.monotonic() - began) < seconds:
            self.rounds += 1
            self.round(victim_of(self.rounds, is_early=elapsed < seconds / 6), kill=self.rounds % 2 == 0)
            self.measure(round(time.monotonic() - began), is_warm_up=elapsed < seconds / 3)

    def round(self, victim: str | None, kill: bool) -> None:
        """A round deletes what it has made, so the samples between rounds can be compared."""
        log = self.cluster.results / "verify.log"
        topic = f"verify-{self.rounds}"
        part = VERIFY_PARTS[self.rounds % len(VERIFY_PARTS)]
        options = [f"--topic={topic}", f"--with={part}", f"--duration={VERIFY_SECONDS}s", f"--rate={self.rate}"]
        command = ["docker", *self.cluster.in_client("highwater", "verify", "run", *options)]
        with log.open("w") as output:
            verify = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        pool = ThreadPoolExecutor(1)
        try:
            deadline = time.monotonic() + VERIFY_SECONDS + PATIENCE_SECONDS
            # The command prints this when it has created its topics.
            while f"topic {topic}, seed" not in log.read_text() and verify.poll() is None and time.monotonic() < deadline:
                time.sleep(0.2)
            churning = pool.submit(self.churn.run, self.visits)
            if victim:
                time.sleep(VERIFY_SECONDS / 4)
                self.cluster.restart(victim, kill)
            churning.result()
            status = verify.wait(max(0, deadline - time.monotonic()))
        except subprocess.TimeoutExpired as error:
            raise Failed(f"`highwater verify` has not ended; see {log}") from error
        finally:
            pool.shutdown(wait=False)
            verify.kill()
            verify.wait()
        self.cluster.await_health()
        if status not in (0, INSUFFICIENT):
            raise Failed(f"`highwater verify` has ended with {status}:\n{log.read_text()}")
        self.valid_rounds += status == 0

    def measure(self, second: int, is_warm_up: bool) -> None:
        with (self.cluster.results / "samples.csv").open("a", newline="") as file:
            table = csv.writer(file)
            if self.rounds == 1:
                table.writerow(["second", "broker", "starts", *(resource.name for resource in RESOURCES)])
            for broker, samples in self.samples.items():
                samples.append(self.cluster.sample(broker, keep_as="warm" if is_warm_up else "last"))
                table.writerow([second, broker, samples[-1].starts, *(samples[-1].values[resource] for resource in RESOURCES)])
        figures = ("/".join(str(self.samples[broker][-1].values[each]) for broker in BROKERS) + f" {each.name}" for each in RESOURCES)
        print(f"round {self.rounds}, {second} s: {', '.join(figures)}", flush=True)

    def judge(self) -> None:
        idle = self.churn.check()
        print(f"{self.rounds} rounds, {self.valid_rounds} of them verified; {self.cluster.repeated_commands} commands were repeated")
        if self.rounds < ROUNDS_MIN:
            raise Broken(f"the records are intact, but a verdict on growth needs {ROUNDS_MIN} rounds; raise --minutes")
        found = [(broker, trend) for broker in BROKERS for trend in trends(self.samples[broker])]
        for broker, trend in found:
            floors = "".join(f"{floor:9}" for floor in trend.floors)
            print(f"{broker} {trend.resource.name:14}{floors}  {'KEEPS GROWING' if trend.keeps_growing else 'ok'}")
        problems = [f"{broker} has ever more {trend.resource.name}" for broker, trend in found if trend.keeps_growing]
        problems += [f"{work} has removed no record" for work in idle]
        if problems:
            raise Failed("; ".join(problems))
        if all(trend.resource != MEMORY for _, trend in found):
            raise Broken("no broker has stayed up since the warm-up")
        if self.valid_rounds * 2 < self.rounds:
            raise Broken("in most rounds, too little has happened for `highwater verify` to judge")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--image", required=True, help="an image of Highwater on Debian; .ci/soak sets this")
    parser.add_argument("--minutes", type=positive, default=60, help="no round begins after this time (default: %(default)s)")
    parser.add_argument("--memory-mib", type=positive, default=256, help="the limit of each broker (default: %(default)s)")
    parser.add_argument("--visits", type=positive, default=5, help="sets of topics and clients in a round (default: %(default)s)")
    parser.add_argument("--rate", type=positive, default=200, help="the --rate of `highwater verify` (default: %(default)s)")
    options = parser.parse_args()

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results = Path(tempfile.mkdtemp(prefix="highwater-soak-"))
    print(f"samples and logs go to {results}", flush=True)
    cluster = Cluster(options.image, options.memory_mib, results)
    try:
        soak = Soak(cluster, options.visits, options.rate)
        soak.run(options.minutes * 60)
        soak.judge()
    except Failed as error:
        print(f"FAILED: {error}")
        return 1
    except (Broken, KeyboardInterrupt) as error:
        print(f"no verdict: {str(error) or 'the test was interrupted'}")
        return 2
    finally:
        try:
            cluster.save_logs()
        finally:
            cluster.remove()
    print("passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
