"""Finds the file of a case in the data directory of a stopped broker, and damages it."""

import uuid
from dataclasses import dataclass
from pathlib import Path

import batches
import kinds
from cases import QUORUM, Case, Place, Target, Way
from machine import copy_into, empty, remove, run
from states import State

PAGE = 4096
OF_A_SEGMENT = ("index", "timeindex", "seal", "aborted")
# A healthy broker may be without these, or have files of other names in their place.
MAY_STAY_MISSING = ("log", "time", "producers", "journal", "checkpoints", "clean-shutdown", "snapshot", "purged", "scrub")


class NotDamaged(Exception):
    """The case would test nothing."""


@dataclass(frozen=True)
class Wound:
    path: Path
    # The bytes that must not stay. A file that is missing, or is a valid older version, has none.
    content: bytes | None = None
    must_return: bool = False
    # The inode of the segment that the file belongs to. A replica that is rebuilt has other segments.
    segment: int | None = None

    def is_open(self) -> bool:
        try:
            if self.segment is not None and self.path.with_suffix(".log").stat().st_ino != self.segment:
                return False
            if self.content is not None:
                return self.path.read_bytes() == self.content
            return self.must_return and not self.path.exists()
        except FileNotFoundError:
            return False


def log_directory(target: Target, data: Path, state: State) -> Path:
    assert target.log is not None
    is_quorum = target.log == QUORUM
    topic = uuid.UUID(bytes=QUORUM.topic.encode().ljust(16, b"\0")) if is_quorum else uuid.UUID(state.ledger.topic_ids[target.log.topic])
    return next(path for path in data.iterdir() if path.name.replace("-", "") == f"{topic.hex}{target.log.number}")


def files_of(target: Target, data: Path, state: State) -> list[Path]:
    """Returns the files of the target's kind and log, oldest first."""
    if target.kind == "data-directory":
        return [data]
    paths = [path for path in kinds.entries(data) if kinds.kind_of(path, data) == target.kind]
    if target.log is None:
        return paths
    log = log_directory(target, data, state)
    return [path for path in paths if log in (path, path.parent)]


def find(target: Target, data: Path, state: State) -> Path:
    paths = files_of(target, data, state)
    if target.place in (Place.ACTIVE, Place.SEALED):
        active = max(log_directory(target, data, state).glob("*.log")).stem
        paths = [path for path in paths if (path.stem == active) == (target.place is Place.ACTIVE)]
    if not paths:
        raise NotDamaged("there is no such file")
    return paths[0 if target.place is Place.OLDEST else -1]


def changed(content: bytes, kind: str, way: Way) -> bytes:
    # Zeros at the end are space that was allocated ahead.
    used = len(content.rstrip(b"\0"))
    spans = list(batches.spans(content)) if kind == "log" else []
    if not (spans if kind == "log" else used):
        raise NotDamaged("the file is empty")
    data = bytearray(content)
    if way is Way.CUT:
        return content[: used // 2]
    if way in (Way.ZEROS, Way.ZEROS_EARLY):
        last = spans[-1][0] if spans else (used - 1) // PAGE * PAGE
        start, end = (last, used) if way is Way.ZEROS else spans[0]
        data[start:end] = bytes(end - start)
    elif way is Way.FLIP_EPOCH:
        data[spans[-1][0] + batches.EPOCH_END] ^= 0x40
    elif spans:
        # The last byte of a batch counts the headers of its last record, and the one before it belongs to the value.
        data[spans[0 if way is Way.FLIP_EARLY else -1][1] - 2] ^= 1
    else:
        data[(used + (used - 1) // PAGE * PAGE) // 2] ^= 1
    return bytes(data)


def contents(path: Path) -> dict[Path, bytes]:
    return {one.relative_to(path): one.read_bytes() for one in [path, *path.rglob("*")] if one.is_file()}


def put_back(target: Target, path: Path, data: Path, state: State) -> None:
    """Replaces a file by its older version or, if its name is new, by the file that it has superseded."""
    copy = state.older[target.age]
    older = copy / path.relative_to(data)
    if not older.exists():
        older = find(target, copy, state)
    if contents(older) == contents(path):
        raise NotDamaged("the older version is the same")
    if path.is_dir():
        copy_into(older, path)
    else:
        path.unlink()
        run("cp", "--archive", older, path.with_name(older.name))


def inflict(case: Case, data: Path, state: State) -> Wound:
    path = find(case.target, data, state)
    if case.way is Way.OLDER:
        put_back(case.target, path, data, state)
    elif case.way is Way.MISSING:
        (empty if path == data else remove)(path)
        segment = path.with_suffix(".log").stat().st_ino if case.target.kind in OF_A_SEGMENT else None
        return Wound(path, must_return=case.target.kind not in MAY_STAY_MISSING, segment=segment)
    else:
        content = changed(path.read_bytes(), case.target.kind, case.way)
        with path.open("r+b") as file:
            file.write(content)
            file.truncate()
        return Wound(path, content)
    return Wound(path)
