"""Updates and evictions against the real control plane of Kubernetes. The test plays the kubelet; no broker runs.

It is skipped unless K8S names a directory with etcd, kube-apiserver, kube-controller-manager and kubectl. It needs no release:

    K8S=DIRECTORY python3 tests/packages/test_kubernetes_updates.py
"""

import json
import os
import re
import socket
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any, ClassVar

PACKAGING = Path(__file__).resolve().parents[2] / "packaging/kubernetes"
MANIFEST = (PACKAGING / "highwater.yaml").read_text()
PROGRAMS = Path(os.environ.get("K8S", ""))
PODS = ["highwater-0", "highwater-1", "highwater-2"]
DEADLINE = 120

# Without a kubelet there is no `kubectl exec`. A file says whether the cluster is healthy.
KUBECTL = """#!/bin/sh
if [ "$3" = exec ]; then exec test ! -e "$HOME/degraded"; fi
exec "$K8S/kubectl" "$@"
"""


def wait_until(what: str, observe: Callable[[], object]) -> None:
    began = time.monotonic()
    while not observe():
        assert time.monotonic() - began < DEADLINE, f"not within {DEADLINE} s: {what}"
        time.sleep(0.2)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def stop(process: "subprocess.Popen[Any]") -> None:
    process.kill()
    process.communicate()


