"""Brokers lose their volumes."""

import time
from pathlib import Path

from namespace import BROKERS, Namespace, wait_until
from traffic import counted


class LostVolume(Namespace):
    def test_a_broker_with_an_empty_volume_replaces_its_former_self(self) -> None:
        self.helm("install", "--wait")
        with counted(self, copies=True) as traffic, traffic.during("loss of a volume"):
            # The first seed is the one that forms a cluster.
            self.kubectl("delete", "pvc/data-highwater-0", "pod/highwater-0")
            self.wait_for_brokers()
            self.assertEqual(self.node_ids(), [1, 2, 3])


class EmptyVolumes(Namespace):
    def stop(self) -> None:
        self.kubectl("scale", "statefulset/highwater", "--replicas=0")
        wait_until("all pods are gone", lambda: not self.get("pods", BROKERS)["items"])

    def test_three_empty_volumes_of_five_form_no_second_cluster(self) -> None:
        self.values |= {"oneBrokerPerNode": False, "replicas": 5, "update": {"holdSeconds": 0}}
        self.helm("install", "--wait")
        with counted(self) as traffic:
            self.wait_for_brokers(5)
        self.stop()
        # As if the disks had failed to mount.
        claims = [self.get("pvc", f"data-highwater-{number}") for number in range(3)]
        folders = [Path("/state/volumes", claim["spec"]["volumeName"], "data") for claim in claims]
        for folder in folders:
            folder.rename(folder.with_name("away"))
        self.kubectl("scale", "statefulset/highwater", "--replicas=3")
        wait_until("the brokers have started", lambda: all(folder.exists() for folder in folders))
        # Longer than the liveness probe's patience, and than every wait for a seed.
        time.sleep(90)
        statuses = [pod["status"]["containerStatuses"][0] for pod in self.get("pods", BROKERS)["items"]]
        self.assertEqual([(one["ready"], one["restartCount"]) for one in statuses], [(False, 0)] * 3)
        self.assertIn("highwater-4", self.kubectl("logs", "highwater-0"))

        self.stop()
        for folder in folders:
            folder.rename(folder.with_name("empty"))
            folder.with_name("away").rename(folder)
        self.kubectl("scale", "statefulset/highwater", "--replicas=5")
        self.wait_for_brokers(5)
        traffic.check()
