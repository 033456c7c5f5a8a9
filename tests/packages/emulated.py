"""The packages for aarch64, under QEMU. `.ci/arm` runs these tests, and those of the other files that work there too."""

import os

from release import BINARY, PACKAGE, PLATFORM, Case, run, wait_until


class Emulated(Case):
    def test_the_demo_passes_with_three_nodes(self) -> None:
        unpacked = self.directory()
        run("tar", "-xf", f"{BINARY}.tar.gz", "-C", unpacked, "--strip-components=1")
        verdict = run("./highwater", "demo", "--nodes=3", cwd=unpacked, env={}, timeout=600)
        print(verdict)
        self.assertIn("PASSED", verdict)

    def test_the_debian_package_is_installed_serves_and_is_purged(self) -> None:
        """Without systemd, because the unit would filter QEMU's system calls, and not the broker's."""
        host = self.start("--network=none", f"--platform=linux/{PLATFORM}", f"--volume={PACKAGE}:/highwater.deb:ro",
                          os.environ["ARM_BASE_IMAGE"], "sleep", "infinity")
        # The image has the files of adduser, but dpkg does not know that.
        self.assertIn("systemctl enable --now highwater", host.run("dpkg", "--force-depends", "--install", "/highwater.deb"))
        run("docker", "exec", "--detach", host.name, "sh", "-c",
            "exec chroot --userspec=highwater:highwater / highwater broker --config /etc/highwater/highwater.toml >/proc/1/fd/1 2>&1")
        wait_until("the broker is ready", lambda: host.attempt("highwater", "health").returncode == 0)
        host.run("highwater", "topic", "create", "orders")
        host.run("highwater", "produce", "orders", input="first\n")
        self.assertEqual(host.run("highwater", "consume", "orders", "-e"), "first\n")
        self.assertIn("/var/lib/highwater was kept", host.run("dpkg", "--purge", "highwater"))
