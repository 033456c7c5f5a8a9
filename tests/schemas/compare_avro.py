"""Compares Highwater's Avro with fastavro. `tests/external/kafka_clients/avro_validator.rs` compares it with Java's."""

import copy
import io
import json
import struct
from collections import Counter
from datetime import date, time
from decimal import Decimal
from random import Random
from typing import Any

import fastavro  # type: ignore[import-not-found]
from avro_generator import (
    NAMED,
    Schemas,
    Values,
    definitions,
    fields_in,
    kind_of,
    name_of,
    slipped,
)
from harness import RefusedError, Schema, run

RECORDS = 6
CHANGES = 3


def ours(schema: Any) -> Schema:
    return Schema("AVRO", json.dumps(schema))


def served(schema: Any) -> Any:
    try:
        return json.loads(ours(schema).served())
    except RefusedError:
        return None


def is_taken_by_fastavro(schema: Any) -> bool:
    try:
        fastavro.parse_schema(schema)
    except (fastavro.schema.SchemaParseException, fastavro.schema.UnknownType):
        return False
    return True


def write(schema: Any, value: Any) -> bytes:
    out = io.BytesIO()
    fastavro.schemaless_writer(out, schema, value)
    return out.getvalue()


def read(record: bytes, writer: Any, reader: Any = None) -> Any:
    return fastavro.schemaless_reader(io.BytesIO(record), writer, reader)


def shows_scalar(shown: Any, kind: str, value: Any) -> bool:
    if isinstance(value, date | time):
        return bool(type(value).fromisoformat(shown) == value)
    if isinstance(value, float):
        layout = "<f" if kind == "float" else "<d"
        return struct.pack(layout, float(shown)) == struct.pack(layout, value)
    if isinstance(value, Decimal):
        value = f"{value:f}"
    elif isinstance(value, bytes):
        value = value.decode("latin-1")
    return type(shown) is type(value) and bool(shown == value)


class Line:
    """Compares a decoded line with the value that fastavro has written."""

    def __init__(self, schema: Any, *, has_iso_times: bool) -> None:
        self.named = definitions(schema)
        self.has_iso_times = has_iso_times

    def shows(self, shown: Any, schema: Any, value: Any) -> bool:
        schema = self.named.get(kind_of(schema), schema)
        kind = kind_of(schema)
        if kind == "union":
            name, inner = value
            branch = next(one for one in schema if name_of(one) == name)
            is_named = isinstance(shown, dict) and list(shown) == [name] and self.shows(shown[name], branch, inner)
            return is_named or self.shows(shown, branch, inner)
        if kind == "array":
            is_alike = isinstance(shown, list) and len(shown) == len(value)
            return is_alike and all(self.shows(one, schema["items"], item) for one, item in zip(shown, value, strict=True))
        if kind in ("record", "map"):
            types = dict.fromkeys(value, schema["values"]) if kind == "map" else {one["name"]: one["type"] for one in schema["fields"]}
            is_alike = isinstance(shown, dict) and list(shown) == list(value)
            return is_alike and all(self.shows(shown[key], types[key], value[key]) for key in value)
        if self.has_iso_times:
            # fastavro's reader turns counts into dates and times.
            value = read(write(schema, value), schema)
        return not isinstance(shown, dict | list) and shows_scalar(shown, kind, value)


def check_records(random: Random, schema: Any, counts: Counter[str]) -> None:
    """Decoding gives fastavro's value, and encoding that gives fastavro's bytes."""
    own = ours(schema)
    for _ in range(RECORDS):
        value = Values(random, schema).of(schema)
        record = write(schema, value)
        own.validate(record)
        has_iso_times = bool(random.getrandbits(1))
        line = own.decode(record, has_iso_times=has_iso_times)
        assert Line(schema, has_iso_times=has_iso_times).shows(json.loads(line), schema, value), (own.text, value, line)
        assert own.encode(line) == record, (own.text, value, line)
        counts["records"] += 1
        counts["records with named branches"] += ".T" in line


def check_slip(random: Random, schema: Any, counts: Counter[str]) -> None:
    """We take what fastavro takes, and fastavro takes what we serve."""
    given = slipped(random, schema)
    text = served(given)
    if text is None:
        assert not is_taken_by_fastavro(given), json.dumps(given)
        counts["refused"] += 1
    else:
        assert is_taken_by_fastavro(text), json.dumps(given)
        assert served(text) == text, json.dumps(given)
        counts["respelled"] += text != given
        check_reading(random, text, schema, counts)


def check_reading(random: Random, reader: Any, writer: Any, counts: Counter[str]) -> None:
    """fastavro reads across every change that we call compatible."""
    if ours(reader).reasons_not_to_read(ours(writer)):
        counts["incompatible"] += 1
        return
    # The specification lets a string read bytes, which works only for UTF-8.
    values = Values(random, writer, has_text_bytes=True)
    for _ in range(RECORDS):
        record = write(writer, values.of(writer))
        try:
            read(record, writer, reader)
        except Exception as error:
            raise AssertionError(f"{json.dumps(reader)} cannot read {record!r} of {json.dumps(writer)}") from error
    counts["compatible"] += 1


def check_identity(random: Random, schema: Any, other: Any, counts: Counter[str]) -> None:
    """Records mean the same under schemas that share an id."""
    if ours(schema).normal_form() == ours(other).normal_form():
        canonical = fastavro.schema.to_parsing_canonical_form
        assert canonical(schema) == canonical(other), (schema, other)
        record = write(schema, Values(random, schema).of(schema))
        assert repr(read(record, schema)) == repr(read(record, other)), (schema, other)
        counts["shared ids"] += schema != other


def check_references(schema: Any, counts: Counter[str]) -> None:
    """Moving a type into a reference, and writing it out again, gives the same schema."""
    root = copy.deepcopy(schema)
    for field in fields_in(root):
        moved = field["type"]
        if kind_of(moved) in NAMED and is_taken_by_fastavro(moved):
            field["type"] = moved["name"]
            resolved = json.loads(Schema("AVRO", json.dumps(root), [(moved["name"], json.dumps(moved))]).resolved())
            assert is_taken_by_fastavro(resolved), resolved
            assert ours(resolved).normal_form() == ours(schema).normal_form(), (schema, resolved)
            counts["resolved"] += 1
            return


def check(random: Random, counts: Counter[str]) -> None:
    schemas = Schemas(random)
    schema = schemas.record(0)
    assert json.loads(ours(schema).served()) == schema, json.dumps(schema)
    check_records(random, schema, counts)
    check_slip(random, schema, counts)
    check_references(schema, counts)
    for _ in range(CHANGES):
        # Unlike fastavro, Java and we refuse a union with twins and a default with a wrong member.
        other = served(schemas.changed(schema))
        if other is not None:
            assert is_taken_by_fastavro(other), json.dumps(other)
            check_identity(random, schema, other, counts)
            check_reading(random, other, schema, counts)
            check_reading(random, schema, other, counts)


if __name__ == "__main__":
    run(check, 300, ["records with named branches", "refused", "respelled", "compatible", "incompatible", "shared ids", "resolved"])
