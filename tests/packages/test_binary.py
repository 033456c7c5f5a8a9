"""The static binary, the tarball and the checksums."""

import shutil
import subprocess
import time

from release import BINARY, FOLDER, Case, attempt, run


class Binary(Case):
    def empty_root(self):
        """A file system with nothing but the binary and the random devices, and the command that runs it there, in a new network."""
        root = self.directory()
        shutil.copy(BINARY, root / "highwater")
        (root / "dev").mkdir()
        run("mknod", root / "dev/random", "c", 1, 8)
        run("mknod", root / "dev/urandom", "c", 1, 9)
        network = subprocess.Popen(["unshare", "--net", "sh", "-c", "ip link set lo up && echo && exec cat"],
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.enterContext(network)
        self.assertEqual(network.stdout.readline(), b"\n")
        return root, ["nsenter", f"--net=/proc/{network.pid}/ns/net", "chroot", root, "/highwater"]

    def start_broker(self, highwater):
        broker = self.enterContext(subprocess.Popen([*highwater, "broker", "--set=log.level=error"], stdout=subprocess.PIPE))
        self.addCleanup(broker.kill)
        self.assertIn(b" ready: ", broker.stdout.readline())

    def test_from_nothing_to_the_first_record(self):
        began = time.monotonic()
        _, highwater = self.empty_root()
        self.start_broker(highwater)
        run(*highwater, "topic", "create", "orders")
        run(*highwater, "produce", "orders", input="first\n")
        self.assertEqual(run(*highwater, "consume", "orders", "-e"), "first\n")
        print(f"from nothing to the first record: {time.monotonic() - began:.2f} s (goal: 10 s)")

    def test_names_are_resolved_without_the_libraries_of_the_host(self):
        # test_kubernetes.py covers DNS.
        root, highwater = self.empty_root()
        self.start_broker(highwater)
        (root / "etc").mkdir()
        (root / "etc/hosts").write_text("127.0.0.1 broker.example\n")
        # It stands for the module of a system with another glibc, which crashes a static program that loads it.
        (root / "etc/nsswitch.conf").write_text("hosts: foreign files dns\n")
        (root / "lib").mkdir()
        run("cc", "-shared", "-nostdlib", "-o", root / "lib/libnss_foreign.so.2", "-xc", "-",
            input="__attribute__((constructor)) static void crash(void) { __builtin_trap(); }")
        run(*highwater, "topic", "list", "-b", "broker.example:7171")
        unknown = attempt(*highwater, "topic", "list", "-b", "other.example:7171")
        self.assertEqual(unknown.returncode, 1, unknown)

    def test_the_demo_runs_outside_the_checkout(self):
        unpacked = self.directory()
        run("tar", "-xf", f"{BINARY}.tar.gz", "-C", unpacked, "--strip-components=1")
        self.assertIn("PASSED", run("./highwater", "demo", "--duration=3s", cwd=unpacked, env={}))

    def test_every_file_has_a_checksum(self):
        checked = run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=FOLDER)
        names = {line.removesuffix(": OK") for line in checked.splitlines()}
        self.assertEqual(names | {"SHA256SUMS"}, {file.name for file in FOLDER.iterdir()})

    def test_the_tarball_has_the_binary_and_the_licences(self):
        unpacked = self.directory()
        run("tar", "-xf", f"{BINARY}.tar.gz", "-C", unpacked, "--strip-components=1")
        run("cmp", unpacked / "highwater", BINARY)
        self.assertIn("Apache License", (unpacked / "LICENSE").read_text())
        notices = (unpacked / "THIRD-PARTY.txt").read_text()
        # A crate, the C libraries in two crates, and glibc.
        for words in ["Tokio Contributors", "Meta Platforms", "BoringSSL", "GNU LESSER GENERAL PUBLIC LICENSE"]:
            self.assertTrue(words in notices, words)
