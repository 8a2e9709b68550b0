"""Runs the example of the manual's page on gateways from top to bottom, on the host that it names."""

import os
import re
import signal
import subprocess

from system.bucket.tiered import wrapper
from system.support import lib
from system.support.cases import case, equal
from system.support.disks import small_disk

MANUAL = lib.ROOT / "docs/gateway.md"
# Each topic gets more records than the free space holds beside the other.
RECORDS = 120_000
LOAD = f"""
for topic in events archive; do
  yes "$(printf '%0999d' 0)" | head -n {RECORDS} | uringlog produce $topic
done
uringlog consume events --group readers >/dev/null
uringlog consume archive | wc -l >../archived
"""


def example():
    return "".join(re.findall(r"```sh\n(.*?)```", MANUAL.read_text(), re.DOTALL))


@case
def the_example_works_on_300_mb_with_four_shards(trial):
    hub, gateway = trial.server().start(), trial.server()
    trial.enter_context(small_disk(gateway, 300_000_000))
    script = example().replace("s3://logs/edge-1", trial.url).replace("hub.example:9092", hub.address)
    for address in ("gateway.example:9092", "0.0.0.0:9092"):
        script = script.replace(address, gateway.address)
    path = f"{trial.binary.parent}:{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "URINGLOG_SHARDS": "4", "URINGLOG_PROFILE": ""}
    log = gateway.work / "example.log"
    with log.open("w") as output:
        shell = subprocess.Popen(
            [*wrapper(f"http://{trial.store.address}"), "sh", "-ec", script + LOAD],
            cwd=gateway.data.parent,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    trial.callback(os.killpg, shell.pid, signal.SIGKILL)
    assert shell.wait(5 * lib.DEADLINE_S) == 0, log.read_text()

    def forwarded():
        return lib.run([trial.binary, "consume", "alarms", "--bootstrap", hub.address]).stdout

    lib.wait_until(forwarded, "the alarm at the hub")
    equal(forwarded().split(), [b"too", b"hot"])
    equal(int((gateway.work / "archived").read_text()), RECORDS + 1)
    said = log.read_text()
    assert "4 shards" in said, said
    assert not re.search("no space|cannot fit|disk is full|ERROR", said), said
