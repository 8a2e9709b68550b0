"""The commands of docs/rest.md work, and print what the page shows."""

import datetime
import gzip
import json
import os
import re

from system.clients.over_http.world import examples, process
from system.support import lib, locked

PHOTO = b"\xff\xd8\xff\x00\r\n"


def prepare(folder):
    """The files that the commands name. Returns their environment, in which a refusal fails."""
    folder.mkdir()
    earlier = datetime.datetime.now(datetime.UTC) - datetime.timedelta(minutes=90)
    events = json.dumps({"time": earlier.isoformat(), "host": "web-2"}).encode() + b"\n"
    (folder / "events.ndjson").write_bytes(events)
    (folder / "events.ndjson.gz").write_bytes(gzip.compress(events))
    (folder / "photo.jpg").write_bytes(PHOTO)
    (folder / ".curlrc").write_text("silent\nshow-error\nfail-with-body\n")
    return {"PATH": os.environ["PATH"], "CURL_HOME": str(folder), "PASSWORD": locked.PASSWORD}


def run(report, command, folder, environment):
    """What it prints; of a follower, the first line."""
    output = folder / "output"
    output.write_bytes(b"")
    is_endless = "follow=true" in command
    line = f"exec {command}" if is_endless else command
    with process(["sh", "-c", line], output, cwd=folder, env=environment) as running:
        if is_endless:
            lib.wait_until(lambda: b"\n" in output.read_bytes(), command)
            is_right = b'"offset"' in output.read_bytes()
        else:
            is_right = running.wait(lib.DEADLINE_S) == 0 and output.read_bytes() != b""
    report.check(command, is_right, output.read_bytes())
    return output.read_bytes()


def commands(server, scheme):
    lines = "".join(examples("sh", server.address)).splitlines()
    return [it for it in lines if "curl" in it and ("https:" in it) == (scheme == "https")]


def without_times(output):
    return re.sub(rb'"timestamp":\d+', b"", output.strip())


def check_the_commands_of_the_manual(world):
    report, folder = world.report, world.work / "manual"
    environment = prepare(folder)
    printed = [run(report, it, folder, environment) for it in commands(world.server, "http")]
    report.check("the photo comes back exactly", PHOTO in printed)
    for shown in "".join(examples("text", "")).encode().splitlines():
        is_printed = without_times(shown) in map(without_times, printed)
        report.check(f"a command prints {shown}", is_printed, printed)
    (folder / "cert.pem").symlink_to(world.locked_server.certificate)
    (command,) = commands(world.locked_server, "https")
    run(report, command, folder, environment)
