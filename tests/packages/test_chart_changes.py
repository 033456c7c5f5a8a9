"""What the Helm chart does to an installation that exists: with Helm's lookups, and without them as under Argo CD."""

import base64
import json
import subprocess
from typing import Any

import kubernetes_validate  # type: ignore[import-not-found]
from api_server import serving
from chart import Objects, render, template
from kubelet import NAMESPACE, environment, secret_files
from release import BINARY, Case, attempt

GUARD = "Job/highwater-drain-before-lowering-replicas"
CERTIFICATES = "Secret/highwater-certificates"


def install(values: dict[str, Any]) -> Objects:
    with serving(NAMESPACE, {}) as options:
        objects = render(values, *options, "--no-hooks")
    for one in objects.values():
        one["metadata"].setdefault("annotations", {})["meta.helm.sh/release-name"] = "release-name"
    if CERTIFICATES in objects:
        # `helm template` always renders revision 1.
        objects[CERTIFICATES]["data"]["revision"] = base64.b64encode(b"0").decode()
    return objects


def upgrade(running: Objects, values: dict[str, Any]) -> Objects:
    with serving(NAMESPACE, running) as options:
        return render(values, *options, "--is-upgrade", "--no-hooks")


def pod_of(objects: Objects) -> Any:
    return objects["StatefulSet/highwater"]["spec"]["template"]


class Helm(Case):
    def test_a_broker_sees_only_its_own_key(self) -> None:
        objects = install({})
        kubernetes_validate.validate(objects["StatefulSet/highwater"], "1.28", strict=True)
        secrets = {one["metadata"]["name"]: {key: base64.b64decode(data) for key, data in one["data"].items()}
                   for one in objects.values() if one["kind"] == "Secret"}
        spec = pod_of(objects)["spec"]
        (broker,) = spec["containers"]
        volumes = {volume["name"]: secret_files(volume, secrets) for volume in spec["volumes"] if "configMap" not in volume}
        for pod in ["highwater-0", "highwater-1", "highwater-2"]:
            seen = {}
            for mount in (one for one in broker["volumeMounts"] if one["name"] in volumes):
                files = volumes[mount["name"]]
                if "subPathExpr" in mount:
                    seen[mount["mountPath"]] = files[mount["subPathExpr"].replace("$(POD_NAME)", pod)]
                else:
                    seen |= {f"{mount['mountPath']}/{name}": content for name, content in files.items()}
            variables = environment({"env": [one for one in broker["env"] if "SEEDS" not in one["name"]]}, pod)
            self.assertEqual(set(seen), {path for name, path in variables.items() if name.endswith("_FILE")})
            own = secrets["highwater-certificates"]
            self.assertEqual([content for content in seen.values() if b"PRIVATE KEY" in content], [own[f"{pod}.key"]])
            self.assertEqual(seen[variables["HIGHWATER_BROKER_TLS_CERTIFICATE_FILE"]], own[f"{pod}.pem"])

    def test_new_certificates_restart_the_brokers_and_a_change_of_size_does_not(self) -> None:
        running = install({})
        running["StatefulSet/highwater"] = upgrade(running, {})["StatefulSet/highwater"]
        same: list[dict[str, Any]] = [{}, {"replicas": 5}, {"replicas": 2}, {"nodeIds": {"highwater-0": 101}}]
        for values in same:
            self.assertEqual(pod_of(upgrade(running, values)), pod_of(running), values)
        changes: list[tuple[Objects, dict[str, Any]]] = [
            (running, {"security": {"extraNames": ["192.0.2.1"]}}),
            ({name: one for name, one in running.items() if name != CERTIFICATES}, {}),
            (running | {"Secret/highwater-authority": install({})["Secret/highwater-authority"]}, {}),
        ]
        for before, values in changes:
            after = upgrade(before, values)
            self.assertNotEqual(after[CERTIFICATES]["data"]["highwater-1.pem"], running[CERTIFICATES]["data"]["highwater-1.pem"])
            self.assertNotEqual(pod_of(after), pod_of(running))

    def test_a_pod_that_was_started_without_a_key_must_go_before_it_gets_one(self) -> None:
        running = install({})
        running["StatefulSet/highwater"]["spec"]["replicas"] = 5
        with serving(NAMESPACE, running) as options:
            self.assertIn("statefulset/highwater --replicas=3`", template({"replicas": 4}, *options, "--is-upgrade").stderr)
        upgrade(running, {"update": {"force": True}})
        running["StatefulSet/highwater"]["spec"]["replicas"] = 3
        self.assertIn("highwater-4.key", upgrade(running, {"replicas": 5})[CERTIFICATES]["data"])

    def test_brokers_whose_node_ids_are_unknown_do_not_leave_by_themselves(self) -> None:
        values: dict[str, Any] = {"security": {"certificates": "none"}}
        running = install(values)
        running["ConfigMap/highwater-brokers"]["data"]["nodes.json"] = json.dumps({"ids": ["", "", ""]})
        with serving(NAMESPACE, running) as options:
            self.assertIn("does not know the node ids", template(values | {"replicas": 2}, *options, "--is-upgrade").stderr)
        upgrade(running, values | {"replicas": 2, "update": {"drainedTo": 2}})
        grown = upgrade(running, values | {"replicas": 4})
        self.assertEqual(json.loads(grown["ConfigMap/highwater-brokers"]["data"]["nodes.json"])["ids"], ["", "", "", "1004"])


class ArgoCd(Case):
    def guard(self, running: Objects, values: dict[str, Any]) -> subprocess.CompletedProcess[str]:
        """Runs the Job as the kubelet would, before the sync has changed any object."""
        job = render(values)[GUARD]
        self.assertEqual(job["metadata"]["annotations"]["helm.sh/hook"], "pre-upgrade")
        pod = job["spec"]["template"]["spec"]
        self.assertNotIn("volumes", pod, "at the first sync, there is nothing to mount")
        (container,) = pod["containers"]
        variables: dict[str, str] = {}
        for variable in container["env"]:
            if source := variable.get("valueFrom", {}).get("configMapKeyRef"):
                self.assertTrue(source["optional"])
                data = running.get(f"ConfigMap/{source['name']}", {}).get("data", {})
                variables |= {variable["name"]: data[source["key"]]} if source["key"] in data else {}
            else:
                variables[variable["name"]] = variable["value"]
        return attempt(BINARY, *container["args"], env=variables)

    def test_a_lower_number_of_brokers_is_refused_until_they_are_drained(self) -> None:
        for source in ["auto", "cert-manager", "none"]:
            values: dict[str, Any] = {"security": {"certificates": source}}
            running = render(values | {"replicas": 5})
            for before, replicas in [({}, 3), (running, 5), (running, 6)]:
                self.assertEqual(self.guard(before, values | {"replicas": replicas}).returncode, 0)
            for replicas in [1, 4]:
                refused = self.guard(running, values | {"replicas": replicas})
                self.assertNotEqual(refused.returncode, 0)
                self.assertIn(f"and set update.drainedTo={replicas}", refused.stdout + refused.stderr)
            drained = render(values | {"replicas": 4, "update": {"drainedTo": 4}})
            self.assertNotIn(GUARD, drained)
            self.assertEqual([self.guard(drained, values | {"replicas": replicas}).returncode for replicas in [4, 3]], [0, 2])

    def test_a_second_rendering_changes_nothing(self) -> None:
        for source in ["auto", "cert-manager", "none"]:
            values = {"security": {"certificates": source}}
            self.assertEqual(render(values), render(values))
