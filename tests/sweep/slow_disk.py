"""A disk that can crawl or hang: ext4 on a loop device, whose file a process of its own serves through FUSE.

As on a real one, writes still reach the page cache, and only what waits for the device is held up.
"""

import ctypes
import errno
import math
import multiprocessing
import os
import struct
import time
from pathlib import Path

from machine import CLONE_NEWNS, LIBC, die_with_parent, run

# The image is sparse. Its size leaves the free space that a broker demands by default.
IMAGE_BYTES = 8 << 30
WRITE_BYTES_MAX = 1 << 20
# The operations of FUSE.
ATTRIBUTES, OPEN, READ, WRITE, SYNC, INIT = 3, 14, 15, 16, 20, 26
WITHOUT_ANSWER, WITHOUT_EFFECT = (2, 36, 42), (18, SYNC, 25, 38)
BIG_WRITES, MAX_PAGES, DIRECT_IO = 1 << 5, 1 << 22, 1
FORKS = multiprocessing.get_context("fork")


class SlowDisk:
    def __init__(self, directory: Path) -> None:
        """Create all disks before the first is mounted, and before any thread starts."""
        self.directory, self.file = directory, directory.with_suffix(".device")
        self.flush_seconds = FORKS.RawValue(ctypes.c_double, 0)
        image = directory.with_suffix(".img")
        with image.open("wb") as empty:
            empty.truncate(IMAGE_BYTES)
        run("mkfs.ext4", "-q", "-b", "4096", "-N", "4096", "-J", "size=16", image)
        self.file.touch()
        device = os.open("/dev/fuse", os.O_RDWR)
        try:
            options = f"fd={device},rootmode=100600,user_id=0,group_id=0,allow_other"
            if LIBC.mount(b"disk", bytes(self.file), b"fuse", 0, options.encode()) != 0:
                raise OSError(ctypes.get_errno(), "a disk cannot be served through FUSE")
            self.server = FORKS.Process(target=self.serve, args=(image, device))
            self.server.start()
        finally:
            os.close(device)

    def mount(self) -> None:
        self.directory.mkdir()
        run("mount", "--types", "ext4", "--options", "loop,noinit_itable", self.file, self.directory)

    def delay(self, seconds: float) -> None:
        """Sets the duration of each flush. While it is infinite, reads and writes get no answer either."""
        self.flush_seconds.value = seconds

    def remove(self) -> None:
        """No process may use the disk any more."""
        self.delay(0)
        try:
            if self.directory.is_mount():
                run("umount", self.directory)
        finally:
            self.server.kill()
            self.server.join()

    def serve(self, path: Path, device: int) -> None:
        die_with_parent()
        # The last process of a namespace unmounts its file systems. If that were this one, it would wait for itself.
        LIBC.unshare(CLONE_NEWNS)
        image = os.open(path, os.O_RDWR)
        while True:
            try:
                request = os.read(device, WRITE_BYTES_MAX + 4096)
                operation, number = struct.unpack_from("<IQ", request, 4)
                if operation not in WITHOUT_ANSWER:
                    self.hold_up(operation)
                    body = answer(image, operation, request)
                    error = errno.ENOSYS if body is None else 0
                    os.write(device, struct.pack("<IiQ", 16 + len(body or b""), -error, number) + (body or b""))
            except FileNotFoundError:
                # The request was interrupted.
                continue
            except OSError:
                return

    def hold_up(self, operation: int) -> None:
        while operation in (READ, WRITE, SYNC) and math.isinf(self.flush_seconds.value):
            time.sleep(0.05)
        if operation == SYNC and math.isfinite(seconds := self.flush_seconds.value):
            time.sleep(seconds)


def answer(image: int, operation: int, request: bytes) -> bytes | None:
    """Returns None for an operation that is not supported. The layouts are those of linux/fuse.h, version 7.31."""
    if operation in (READ, WRITE):
        at, length = struct.unpack_from("<QI", request, 48)
        return os.pread(image, length, at) if operation == READ else struct.pack("<II", os.pwrite(image, request[80:], at), 0)
    if operation == INIT:
        return struct.pack("<IIIIHHIIHH32x", 7, 31, 0, BIG_WRITES | MAX_PAGES, 16, 12, WRITE_BYTES_MAX, 1, 256, 0)
    if operation == ATTRIBUTES:
        return struct.pack("<QII6Q10I", 3600, 0, 0, 1, IMAGE_BYTES, IMAGE_BYTES // 512, 0, 0, 0, 0, 0, 0, 0o100600, 1, 0, 0, 0, 4096, 0)
    if operation == OPEN:
        return struct.pack("<QII", 0, DIRECT_IO, 0)
    return b"" if operation in WITHOUT_EFFECT else None
