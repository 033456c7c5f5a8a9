"""`helm install`, and what the values give."""

import base64
import json
import socket
import ssl
import urllib.request

from confluent_kafka import Producer  # type: ignore[import-not-found]
from namespace import BROKERS, DEADLINE, Namespace, wait_until
from traffic import administrator, counted

NODE = "10.77.0.1"


class Defaults(Namespace):
    def test_one_command_gives_a_secured_cluster_that_keeps_its_secrets(self) -> None:
        self.helm("install", "--wait")
        self.assertEqual(len(self.ready()), 3)
        self.helm("test")
        self.highwater("security", "check")
        self.assertEqual(self.keys_in(1), ["highwater-1.key"])

        def secrets() -> list[object]:
            return [self.get("secret", f"highwater-{name}")["data"] for name in ["authority", "certificates", "admin"]]

        trust = ssl.create_default_context(cadata=self.secret("highwater-certificates", "nodes-ca.pem"))

        def is_certified(name: str) -> bool:
            try:
                with socket.create_connection((self.service, 9092)) as plain, trust.wrap_socket(plain, server_hostname=name):
                    return True
            except ssl.SSLCertVerificationError:
                return False

        for name in ["highwater", f"highwater.{self.name}", self.service, f"{self.service}.cluster.local"]:
            self.assertTrue(is_certified(name), name)

        with counted(self) as traffic:
            before, pods = secrets(), self.pods()
            self.helm("upgrade", "--wait")
            self.assertEqual((secrets(), self.pods()), (before, pods))
            self.assert_refused("retention.ms", "upgrade", "--set=settings.retention.ms=soon")
            self.assert_refused("storage.size cannot change", "upgrade", "--set=storage.size=30Gi")
            self.assert_refused("from auto to none", "upgrade", "--set=security.certificates=none")
            self.assert_refused("retention.days", "upgrade", "--set=image.tag=second",
                                '--set-json=apply.topics=[{"name": "a", "settings": {"retention.days": 1}}]')

        self.helm("uninstall")
        wait_until("all pods are gone", lambda: not self.get("pods", BROKERS)["items"])
        self.assert_refused("has 3 brokers", "install", "--set=replicas=2")
        self.helm("install", "--wait", "--set=security.extraNames={brokers.example}")
        self.assertEqual(secrets()[::2], before[::2])
        self.assertTrue(is_certified("brokers.example"))
        traffic.check()


class Unschedulable(Namespace):
    def test_an_installation_whose_brokers_do_not_run_fails(self) -> None:
        self.assert_refused("not ready", "install", "--wait", "--set=storage.className=missing", "--timeout=45s")


class Values(Namespace):
    def test_a_declared_user_writes_from_outside_to_brokers_with_any_user_id(self) -> None:
        self.kubectl("create", "secret", "generic", "shop", "--from-literal=password=a long enough password")
        self.values |= {
            "podSecurityContext": {"runAsUser": 1_000_660_000, "runAsGroup": None, "fsGroup": 1_000_660_000},
            "serviceAccount": {"create": True},
            "commonLabels": {"team": "data"},
            "extraEnv": [{"name": "MACHINE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
            "extraVolumes": [{"name": "logs", "emptyDir": {}}],
            "extraVolumeMounts": [{"name": "logs", "mountPath": "/logs"}],
            "settings": {"rack": "$(MACHINE)", "audit.file": "/logs/audit", "security.plain": True},
            "external": {"type": "NodePort", "host": NODE, "bootstrap": {"schemas": True, "http": True}},
            "apply": {
                "topics": [{"name": "orders", "partitions": 3, "settings": {"retention.ms": "3d", "retention.bytes": 50_000_000_000}}],
                "queues": [{"name": "mail", "topics": ["orders"], "settings": {"attempts": 8}}],
                "users": [{"name": "shop", "passwordSecret": {"name": "shop"}}],
                "acls": [{"principal": "shop", "allow": ["read", "write"], "topics": ["orders"]}],
                "quotas": [{"user": "shop", "produce-bytes": "10MiB"}],
            },
        }
        self.helm("install", "--wait")
        self.helm("test")
        racks = {node["rack"] for node in json.loads(self.highwater("node", "list", "--output=json"))}
        self.assertEqual(racks, {"node1", "node2", "node3"})

        ports = {port["name"]: port["nodePort"] for port in self.get("service", "highwater-bootstrap")["spec"]["ports"]}
        settings = administrator(self) | {"bootstrap.servers": f"{NODE}:{ports['kafka']}", "sasl.username": "shop",
                                          "sasl.password": self.secret("shop", "password")}
        producer = Producer(settings)
        self.assertEqual({broker.host for broker in producer.list_topics(timeout=DEADLINE).brokers.values()}, {NODE})
        for partition in range(3):
            producer.produce("orders", "kafka", partition=partition)
        self.assertEqual(producer.flush(DEADLINE), 0)

        def ask(port: str, path: str, body: bytes | None = None) -> object:
            login = base64.b64encode(f"shop:{settings['sasl.password']}".encode()).decode()
            headers = {"Authorization": f"Basic {login}", "Content-Type": "application/vnd.kafka.json.v2+json"}
            request = urllib.request.Request(f"https://{NODE}:{ports[port]}{path}", body, headers)
            return json.load(urllib.request.urlopen(request, context=ssl.create_default_context(cadata=settings["ssl.ca.pem"])))

        self.assertEqual(ask("schemas", "/subjects"), [])
        ask("http", "/topics/orders", b'{"records": [{"value": 1}]}')
        self.assertEqual(sorted(self.highwater("consume", "orders", "--exit-at-end").split()), ["1", "kafka", "kafka", "kafka"])

        # The Job that applies the values before an upgrade must not wait for a Secret.
        self.assert_refused("Secret shpo", "upgrade", '--set-json=apply.users=[{"name": "shop", "passwordSecret": {"name": "shpo"}}]')
        before, pods = self.secret("highwater-certificates", "highwater-0.pem"), self.pods()
        self.kubectl("delete", "secret", "highwater-certificates")
        self.helm("upgrade", "--wait")
        self.assertNotEqual(self.secret("highwater-certificates", "highwater-0.pem"), before)
        self.assertEqual(self.replaced(pods), sorted(pods))
