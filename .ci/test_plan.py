"""The choice of steps, in a small repository."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

STEPS = """
core = ["tests"]
budget = 10
[slow]
disk = { minutes = 6, watches = ["storage"] }
wire = { minutes = 6, watches = ["protocol"] }
"""


class Plan(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        subprocess.run(["git", "init", "--quiet"], cwd=self.root, check=True)
        (self.root / ".ci").mkdir()
        (self.root / ".ci/steps.toml").write_text(STEPS)
        (self.root / ".ci/results.txt").touch()
        self.change("storage.rs", "protocol.rs")
        self.finish("wire", "passed")
        self.finish("disk", "passed")

    def change(self, *names: str) -> None:
        for name in names:
            with (self.root / name).open("a") as file:
                file.write("more")

    def plan(self, *words: str) -> list[str]:
        command = [sys.executable, str(Path(__file__).resolve().with_name("plan.py")), *words]
        return subprocess.check_output(command, cwd=self.root, text=True, stderr=subprocess.PIPE).split()

    def finish(self, step: str, outcome: str) -> None:
        self.plan("record", step, outcome, *self.plan("digests", step))

    def test_a_slow_step_is_due_from_a_change_of_its_files_until_it_passes(self) -> None:
        self.change("README.md")
        self.assertEqual(self.plan("gate"), ["tests"])
        for name in ("storage.rs", "README.md"):
            self.change(name)
            self.assertEqual(self.plan("gate"), ["tests", "disk"])
        self.finish("disk", "passed")
        self.assertEqual(self.plan("gate"), ["tests"])

    def test_the_step_with_the_oldest_pass_gets_the_budget_and_the_other_stays_due(self) -> None:
        for expected in ("wire", "disk", "wire"):
            self.change("storage.rs", "protocol.rs")
            self.assertEqual(self.plan("gate"), ["tests", expected])
            subprocess.run(["git", "add", "."], cwd=self.root, check=True)
            tree = subprocess.check_output(["git", "write-tree"], cwd=self.root, text=True).strip()
            self.plan("accept", tree)
            self.assertRaises(subprocess.CalledProcessError, self.plan, "accept", tree)
            self.assertEqual(set(self.plan("due")), {"disk", "wire"} - {expected})

    def test_failed_steps_run_again_without_a_change_and_beyond_the_budget(self) -> None:
        self.finish("disk", "failed")
        self.plan("reject", "wire")
        self.assertEqual(self.plan("gate"), ["tests", "disk", "wire"])

    def test_a_pass_does_not_cover_a_change_that_was_made_during_the_step(self) -> None:
        digests = self.plan("digests", "disk")
        self.change("storage.rs")
        self.plan("record", "disk", "passed", *digests)
        self.assertEqual(self.plan("due"), ["disk"])

    def test_a_whole_run_resumes_only_on_the_same_tree(self) -> None:
        self.assertEqual(self.plan("unproven", "tests", "disk"), ["tests"])
        self.change("README.md")
        self.assertEqual(self.plan("unproven", "tests", "disk"), ["tests", "disk"])

    def test_a_watched_path_that_no_longer_exists_is_an_error(self) -> None:
        (self.root / "storage.rs").unlink()
        with self.assertRaises(subprocess.CalledProcessError) as raised:
            self.plan("gate")
        self.assertIn("watches storage", raised.exception.stderr)
