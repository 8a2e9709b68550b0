"""Any request of Kafka's protocol, written and read by the message specs in Kafka's own jar.

`ask(address, "Metadata", 12, Topics=[{"Name": "a"}])` gives the answer with its fields as
attributes. Fields that are left out take their defaults. A tagged field is sent if it is given, and
is an attribute if it was received.
"""

import json
import re
import struct
import zipfile
from functools import cache
from pathlib import Path
from types import SimpleNamespace

from system.support import lib, locked, raw

NUMBERS = {
    "bool": ">?",
    "int8": ">b",
    "int16": ">h",
    "uint16": ">H",
    "int32": ">i",
    "int64": ">q",
    "float64": ">d",
}
BYTES = ("string", "bytes", "records")


def ask(address, api, version, timeout=30, **fields):
    """One request on a connection of its own."""
    connection = raw.Connection(address, timeout)
    try:
        return exchange(connection, api, version, **fields)
    finally:
        connection.close()


class Connections:
    """One connection to each address, for one thread. A paused broker keeps its connections open,
    so a request gives up soon."""

    def __init__(self, timeout=4, user=locked.USER):
        self.timeout, self.user = timeout, user
        self.open = {}

    def ask(self, address, api, version, **fields):
        connection = self.open.pop(address, None)
        connection = connection or raw.Connection(address, self.timeout, self.user)
        answer = exchange(connection, api, version, **fields)
        self.open[address] = connection
        return answer


def exchange(connection, api, version, **fields):
    send(connection, api, version, **fields)
    return receive(connection, api, version)


def send(connection, api, version, **fields):
    request = Codec(f"{api}Request", version)
    body = request.write_struct(request.spec["fields"], fields)
    connection.send(request.spec["apiKey"], version, body, request.is_flexible)


def receive(connection, api, version):
    response = Codec(f"{api}Response", version)
    # The header of this one answer is never flexible.
    connection.is_flexible = response.is_flexible and api != "ApiVersions"
    return response.read_struct(response.spec["fields"], connection.receive())


@cache
def jar():
    folder = Path(lib.run([lib.KAFKA, "jars"]).stdout.decode().strip())
    return zipfile.ZipFile(next(folder.glob("kafka-clients-*.jar")))


@cache
def spec(name):
    text = jar().read(f"common/message/{name}.json").decode()
    return json.loads(re.sub(r"(?m)^\s*//.*$", "", text))


@cache
def within(versions, version):
    if versions == "none":
        return False
    low, _, high = versions.replace("+", "-32767").partition("-")
    return int(low) <= version <= int(high or low)


def default(field):
    kind, given = field["type"], str(field.get("default", ""))
    if given == "null":
        return None
    if kind == "bool":
        return given.lower() == "true"
    if kind in NUMBERS:
        return int(given or "0", 0)
    return {"string": given, "uuid": bytes(16)}.get(kind, b"" if kind in BYTES else [])


class Codec:
    """One version of one message."""

    def __init__(self, name, version):
        self.spec = spec(name)
        self.version = version
        self.is_flexible = within(self.spec["flexibleVersions"], version)
        self.common = {it["name"]: it["fields"] for it in self.spec.get("commonStructs", [])}

    def present(self, fields):
        return [
            field
            for field in fields
            if within(field["versions"], self.version)
            and not within(field.get("taggedVersions", "none"), self.version)
        ]

    def tagged(self, fields):
        known = (it for it in fields if within(it.get("taggedVersions", "none"), self.version))
        return {int(it["tag"]): it for it in known}

    def write_struct(self, fields, values):
        unknown = set(values) - {field["name"] for field in fields}
        assert not unknown, f"{self.spec['name']} has no {unknown}"
        parts = [
            self.write(field, field["type"], values.get(field["name"], default(field)))
            for field in self.present(fields)
        ]
        return b"".join(parts) + (self.write_tags(fields, values) if self.is_flexible else b"")

    def write_tags(self, fields, values):
        parts = []
        for tag, field in sorted(self.tagged(fields).items()):
            if field["name"] in values:
                data = self.write(field, field["type"], values[field["name"]])
                parts.append(raw.varint(tag) + raw.varint(len(data)) + data)
        return raw.varint(len(parts)) + b"".join(parts)

    def write(self, field, kind, value):
        if kind in NUMBERS:
            return struct.pack(NUMBERS[kind], value)
        if kind == "uuid":
            return value
        if kind in BYTES:
            data = value.encode() if isinstance(value, str) else value
            return self.write_length(kind, data) + (data or b"")
        if kind.startswith("[]"):
            items = (self.write(field, kind[2:], item) for item in value or [])
            return self.write_length(kind, value) + b"".join(items)
        if value is None:
            return raw.i8(-1)
        marker = raw.i8(1) if self.is_nullable_struct(field) else b""
        return marker + self.write_struct(field.get("fields") or self.common[kind], value)

    def write_length(self, kind, value):
        length = -1 if value is None else len(value)
        if self.is_flexible:
            return raw.varint(length + 1)
        return raw.i16(length) if kind == "string" else raw.i32(length)

    def is_nullable_struct(self, field):
        is_array = field["type"].startswith("[]")
        return not is_array and within(field.get("nullableVersions", "none"), self.version)

    def read_struct(self, fields, answer):
        values = {it["name"]: self.read(it, it["type"], answer) for it in self.present(fields)}
        for _ in range(answer.varint() if self.is_flexible else 0):
            field, data = self.tagged(fields).get(answer.varint()), answer.bytes(answer.varint())
            if field:
                values[field["name"]] = self.read(field, field["type"], raw.Answer(data))
        return SimpleNamespace(**values)

    def read(self, field, kind, answer):
        if kind in NUMBERS:
            return answer.take(NUMBERS[kind])
        if kind == "uuid":
            return answer.bytes(16)
        if kind in BYTES:
            data = answer.bytes(self.read_length(kind, answer))
            return data.decode() if kind == "string" and data is not None else data
        if kind.startswith("[]"):
            length = self.read_length(kind, answer)
            items = [self.read(field, kind[2:], answer) for _ in range(length)]
            return items if length >= 0 else None
        if self.is_nullable_struct(field) and answer.take(">b") < 0:
            return None
        return self.read_struct(field.get("fields") or self.common[kind], answer)

    def read_length(self, kind, answer):
        if self.is_flexible:
            return answer.varint() - 1
        return answer.i16() if kind == "string" else answer.i32()
