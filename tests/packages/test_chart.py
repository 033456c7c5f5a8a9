"""What the Helm chart renders, and which values it refuses."""

import os
import subprocess
import tomllib
from typing import Any

import kubernetes_validate  # type: ignore[import-not-found]
import yaml  # type: ignore[import-untyped]
from chart import CHART, Objects, objects_of, render, template
from kubelet import environment
from release import BINARY, FOLDER, ROOT, Case, run

SOURCE = ROOT / "packaging/kubernetes"
EVERYTHING: dict[str, Any] = {
    "replicas": 5,
    "image": {"repository": "registry.example:5000/a/highwater", "tag": "1.0", "pullPolicy": "Always", "pullSecrets": ["pull"]},
    "storage": {"size": "1Ti", "className": "fast"},
    "settings": {"retention.bytes": 50_000_000_000, "security.plain": True, "admin.hosts": ["a.example", "b.example"],
                 "audit.file": "/$(FOLDER)/audit"},
    "security": {"certificates": "cert-manager", "extraNames": ["*.more.example", "2001:db8::1"], "certManager": {
        "issuerRef": {"kind": "ClusterIssuer", "name": "ours"}, "trustSecret": "trust", "adminSecret": "admin"}},
    "nodeIds": {"highwater-2": 1_000_003},
    "zones": {"names": ["a", "b"], "strict": True, "asRacks": True},
    "tolerations": [{"key": "brokers", "operator": "Exists"}],
    "priorityClassName": "high",
    "podAnnotations": {"a": "b"},
    "podLabels": {"c": "d"},
    "commonLabels": {"team": "data"},
    "commonAnnotations": {"owner": "us"},
    "serviceAccount": {"create": True, "annotations": {"role": "tier"}},
    "podSecurityContext": {"runAsUser": None, "runAsGroup": None, "fsGroup": 1_000_660_000},
    "extraEnv": [{"name": "FOLDER", "value": "logs"}],
    "extraEnvFrom": [{"secretRef": {"name": "bucket"}}],
    "extraVolumes": [{"name": "oidc", "configMap": {"name": "oidc"}}],
    "extraVolumeMounts": [{"name": "oidc", "mountPath": "/oidc"}],
    "external": {"type": "NodePort", "host": "192.0.2.1", "native": True, "annotations": {"name": "*.example"},
                 "bootstrap": {"schemas": True, "http": True, "nodePorts": {"kafka": 30800}}},
    "apply": {
        "topics": [{"name": "orders", "partitions": 12, "settings": {"retention": {"bytes": 50_000_000_000}}}],
        "users": [{"name": "shop", "passwordSecret": {"name": "shop"}}],
        "acls": [{"principal": "shop", "allow": ["write"], "topics": ["orders"]}],
    },
    "serviceMonitor": {"enabled": True},
    "prometheusRule": {"enabled": True, "skip": ["cluster-open"]},
}
OPEN: dict[str, Any] = {"replicas": 1, "security": {"certificates": "none"}, "oneBrokerPerNode": False, "nodeSelector": None,
                        "serviceMonitor": {"enabled": True}}
