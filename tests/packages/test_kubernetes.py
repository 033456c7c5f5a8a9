"""The manifests, without Kubernetes: they follow its schemas, and containers that are started as they say form a cluster.

The test does what the kubelet and the cluster's DNS would do. It cannot show that they do it: scheduling and the binding of
volumes are not tested. test_kubernetes_updates.py has the disruption budget and updates.
"""

import base64
import http.client
import json
import os
import re
import shutil

import kubernetes_validate
import yaml

from release import BINARY, FOLDER, ROOT, Case, attempt, load_image, run, unique, wait_until

NAMESPACE = "streams"
MANIFESTS = {manifest["kind"]: manifest for manifest in yaml.safe_load_all((FOLDER / "kubernetes.yaml").read_text())}
SET = MANIFESTS["StatefulSet"]["spec"]
POD = SET["template"]["spec"]
(BROKER,) = POD["containers"]
PODS = [f"{MANIFESTS['StatefulSet']['metadata']['name']}-{number}" for number in range(SET["replicas"])]


def environment(pod):
    """Kubernetes replaces $(NAME) only by variables that come earlier in the list."""
    fields = {"metadata.name": pod, "metadata.namespace": NAMESPACE}
    values = {}
    for variable in BROKER["env"]:
        if "value" in variable:
            values[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda name: values[name[1]], variable["value"])
        else:
            values[variable["name"]] = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
    return values


def passes(container, probe):
    """Like the kubelet: plain HTTP to the address of the pod, from outside."""
    request = BROKER[probe]["httpGet"]
    (port,) = [port["containerPort"] for port in BROKER["ports"] if port["name"] == request["port"]]
    address = container.inspect("{{.State.Running}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}")
    assert address.startswith("true "), "the container has exited"
    connection = http.client.HTTPConnection(address.split()[1], port, timeout=BROKER[probe]["timeoutSeconds"])
    try:
        connection.request("GET", request["path"])
        return connection.getresponse().status == 200
    except OSError:
        return False
    finally:
        connection.close()


class Kubernetes(Case):
    def setUp(self):
        self.home = self.directory()
        self.follow_document("highwater security init")

    def follow_document(self, start):
        """Runs the command of docs/INSTALL.md's chapter that begins so."""
        chapter = (ROOT / "docs/INSTALL.md").read_text().split("## Kubernetes")[1].replace("\\\n", "")
        line = next(line for line in chapter.splitlines() if line.startswith(start))
        run("sh", "-c", line.replace("highwater", str(BINARY), 1), cwd=self.home)

    def secret(self):
        return yaml.safe_load(run(FOLDER / "kubernetes-secret", self.home / "pki"))

    def mount_secret(self):
        """Writes the files of the Secret's volume, each in one step."""
        secret, (volume,) = self.secret(), POD["volumes"]
        self.assertEqual(volume["secret"]["secretName"], secret["metadata"]["name"])
        (self.home / volume["name"]).mkdir(exist_ok=True)
        for name, content in secret["data"].items():
            draft = self.home / "draft"
            draft.write_bytes(base64.b64decode(content))
            draft.chmod(volume["secret"]["defaultMode"])
            os.chown(draft, 0, POD["securityContext"]["fsGroup"])
            draft.rename(self.home / volume["name"] / name)

    def start_pod(self, pod, network):
        user, limits = POD["securityContext"], BROKER["securityContext"]
        (claim,) = SET["volumeClaimTemplates"]
        data = self.home / pod
        if not data.exists():
            (data / "lost+found").mkdir(parents=True)
            os.chown(data, 0, user["fsGroup"])
            data.chmod(0o2775)
        options = [f"--user={user['runAsUser']}:{user['runAsGroup']}", f"--hostname={pod}", "--no-healthcheck"]
        options += [f"--network={network}", f"--network-alias={pod}.{SET['serviceName']}.{NAMESPACE}.svc"]
        options += [f"--read-only={limits['readOnlyRootFilesystem']}", f"--cap-drop={limits['capabilities']['drop'][0]}"]
        options += [f"--env={name}={value}" for name, value in environment(pod).items()]
        for mount in BROKER["volumeMounts"]:
            source = data if mount["name"] == claim["metadata"]["name"] else self.home / mount["name"]
            options.append(f"--volume={source}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}")
        return self.start(*options, BROKER["image"], *BROKER["command"])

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
        network = unique()
        run("docker", "network", "create", network)
        self.addCleanup(attempt, "docker", "network", "rm", network)
        self.mount_secret()

        # A broker that waits for the others must not be killed, and must not get clients.
        first = self.start_pod(PODS[0], network)
        wait_until("the first pod is alive", lambda: passes(first, "livenessProbe"))
        self.assertFalse(passes(first, "readinessProbe"))
        pods = [first, *(self.start_pod(pod, network) for pod in PODS[1:])]
        wait_until("all pods are ready", lambda: all(passes(pod, "readinessProbe") for pod in pods))

        wait_until("the administrator exists", lambda: first.attempt("highwater", "topic", "list").returncode == 0)
        first.run("highwater", "topic", "create", "orders", "-r", "3")
        pods[1].run("highwater", "produce", "orders", input="first\n")
        stranger = attempt("docker", "run", "--rm", f"--network=container:{first.name}", BROKER["image"], "highwater", "topic", "list")
        self.assertEqual(stranger.returncode, 4, stranger)

        run("docker", "stop", f"--time={POD['terminationGracePeriodSeconds']}", pods[2].name)
        self.assertEqual(pods[2].inspect("{{.State.ExitCode}}"), "0")
        shutil.rmtree(self.home / PODS[2])
        self.follow_document("highwater security issue")
        self.follow_document("highwater security revoke")
        self.mount_secret()
        pods[2] = self.start_pod(PODS[2], network)
        wait_until("the new broker serves", lambda: pods[2].attempt("highwater", "health").returncode == 0)
        self.assertFalse(passes(pods[2], "readinessProbe"), "the old node still has a replica")
        wait_until("the old node is removed",
                   lambda: first.attempt("highwater", "node", "remove", "3", "--force", "-y").returncode == 0)

        def in_sync():
            (topic,) = json.loads(first.run("highwater", "topic", "describe", "orders", "--partitions", "-o", "json"))
            return sorted(topic["partitions"][0]["isr"]) == [1, 2, 4]

        wait_until("the new node has the replica", in_sync)
        wait_until("the new pod is ready", lambda: passes(pods[2], "readinessProbe"))
        self.assertEqual(pods[2].run("highwater", "consume", "orders", "-e"), "first\n")
