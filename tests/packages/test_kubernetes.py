"""The manifest and its Secret follow the schemas of Kubernetes. tests/kubernetes runs them."""

import kubernetes_validate  # type: ignore[import-not-found]
import yaml  # type: ignore[import-untyped]
from release import BINARY, FOLDER, ROOT, Case, load_image, run

MANIFESTS = {manifest["kind"]: manifest for manifest in yaml.safe_load_all((FOLDER / "kubernetes.yaml").read_text())}


class Kubernetes(Case):
    def test_the_manifest_and_the_secret_of_the_manual_follow_the_schemas(self) -> None:
        home = self.directory()
        page = (ROOT / "docs/start/KUBERNETES.md").read_text().replace("\\\n", "")
        line = next(line for line in page.splitlines() if line.startswith("highwater security init"))
        run("sh", "-c", line.replace("highwater", str(BINARY), 1), cwd=home)
        secret = yaml.safe_load(run(FOLDER / "kubernetes-secret", home / "pki"))
        self.assertLessEqual({f"highwater-{number}.pem" for number in range(3)}, set(secret["data"]))
        for manifest in [*MANIFESTS.values(), secret]:
            for version in ["1.28", "1.37"]:
                kubernetes_validate.validate(manifest, version, strict=True)

    def test_the_manifest_names_the_image_of_the_release(self) -> None:
        (broker,) = MANIFESTS["StatefulSet"]["spec"]["template"]["spec"]["containers"]
        self.assertEqual(load_image("scratch"), broker["image"])