REFUSED: list[tuple[dict[str, Any], str]] = [
    ({"replica": 5}, "replica"),
    ({"replicas": 0}, "replicas"),
    ({"image": {"repository": "highwater:1.0"}}, "repository"),
    ({"storage": {"size": "20GB"}}, "size"),
    ({"resources": {"limits": {"memory": "4096m"}}}, "resources.limits.memory: 4096m"),
    ({"resources": {"limits": {"memory": 4096}}}, "resources.limits.memory: 4096"),
    ({"resources": {"requests": {"memory": "4GB"}}}, "resources.requests.memory: 4GB"),
    ({"settings": {"retention.days": 3}}, "no setting retention.days"),
    ({"settings": {"security": {"mode": "off"}}}, "security.mode cannot be set"),
    ({"settings": {"node.id": 1}}, "node.id cannot be set"),
    ({"settings": {"cluster.voters": 1}}, "costs the quorum"),
    ({"external": {"type": "LoadBalancer"}}, "external.host is missing"),
    ({"external": {"host": "*.example"}}, "external.type is missing"),
    ({"external": {"type": "LoadBalancer", "host": "one.example"}}, "needs a *"),
    ({"external": {"type": "NodePort", "host": "a"}, "replicas": 11}, "at most ten"),
    ({"external": {"type": "NodePort", "host": "a"}, "security": {"certificates": "none"}}, "open cluster"),
    ({"external": {"type": "NodePort", "host": "a", "nodePorts": {"kafka": 30001}}}, "kafka"),
    ({"external": {"type": "NodePort", "host": "a", "native": True, "nodePorts": {"kafka": 30710}}}, "must differ"),
    ({"security": {"certificates": "cert-manager", "certManager": {"nodeIds": {"highwater-0": 9}}}}, "to the value nodeIds at the top"),
    ({"security": {"certificates": "cert-manager"}, "nodeIds": {"highwater-0": 2}}, "both be node 2"),
    ({"security": {"certificates": "cert-manager", "certManager": {"privateKey": {"size": 2048}}}}, "does not fit"),
    ({"security": {"certManager": {"issuerRef": {"name": "ours"}}}}, "no effect"),
    ({"serviceMonitor": {"enabled": True, "tokenSecret": ""}}, "needs a token"),
    ({"prometheusRule": {"enabled": True, "skip": ["nothing"]}}, "no rule has the code nothing"),
    ({"replicas": 5, "update": {"drainedTo": 3}}, "drainedTo differs"),
    ({"extraEnv": [{"name": "HIGHWATER_DATA_DIR", "value": "/tmp"}]}, "HIGHWATER_DATA_DIR cannot be set"),
    ({"podLabels": {"app.kubernetes.io/name": "ours"}}, "podLabels: app.kubernetes.io/name"),
    ({"external": {"bootstrap": {"http": True}}}, "external.bootstrap has no effect"),
    ({"external": {"type": "NodePort", "host": "a", "bootstrap": {"http": True}}, "settings": {"http.listen": "off"}}, "needs a port"),
    ({"apply": {"topics": [{"name": "orders", "partition": 3}]}}, "partition"),
    ({"apply": {"topics": [{"name": "orders", "replicas": 5}]}}, "orders cannot have 5 replicas"),
    ({"update": {"image": "tools"}}, "update.image no longer exists"),
    ({"podLabels": {"team": "two words"}}, "team"),
    ({"podSecurityContext": {"runAsUsr": 1}}, "runAsUsr"),
    ({"podSecurityContext": {"runAsUser": 0}}, "needs runAsNonRoot false"),
    ({"serviceAccount": {"annotations": {"a": "b"}}}, "no effect"),
    ({"security": {"extraNames": ["https://a.example"]}}, "extraNames"),
]


def variables(objects: Objects, pod: str) -> dict[str, str]:
    return environment(objects["StatefulSet/highwater"]["spec"]["template"]["spec"]["containers"][0], pod)


