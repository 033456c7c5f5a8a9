"""Brokers in Docker, started as the Helm chart says, with certificates like those that cert-manager would issue."""

import json
import os
import socket
import ssl
import subprocess
from typing import Any

from chart import Objects, render
from kubelet import NAMESPACE, Kubelet, address_of
from release import (
    DEADLINE,
    FOLDER,
    Case,
    Container,
    attempt,
    load_image,
    run,
    wait_until,
)

PODS = ["highwater-0", "highwater-1", "highwater-2"]
VALUES = {
    "security": {"certificates": "cert-manager"},
    "external": {"type": "LoadBalancer", "host": "*.brokers.example", "native": True},
    "zones": {"asRacks": True},
    "serviceMonitor": {"enabled": True},
    "settings": {"cluster.session.timeout": "3s"},
}
USAGES = {"digital signature": "digitalSignature", "key encipherment": "keyEncipherment"}
EXTENDED_USAGES = {"server auth": "serverAuth", "client auth": "clientAuth"}
ALGORITHMS = {"ECDSA": ["EC", "-pkeyopt", "ec_paramgen_curve:P-256"], "RSA": ["RSA"], "Ed25519": ["ED25519"]}

# kubectl for kubernetes-shrink: `get` prints the replicas of the StatefulSet, and `exec` enters the container of a pod.
KUBECTL = """#!/bin/sh
if [ "$3" = get ]; then exec echo "$REPLICAS"; fi
container=$(cat "${0%/*}/$4")
shift 5
exec docker exec "$container" "$@"
"""


