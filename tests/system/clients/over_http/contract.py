"""The server against the OpenAPI file that it serves, in both directions.

Every answer has to have a documented status, type and schema, and every documented status and type
has to be seen. Every route, method and parameter of the server has to be in the file.
"""

import base64
import contextlib
import gzip
import http.client
import json
import re
import ssl
import urllib.parse
import zlib
from collections import namedtuple

import snappy
import zstandard
from jsonschema import Draft202012Validator

from system.support import lib, locked

SOURCES = lib.ROOT / "src" / "cli" / "rest"
FILE = json.loads((SOURCES / "openapi.json").read_text())
BODY_BYTES_MAX = 10_000
NDJSON, EVENTS = "application/x-ndjson", "text/event-stream"
V2_JSON = "application/vnd.kafka.json.v2+json"
STATELESS = {"offset": 0, "timeout": 1000, "max_bytes": 100_000}
ENCODERS = {
    "gzip": gzip.compress,
    "deflate": zlib.compress,
    "zstd": zstandard.compress,
    "snappy": snappy.compress,
}
# What has to come with a parameter, or with one value of it.
COMPANIONS = {
    "time_format": {"time_field": "time"},
    "separator": {"Content-Type": "text/csv"},
    "skip_lines": {"Content-Type": "text/csv"},
    "header_row": {"Content-Type": "text/csv"},
    "columns": {"Content-Type": "text/csv", "header_row": 1},
    "quoting": {"Content-Type": "text/csv"},
    "comments": {"Content-Type": "text/csv"},
    "follow": {"limit": 1},
    "timeout": {"Accept": V2_JSON, **STATELESS},
    "max_bytes": {"Accept": V2_JSON, **STATELESS},
    "format=csv": {"Content-Type": "text/csv"},
    "format=tsv": {"Content-Type": "text/tab-separated-values"},
    f"Accept={V2_JSON}": STATELESS,
    "Accept=application/vnd.kafka.binary.v2+json": STATELESS,
}
Answer = namedtuple("Answer", "status headers body")


def resolved(node):
    if "$ref" not in node:
        return node
    _, _, kind, name = node["$ref"].split("/")
    return FILE["components"][kind][name]


def faults(value, schema):
    validator = Draft202012Validator({**schema, "components": FILE["components"]})
    return [error.message for error in validator.iter_errors(value)]


def values_of(parameter):
    named = [it["value"] for it in parameter.get("examples", {}).values()]
    single = [parameter["example"]] if "example" in parameter else []
    return single + named + parameter["schema"].get("enum", [])


class Operation:
    def __init__(self, path, method):
        item = FILE["paths"][path]
        self.path, self.method, self.name = path, method.upper(), f"{method.upper()} {path}"
        listed = item.get("parameters", []) + item[method].get("parameters", [])
        self.parameters = list(map(resolved, listed))
        self.bodies = resolved(item[method].get("requestBody", {})).get("content", {})
        self.responses = {int(n): resolved(it) for n, it in item[method]["responses"].items()}

    def request(self, given):
        """Target, body and headers. Names with a capital are headers, those in braces are of the
        path, `body` is the body, and the rest is the query. Examples fill in what is required."""
        places = {
            f"{{{it['name']}}}": it["example"] for it in self.parameters if it["in"] == "path"
        }
        path = re.sub(r"{\w+}", lambda it: str((places | given)[it[0]]), self.path)
        headers = {name: value for name, value in given.items() if name[0].isupper()}
        query = {name: it for name, it in given.items() if name[0].islower() and name != "body"}
        body = given.get("body")
        if self.bodies:
            kind = headers.setdefault("Content-Type", next(iter(self.bodies)))
            body = self.bodies[kind]["example"] if body is None else body
            body = (body if isinstance(body, str) else json.dumps(body)).encode()
            body = ENCODERS.get(headers.get("Content-Encoding"), bytes)(body)
        elif self.path.endswith("/records"):
            headers.setdefault("Accept", NDJSON)
        return f"{path}?{urllib.parse.urlencode(query, doseq=True)}", body, headers


OPERATIONS = [
    Operation(path, method)
    for path, item in FILE["paths"].items()
    for method in item
    if method != "parameters"
]


