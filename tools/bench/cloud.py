"""Runs a benchmark on imitated cloud volumes, over an imitated link. Needs root, /dev/fuse, /dev/net/tun and loop devices.

    sudo python3 tools/bench/cloud.py highwater bench beside
    sudo python3 tools/bench/cloud.py --file-system xfs --operations 500 --mib 60 --latency-ms 4 highwater bench suite

The command gets `--data-dir` with a directory on one volume. Further volumes are mounted inside it as disk-1, disk-2 and so on, and
a benchmark gives these to its brokers. The volumes are in memory. The command reaches no network but its own loopback addresses.
"""

import argparse
import ctypes
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

import cloud_link
from cloud_volume import Limits, Volume

# A new volume reads as zeros, so ext4 need not write its tables in the background.
MKFS = {"ext4": ["mkfs.ext4", "-q", "-E", "nodiscard,assume_storage_prezeroed=1"], "xfs": ["mkfs.xfs", "-q", "-K"]}
CLONE_NEWNS, CLONE_NEWNET, PR_SET_PDEATHSIG = 0x0002_0000, 0x4000_0000, 1
LIBC = ctypes.CDLL(None, use_errno=True)


def call(function: str, *arguments: object) -> None:
    if getattr(LIBC, function)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), function)


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


class Cloud:
    """Namespaces of this process, with what it mounts and starts in them. `stack` takes all that away again."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.outside = os.open("/proc/self/ns/mnt", os.O_RDONLY)
        self.servers: list[int] = []
        call("unshare", CLONE_NEWNS | CLONE_NEWNET)
        run("mount", "--make-rprivate", "/")
        run("ip", "link", "set", "lo", "up")
        self.root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="highwater-cloud-")))
        self.mounted: list[Path] = []

    def serve(self, device: int, work: Callable[[], None]) -> None:
        """Hands a device over to a new process, which runs `work`."""
        if server := os.fork():
            os.close(device)
            self.servers.append(server)
            self.stack.callback(self.end, server)
            return
        try:
            call("prctl", PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
            # Ctrl-C must not reach it, because the file systems need it until they are unmounted.
            os.setsid()
            # The last process of a namespace unmounts its file systems, and this one would then wait for itself.
            call("setns", self.outside, CLONE_NEWNS)
            # A real device is punctual however busy the cores are. With autogroups, a session's priority counts first.
            os.nice(-15)
            with suppress(OSError):
                Path("/proc/self/autogroup").write_text("-15")
            Path("/proc/self/timerslack_ns").write_text("1000")
            work()
        except OSError:
            traceback.print_exc()
        finally:
            os._exit(1)

    @staticmethod
    def end(server: int) -> None:
        os.kill(server, signal.SIGKILL)
        os.waitpid(server, 0)

    def add_link(self, round_trip_s: float) -> None:
        device = cloud_link.divert()
        self.serve(device, lambda: cloud_link.delay(device, round_trip_s / 2))

    def add_volume(self, place: Path, size: int, limits: Limits, file_system: str) -> None:
        file = self.root / f"volume-{len(self.mounted)}"
        file.touch()
        device = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
        options = f"fd={device},rootmode=100000,user_id=0,group_id=0"
        call("mount", b"volume", bytes(file), b"fuse", ctypes.c_ulong(0), options.encode())
        self.stack.callback(run, "umount", "--lazy", "--no-canonicalize", file)
        self.serve(device, lambda: Volume(device, size, limits).serve())
        loop = run("losetup", "--find", "--show", "--direct-io=on", file)
        try:
            run(*MKFS[file_system], loop)
            place.mkdir()
            run("mount", "-o", "noatime", loop, place)
        finally:
            # A device that is in use is detached with its last user, also if this process is killed.
            run("losetup", "--detach", loop)
        self.stack.callback(run, "umount", "--lazy", place)
        self.mounted.append(place)

    def wait_for(self, command: "subprocess.Popen[bytes]") -> int:
        """A file system keeps using new blocks, so the volumes forget deleted files when memory gets short."""
        while True:
            with suppress(subprocess.TimeoutExpired):
                return command.wait(timeout=1)
            if any(os.waitid(os.P_PID, server, os.WEXITED | os.WNOHANG | os.WNOWAIT) for server in self.servers):
                raise OSError("the process of a volume or of the link has ended; perhaps memory is short")
            memory = {line.split(":")[0]: int(line.split()[1]) for line in Path("/proc/meminfo").read_text().splitlines()}
            if memory["MemAvailable"] < memory["MemTotal"] / 5:
                for place in self.mounted:
                    run("fstrim", place)


def number_within(least: float, most: float) -> Callable[[str], float]:
    def number(text: str) -> float:
        if not least <= float(text) <= most:
            raise argparse.ArgumentTypeError(f"must be between {least:g} and {most:g}")
        return float(text)

    return number


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--file-system", choices=MKFS, default="ext4", help="(default: ext4)")
    for flag, least, most, default, meaning in [
        ("--operations", 10, 1e6, 3000, "operations a second of each volume"),
        ("--mib", 1, 1e4, 125, "MiB a second of each volume, reads and writes together"),
        ("--latency-ms", 0, 1000, 1, "the time of each operation"),
        ("--gib", 1, 1024, 16, "the size of each volume"),
        ("--round-trip-ms", 0, 1000, 1, "the round trip of each connection"),
    ]:
        parser.add_argument(flag, type=number_within(least, most), default=default, metavar="N", help=f"{meaning} (default: {default})")
    parser.add_argument("--disks", type=int, choices=range(10), default=3, metavar="N", help="volumes for brokers, up to 9 (default: 3)")
    parser.add_argument("command", nargs=argparse.REMAINDER, help="the benchmark, to which --data-dir is added")
    args = parser.parse_args()
    if not args.command:
        parser.error("give a command, such as: highwater bench beside")
    if os.geteuid() != 0:
        parser.error("volumes and links need root")
    for program in args.command[0], MKFS[args.file_system][0], "ip", "losetup", "fstrim":
        if not shutil.which(program):
            parser.error(f"the program {program} is missing")
    return args


def main() -> int:
    args = parse_arguments()
    limits = Limits(args.operations, args.mib * (1 << 20), args.latency_ms / 1000)
    with ExitStack() as stack:
        cloud = Cloud(stack)
        if args.round_trip_ms > 0:
            cloud.add_link(args.round_trip_ms / 1000)
        data_dir = cloud.root / "data"
        for place in data_dir, *(data_dir / f"disk-{number + 1}" for number in range(args.disks)):
            cloud.add_volume(place, int(args.gib * 1024) << 20, limits, args.file_system)
        command = stack.enter_context(subprocess.Popen([*args.command, "--data-dir", data_dir]))
        stack.callback(command.terminate)
        # The command ends its brokers first. Ctrl-C reaches it from the terminal.
        signal.signal(signal.SIGINT, lambda *_: None)
        signal.signal(signal.SIGTERM, lambda *_: command.terminate())
        status = cloud.wait_for(command)
        return status if status >= 0 else 128 - status


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"cloud.py: {error}")
