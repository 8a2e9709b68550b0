"""Makes and uploads the sample of a copy's backup: the objects below a prefix, as a tar archive.

The source was restored from copied backups, and has no claim. Its topic `events` has the records 0
and 1, on the disk. The sample lacks the original's tiered prefix.
"""

from system.bucket import sample
from system.bucket.tiered import TieredServer, copy_objects
from system.support import lib

PATH = lib.ROOT / "tests/data/samples/copy-1.tar.zst"
# The file list records this prefix.
PREFIX = "samples/copy-1"


def make(trial, path):
    trial.prefix = f"{PREFIX}-original"
    original = TieredServer(trial).start().create_tiered().fill(2)
    named = original.data / "uringlog-remote.json"
    original.wait_until(named.exists, "the server to own its prefix")
    trial.backup(original)
    copied = copy_objects(trial, f"{trial.prefix}-copied", "uringlog-backup/")
    copy = TieredServer(trial)
    trial.run("restore", copied, copy.data).ends(0)
    trial.prefix = PREFIX
    trial.backup(copy)
    sample.pack(trial, path)


def upload(trial):
    trial.prefix = PREFIX
    sample.upload(trial, PATH)
