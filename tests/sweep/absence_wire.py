"""Each of Kafka's requests: its layout if it changes something, or else why the sweep of absences leaves it out.

In a layout, b, h, i, q, d and ? are those of `struct`, s is a string, y bytes, u a UUID, E an error code and M its message.
[...] is an array of structures, and <...> one of single values. The layout of an answer may leave out its end.
"""

import socket
import struct
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import wire
from wire import Answer, Partition, Refused, Rejected


class Api(NamedTuple):
    version: int
    request: str
    answer: str
    is_flexible: bool = False


CHANGING = {
    "Produce": Api(3, "shi[s[iy]]", "[s[iEqq]]"),
    "Metadata": Api(10, "[us]???", "i[isis]si[Esu?[hiii<i><i><i>]i]", True),
    "OffsetCommit": Api(2, "sisq[s[iqs]]", "[s[iE]]"),
    "FindCoordinator": Api(1, "sb", "iEMisi"),
    "JoinGroup": Api(0, "siss[sy]", "Eisss"),
    "Heartbeat": Api(0, "sis", "E"),
    "LeaveGroup": Api(0, "ss", "E"),
    "SyncGroup": Api(0, "sis[sy]", "E"),
    "CreateTopics": Api(4, "[sih[i<i>][ss]]i?", "i[sEM]"),
    "DeleteTopics": Api(1, "<s>i", "i[sE]"),
    "DeleteRecords": Api(0, "[s[iq]]i", "i[s[iqE]]"),
    "InitProducerId": Api(0, "si", "iEqh"),
    "AddPartitionsToTxn": Api(0, "sqh[s<i>]", "i[s[iE]]"),
    "AddOffsetsToTxn": Api(0, "sqhs", "iE"),
    "EndTxn": Api(0, "sqh?", "iE"),
    "TxnOffsetCommit": Api(0, "ssqh[s[iqs]]", "i[s[iE]]"),
    "CreateAcls": Api(0, "[bsssbb]", "i[EM]"),
    "DeleteAcls": Api(0, "[bsssbb]", "i[EM[EMbsssbb]]"),
    "AlterConfigs": Api(0, "[bs[ss]]?", "i[EMbs]"),
    "CreatePartitions": Api(0, "[si[<i>]]i?", "i[sEM]"),
    "DeleteGroups": Api(0, "<s>", "i[sE]"),
    "ElectLeaders": Api(1, "b[s<i>]i", "iE[s[iEM]]"),
    "IncrementalAlterConfigs": Api(0, "[bs[sbs]]?", "i[EMbs]"),
    "AlterPartitionReassignments": Api(0, "i[s[i<i>]]", "iEM[s[iEM]]", True),
    "OffsetDelete": Api(0, "s[s<i>]", "Ei[s[iE]]"),
    "AlterClientQuotas": Api(0, "[[ss][sd?]]?", "i[EM[ss]]"),
    "AlterUserScramCredentials": Api(0, "[sb][sbiyy]", "i[sEM]", True),
    "ConsumerGroupHeartbeat": Api(0, "ssissi<s>s[u<i>]", "iEMsi", True),
    "ShareGroupHeartbeat": Api(1, "ssis<s>", "iEMsi", True),
    "ShareFetch": Api(1, "ssiiiiii[u[i[qq<b>]]][u<i>]", "iEMi[u[iEMEMiiby[qqh]]]", True),
    "ShareAcknowledge": Api(1, "ssi[u[i[qq<b>]]]", "iEM[u[iEMiib]]", True),
    "AlterShareGroupOffsets": Api(0, "s[s[iq]]", "iEM[su[iEM]]", True),
    "DeleteShareGroupOffsets": Api(0, "s[s]", "iEM[suEM]", True),
}
NOT_SWEPT = {
    "they only read": """
        ApiVersions ConsumerGroupDescribe DescribeAcls DescribeClientQuotas DescribeCluster DescribeConfigs DescribeGroups DescribeLogDirs
        DescribeProducers DescribeQuorum DescribeShareGroupOffsets DescribeTopicPartitions DescribeTransactions
        DescribeUserScramCredentials Fetch ListConfigResources ListGroups ListOffsets ListPartitionReassignments ListTransactions
        OffsetFetch OffsetForLeaderEpoch ShareGroupDescribe""",
    "they change only their connection": "SaslAuthenticate SaslHandshake",
    "a broker has one directory, so it moves nothing": "AlterReplicaLogDirs",
}
LAYOUTS = CHANGING | {"DescribeConfigs": Api(0, "[bs<s>]", "i[EMbs[ss???]]")}
SERVED = (Path(__file__).parents[1] / "kafka/api_versions.txt").read_text().splitlines()
KEYS = {line.split()[1]: int(line.split()[0]) for line in SERVED if line[:1].isdigit()}
# The codes for which Kafka's Java client has a RetriableException.
RETRIED = (2, 3, 5, 6, 7, 9, 13, 14, 15, 16, 19, 20, 41, 51, 56, 70, 71, 72, 74, 75, 78, 80, 83, 88, 89, 100, 103, 106, 122, 123, 133)
ELECTION_NOT_NEEDED = 84
TOPIC, BROKER, GROUP = 2, 4, 32


