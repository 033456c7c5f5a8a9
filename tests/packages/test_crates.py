"""The client, as an application would get it from a registry or from git."""

import os
import re
import shutil
from pathlib import Path

from release import FOLDER, ROOT, VERSION, Case, run


def check_program(application: Path, readme: Path, source: str, patches: str = "") -> None:
    """Compiles the program of the client's README. `source` says where the client comes from."""
    program = re.findall(r"```rust.*?\n(.*?)```", readme.read_text(), re.DOTALL)[0]
    (application / "main.rs").write_text(program)
    # With the versions, the profile and the target directory of the workspace, many dependencies are already checked.
    profile = re.findall(r"^\[profile\.dev\b.*\n(?:[^\[\n].*\n)*", (ROOT / "Cargo.toml").read_text(), re.MULTILINE)
    shutil.copy(ROOT / "Cargo.lock", application)
    (application / "Cargo.toml").write_text(f"""
[package]
name = "application"
edition = "2024"
[[bin]]
name = "application"
path = "main.rs"
[dependencies]
highwater-client = {{ {source}, features = ["serde"] }}
tokio = {{ version = "1", features = ["full"] }}
[patch.crates-io]
{patches}
{"".join(profile)}""")
    # Cargo clones no repository when it is offline, not even a local one.
    offline = ["--offline"] if patches else []
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    run("cargo", "check", *offline, "--target-dir", target, cwd=application, timeout=900)


class Crates(Case):
    def test_the_program_of_the_readme_compiles_with_the_packages_alone(self) -> None:
        application = self.directory()
        names = [file.name.removesuffix(f"-{VERSION}.crate") for file in FOLDER.glob("*.crate")]
        for name in names:
            run("tar", "-xf", FOLDER / f"{name}-{VERSION}.crate", "-C", application)
            self.assertIn("Apache License", (application / f"{name}-{VERSION}/LICENSE").read_text())
        patches = "\n".join(f'{name} = {{ path = "{name}-{VERSION}" }}' for name in names)
        check_program(application, application / f"highwater-client-{VERSION}/README.md", f'version = "{VERSION}"', patches)

    def test_the_program_of_the_readme_compiles_with_a_git_url(self) -> None:
        check_program(self.directory(), ROOT / "client/README.md", f'git = "{ROOT.as_uri()}"')
