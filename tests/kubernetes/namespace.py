"""A namespace with one installation, as its administrator sees it. The tests run beside the control plane (rig/cluster)."""

import base64
import itertools
import json
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any

PACKAGING = Path("/source/packaging/kubernetes")
CHART = PACKAGING / "chart"
RELEASED_CHART = Path("/state/released/chart")
IMAGE = "highwater-ci-kubernetes"
BROKERS = "--selector=app.kubernetes.io/name=highwater"
DEADLINE = 600
Done = subprocess.CompletedProcess[str]


def attempt(*command: object, given: str = "", **options: Any) -> Done:
    words = [str(word) for word in command]
    return subprocess.run(words, check=False, capture_output=True, text=True, timeout=2 * DEADLINE, input=given, **options)


def output_of(done: Done) -> str:
    assert done.returncode == 0, f"{done.args} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def run(*command: object, **options: Any) -> str:
    return output_of(attempt(*command, **options))


def wait_until(what: str, observe: Callable[[], object]) -> None:
    began = time.monotonic()
    while not observe():
        assert time.monotonic() - began < DEADLINE, f"not within {DEADLINE} s: {what}"
        time.sleep(1)


def add_volumes(prefix: str, count: int) -> None:
    """Each is a directory that every node sees, as with a cloud's disks. It serves one claim."""
    objects: list[dict[str, Any]] = [{
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
        "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "volumeBindingMode": "WaitForFirstConsumer",
    }]
    anywhere = {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}}
    paths = (Path(f"/state/volumes/{prefix}-{number}") for number in itertools.count())
    for path in itertools.islice((one for one in paths if not one.exists()), count):
        (path / "lost+found").mkdir(parents=True)
        spec = {"storageClassName": "standard", "capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"],
                "local": {"path": str(path)}, "nodeAffinity": anywhere}
        objects.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name}, "spec": spec})
    run("kubectl", "apply", "--server-side", "--filename=-", given=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


class Namespace(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.name = type(self).__name__.lower()
        self.service = f"highwater.{self.name}.svc"
        self.values: dict[str, Any] = {"image": {"repository": IMAGE, "tag": "first"}, "resources": {"requests": {"cpu": "100m"}}}
        add_volumes(self.name, 8)
        run("kubectl", "create", "namespace", self.name)
        self.addCleanup(self.leave)
        run("kubectl", "label", "namespace", self.name, "pod-security.kubernetes.io/enforce=restricted")

    def leave(self) -> None:
        result = self._outcome.result  # type: ignore[attr-defined]
        if causes := [cause for test, cause in result.failures + result.errors if test is self]:
            print(*causes)
            print(self.kubectl("get", "pods,jobs", "--output=wide"), self.kubectl("events", "--types=Warning")[-4000:])
            for pod in self.kubectl("get", "pods", "--output=name").split():
                print(f"--- {pod}\n{attempt('kubectl', 'logs', '-n', self.name, pod, '--all-containers', '--tail=25').stdout}")
        self.kubectl("delete", "statefulsets,jobs", "--all", "--cascade=orphan")
        self.kubectl("delete", "pods", "--all", "--grace-period=1")
        run("kubectl", "delete", "namespace", self.name)

    def kubectl(self, *arguments: object, given: str = "") -> str:
        return run("kubectl", "--namespace", self.name, *arguments, given=given)

    def get(self, *what: str) -> Any:
        return json.loads(self.kubectl("get", *what, "--output=json"))

    def secret(self, name: str, key: str) -> str:
        return base64.b64decode(self.get("secret", name)["data"][key]).decode()

    def try_helm(self, verb: str, *options: object, chart: Path = CHART) -> Done:
        """`install` and `upgrade` get `self.values`, unless they reuse those of the release."""
        takes_values = verb in {"install", "upgrade"}
        words = [chart, *([] if "--reuse-values" in options else ["--values=-"])] if takes_values else []
        began = time.monotonic()
        done = attempt("helm", verb, "highwater", *words, "--namespace", self.name, f"--timeout={DEADLINE}s", *options,
                       given=json.dumps(self.values))
        print(f"\n  helm {verb} {' '.join(map(str, options))}: status {done.returncode} after {time.monotonic() - began:.0f} s", end=" ")
        return done

    def helm(self, verb: str, *options: object, chart: Path = CHART) -> str:
        return output_of(self.try_helm(verb, *options, chart=chart))

    def assert_refused(self, reason: str, verb: str, *options: object) -> None:
        before = self.pods()
        done = self.try_helm(verb, *options)
        self.assertNotEqual(done.returncode, 0)
        self.assertIn(reason, done.stdout + done.stderr)
        self.assertEqual(self.replaced(before), [])

    def highwater(self, *arguments: object, pod: int = 0) -> str:
        return self.kubectl("exec", f"highwater-{pod}", "--", "highwater", *arguments)

    def keys_in(self, pod: int) -> list[str]:
        """The keys of the chart's Secret that this broker's container can read. It has no shell, so it produces the files."""
        names = [name for name in self.get("secret", "highwater-certificates")["data"] if name.endswith(".key")]
        (broker,) = self.get("pod", f"highwater-{pod}")["spec"]["containers"]
        mounts = {Path(mount["mountPath"]) for mount in broker["volumeMounts"]}
        folders = {path.parent if path.suffix else path for path in mounts}
        self.highwater("topic", "create", "files", "--partitions=1")
        for path in mounts | {folder / name for folder in folders for name in names}:
            attempt("kubectl", "exec", "--namespace", self.name, f"highwater-{pod}", "--", "highwater", "produce", "files", path)
        read = self.highwater("consume", "files", "--exit-at-end")
        return [name for name in names if self.secret("highwater-certificates", name).splitlines()[1] in read]

    def node_ids(self) -> list[int]:
        return sorted(node["node_id"] for node in json.loads(self.highwater("node", "list", "--output=json")))

    def pods(self) -> dict[str, str]:
        """The uid of each broker's pod that is not about to stop."""
        found = (pod["metadata"] for pod in self.get("pods", BROKERS)["items"])
        return {pod["name"]: pod["uid"] for pod in found if "deletionTimestamp" not in pod}

    def replaced(self, before: dict[str, str]) -> list[str]:
        now = self.pods()
        return sorted(pod for pod, uid in before.items() if now.get(pod) != uid)

    def ready(self) -> list[str]:
        return sorted(pod["metadata"]["name"] for pod in self.get("pods", BROKERS)["items"] if "deletionTimestamp" not in pod["metadata"]
                      and any(one["type"] == "Ready" and one["status"] == "True" for one in pod["status"].get("conditions", [])))

    def wait_for_brokers(self, count: int = 3) -> None:
        wait_until(f"{count} pods are ready", lambda: len(self.ready()) == count)
        self.highwater("cluster", "health", "--wait=healthy", f"--timeout={DEADLINE}s")

    def node_of(self, pod: str) -> str:
        return str(self.get("pod", pod)["spec"]["nodeName"])

    def cordon(self, node: str) -> None:
        self.addCleanup(run, "kubectl", "uncordon", node)
        run("kubectl", "cordon", node)

    def issue(self, verb: str, nodes: dict[int, int]) -> None:
        """Runs `security init` or `issue` with these node ids for pods' numbers, and applies the Secret."""
        options = [f"--node={node}=highwater-{pod}.{self.service},{self.service}" for pod, node in nodes.items()]
        run("highwater", "security", verb, *options, cwd=self.home)
        self.kubectl("apply", "--filename=-", given=run(PACKAGING / "secret", self.home / "pki"))
