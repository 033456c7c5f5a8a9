"""A cloud volume, as a FUSE file in memory on which `cloud.py` puts a loop device.

An operation waits for two allowances, of operations and of bytes, and then takes the latency. Operations overlap, and are answered in
their order. The volume has no volatile cache, so a flush is free. `include/uapi/linux/fuse.h` of Linux has the layouts.
"""

import errno
import mmap
import os
import select
import struct
import time
from collections import deque
from dataclasses import dataclass

# Larger requests are divided, and count as several operations.
OPERATION_BYTES = 256 << 10
# An idle volume saves up its allowances for this many seconds.
SAVED_SECONDS = 0.1

FORGET, GETATTR, SETATTR, OPEN, READ, WRITE, STATFS, INIT, INTERRUPT, FALLOCATE = 2, 3, 4, 14, 15, 16, 17, 26, 36, 43
BIG_WRITES, ASYNC_DIO, MAX_PAGES = 1 << 5, 1 << 15, 1 << 22
DIRECT_IO = 1
MAP_NORESERVE = 0x4000

REQUEST = struct.Struct("=4xIQ24x")
REPLY = struct.Struct("=IiQ")
TRANSFER = struct.Struct("=8xQI20x")
RANGE = struct.Struct("=8xQQ")


@dataclass(frozen=True)
class Limits:
    operations_per_s: float
    bytes_per_s: float
    latency_s: float


class Allowances:
    """Decides when each operation is complete."""

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        # The times up to which the two allowances are spent.
        self.operations_at = self.bytes_at = float("-inf")

    def completion(self, now: float, size: int) -> float:
        self.operations_at = max(self.operations_at, now - SAVED_SECONDS) + 1 / self.limits.operations_per_s
        self.bytes_at = max(self.bytes_at, now - SAVED_SECONDS) + size / self.limits.bytes_per_s
        return max(now, self.operations_at, self.bytes_at) + self.limits.latency_s


class Volume:
    def __init__(self, device: int, size: int, limits: Limits) -> None:
        self.device = device
        self.allowances = Allowances(limits)
        self.memory = mmap.mmap(-1, size, mmap.MAP_PRIVATE | MAP_NORESERVE)
        self.content = memoryview(self.memory)
        # The time, the request and the body of each answer that is not due yet.
        self.waiting: deque[tuple[float, int, bytes | memoryview]] = deque()

    def serve(self) -> None:
        """Returns when the file is unmounted."""
        request = memoryview(bytearray(OPERATION_BYTES + 4096))
        while True:
            while self.waiting and self.waiting[0][0] <= time.monotonic():
                self.reply(*self.waiting.popleft()[1:])
            try:
                os.readv(self.device, [request])
            except BlockingIOError:
                wait = max(0, self.waiting[0][0] - time.monotonic()) if self.waiting else None
                select.select([self.device], [], [], wait)
            except OSError as error:
                if error.errno == errno.ENODEV:
                    return
                raise
            else:
                operation, number = REQUEST.unpack_from(request)
                self.handle(operation, number, request[REQUEST.size :])

    def handle(self, operation: int, number: int, body: memoryview) -> None:
        if operation in (READ, WRITE):
            offset, size = TRANSFER.unpack_from(body)
            answer: bytes | memoryview = self.content[offset : offset + size]
            if operation == WRITE:
                self.content[offset : offset + size] = body[TRANSFER.size : TRANSFER.size + size]
                answer = struct.pack("=I4x", size)
            self.waiting.append((self.allowances.completion(time.monotonic(), size), number, answer))
        elif operation == FALLOCATE:
            self.discard(*RANGE.unpack_from(body))
            self.reply(number, b"")
        elif operation == INIT:
            flags, in_flight, pages = ASYNC_DIO | BIG_WRITES | MAX_PAGES, 1024, OPERATION_BYTES // mmap.PAGESIZE
            self.reply(number, struct.pack("=4I2H2IH34x", 7, 31, 0, flags, in_flight, in_flight, OPERATION_BYTES, 1, pages))
        elif operation in (GETATTR, SETATTR):
            valid_s, inode, mode, links = 1 << 30, 1, 0o100600, 1
            self.reply(number, struct.pack("=Q8xQQ44xII20x", valid_s, inode, len(self.content), mode, links))
        elif operation == STATFS:
            # Without the size of a block, the loop device offers no discard.
            self.reply(number, struct.pack("=40xI36x", mmap.PAGESIZE))
        elif operation == OPEN:
            self.reply(number, struct.pack("=8xI4x", DIRECT_IO))
        elif operation not in (FORGET, INTERRUPT):
            self.reply(number, b"", errno.ENOSYS)

    def discard(self, offset: int, size: int) -> None:
        """The loop device asks for zeros or for a hole. Both read as zeros, and whole pages give their memory back."""
        end = min(offset + size, len(self.content))
        first = min(offset + -offset % mmap.PAGESIZE, end)
        last = max(end - end % mmap.PAGESIZE, first)
        self.content[offset:first] = bytes(first - offset)
        self.content[last:end] = bytes(end - last)
        if first < last:
            self.memory.madvise(mmap.MADV_DONTNEED, first, last - first)

    def reply(self, number: int, body: bytes | memoryview, error: int = 0) -> None:
        os.writev(self.device, [REPLY.pack(REPLY.size + len(body), -error, number), body])