class Chart(Case):
    def test_the_plain_manifest_is_the_chart_with_its_defaults(self) -> None:
        remedy = "run: packaging/kubernetes/render >packaging/kubernetes/highwater.yaml"
        self.assertEqual(run(SOURCE / "render"), (SOURCE / "highwater.yaml").read_text(), remedy)
        objects = render({"update": {"strategy": "OnDelete"}}, "--no-hooks")
        del objects["ConfigMap/highwater-size"]
        self.assertEqual(objects, objects_of((FOLDER / "kubernetes.yaml").read_text()))

    def test_what_kubernetes_cannot_change_in_an_installation_stays(self) -> None:
        objects, labels = render({}, "--no-hooks"), {"app.kubernetes.io/name": "highwater"}
        self.assertEqual(set(objects), {"Service/highwater", "PodDisruptionBudget/highwater", "StatefulSet/highwater",
                                        "ConfigMap/highwater-size"})
        spec = objects["StatefulSet/highwater"]["spec"]
        self.assertEqual((spec["selector"], spec["serviceName"]), ({"matchLabels": labels}, "highwater"))
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "20Gi"}}}
        self.assertEqual(spec["volumeClaimTemplates"], [{"metadata": {"name": "data"}, "spec": claim}])

    def test_the_archive_passes_lint_and_is_reproducible(self) -> None:
        run("helm", "lint", "--strict", CHART)
        first, second = (subprocess.check_output([SOURCE / "package", "a"], env=os.environ | {"SOURCE_DATE_EPOCH": "1"}, umask=umask)
                         for umask in [0o022, 0o077])
        self.assertEqual(first, second)

    def test_kubernetes_and_the_broker_accept_what_all_values_give(self) -> None:
        for values in [EVERYTHING, OPEN]:
            objects = render(values)
            for one in objects.values():
                if not one["apiVersion"].startswith(("cert-manager.io/", "monitoring.coreos.com/")):
                    kubernetes_validate.validate(one, "1.28", strict=True)
            of_image = {"HIGHWATER_LISTEN": "0.0.0.0:7171", "HIGHWATER_KAFKA_LISTENERS": "0.0.0.0:9092"}
            run(BINARY, "config", "check", env=of_image | variables(objects, "highwater-0"))

    def test_each_broker_has_its_own_address_and_certificate(self) -> None:
        objects = render(EVERYTHING, "--set=settings.heal.after=1h")
        expected = {
            "HIGHWATER_ADVERTISED_LISTEN": "192.0.2.1:30712",
            "HIGHWATER_BROKER_ADVERTISED_LISTEN": "highwater-2.highwater.streams.svc:7175",
            "HIGHWATER_KAFKA_ADVERTISED_LISTENERS": "kafka://highwater-2.highwater.streams.svc:9092,outside://192.0.2.1:30902",
            "HIGHWATER_RETENTION_BYTES": "50000000000",
            "HIGHWATER_SECURITY_PLAIN": "on",
            "HIGHWATER_AUDIT_FILE": "/logs/audit",
            "HIGHWATER_HEAL_AFTER": "1h",
            "HIGHWATER_SCHEMAS_LISTEN": "0.0.0.0:7190",
        }
        found = variables(objects, "highwater-2")
        self.assertEqual({name: found[name] for name in expected}, expected)
        service, certificate = objects["Service/highwater-2-external"], objects["Certificate/highwater-2"]["spec"]
        self.assertEqual([(port["port"], port["nodePort"]) for port in service["spec"]["ports"]], [(9094, 30902), (7171, 30712)])
        self.assertEqual(service["spec"]["selector"]["statefulset.kubernetes.io/pod-name"], "highwater-2")
        self.assertEqual(service["metadata"]["annotations"]["name"], "highwater-2.example")
        self.assertEqual(certificate["uris"], ["highwater://highwater.streams.svc/node/1000003"])
        self.assertEqual(certificate["ipAddresses"], ["192.0.2.1", "2001:db8::1", "127.0.0.1"])
        names = {"highwater", "highwater.streams", "highwater.streams.svc", "highwater.streams.svc.cluster.local", "highwater-2.more.example"}
        self.assertLessEqual(names, set(certificate["dnsNames"]))
        self.assertLessEqual(names | {"a.example", "b.example"}, set(found["HIGHWATER_ADMIN_HOSTS"].split(",")))
        self.assertFalse([name for name in objects if name.startswith(("Issuer/", "Secret/"))])

    def test_labels_reach_the_objects_and_null_leaves_the_user_to_the_platform(self) -> None:
        objects = render(EVERYTHING)
        pod = objects["StatefulSet/highwater"]["spec"]["template"]
        for one in [pod, *objects.values()]:
            self.assertEqual((one["metadata"]["labels"]["team"], one["metadata"]["annotations"]["owner"]), ("data", "us"))
        self.assertEqual(pod["spec"]["serviceAccountName"], objects["ServiceAccount/highwater"]["metadata"]["name"])
        ids = {key: pod["spec"]["securityContext"].get(key) for key in EVERYTHING["podSecurityContext"]}
        self.assertEqual(ids, EVERYTHING["podSecurityContext"])

    def test_declared_entries_become_the_file_of_apply(self) -> None:
        pod = render(EVERYTHING)["Job/highwater-apply"]["spec"]["template"]
        self.assertEqual(tomllib.loads(pod["metadata"]["annotations"]["highwater/apply"]), {
            "topic": [{"name": "orders", "partitions": 12, "settings": {"retention": {"bytes": "50000000000"}}}],
            "user": [{"name": "shop", "password": {"file": "user-0"}}],
            "acl": EVERYTHING["apply"]["acls"],
        })

    def test_a_key_without_entries_is_empty(self) -> None:
        self.assertEqual(render(dict.fromkeys(["settings", "tolerations", "podAnnotations", "extraVolumes", "extraVolumeMounts"])), render({}))

    def test_the_empty_defaults_of_the_last_release_can_be_reused(self) -> None:
        self.assertEqual(render({"security": {"certManager": {"nodeIds": {}}}, "update": {"image": "", "strategy": ""}}), render({}))

    def test_memory_can_be_spelled_in_all_ways_of_kubernetes(self) -> None:
        for size in ["1.5Gi", "4G", "4e9", 4_000_000_000, "1288490188800m", None]:
            render({"resources": {"requests": {"memory": size}, "limits": {"memory": size}}})

    def test_every_pod_is_a_seed(self) -> None:
        seeds = variables(render({"replicas": 5}), "highwater-0")["HIGHWATER_CLUSTER_SEEDS"]
        self.assertEqual(seeds.split(","), [f"highwater-{number}.highwater.streams.svc:7175" for number in range(5)])

    def test_the_alert_rules_are_those_of_the_binary(self) -> None:
        rules = yaml.safe_load(run(BINARY, "monitoring", "alerts", "--skip=cluster-open"))
        self.assertEqual(render(EVERYTHING)["PrometheusRule/highwater"]["spec"], rules)

    def test_bad_values_are_refused_with_the_reason(self) -> None:
        for values, reason in REFUSED:
            with self.subTest(values):
                done = template(values)
                self.assertEqual(done.returncode, 1)
                self.assertIn(reason, done.stderr)
