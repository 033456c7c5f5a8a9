"""The crates, as an application would get them from a registry."""

import os
import re
import shutil

from release import FOLDER, ROOT, VERSION, Case, run


class Crates(Case):
    def test_the_program_of_the_readme_compiles_with_the_packages_alone(self):
        application = self.directory()
        names = [file.name.removesuffix(f"-{VERSION}.crate") for file in FOLDER.glob("*.crate")]
        for name in names:
            run("tar", "-xf", FOLDER / f"{name}-{VERSION}.crate", "-C", application)
            self.assertIn("Apache License", (application / f"{name}-{VERSION}/LICENSE").read_text())
        readme = (application / f"highwater-client-{VERSION}/README.md").read_text()
        (application / "main.rs").write_text(re.search(r"```rust.*?\n(.*?)```", readme, re.DOTALL)[1])
        patches = "\n".join(f'{name} = {{ path = "{name}-{VERSION}" }}' for name in names)
        # With the versions, the profile and the target directory of the workspace, most dependencies are already checked.
        workspace = (ROOT / "Cargo.toml").read_text()
        profile = workspace[workspace.index("[profile.dev]"):workspace.index("[profile.release]")]
        shutil.copy(ROOT / "Cargo.lock", application)
        (application / "Cargo.toml").write_text(f"""
[package]
name = "application"
edition = "2024"
[[bin]]
name = "application"
path = "main.rs"
[dependencies]
highwater-client = {{ version = "{VERSION}", features = ["serde"] }}
tokio = {{ version = "1", features = ["full"] }}
[patch.crates-io]
{patches}
{profile}""")
        target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
        run("cargo", "check", "--offline", "--target-dir", target, cwd=application, timeout=900)