def fields(layout: str) -> Iterator[str]:
    start = depth = 0
    for end, letter in enumerate(layout, 1):
        depth += (letter in "[<") - (letter in "]>")
        if depth == 0:
            yield layout[start:end]
            start = end


def encode(layout: str, values: Sequence[Any], is_flexible: bool) -> bytes:
    def one(field: str, value: Any) -> bytes:
        if field[0] not in "sy[<":
            return struct.pack("16s" if field == "u" else f">{field}", value)
        count = -1 if value is None else len(value)
        if is_flexible and count >= 127:
            raise ValueError(f"a length of {count} needs more than one byte")
        head = bytes([count + 1]) if is_flexible else struct.pack(">h" if field == "s" else ">i", count)
        if not value:
            return head
        if field in "sy":
            return head + bytes(value.encode("ascii") if field == "s" else value)
        return head + b"".join(one(field[1:-1], item) if field[0] == "<" else encode(field[1:-1], item, is_flexible) for item in value)

    return b"".join(one(*pair) for pair in zip(fields(layout), values, strict=True)) + bytes(is_flexible)


def decode(layout: str, answer: Answer, is_flexible: bool) -> list[Any]:
    """Raises `Refused` if clients retry all the errors in the answer, and `Rejected` for others."""
    seen: dict[str, list[Any]] = {"E": [], "M": []}

    def varint() -> int:
        (byte,) = answer.take(1)
        return byte if byte < 128 else byte - 128 + (varint() << 7)

    def structure(inner: str) -> list[Any]:
        values = [noted(field) for field in fields(inner)]
        for _ in range(varint() if is_flexible else 0):
            varint()
            answer.take(varint())
        return values

    def one(field: str) -> Any:
        if field[0] not in "sMy[<":
            return answer.take(16) if field == "u" else answer.number(struct.calcsize(field.replace("E", "h")))
        count = varint() - 1 if is_flexible else answer.number(2 if field in "sM" else 4)
        if field in "sMy":
            return answer.take(count) if field == "y" else answer.take(count).decode()
        return [(one if field[0] == "<" else structure)(field[1:-1]) for _ in range(count)]

    def noted(field: str) -> Any:
        if (value := one(field)) and field in seen:
            seen[field].append(value)
        return value

    structure("")  # The end of the header.
    values = [noted(field) for field in fields(layout)]
    if codes := set(seen["E"]) - {ELECTION_NOT_NEEDED}:
        raise (Refused if codes.issubset(RETRIED) else Rejected)(f"the error codes {sorted(codes)} {''.join(seen['M'][:1])}")
    return values


class Kafka(wire.Client):
    """Repeats a request only after the errors that real clients retry."""

    def __init__(self, ports: list[int], seconds: float) -> None:
        super().__init__(ports, seconds)
        self.succeeded: set[str] = set()

    def once(self, port: int, name: str, *values: object, kept: socket.socket | None = None) -> list[Any]:
        api = LAYOUTS[name]
        body = bytes(api.is_flexible) + encode(api.request, values, api.is_flexible)
        try:
            answer = decode(api.answer, wire.call(port, (KEYS[name], api.version), body, kept), api.is_flexible)
        except Refused as error:
            raise type(error)(f"{name}: {error}") from error
        self.succeeded.add(name)
        return answer

    def send(self, name: str, *values: object, to: Callable[[], int] | None = None) -> list[Any]:
        return wire.persist(lambda: self.once((to or self.any_port)(), name, *values), self.seconds)

    def coordinator(self, name: str, kind: int = wire.GROUP) -> Callable[[], int]:
        return lambda: int(self.once(self.any_port(), "FindCoordinator", name, kind)[-1])

    def leader(self, topic: str) -> Callable[[], int]:
        def find() -> int:
            if port := wire.leaders(self.any_port()).get(Partition(topic, 0)):
                return port
            raise Refused(f"{topic}/0 has no leader")

        return find

    def to_group(self, name: str, group: str, *values: object) -> list[Any]:
        return self.send(name, group, *values, to=self.coordinator(group))

    def settings(self, kind: int, names: list[str], to: Callable[[], int] | None = None) -> dict[str, dict[str, str]]:
        _, found = self.send("DescribeConfigs", [(kind, name, None) for name in names], to=to)
        return {name: {key: value for key, value, *_ in entries} for *_, name, entries in found}