@unittest.skipUnless("K8S" in os.environ, "K8S does not name the programs of Kubernetes")
class Updates(unittest.TestCase):
    home: ClassVar[Path]
    environment: ClassVar[dict[str, str]]

    @classmethod
    def setUpClass(cls) -> None:
        cls.home = home = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.environment = {"HOME": str(home), "K8S": str(PROGRAMS.resolve()), "PATH": f"{home}:{os.environ['PATH']}",
                           "KUBECONFIG": str(home / "config")}
        (home / "kubectl").write_text(KUBECTL)
        (home / "kubectl").chmod(0o755)
        (home / "tokens").write_text("secret,admin,1,system:masters\n")
        subprocess.run(["openssl", "genrsa", "-out", home / "accounts.key"], check=True, capture_output=True)
        store, peers, port = f"http://127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}", free_port()
        cls.serve("etcd", "--unsafe-no-fsync", f"--listen-client-urls={store}", f"--advertise-client-urls={store}",
                  f"--listen-peer-urls={peers}")
        cls.serve("kube-apiserver", f"--etcd-servers={store}", f"--secure-port={port}", "--cert-dir=.", "--token-auth-file=tokens",
                  "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
                  "--service-account-issuer=tests", "--service-account-key-file=accounts.key",
                  "--service-account-signing-key-file=accounts.key")
        wait_until("the API server has a certificate", (home / "apiserver.key").exists)
        cls.kubectl("config", "set-cluster", "local", f"--server=https://127.0.0.1:{port}",
                    f"--certificate-authority={home}/apiserver.crt")
        cls.kubectl("config", "set-credentials", "admin", "--token=secret")
        cls.kubectl("config", "set-context", "local", "--cluster=local", "--user=admin")
        cls.kubectl("config", "use-context", "local")
        wait_until("the API server is ready", lambda: cls.attempt("get", "--raw=/readyz").returncode == 0)
        cls.serve("kube-controller-manager", "--kubeconfig=config", "--secure-port=0", "--leader-elect=false",
                  "--controllers=statefulset,disruption,serviceaccount")

    @classmethod
    def serve(cls, program: str, *arguments: str) -> None:
        process = subprocess.Popen([PROGRAMS.resolve() / program, *arguments], cwd=cls.home, env=cls.environment,
                                   stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        cls.addClassCleanup(stop, process)

    @classmethod
    def attempt(cls, *arguments: str, given: str = "") -> "subprocess.CompletedProcess[str]":
        return subprocess.run([PROGRAMS / "kubectl", *arguments], env=cls.environment, input=given, capture_output=True,
                              text=True, timeout=DEADLINE, check=False)

    @classmethod
    def kubectl(cls, *arguments: str, given: str = "") -> str:
        done = cls.attempt(*arguments, given=given)
        assert done.returncode == 0, f"{arguments}: {done.stderr}"
        return done.stdout

    def install(self, namespace: str, manifest: str = MANIFEST) -> dict[str, str]:
        """All pods exist before one is ready, as a first start needs it."""
        self.namespace = namespace
        self.kubectl("create", "namespace", namespace)
        self.kubectl("config", "set-context", "--current", f"--namespace={namespace}")
        self.kubectl("apply", "--filename=-", given=manifest)
        wait_until("all pods exist", lambda: len(self.pods()) == len(PODS))
        for pod in PODS:
            self.report(pod, ready=True)
        self.wait_for_budget(1)
        return self.pods()

    def pods(self) -> dict[str, str]:
        listed = json.loads(self.kubectl("get", "pods", "--output=json"))["items"]
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in listed}

    def replaced(self, before: dict[str, str]) -> list[str]:
        return sorted(pod for pod, uid in self.pods().items() if uid != before[pod])

    def report(self, pod: str, *, ready: bool) -> None:
        status = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}}
        self.kubectl("patch", "pod", pod, "--subresource=status", "--type=merge", "--patch", json.dumps(status))

    def wait_for_budget(self, evictions: int) -> None:
        query = ("get", "pdb/highwater", "--output=jsonpath={.status.disruptionsAllowed}")
        wait_until(f"the budget allows {evictions}", lambda: self.kubectl(*query) == str(evictions))

    def change_image(self, tag: str) -> None:
        self.kubectl("apply", "--filename=-", given=MANIFEST.replace("highwater:scratch", f"highwater:{tag}"))

    def update(self, seconds: int) -> "subprocess.Popen[str]":
        process = subprocess.Popen([PACKAGING / "update", self.namespace, str(seconds)], env=self.environment, text=True,
                                   stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
        self.addCleanup(stop, process)
        return process

    def assert_update_gives_up(self) -> None:
        process = self.update(2)
        self.assertIn("the update is not complete", process.communicate(timeout=DEADLINE)[1])
        self.assertEqual(process.returncode, 1)

    def test_an_update_stops_one_broker_at_a_time_and_only_in_a_healthy_cluster(self) -> None:
        before = self.install("one-by-one")
        self.change_image("next")
        (self.home / "degraded").touch()
        self.assert_update_gives_up()
        (self.home / "degraded").unlink()
        self.assertEqual(self.replaced(before), [])

        self.assert_update_gives_up()
        self.assertEqual(self.replaced(before), PODS[2:])
        process = self.update(DEADLINE)
        for number in (2, 1, 0):
            def is_its_turn(first: int = number) -> bool:
                return self.replaced(before) == PODS[first:]

            wait_until(f"{PODS[number]} is replaced, and no other", is_its_turn)
            self.assertIsNone(process.poll())
            self.report(PODS[number], ready=True)
        self.assertEqual(process.wait(DEADLINE), 0)

    def test_while_a_broker_is_not_ready_neither_a_drain_nor_an_update_stops_another(self) -> None:
        before = self.install("one-down")
        self.report(PODS[0], ready=False)
        self.wait_for_budget(0)
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": PODS[1]}})
        path = f"/api/v1/namespaces/{self.namespace}/pods/{PODS[1]}/eviction"
        self.assertIn("disruption budget", self.attempt("create", "--raw", path, "--filename=-", given=eviction).stderr)
        self.change_image("repaired")
        self.assert_update_gives_up()
        self.assertEqual(self.replaced(before), PODS[:1])

    def test_an_installation_with_rolling_updates_takes_the_manifest_and_stops_no_broker(self) -> None:
        before = self.install("rolling", re.sub(r"  updateStrategy:\n(    .*\n)+", "  minReadySeconds: 60\n", MANIFEST))
        self.assertIn("OnDelete", self.update(2).communicate(timeout=DEADLINE)[1])
        self.change_image("next")
        query = ("get", "statefulset/highwater", "--output=jsonpath={.status.observedGeneration}")
        wait_until("the controller has seen the change", lambda: self.kubectl(*query) == "2")
        self.assertEqual(self.pods(), before)


if __name__ == "__main__":
    unittest.main()
