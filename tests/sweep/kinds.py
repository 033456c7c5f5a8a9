"""The kinds of files in a data directory (docs/internals/DISK-FORMATS.md#the-data-directory). A file of any other kind fails the sweep."""

import re
from pathlib import Path

LOG_DIRECTORY = r"[0-9a-f-]{32,36}-\d+"
SEGMENT = r"\d{20}(-\d+)?"
IN_DATA = {
    **{name: name for name in ("lock", "data-dir", "identity", "clean-shutdown", "broker-epoch", "known-logs", "scrub")},
    **{name: name for name in ("journal", "checkpoints")},
    "reserve": r"(data-dir|broker-epoch|known-logs)\.tmp",
    "raft": "raft",
    **{name: f"raft/{name}" for name in ("vote", "purged", "committed")},
    "snapshot": r"raft/\d{20}-\d{10}\.snapshot",
    "log-directory": LOG_DIRECTORY,
}
IN_LOG = {
    **{name: re.escape(name) for name in ("partition.toml", "leader-epochs", "checkpoint", "cleaned")},
    **{name: rf"{SEGMENT}\.{name}" for name in ("log", "index", "timeindex", "seal", "aborted", "time", "producers")},
}
DAMAGED_KINDS = {**IN_DATA, **{name: f"{LOG_DIRECTORY}/{pattern}" for name, pattern in IN_LOG.items()}}

# These are not damaged, for the reason that stands before each.
SPARED = (
    # A start removes them without reading them.
    r".*\.tmp",
    rf"{LOG_DIRECTORY}/prepared-\d+\.next",
    r"[^/]*\.deleted(/.*)?",
    # They are kept for an operator, and no broker reads them.
    r"([^/]*\.damaged|before-rejoin)-\d+(/.*)?",
    # They exist only while a broker recovers, and the sweep stops brokers that have recovered.
    "last-close",
    "former-addresses",
    "raft/(unproven|unproven-cut|floor)",
    # They exist only after a fault or a truncation, so damage to them would be a second fault.
    "dir-died",
    rf"{LOG_DIRECTORY}/(poisoned|damaged|incomplete|suspect|restart|journal-fence)",
)


def kind_of(path: Path, data: Path) -> str | None:
    name = str(path.relative_to(data))
    return next((kind for kind, pattern in DAMAGED_KINDS.items() if re.fullmatch(pattern, name)), None)


def entries(data: Path) -> list[Path]:
    return sorted(data.rglob("*"))


def unknown_files(data: Path) -> list[str]:
    names = [str(path.relative_to(data)) for path in entries(data) if kind_of(path, data) is None]
    return [name for name in names if not any(re.fullmatch(pattern, name) for pattern in SPARED)]