def connect(server):
    if not server.certificate:
        return http.client.HTTPConnection(server.address, timeout=lib.DEADLINE_S)
    trust = ssl.create_default_context(cafile=server.certificate)
    return http.client.HTTPSConnection(server.address, timeout=lib.DEADLINE_S, context=trust)


def call(server, method, target, body=None, headers=None):
    with contextlib.closing(connect(server)) as connection:
        connection.request(method, target, body, headers or {})
        answer = connection.getresponse()
        return Answer(answer.status, answer.headers, answer.read())


def events_of(body):
    """The fields of each server-sent event."""
    blocks = body.decode().split("\n\n")[:-1]
    return [dict(line.split(": ", 1) for line in block.split("\n")) for block in blocks]


def body_faults(kind, media, body):
    if kind == NDJSON:
        items = body.splitlines()
    elif kind == EVENTS:
        items = [it["data"] for it in events_of(body) if "data" in it and "event" not in it]
    else:
        return faults(json.loads(body), media["schema"]) if kind.endswith("json") else []
    return [fault for it in items for fault in faults(json.loads(it), media["x-itemSchema"])]


class Contract:
    """Sends requests to `server`, and keeps count of the documented answers that have come."""

    def __init__(self, report):
        self.report, self.server = report, None
        # Only a fault of the server or its disk gives 500.
        self.unseen = {
            (operation.name, status, kind)
            for operation in OPERATIONS
            for status, response in operation.responses.items()
            for kind in response.get("content", [None])
            if status != 500
        }

    def expect(self, status, operation, given):
        answer = call(self.server, operation.method, *operation.request(given))
        what = f"{operation.name} with {lib.shorten(given)}"
        response = operation.responses.get(answer.status)
        is_right = answer.status == status and response is not None
        if not self.report.check(f"{what}: a documented {status}", is_right, lib.shorten(answer)):
            return answer
        content = response.get("content", {})
        kind = answer.headers.get_content_type() if content else None
        found = [f"no {name}" for name in response.get("headers", {}) if name not in answer.headers]
        if kind not in content:
            found += [f"a body of the type {kind}"] if answer.body else []
        elif operation.method != "HEAD":
            found += body_faults(kind, content[kind], answer.body)
        self.report.equal(f"{what}: differences from the file", found, [])
        self.unseen.discard((operation.name, status, kind))
        return answer

    def accept(self, operation, name, value):
        companions = COMPANIONS.get(f"{name}={value}") or COMPANIONS.get(name, {})
        self.expect(200, operation, companions | {name: value})


def try_examples(contract, operation):
    contract.expect(200, operation, {})
    for parameter in operation.parameters:
        name, values = parameter["name"], values_of(parameter)
        # An id has no example; `try_reads` takes one from a stream.
        contract.report.check(f"an example of {name}", values or "event" in name.lower())
        for value in values:
            contract.report.equal(f"{name}={value}", faults(value, parameter["schema"]), [])
            if parameter["in"] != "path":
                contract.accept(operation, name, value)
    for kind, media in operation.bodies.items():
        contract.report.equal(
            f"the example of {kind}", faults(media["example"], media["schema"]), []
        )
        contract.accept(operation, "Content-Type", kind)
    for kind in operation.responses[200].get("content", {}):
        if operation.method == "GET" and kind not in ("text/plain", "application/octet-stream"):
            contract.accept(operation, "Accept", kind)


