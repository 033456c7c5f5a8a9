"""Compares Highwater's Protobuf with protoc and Python's protobuf on generated schemas, changes and records."""

import base64
import json
import struct
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from google.protobuf import (  # type: ignore[import-untyped]
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
)
from google.protobuf.message import DecodeError  # type: ignore[import-untyped]
from harness import RefusedError, Schema, run
from protobuf_generator import DOUBTFUL, File, changed, fill, random_members

Indexes = dict[str, list[int]]
PLACEHOLDER = "_placeholder"


def protoc(text: str) -> Any:
    """The descriptors of the imports, and then that of the text. Debian's protoc is too old to take similar field names."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "default").write_text(text, encoding="utf-8")
        command = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--include_imports", "-oout", "default"]
        subprocess.run(command, cwd=folder, check=True, capture_output=True)
        return descriptor_pb2.FileDescriptorSet.FromString(Path(folder, "out").read_bytes()).file


class Compiled:
    """A file as protoc and Python understand it."""

    def __init__(self, text: str) -> None:
        # protoc lets no text set `map_entry`, which Confluent's clients do. Another flag stands in for it.
        text = text.replace("option map_entry = true;", "option deprecated = true;")
        *self.imports, self.file = protoc(text)
        declared = list(walk(self.file.message_type, counts_entries=False))
        own = [(name, indexes) for name, indexes, message in declared if not message.options.deprecated]
        self.indexes_in_text = {name: indexes for name, indexes in own if not name.endswith(PLACEHOLDER)}
        for _, _, message in declared:
            if message.options.deprecated:
                message.options.Clear()
                message.options.map_entry = True
        for message in self.file.message_type:
            fold(message)
        self.pool = self.link(self.file)

    def link(self, file: Any) -> Any:
        pool = descriptor_pool.DescriptorPool()
        for one in [*self.imports, file]:
            pool.Add(one)
        return pool

    def new(self, name: str, record: bytes = b"") -> Any:
        return message_factory.GetMessageClass(self.pool.FindMessageTypeByName(name)).FromString(record)

    def record(self, random: Random, name: str) -> bytes:
        message = self.new(name)
        fill(random, message)
        return canonical(message)

    def shown(self, message: Any) -> Any:
        options = {"always_print_fields_with_no_presence": True, "preserving_proto_field_name": True}
        return json_format.MessageToDict(message, descriptor_pool=self.pool, **options)


def walk(messages: Any, *, counts_entries: bool, scope: str = "shop") -> Iterator[tuple[str, list[int], Any]]:
    """Each message that is no entry of a map, with its name and its indexes."""
    for index, message in enumerate(one for one in messages if counts_entries or not one.options.map_entry):
        if not message.options.map_entry:
            own = f"{scope}.{message.name}"
            yield own, [index], message
            for name, indexes, nested in walk(message.nested_type, counts_entries=counts_entries, scope=own):
                yield name, [index, *indexes], nested


def fold(message: Any) -> None:
    """Puts the entries of maps in the places of their placeholders, which protoc's descriptor has before them."""
    nested = message.nested_type
    for at in reversed(range(len(nested))):
        fold(nested[at])
        if placeholder := next((one for one in nested if one.name == nested[at].name + PLACEHOLDER), None):
            placeholder.CopyFrom(nested[at])
            del nested[at]


def indexes_in_descriptor(file: Any) -> Indexes:
    return {name: indexes for name, indexes, _ in walk(file.message_type, counts_entries=True)}


def canonical(message: Any) -> bytes:
    return bytes(message.SerializePartialToString(deterministic=True))


def is_taken(action: Callable[[], object]) -> bool:
    try:
        action()
    except (RefusedError, DecodeError, subprocess.CalledProcessError):
        return False
    return True


def is_same(ours: Any, theirs: Any) -> bool:
    if isinstance(ours, dict) and isinstance(theirs, dict):
        return ours.keys() == theirs.keys() and all(is_same(ours[key], theirs[key]) for key in ours)
    if isinstance(ours, list) and isinstance(theirs, list):
        return len(ours) == len(theirs) and all(map(is_same, ours, theirs))
    if isinstance(ours, float) and isinstance(theirs, float) and ours != theirs:
        # A float of 32 bits can have two shortest spellings. The round trip checks doubles exactly.
        return struct.pack("f", ours) == struct.pack("f", theirs)
    return bool(ours == theirs) and isinstance(ours, bool) == isinstance(theirs, bool)


