"""Delays every TCP packet of the loopback addresses, in the network namespace of `cloud.py`. It needs no netem, which many kernels lack.

A rule of routing sends the packets that processes send to a tun device. They come back from it unchanged, and are then delivered.
"""

import fcntl
import os
import select
import struct
import subprocess
import time
from collections import deque
from pathlib import Path

DEVICE = "distance"
MTU = 65_000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000

ROUTING = f"""
link set {DEVICE} mtu {MTU} txqueuelen 5000 up
route add 127.0.0.0/8 dev {DEVICE} src 127.0.0.1 table 100
rule add priority 20 lookup local
rule add priority 10 iif lo ipproto tcp lookup 100
rule delete priority 0
"""


def divert() -> int:
    """Returns the device. Until `delay` serves it, no packet arrives."""
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("=16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
    for name in "all", DEVICE:
        for setting, value in ("route_localnet", "1"), ("accept_local", "1"), ("rp_filter", "0"):
            Path("/proc/sys/net/ipv4/conf", name, setting).write_text(value)
    subprocess.run(["ip", "-batch", "-"], input=ROUTING, text=True, check=True)
    return device


def delay(device: int, seconds: float) -> None:
    """Never returns."""
    waiting: deque[tuple[float, bytes]] = deque()
    while True:
        while waiting and waiting[0][0] <= time.monotonic():
            os.write(device, waiting.popleft()[1])
        try:
            packet = os.read(device, MTU)
        except BlockingIOError:
            select.select([device], [], [], max(0, waiting[0][0] - time.monotonic()) if waiting else None)
        else:
            waiting.append((time.monotonic() + seconds, packet))