class Brokers(Case):
    def issue(self, objects: Objects, spec: dict[str, Any]) -> dict[str, bytes]:
        """The Secret of a Certificate. The defaults are cert-manager's."""
        key, certificate = (self.home / f"{spec['secretName']}.{end}" for end in ["key", "crt"])
        pem = run("openssl", "genpkey", "-algorithm", *ALGORITHMS[spec["privateKey"]["algorithm"]])
        is_traditional = spec["privateKey"].get("encoding", "PKCS1") == "PKCS1"
        key.write_text(run("openssl", "pkey", "-traditional", input=pem) if is_traditional else pem)
        usages, is_authority = spec.get("usages", list(USAGES)), spec.get("isCA", False)
        kinds = {"dnsNames": "DNS", "ipAddresses": "IP", "uris": "URI"}
        extensions = {
            "basicConstraints": ["critical", f"CA:{str(is_authority).upper()}"],
            "keyUsage": ["critical", *(USAGES[one] for one in usages if one in USAGES), *["keyCertSign"] * is_authority],
            "extendedKeyUsage": [EXTENDED_USAGES[one] for one in usages if one not in USAGES],
            "subjectAltName": [f"{kind}:{name}" for field, kind in kinds.items() for name in spec.get(field, [])],
        }
        options = [f"-addext={name}={','.join(parts)}" for name, parts in extensions.items() if parts]
        authority = certificate
        if issuer := objects[f"Issuer/{spec['issuerRef']['name']}"]["spec"].get("ca"):
            authority = self.home / f"{issuer['secretName']}.crt"
            options += [f"-CA={authority}", f"-CAkey={authority.with_suffix('.key')}"]
        run("openssl", "req", "-x509", "-config=/dev/null", f"-key={key}", f"-subj=/CN={spec['commonName']}", f"-out={certificate}",
            *options)
        return {"tls.crt": certificate.read_bytes(), "tls.key": key.read_bytes(), "ca.crt": authority.read_bytes()}

    def connect(self, pod: Container, port: int, name: str, authority: bytes) -> ssl.SSLSocket:
        context = ssl.create_default_context(cadata=authority.decode())
        address, plain = (address_of(pod), port), self.enterContext(socket.socket())
        plain.settimeout(DEADLINE)
        # A broker that a busy machine keeps behind closes its ports for applications until it has caught up.
        wait_until(f"port {port} is open", lambda: plain.connect_ex(address) == 0)
        return self.enterContext(context.wrap_socket(plain, server_hostname=name))

    def shrink(self, verb: str, before: int, after: int) -> subprocess.CompletedProcess[str]:
        variables = os.environ | {"PATH": f"{self.home}:{os.environ['PATH']}", "REPLICAS": str(before)}
        return attempt(FOLDER / "kubernetes-shrink", verb, NAMESPACE, after, env=variables)

    def test_brokers_with_every_kind_of_key_form_a_cluster_that_is_reached_scraped_and_shrunk(self) -> None:
        load_image("scratch")
        self.home = self.directory()
        objects = render(VALUES)
        objects["Certificate/highwater-1"]["spec"]["privateKey"] = {"algorithm": "RSA"}
        objects["Certificate/highwater-2"]["spec"]["privateKey"] = {"algorithm": "Ed25519", "encoding": "PKCS8"}
        specs = [objects[f"Certificate/{name}"]["spec"] for name in ["highwater-nodes-ca", *PODS]]
        secrets = {spec["secretName"]: self.issue(objects, spec) for spec in specs}
        secrets["highwater-admin"] = {"password": b"a long enough password"}
        kubelet = Kubelet(self, objects["StatefulSet/highwater"])
        kubelet.mount(secrets)
        pods = [kubelet.start(pod, f"{pod}.brokers.example") for pod in PODS]
        wait_until("all pods are ready", lambda: all(kubelet.passes(pod, "readinessProbe") for pod in pods))
        first = pods[0]
        wait_until("the administrator exists", lambda: first.attempt("highwater", "topic", "list").returncode == 0)
        first.run("highwater", "topic", "create", "orders", "-p", "3", "-r", "2")
        pods[1].run("highwater", "produce", "orders", input="first\n")

        for pod, name, node in zip(pods, PODS, json.loads(first.run("highwater", "node", "list", "-o", "json")), strict=True):
            host, ports = f"{name}.brokers.example", objects[f"Service/{name}-external"]["spec"]["ports"]
            advertised = {listener["port"] for listener in node["listeners"] if listener["host"] == host}
            self.assertEqual((advertised, node["rack"]), ({port["port"] for port in ports}, f"zone-{name[-1]}"))
            for port in advertised:
                self.connect(pod, port, host, secrets["highwater-0-tls"]["ca.crt"])

        self.check_scrape(kubelet, first, objects["ServiceMonitor/highwater"]["spec"]["endpoints"][0], secrets)
        self.check_shrinking(pods)

    def check_scrape(self, kubelet: Kubelet, pod: Container, endpoint: dict[str, Any], secrets: dict[str, dict[str, bytes]]) -> None:
        pod.run("highwater", "user", "create", "monitor", "--no-password")
        pod.run("highwater", "acl", "allow", "monitor", "describe", "--cluster")
        token = pod.run("highwater", "token", "create", "prometheus", "--for", "monitor", "--lifetime", "365d").strip()
        port, tls = kubelet.port(endpoint["port"]), endpoint["tlsConfig"]
        authority = secrets[tls["ca"]["secret"]["name"]][tls["ca"]["secret"]["key"]]

        def status(header: str) -> bytes:
            connection = self.connect(pod, port, tls["serverName"], authority)
            connection.sendall(f"GET {endpoint['path']} HTTP/1.1\r\nHost: {address_of(pod)}:{port}\r\n{header}\r\n".encode())
            return connection.recv(100).split()[1]

        wait_until("the token is accepted", lambda: status(f"Authorization: Bearer {token}\r\n") == b"200")
        self.assertEqual(status(""), b"401")

    def check_shrinking(self, pods: list[Container]) -> None:
        (self.home / "kubectl").write_text(KUBECTL)
        (self.home / "kubectl").chmod(0o755)
        for name, pod in zip(PODS, pods, strict=True):
            (self.home / name).write_text(pod.name)
        for replicas, reason in [(2, "node 3 is not drained"), (1, "only 1 of 3 voters")]:
            refused = self.shrink("check", 3, replicas)
            self.assertEqual(refused.returncode, 1)
            self.assertIn(reason, refused.stderr)
        pods[0].run("highwater", "node", "drain", "3", "--wait", "--timeout=2m")
        wait_until("the check passes", lambda: self.shrink("check", 3, 2).returncode == 0)
        run("docker", "stop", "--time=90", pods[2].name)
        # The Job after an upgrade relies on this.
        wait_until("a stopped node is missing", lambda: pods[0].attempt("highwater", "cluster", "health").returncode == 2)
        removed = self.shrink("remove", 2, 2)
        self.assertEqual(removed.returncode, 0, removed.stderr)
        pods[0].run("highwater", "cluster", "health", "--wait=healthy", "--timeout=2m")
        self.assertEqual(pods[1].run("highwater", "consume", "orders", "-e"), "first\n")