def check_acceptance(text: str, counts: Counter[str]) -> None:
    expected = is_taken(partial(protoc, text))
    assert is_taken(Schema("PROTOBUF", text).served) == expected, f"protoc takes it: {expected}\n{text}"
    assert Schema("PROTOBUF", text, is_stored=True).served() == text
    counts["taken" if expected else "refused"] += 1


def check_served(schema: Schema, reference: Compiled, indexes: Indexes) -> None:
    """Consumers of the text and of the descriptor must both find the messages that the producer meant."""
    text = schema.served()
    served = reference if text == schema.text else Compiled(text)
    assert served.file == reference.file, text
    assert served.indexes_in_text == indexes, text
    file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(schema.serialized()))
    reference.link(file)
    assert indexes_in_descriptor(file) == indexes, text
    assert Schema("PROTOBUF", text, is_stored=True).normal_form() == schema.normal_form(), text


def check_record(random: Random, schema: Schema, reference: Compiled, name: str, indexes: list[int]) -> None:
    frame = b"\0" if indexes == [0] else bytes(2 * number for number in [len(indexes), *indexes])
    # Records that follow each other are merged.
    record = b"".join(reference.record(random, name) for _ in range(random.choice([1, 1, 2, 3])))
    message = reference.new(name, record)
    line, expected = schema.decode(frame + record, is_indexed=True), reference.shown(message)
    assert is_same(json.loads(line), expected), f"{line}\n{expected}\n{schema.text}"
    schema.validate(frame + record, is_indexed=True)
    for given in [line, json_format.MessageToJson(message, descriptor_pool=reference.pool, sort_keys=True)]:
        encoded = schema.encode(given, message=name, is_indexed=True)
        assert encoded.startswith(frame), f"{name}\n{schema.text}"
        assert canonical(reference.new(name, encoded[len(frame) :])) == canonical(message), f"{given}\n{schema.text}"
    at = random.randint(0, len(record))
    damaged = record[:at] + random.choice([b"", b"\xff" + record[at + 1 :]])
    if is_taken(partial(schema.validate, damaged, message=name)):
        assert reference.new(name, damaged).IsInitialized(), f"{damaged!r}\n{schema.text}"


def check_change(random: Random, versions: list[tuple[Schema, Compiled]], counts: Counter[str]) -> None:
    for (reader, reading), (writer, writing) in [versions, versions[::-1]]:
        context = f"{reader.text}\n{writer.text}"
        if reader.reasons_not_to_read(writer):
            counts["incompatible"] += 1
            continue
        counts["compatible"] += 1
        shares_id = reader.normal_form() == writer.normal_form()
        assert not shares_id or reading.indexes_in_text == writing.indexes_in_text, context
        for _ in range(4):
            record = writing.record(random, "shop.Top")
            message = reading.new("shop.Top", record)
            assert message.IsInitialized(), context
            assert is_same(json.loads(reader.decode(record)), reading.shown(message)), f"{record!r}\n{context}"
            assert not shares_id or reading.shown(message) == writing.shown(writing.new("shop.Top", record)), context


def check(random: Random, counts: Counter[str]) -> None:
    syntax = random.choice([2, 3])
    file = File(syntax, random_members(random, syntax))
    check_acceptance(f"{file.text()}\n{random.choice(DOUBTFUL)}", counts)

    reference = Compiled(file.text())
    as_text = Schema("PROTOBUF", file.text())
    as_descriptor = Schema("PROTOBUF", base64.b64encode(reference.file.SerializeToString()).decode())
    in_text, in_descriptor = reference.indexes_in_text, indexes_in_descriptor(reference.file)
    assert (as_text.normal_form() == as_descriptor.normal_form()) == (in_text == in_descriptor), file.text()
    counts["one id" if in_text == in_descriptor else "two ids"] += 1
    for schema, indexes in [(as_text, in_text), (as_descriptor, in_descriptor)]:
        check_served(schema, reference, indexes)
        stored = Schema("PROTOBUF", schema.served(), is_stored=True)
        for name in ["shop.Top", *random.choices(list(indexes), k=2)]:
            check_record(random, stored, reference, name, indexes[name])
            counts["records"] += 1

    text = changed(random, file).text()
    check_change(random, [(as_text, reference), (Schema("PROTOBUF", text), Compiled(text))], counts)


if __name__ == "__main__":
    run(check, 30, ["taken", "refused", "one id", "two ids", "records", "compatible", "incompatible"])
