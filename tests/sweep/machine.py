"""A machine for three brokers: its own loopback network, its own boot id, and three disks with ext4 that can lose power.

The disks are images in memory, so that a real disk that stalls delays nothing. All mounts end with the process that made them.
"""

import ctypes
import fcntl
import os
import shutil
import signal
import struct
import subprocess
import uuid
from pathlib import Path

BROKERS = (1, 2, 3)
DISK_BYTES = 256 << 20
CLONE_NEWNS, CLONE_NEWNET, PR_SET_PDEATHSIG = 0x20000, 0x40000000, 1
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
LIBC = ctypes.CDLL(None, use_errno=True)


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


def die_with_parent() -> None:
    LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def empty(directory: Path) -> None:
    """The directory itself stays, since a broker recognizes a kill only in the same one."""
    directory.mkdir(parents=True, exist_ok=True)
    for entry in directory.iterdir():
        remove(entry)


def copy_into(source: Path, target: Path) -> None:
    empty(target)
    run("cp", "--archive", f"{source}/.", target)


def isolate(root: Path) -> None:
    """Gives this process a loopback network and mounts of its own, and a file system in memory at `root`."""
    if LIBC.unshare(CLONE_NEWNS | CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "the sweep cannot make namespaces; it needs root")
    run("mount", "--make-rprivate", "/")
    run("ip", "link", "set", "lo", "up")
    run("mount", "--types", "tmpfs", "tmpfs", root)


class Machine:
    def __init__(self, root: Path) -> None:
        """Moves this process into the machine. Other machines use the same empty directory `root`, and the same ports."""
        isolate(root)
        self.root = root
        for broker in BROKERS:
            self.disk(broker).mkdir()
            with self.image(broker).open("wb") as image:
                image.truncate(DISK_BYTES)
            run("mkfs.ext4", "-q", "-b", "4096", self.image(broker))
            self.mount(broker)

    def image(self, broker: int) -> Path:
        return self.root / f"disk{broker}.img"

    def disk(self, broker: int) -> Path:
        return self.root / f"disk{broker}"

    def data(self, broker: int) -> Path:
        return self.disk(broker) / "data"

    def mount(self, broker: int) -> None:
        run("mount", "--options", "loop,noinit_itable", self.image(broker), self.disk(broker))

    def save(self, copy: Path) -> None:
        for broker in BROKERS:
            copy_into(self.data(broker), copy / str(broker))

    def restore(self, copy: Path) -> None:
        for broker in BROKERS:
            copy_into(copy / str(broker), self.data(broker))

    def flush(self) -> None:
        run("sync", "--file-system", *map(self.disk, BROKERS))

    def cut_power(self) -> None:
        """Shuts the file systems down. What they have not written yet is lost."""
        for broker in BROKERS:
            if not self.disk(broker).is_mount():
                raise OSError(f"{self.disk(broker)} is not one of the sweep's own disks")
            directory = os.open(self.disk(broker), os.O_RDONLY)
            try:
                fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
            finally:
                os.close(directory)

    def boot(self) -> None:
        for broker in BROKERS:
            run("umount", self.disk(broker))
            self.mount(broker)
        boot_id = self.root / str(uuid.uuid4())
        boot_id.write_text(f"{boot_id.name}\n")
        run("mount", "--bind", boot_id, "/proc/sys/kernel/random/boot_id")