def try_refusals(contract, operation):
    contract.expect(403, operation, {"Origin": "https://elsewhere.example"})
    contract.expect(403, operation, {"Host": "elsewhere.example"})
    if "{topic}" in operation.path:
        contract.expect(404, operation, {"{topic}": "absent"})
        contract.expect(400, operation, {"{topic}": "no%20name"})
    if "{partition}" in operation.path:
        contract.expect(404, operation, {"{partition}": 99})
    if operation.bodies:
        contract.expect(400, operation, {"body": "{"})
        contract.expect(200, operation, {"body": "{]", "dead_letter_topic": "rejected"})
        contract.expect(413, operation, {"body": " " * (BODY_BYTES_MAX + 1)})
        contract.expect(415, operation, {"Content-Type": "image/png", "body": "a"})
    if V2_JSON in operation.bodies:
        contract.expect(422, operation, {"Content-Type": V2_JSON, "body": {"records": []}})
        mixed = {"Content-Type": V2_JSON, "body": {"records": [{"value": 1}, 2]}}
        contract.expect(200, operation, mixed | {"skip_invalid": True})
    if 400 in operation.responses and operation.method != "HEAD":
        message = json.loads(contract.expect(400, operation, {"unknown": 1}).body)["message"]
        taken = set(message.partition("this route takes ")[2].split(", ")) - {"none"}
        documented = {it["name"] for it in operation.parameters if it["in"] == "query"}
        contract.report.equal(f"the parameters of {operation.name}", taken, documented)


def try_reads(contract, operation):
    """The topic `bytes` has a record that is not text."""
    events = events_of(contract.expect(200, operation, {"Accept": EVENTS}).body)
    contract.report.check("the stream has records", any("event" not in it for it in events))
    contract.expect(200, operation, {"{topic}": "bytes"})
    for name in ("Last-Event-ID", "last_event_id"):
        contract.expect(200, operation, {"Accept": EVENTS, name: events[0]["id"]})
        contract.expect(204, operation, {"Accept": EVENTS, name: events[-1]["id"]})
        contract.expect(
            410, operation, {"Accept": EVENTS, name: events[0]["id"], "{topic}": "bytes"}
        )
    if "{partition}" in operation.path:
        contract.expect(406, operation, {"Accept": "image/png"})
        contract.expect(408, operation, {"Accept": V2_JSON, "{topic}": "bytes", **STATELESS})


def try_open_port(contract):
    server = contract.server
    for topic in ("events", "bytes", "rejected"):
        server.create(topic)
    call(server, "POST", "/topics/events?format=ndjson&key=1&header=a:b", b'{"n":1}\n{"n":2}\n')
    call(server, "POST", "/topics/bytes?format=binary", b"\xff\x00")
    # The reads come first, while every record of `events` is JSON.
    for operation in sorted(OPERATIONS, key=lambda it: bool(it.bodies)):
        try_examples(contract, operation)
        try_refusals(contract, operation)
        if EVENTS in operation.responses[200].get("content", {}):
            try_reads(contract, operation)


def check_the_answers(world):
    contract = Contract(world.report)
    settings = ["auto.create.topics.enable=false", f"uringlog.rest.body.bytes.max={BODY_BYTES_MAX}"]
    with world.serving("contract", settings) as contract.server:
        try_open_port(contract)
    contract.server = world.locked_server
    login = base64.b64encode(f"{locked.USER}:{locked.PASSWORD}".encode()).decode()
    for operation in OPERATIONS:
        contract.expect(401, operation, {})
        contract.expect(200, operation, {"Authorization": f"Basic {login}"})
    with world.serving("busy", ["uringlog.rest.connections.max=1"]) as contract.server:
        contract.server.create("events")
        with contextlib.closing(connect(contract.server)) as follower:
            follower.request("GET", "/topics/events/records?follow=true")
            stream = follower.getresponse()
            world.report.equal("a follower has the only connection", stream.status, 200)
            for operation in OPERATIONS:
                contract.expect(503, operation, {})
    world.report.equal("documented answers that never came", contract.unseen, set())


def check_the_routes(world):
    served = json.loads(call(world.server, "GET", "/openapi.json").body)
    world.report.check("the server has this file", served == FILE)
    sources = "".join(path.read_text() for path in SOURCES.rglob("*.rs"))
    routes = set(re.findall(r'\.route\(\s*"([^"]+)"', sources))
    world.report.equal(
        "routes only in the code or only in the file", routes ^ {*FILE["paths"]}, set()
    )
    for path in FILE["paths"]:
        own = [it for it in OPERATIONS if it.path == path]
        documented = {it.method for it in own} | {"HEAD" for it in own if it.method == "GET"}
        allowed = call(world.server, "TRACE", own[0].request({})[0]).headers.get("Allow", "")
        world.report.equal(f"the methods of {path}", set(re.findall(r"\w+", allowed)), documented)
