"""Restarts of the brokers: by `helm upgrade` and `helm rollback`, by a drain, and by the script."""

import time

from namespace import IMAGE, PACKAGING, Namespace, attempt, run, wait_until
from traffic import counted

PODS = ["highwater-0", "highwater-1", "highwater-2"]


class Rolling(Namespace):
    def test_an_upgrade_and_a_drain_take_one_broker_at_a_time(self) -> None:
        self.values["oneBrokerPerNode"] = False
        self.helm("install", "--wait")
        with counted(self, copies=True) as traffic:
            before = self.pods()
            with traffic.during("upgrade"):
                self.helm("upgrade", "--wait", "--set=image.tag=second")
            self.assertEqual((self.replaced(before), self.ready()), (PODS, PODS))
            pods = self.get("pods", *PODS)["items"]
            for later, earlier in [(0, 1), (1, 2)]:
                (ready,) = (one for one in pods[earlier]["status"]["conditions"] if one["type"] == "Ready")
                self.assertLessEqual(ready["lastTransitionTime"], pods[later]["metadata"]["creationTimestamp"])

            with traffic.during("drain"):
                node = self.node_of(PODS[1])
                self.cordon(node)
                run("kubectl", "drain", node, "--force")
                self.wait_for_brokers()


class Stuck(Namespace):
    def test_an_upgrade_stops_at_a_broker_that_does_not_come_back_and_can_be_rolled_back(self) -> None:
        self.helm("install", "--wait")
        with counted(self) as traffic, traffic.during("failed upgrade and rollback"):
            before = self.pods()
            failed = self.try_helm("upgrade", "--wait", "--timeout=75s", "--set=settings.tls.crl.file=/missing")
            self.assertNotEqual(failed.returncode, 0)
            self.assertEqual((self.replaced(before), self.ready()), (PODS[2:], PODS[:2]))
            self.helm("rollback", "--wait")
            self.assertEqual((self.replaced(before), self.ready()), (PODS[2:], PODS))


class OneDown(Namespace):
    def test_no_broker_stops_while_another_one_is_down(self) -> None:
        self.helm("install", "--wait")
        with counted(self) as traffic, traffic.during("restart while a broker is down"):
            node = self.node_of(PODS[0])
            self.cordon(node)
            self.kubectl("delete", "pod", PODS[0])
            self.assert_refused("not ready: highwater-0", "upgrade", "--set=image.tag=second")
            eviction = attempt("kubectl", "drain", self.node_of(PODS[1]), "--dry-run=server", "--timeout=3s")
            self.assertIn("disruption budget", eviction.stderr)

            before = self.pods()
            self.kubectl("rollout", "restart", "statefulset/highwater")
            wait_until("the last pod is to stop", lambda: PODS[2] in self.replaced(before))
            # Longer than a broker takes to stop.
            time.sleep(20)
            traffic.catch_up()
            self.assertEqual(self.get("pod", PODS[2])["metadata"]["uid"], before[PODS[2]])
            run("kubectl", "uncordon", node)
            run(PACKAGING / "update", self.name)


class Manifest(Namespace):
    def apply(self, tag: str) -> None:
        self.kubectl("apply", "--filename=-", given=(PACKAGING / "highwater.yaml").read_text().replace("highwater:scratch", f"{IMAGE}:{tag}"))

    def test_the_script_updates_the_manifest_only_while_all_are_up_and_the_chart_takes_it_over(self) -> None:
        self.issue("init", {0: 1, 1: 2, 2: 3})
        self.apply("first")
        self.wait_for_brokers()
        with counted(self) as traffic:
            node = self.node_of(PODS[0])
            self.cordon(node)
            self.apply("second")
            self.kubectl("delete", "pod", PODS[0])
            before = self.pods()
            self.assertIn("the update is not complete", attempt(PACKAGING / "update", self.name, 5).stderr)
            self.assertEqual(self.replaced(before), [])
            run("kubectl", "uncordon", node)
            with traffic.during("kubernetes-update"):
                run(PACKAGING / "update", self.name)
            self.assertEqual(self.replaced(before), PODS[1:])
            self.helm("install", "--take-ownership", "--server-side=false", "--wait")
            (broker,) = self.get("pod", PODS[0])["spec"]["containers"]
            self.assertIn({"name": "HIGHWATER_DATA_DIR"}, broker["env"])
            self.helm("test")
