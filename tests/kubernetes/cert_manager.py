"""Stands in for cert-manager, which no package has: it gives each Certificate its Secret, after a while."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from namespace import Namespace, run

PERIOD = 10


def define(kind: str) -> None:
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {"group": "cert-manager.io", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}]}
    run("kubectl", "apply", "--filename=-", given=json.dumps({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": f"{plural}.cert-manager.io"},
        "spec": spec}))
    run("kubectl", "wait", "--for=condition=Established", f"crd/{plural}.cert-manager.io")


def issue(space: Namespace, spec: dict[str, Any]) -> None:
    options = ["-addext=basicConstraints=CA:TRUE"]
    name, authority = spec["secretName"], "highwater-nodes-ca"
    if name != authority:
        kinds = {"dnsNames": "DNS", "ipAddresses": "IP", "uris": "URI"}
        names = ",".join(f"{kind}:{one}" for field, kind in kinds.items() for one in spec[field])
        options = [f"-addext=subjectAltName={names}", f"-CA={authority}.crt", f"-CAkey={authority}.key"]
    run("openssl", "req", "-x509", "-config=/dev/null", "-newkey=ED25519", "-noenc", f"-subj=/CN={spec['commonName']}",
        f"-keyout={name}.key", f"-out={name}.crt", *options, cwd=space.home)
    files = {"tls.crt": f"{name}.crt", "tls.key": f"{name}.key", "ca.crt": f"{authority}.crt"}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name},
              "stringData": {key: (space.home / file).read_text() for key, file in files.items()}}
    space.kubectl("apply", "--filename=-", given=json.dumps(secret))


@contextmanager
def issuing(space: Namespace) -> Iterator[None]:
    define("Certificate")
    define("Issuer")
    ends = threading.Event()

    def serve() -> None:
        issued: list[object] = []
        while not ends.wait(PERIOD):
            for spec in sorted((one["spec"] for one in space.get("certificates")["items"]), key=lambda spec: "isCA" not in spec):
                if spec not in issued:
                    issue(space, spec)
                    issued.append(spec)

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield
    finally:
        ends.set()
        thread.join()
