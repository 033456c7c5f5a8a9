"""Kafka's record batches. Reading verifies no checksum, as librdkafka does by default, so a changed record is seen as it is."""

import struct
from collections.abc import Iterator
from dataclasses import dataclass

HEADER = struct.Struct(">qiibIhiqqqhii")
# The base offset and the length, which the length does not count.
PREFIX_BYTES = 12
# The last byte of the leader epoch, which the checksum does not cover.
EPOCH_END = 15
TRANSACTIONAL, CONTROL = 0x10, 0x20

CRC_TABLE = list(range(256))
for _ in range(8):
    CRC_TABLE = [(entry >> 1) ^ (0x82F63B78 * (entry & 1)) for entry in CRC_TABLE]


@dataclass(frozen=True)
class Record:
    key: bytes
    value: bytes
    timestamp: int


@dataclass(frozen=True)
class Batch:
    last_offset: int
    attributes: int
    producer: int
    records: dict[int, Record]


class Malformed(Exception):
    """The bytes are no record batches."""


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 255] ^ (crc >> 8)
    return crc ^ 0xFFFFFFFF


def varint(number: int) -> bytes:
    number, out = (number << 1) ^ (number >> 63), b""
    while number > 127:
        number, out = number >> 7, out + bytes([number & 127 | 128])
    return out + bytes([number])


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Returns the number and the position after it."""
    number = shift = 0
    while True:
        byte, at = data[at], at + 1
        number, shift = number | (byte & 127) << shift, shift + 7
        if byte < 128:
            return (number >> 1) ^ -(number & 1), at


def encode(records: list[Record], producer: int = -1, epoch: int = -1, sequence: int = -1, attributes: int = 0) -> bytes:
    first, last = records[0].timestamp, records[-1].timestamp
    checked = struct.pack(">hiqqqhii", attributes, len(records) - 1, first, last, producer, epoch, sequence, len(records))
    for index, record in enumerate(records):
        body = b"\0" + varint(record.timestamp - first) + varint(index)
        body += varint(len(record.key)) + record.key + varint(len(record.value)) + record.value + b"\0"
        checked += varint(len(body)) + body
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def spans(data: bytes) -> Iterator[tuple[int, int]]:
    """Yields the start and the end of each batch, up to the first one that is not whole."""
    start = 0
    while start + HEADER.size <= len(data):
        end = start + PREFIX_BYTES + HEADER.unpack_from(data, start)[1]
        if not start + HEADER.size <= end <= len(data):
            return
        yield start, end
        start = end


def decode(data: bytes) -> list[Batch]:
    try:
        found = [decode_one(data[start:end]) for start, end in spans(data)]
    except IndexError as error:
        raise Malformed("a record passes the end of its batch") from error
    if data and not found:
        raise Malformed("the answer does not begin with a batch")
    return found


def decode_one(data: bytes) -> Batch:
    base, _, _, _, _, attributes, last_delta, first_time, _, producer, _, _, count = HEADER.unpack_from(data)
    records, at = {}, HEADER.size
    for _ in range(count):
        length, at = read_varint(data, at)
        if length <= 0:
            raise Malformed(f"a record in the batch at offset {base} has the length {length}")
        body, at = data[at : at + length], at + length
        time_delta, inside = read_varint(body, 1)
        offset_delta, inside = read_varint(body, inside)
        fields = []
        for _ in ("key", "value"):
            size, inside = read_varint(body, inside)
            fields.append(body[inside : inside + max(size, 0)])
            inside += max(size, 0)
        records[base + offset_delta] = Record(fields[0], fields[1], first_time + time_delta)
    return Batch(base + last_delta, attributes, producer, records)
