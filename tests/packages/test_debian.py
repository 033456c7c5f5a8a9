"""The Debian package, under a real systemd in a container."""

import os
import time

from release import PACKAGE, Case, attempt, wait_until

# systemd gets the container's own subtree of the control groups, and so never sees a process of the host.
BOOT = ("grep -qx 0::/ /proc/self/cgroup && umount -R /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup"
        " && exec /lib/systemd/systemd --unit=basic.target")


class Debian(Case):
    def test_lintian_finds_nothing(self):
        """It also renders every manual page with `man --warnings`."""
        done = attempt("lintian", "--allow-root", "--fail-on=error,warning", PACKAGE, timeout=900)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_install_run_upgrade_close_and_purge(self):
        host = self.start("--network=none", "--cgroupns=private", "--cap-add=SYS_ADMIN", "--security-opt=apparmor=unconfined",
                          "--tmpfs=/run", "--tmpfs=/tmp", "--env=container=docker", f"--volume={PACKAGE}:/highwater.deb:ro",
                          os.environ["SYSTEMD_IMAGE"], "sh", "-c", BOOT)
        wait_until("systemd has started",
                   lambda: host.attempt("systemctl", "is-system-running").stdout in ["running\n", "degraded\n"])

        def sh(script):
            return host.run("sh", "-ec", f"({script}) || {{ journalctl -n 40 -u highwater; exit 1; }}")

        def unit(name):
            return sh(f"systemctl show --value --property={name} highwater").strip()

        self.assertIn("systemctl enable --now highwater", sh("dpkg -i /highwater.deb"))
        self.assertEqual((unit("ActiveState"), unit("UnitFileState")), ("inactive", "disabled"))
        self.assertEqual(sh("systemd-analyze verify --man=no highwater.service 2>&1"), "")
        print(sh("systemd-analyze security --threshold=20 highwater.service").splitlines()[-1])

        # A system call that the unit forbids must fail this test, even if the broker would cope with the error.
        sh("mkdir /etc/systemd/system/highwater.service.d && cd /etc/systemd/system/highwater.service.d"
           " && printf '[Service]\\nSystemCallErrorNumber=kill\\nRestart=no\\n' >strict.conf && systemctl daemon-reload")
        sh("systemctl enable --now highwater")
        self.assertEqual(unit("StatusText"), "Broker 1 serves on 127.0.0.1:7171")
        sh("highwater topic create orders -c segment.bytes=2MiB && seq 500000 | highwater produce orders")
        pid = unit("MainPID")
        self.assertEqual(sh(f"stat -c %U /proc/{pid} && grep ^Seccomp: /proc/{pid}/status"), "highwater\nSeccomp:\t2\n")
        sh("systemctl reload highwater")
        wait_until("the broker has the signal", lambda: "SIGHUP" in sh("journalctl -u highwater"))

        sh("echo 'num.partitions = 3' >>/etc/highwater/highwater.toml")
        self.assertIn("keeps its old version", sh("dpkg -i /highwater.deb"))
        self.assertEqual(unit("MainPID"), pid)
        sh("grep -q num.partitions /etc/highwater/highwater.toml")

        sh("echo OPTIONS=--secure >/etc/default/highwater && systemctl restart highwater")
        self.assertEqual(host.attempt("highwater", "topic", "list").returncode, 4)
        admin = "--client-config /var/lib/highwater/security/user-admin/client.toml"
        self.assertEqual(sh(f"highwater consume orders -e {admin} | wc -l"), "500000\n")

        sh("rm -r /etc/systemd/system/highwater.service.d && systemctl daemon-reload")
        sh(f"kill -KILL {unit('MainPID')}")
        wait_until("systemd has restarted the broker", lambda: (unit("NRestarts"), unit("SubState")) == ("1", "running"))
        self.check_repeated_failures(sh, unit)

        sh("dpkg --remove highwater && test -e /etc/highwater/highwater.toml")
        self.assertEqual(unit("MainPID"), "0")
        self.assertEqual(sh("journalctl -o cat -u highwater | grep -c ': stopped$'"), "2\n")
        self.assertIn("/var/lib/highwater was kept", sh("dpkg --purge highwater"))
        sh("test ! -e /etc/highwater && test -z \"$(find /etc/systemd -name 'highwater*')\"")
        sh("dpkg -i /highwater.deb && systemctl start highwater")
        self.assertEqual(sh(f"highwater consume orders -e {admin} | wc -l"), "500000\n")

    def check_repeated_failures(self, sh, unit):
        """After one crash. A start limit of two, as a default of the machine, shows sooner that the unit has none."""
        def seconds_after_the_failure():
            start, end = (int(unit(f"{name}TimestampMonotonic")) for name in ["ActiveExit", "InactiveEnter"])
            return (end - start) / 1e6

        self.assertLess(seconds_after_the_failure(), 5, "the first failure has no pause")
        sh("echo DefaultStartLimitBurst=2 >>/etc/systemd/system.conf"
           " && echo DefaultStartLimitIntervalSec=1h >>/etc/systemd/system.conf && systemctl daemon-reload")
        sh("echo HIGHWATER_NUM_PARTITIONS=many >>/etc/default/highwater")
        began = time.monotonic()
        sh(f"kill -KILL {unit('MainPID')}")
        wait_until("the broker refuses the setting", lambda: "many" in sh("journalctl -u highwater"))
        sh("sed -i /many/d /etc/default/highwater")
        wait_until("the broker runs again", lambda: unit("SubState") == "running")
        self.assertGreaterEqual(time.monotonic() - began, 5, "further failures have a pause")
