"""Runs tests of librdkafka against Highwater: those in librdkafka.txt, or those of them whose numbers are given.

`.ci/librdkafka` builds the tests and starts this: librdkafka.py HIGHWATER DIRECTORY-OF-LIBRDKAFKA LOGS [NUMBER...]
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

LISTED_MIN = 101
# The tests have time limits, and share two cores with six brokers.
AT_ONCE = 6
# The parts of a test that are run, if not all: those whose names contain this.
PARTS = {"0081": "do_test_Create"}
# The tests of share consumers begin here, and need a later version of Kafka.
FIRST_SHARE = "0170"
# These take several minutes.
LONG = {"0170", "0171", "0172", "0173", "0177", "0184"}
# These expect an answer of the client's own thread within a millisecond, so they must not wait for the CPU behind the others.
URGENT = {"0103"}
HERE = Path(__file__).parent

highwater, library, logs = (Path(argument).resolve() for argument in sys.argv[1:4])
wanted = sys.argv[4:]


def listed():
    """The names of the tests, by number and scenario. The second part of the file has those that are left out."""
    text = (HERE / "librdkafka.txt").read_text().split("\n# Left out")[0]
    tests = {}
    for line in text.splitlines():
        if line and not line.startswith("#"):
            name, *scenario = line.split()
            run = (name[:4], scenario[0] if scenario else "default")
            tests.setdefault(run, []).append(name)
    return list(tests.items())


def start(data, host, *settings):
    command = [highwater, "broker", "--data-dir", data / host, "--listen", f"{host}:7171", "--admin", "off"]
    # 0054_offset_time writes timestamps of 1970 and 2001, which the next retention check would delete.
    for setting in (f"kafka.listeners={host}:9092", "num.partitions=4", "retention.ms=unlimited", "log.level=warn", *settings):
        command += ["--set", setting]
    with open(logs / f"broker-{host}.txt", "wb") as log:
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log)


def run(test, servers):
    """Returns a line for each test that has not passed."""
    (number, scenario), names = test
    began = time.monotonic()
    log = logs / f"{number}-{scenario}.txt"
    conf = log.with_suffix(".conf")
    conf.write_text(f"bootstrap.servers={servers[scenario]}\nbroker.address.family=v4\n")
    environment = os.environ | {
        "BROKERS": servers[scenario],
        "HIGHWATER": str(highwater),
        "KAFKA_PATH": str(HERE),
        "LD_LIBRARY_PATH": f"{library}/src:{library}/src-cpp",
        "RDKAFKA_TEST_CONF": str(conf),
        "TESTS": number,
        "TEST_KAFKA_VERSION": "4.2.0" if number >= FIRST_SHARE else "4.0.0",
    }
    if number in PARTS:
        environment["SUBTESTS"] = PARTS[number]
    with open(log, "wb") as output:
        command = ["timeout", "600" if number in LONG else "300", "./test-runner", "-L", "-s", scenario]
        if number in URGENT:
            command = ["nice", "-n", "-15", *command]
        subprocess.run(command, cwd=library / "tests", env=environment, stdout=output, stderr=output, check=False)
    results = re.findall(r"^\|\S* (\w+) +\| +(\w+) \| +([\d.]+)s", log.read_text(errors="replace"), re.MULTILINE)
    results = {name: (state, float(seconds)) for name, state, seconds in results}
    failed = []
    for name in names:
        state, seconds = results.get(name, ("CRASHED", 0))
        # A test whose parts were all skipped takes no time.
        if state == "PASSED" and seconds < 0.002:
            state = "SKIPPED"
        print(f"{state.lower():8} {name} ({time.monotonic() - began:.0f}s)", flush=True)
        if state != "PASSED":
            failed.append(f"{name}: {log}")
    return failed


def main():
    tests = listed()
    assert sum(len(names) for _, names in tests) >= LISTED_MIN, "the list only grows"
    if wanted:
        tests = [test for test in tests if test[0][0] in wanted]

    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    # Two clusters, on loopback addresses that other runs on this machine do not use.
    network = f"127.{os.getpid() // 250 % 250 + 1}.{os.getpid() % 250 + 1}"
    clusters = {
        "default": [f"{network}.{number}" for number in (1, 2, 3)],
        "noautocreate": [f"{network}.{number}" for number in (4, 5, 6)],
    }
    servers = {scenario: ",".join(f"{host}:9092" for host in hosts) for scenario, hosts in clusters.items()}
    brokers = []
    with tempfile.TemporaryDirectory(dir=logs.parent) as data:
        try:
            for scenario, hosts in clusters.items():
                seeds = ",".join(f"{host}:7171" for host in hosts)
                creates = "off" if scenario == "noautocreate" else "on"
                for host in hosts:
                    settings = f"cluster.seeds={seeds}", f"kafka.auto.create.topics={creates}"
                    brokers.append(start(Path(data), host, *settings))
            for broker in brokers:
                if not broker.stdout.readline():
                    sys.exit(f"a broker did not start: {logs}")
            with ThreadPoolExecutor(AT_ONCE) as pool:
                failed = sum(pool.map(lambda test: run(test, servers), tests), [])
            for broker in brokers:
                if broker.poll() is not None:
                    failed.append(f"a broker ended with status {broker.returncode}: {logs}")
        finally:
            for broker in brokers:
                broker.terminate()
            for broker in brokers:
                broker.wait()
    print(f"{len(tests)} runs, {len(failed)} failed")
    if failed:
        sys.exit("\n".join(failed))


if __name__ == "__main__":
    main()
