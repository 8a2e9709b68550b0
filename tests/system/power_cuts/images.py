"""File systems in sparse files: made, copied, mounted, and mounted over the recorder."""

import ctypes
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from system.support import lib

# The least that mkfs.xfs takes. Only blocks in use cost memory and time.
IMAGE_BYTES = 300 << 20
MKFS = {
    "ext4": "mkfs.ext4 -q -b 4096 -N {inodes} -J size=4 -E lazy_itable_init=0,lazy_journal_init=0",
    "xfs": "mkfs.xfs -q",
}
# Copies of one XFS are mounted side by side.
OPTIONS = {"ext4": "loop", "xfs": "loop,nouuid"}
DEVICES = ("/dev/fuse", "/dev/loop-control")
WAIT_S = 120
LIBC = ctypes.CDLL(None)
MNT_DETACH = 2


class ToolFailed(Exception):
    pass


def run(*command):
    english = os.environ | {"LC_ALL": "C"}
    done = subprocess.run(command, capture_output=True, text=True, check=False, env=english)
    if done.returncode:
        raise ToolFailed(f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}".strip())


def make(image, file_system, is_crowded=False):
    with open(image, "wb") as out:
        out.truncate(IMAGE_BYTES)
    run(*MKFS[file_system].format(inodes=16_384 if is_crowded else 2048).split(), image)
    run("fallocate", "--dig-holes", image)


def copy(image, target, writes=()):
    # A new file, since a loop device may still hold the old one.
    run("cp", "--remove-destination", image, target)
    apply(target, writes)


def apply(image, writes):
    with open(image, "r+b") as out:
        for at, data in writes:
            os.pwrite(out.fileno(), data, at)


@contextmanager
def mounted(image, file_system, folder):
    folder.mkdir(exist_ok=True)
    try:
        run("mount", "-t", file_system, "-o", OPTIONS[file_system], image, folder)
        yield folder
    finally:
        unmount(folder)


@contextmanager
def showing_fua(top: Path, has_fua: bool) -> Iterator[None]:
    """Sets what sysfs says of the device below `top`, from which a ring chooses how it writes the
    journal. The device stays as it is, and either way must be durable on it."""
    device = top.stat().st_dev
    shown = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/queue/fua")
    text = top.with_name("fua")
    text.write_text(f"{has_fua:d}\n")
    run("mount", "--bind", text, shown)
    try:
        yield
    finally:
        unmount(shown)


@contextmanager
def frozen(folder):
    run("fsfreeze", "--freeze", folder)
    try:
        yield
    finally:
        run("fsfreeze", "--unfreeze", folder)


def unmount(folder):
    """Lazily: a ring holds its files a little longer than its process lives."""
    LIBC.umount2(bytes(folder), MNT_DETACH)


@contextmanager
def recorded(image, trace, folder):
    """Yields a file to mount in place of the image. The trace is complete afterwards."""
    folder.mkdir(exist_ok=True)
    # scripts/dev/suite puts the Python that has mfusepy on the PATH.
    command = ["python3", "-P", "-m", "system.power_cuts.recorder", image, trace, folder]
    # Out of reach of Ctrl-C, because the file system above needs it to unmount.
    recorder = subprocess.Popen(command, start_new_session=True)
    disk = folder / "disk"
    try:
        lib.wait_until(lambda: recorder.poll() or disk.exists(), "the recorder", WAIT_S, 0.02)
        if recorder.returncode:
            raise ToolFailed("FUSE cannot be mounted")
        yield disk
    finally:
        if not disk.exists():
            recorder.terminate()
        unmount(folder)
        recorder.wait(WAIT_S)
