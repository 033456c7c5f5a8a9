"""Installations of the previous release, with its chart and its image, upgrade with their values and their data."""

from cert_manager import issuing
from namespace import PACKAGING, RELEASED_CHART, Namespace, run
from traffic import counted


class Released(Namespace):
    def install(self, brokers: int = 3) -> None:
        self.helm("install", "--set=image.tag=released", chart=RELEASED_CHART)
        self.wait_for_brokers(brokers)


class ChartsCertificates(Released):
    def test_a_release_keeps_its_keys_and_can_be_rolled_back(self) -> None:
        self.install()
        key, before = self.secret("highwater-certificates", "highwater-0.key"), self.pods()
        with counted(self) as traffic:
            with traffic.during("upgrade from the previous release"):
                self.helm("upgrade", "--wait")
            self.assertEqual((self.replaced(before), self.secret("highwater-certificates", "highwater-0.key")), (sorted(before), key))
            self.assertEqual(self.keys_in(0), ["highwater-0.key"])
            self.helm("rollback", "--wait")
            self.wait_for_brokers()


class OwnCertificates(Released):
    def test_a_release_keeps_its_certificates_and_changes_its_size(self) -> None:
        self.values |= {"oneBrokerPerNode": False, "replicas": 4}
        self.issue("init", {0: 1, 1: 2, 2: 3, 3: 10})
        self.install(4)
        secret, before = self.get("secret", "highwater")["data"], self.pods()
        with counted(self) as traffic:
            with traffic.during("upgrade from the previous release to three brokers"):
                self.helm("upgrade", "--wait", "--reuse-values", "--set=image.tag=second,replicas=3")
            self.assertEqual((self.replaced(before), self.node_ids()), (sorted(before), [1, 2, 3]))
            self.assertEqual(self.get("secret", "highwater")["data"], secret)

            # From here on the values are today's defaults, with `auto`.
            self.values["image"]["tag"] = "second"
            self.assert_refused("node 10, which has left", "upgrade")
            self.issue("issue", {3: 11})
            self.helm("upgrade", "--wait")
            self.assertEqual(self.node_ids(), [1, 2, 3, 11])
            self.assert_refused("no certificate for highwater-4", "upgrade", "--set=replicas=5")
            self.assertNotIn("highwater-authority", self.kubectl("get", "secrets"))


class CertManager(Released):
    def test_a_release_keeps_its_password_and_its_node_ids_and_changes_its_size(self) -> None:
        self.enterContext(issuing(self))
        self.values |= {"oneBrokerPerNode": False, "replicas": 4, "security": {"certificates": "cert-manager"}, "nodeIds": {"highwater-2": 103}}
        self.install(4)
        password = self.secret("highwater-admin", "password")
        with counted(self):
            self.helm("upgrade", "--wait", "--set=replicas=3")
            self.assertEqual(self.node_ids(), [1, 2, 103])
            self.helm("upgrade", "--wait")
            self.assertEqual((self.node_ids(), self.secret("highwater-admin", "password")), ([1, 2, 103, 1004], password))


class Open(Released):
    def test_an_open_release_with_its_own_jobs_upgrades_only_without_them(self) -> None:
        self.values |= {"oneBrokerPerNode": False, "security": {"certificates": "none"}, "update": {"image": "tools"}}
        self.install()
        before = self.pods()
        with counted(self):
            self.assert_refused("update.image no longer exists", "upgrade")
            del self.values["update"]
            self.helm("upgrade", "--wait")
            self.assertEqual(self.replaced(before), sorted(before))

            self.helm("upgrade", "--wait", "--set=replicas=4")
            self.assertEqual(self.node_ids(), [1, 2, 3, 4])
            self.wait_for_brokers(4)
            self.highwater("node", "drain", 4, "--wait")
            run(PACKAGING / "shrink", "check", self.name, 3)
            self.helm("upgrade", "--wait", "--set=update.drainedTo=3")
            run(PACKAGING / "shrink", "remove", self.name, 3)
            self.assertEqual(self.node_ids(), [1, 2, 3])
