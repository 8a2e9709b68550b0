"""A small file system that a case can fill or freeze."""

import os
import shutil
import subprocess
from contextlib import contextmanager

from system.support import lib
from system.support.skips import Skipped


@contextmanager
def small_disk(server, size):
    """Puts the server's data on an ext4, which is lost with the server at the end."""
    image, mount = server.work / "image", server.work / "disk"
    mount.mkdir(parents=True)
    image.touch()
    os.truncate(image, size)
    steps = (["mkfs.ext4", "-qF", "-m0", "-b4096", image], ["mount", "-o", "loop", image, mount])
    if not shutil.which("mkfs.ext4") or any(lib.run(it).returncode for it in steps):
        raise Skipped("a small disk needs root, mkfs.ext4 and loop devices")
    server.data = mount / "data"
    try:
        yield
    finally:
        server.kill()
        subprocess.run(["umount", "--lazy", mount], check=True)
        image.unlink()
