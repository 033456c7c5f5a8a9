"""Changes of the number of brokers."""

import json

from namespace import CHART, Namespace, run, wait_until
from traffic import counted


class Size(Namespace):
    def test_the_cluster_grows_and_shrinks_repeatedly_and_no_rollback_changes_its_size(self) -> None:
        self.values["oneBrokerPerNode"] = False
        self.helm("install", "--wait")
        before = self.pods()
        with counted(self, copies=True) as traffic:
            for ids in [[1, 2, 3, 4, 5], [1, 2, 3], [1, 2, 3, 1004, 1005], [1, 2, 3, 1004]]:
                with traffic.during(f"change to {len(ids)} brokers"):
                    self.helm("upgrade", "--wait", f"--set=replicas={len(ids)}")
                    self.assertEqual(self.node_ids(), ids)
                    self.wait_for_brokers(len(ids))
            self.assertEqual(self.replaced(before), [])
            # The Secret has changed under the pods that stayed, and the last one has returned with a new key.
            self.highwater("security", "reload")
            self.assertEqual(self.keys_in(3), ["highwater-3.key"])
            self.assert_refused("node 5, which has left", "upgrade", "--set=replicas=5,nodeIds.highwater-4=5")
            self.assert_refused("rollback-must-keep-the-brokers", "rollback", 1)
            self.helm("rollback", 5, "--wait")
            self.helm("test")


class TooSmall(Namespace):
    def test_no_broker_leaves_while_a_topic_needs_it(self) -> None:
        self.helm("install", "--wait")
        with counted(self):
            self.assert_refused("highwater-drain", "upgrade", "--set=replicas=2", "--timeout=45s")
            self.values["apply"] = {"topics": [{"name": name, "replicas": 2} for name in ["counted", "copied"]]}
            self.helm("upgrade", "--set=replicas=2")
            self.assertEqual(self.node_ids(), [1, 2])


class TooLarge(Namespace):
    def test_a_pod_that_fits_on_no_node_can_be_taken_away_again(self) -> None:
        self.helm("install", "--wait")
        with counted(self):
            self.helm("upgrade", "--set=replicas=4")
            self.helm("upgrade", "--wait", "--set=replicas=3")
            self.assertEqual(self.node_ids(), [1, 2, 3])
            self.wait_for_brokers(3)


class ArgoCd(Namespace):
    def sync(self, replicas: int) -> bool:
        """Runs the hook, and applies the ConfigMap if it succeeds, as Argo CD would. Neither needs a broker."""
        rendered = run("helm", "template", CHART, "--namespace", self.name, "--values=-", f"--set=replicas={replicas}",
                       "--show-only=templates/nodes.yaml", given=json.dumps(self.values)).split("---\n")
        (hook,), (size,) = ([one for one in rendered if f"\nkind: {kind}\n" in one] for kind in ["Job", "ConfigMap"])
        self.kubectl("delete", "--ignore-not-found", "--cascade=foreground", "--filename=-", given=hook)
        job = self.kubectl("create", "--filename=-", "--output=name", given=hook).strip()
        wait_until("the hook has ended", lambda: self.get(job)["status"].keys() & {"succeeded", "failed"})
        if "failed" in self.get(job)["status"]:
            self.assertIn(f"set update.drainedTo={replicas}", self.kubectl("logs", job))
            return False
        self.kubectl("apply", "--filename=-", given=size)
        return True

    def test_a_hook_refuses_only_a_lower_number_of_brokers(self) -> None:
        self.assertEqual([self.sync(replicas) for replicas in [3, 5, 4, 5]], [True, True, False, True])
