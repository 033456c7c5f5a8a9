"""The manifests, without Kubernetes: they follow its schemas, and containers that are started as they say form a cluster.

kubelet.py does what the kubelet and the cluster's DNS would do. It cannot show that they do it: scheduling and the binding of
volumes are not tested. test_kubernetes_updates.py has the disruption budget and updates.
"""

import base64
import json
import shutil

import kubernetes_validate
import yaml

from kubelet import Kubelet
from release import BINARY, FOLDER, ROOT, Case, attempt, load_image, run, wait_until

MANIFESTS = {manifest["kind"]: manifest for manifest in yaml.safe_load_all((FOLDER / "kubernetes.yaml").read_text())}
SET = MANIFESTS["StatefulSet"]["spec"]
POD = SET["template"]["spec"]
(BROKER,) = POD["containers"]
PODS = [f"{MANIFESTS['StatefulSet']['metadata']['name']}-{number}" for number in range(SET["replicas"])]


class Kubernetes(Case):
    def setUp(self):
        self.home = self.directory()
        self.follow_document("highwater security init")

    def follow_document(self, start):
        """Runs the command of docs/start/INSTALL.md's chapter that begins so."""
        chapter = (ROOT / "docs/start/INSTALL.md").read_text().split("## Kubernetes")[1].replace("\\\n", "")
        line = next(line for line in chapter.splitlines() if line.startswith(start))
        run("sh", "-c", line.replace("highwater", str(BINARY), 1), cwd=self.home)

    def secret(self):
        return yaml.safe_load(run(FOLDER / "kubernetes-secret", self.home / "pki"))

    def mount_secret(self, kubelet):
        secret = self.secret()
        kubelet.mount({secret["metadata"]["name"]: {name: base64.b64decode(data) for name, data in secret["data"].items()}})

    def test_the_manifests_follow_the_schemas(self):
        for manifest in [*MANIFESTS.values(), self.secret()]:
            for version in ["1.28", "1.37"]:
                kubernetes_validate.validate(manifest, version, strict=True)

    def test_the_first_start_can_end(self):
        service = MANIFESTS["Service"]
        self.assertEqual(service["metadata"]["name"], SET["serviceName"])
        self.assertEqual(service["spec"]["selector"], SET["template"]["metadata"]["labels"])
        self.assertEqual((service["spec"]["clusterIP"], service["spec"]["publishNotReadyAddresses"]), ("None", True))
        self.assertEqual(SET["podManagementPolicy"], "Parallel")

    def test_three_pods_form_a_closed_cluster_and_a_volume_can_be_replaced(self):
        self.assertEqual(load_image("scratch"), BROKER["image"])
        kubelet = Kubelet(self, MANIFESTS["StatefulSet"])
        passes = kubelet.passes
        self.mount_secret(kubelet)

        # A broker that waits for the others must not be killed, and must not get clients.
        first = kubelet.start(PODS[0])
        wait_until("the first pod is alive", lambda: passes(first, "livenessProbe"))
        self.assertFalse(passes(first, "readinessProbe"))
        pods = [first, *(kubelet.start(pod) for pod in PODS[1:])]
        wait_until("all pods are ready", lambda: all(passes(pod, "readinessProbe") for pod in pods))

        wait_until("the administrator exists", lambda: first.attempt("highwater", "topic", "list").returncode == 0)
        first.run("highwater", "topic", "create", "orders", "-r", "3")
        pods[1].run("highwater", "produce", "orders", input="first\n")
        stranger = attempt("docker", "run", "--rm", f"--network=container:{first.name}", BROKER["image"], "highwater", "topic", "list")
        self.assertEqual(stranger.returncode, 4, stranger)

        run("docker", "stop", f"--time={POD['terminationGracePeriodSeconds']}", pods[2].name)
        self.assertEqual(pods[2].inspect("{{.State.ExitCode}}"), "0")
        shutil.rmtree(kubelet.home / PODS[2])
        self.follow_document("highwater security issue")
        self.follow_document("highwater security revoke")
        self.mount_secret(kubelet)
        pods[2] = kubelet.start(PODS[2])
        wait_until("the new broker serves", lambda: pods[2].attempt("highwater", "health").returncode == 0)
        self.assertFalse(passes(pods[2], "readinessProbe"), "the old node still has a replica")
        wait_until("the old node is replaced",
                   lambda: first.attempt("highwater", "node", "replace", "3", "--with", "4", "-y").returncode == 0)

        def in_sync():
            (topic,) = json.loads(first.run("highwater", "topic", "describe", "orders", "--partitions", "-o", "json"))
            return sorted(topic["partitions"][0]["isr"]) == [1, 2, 4]

        wait_until("the new node has the replica", in_sync)
        wait_until("the new pod is ready", lambda: passes(pods[2], "readinessProbe"))
        self.assertEqual(pods[2].run("highwater", "consume", "orders", "-e"), "first\n")
