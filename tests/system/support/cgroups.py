"""A memory cgroup for one server. It needs root."""

import os
import re
import subprocess
import time
from pathlib import Path


class MemoryGroup:
    """Exists until `remove`. `wrapper` is the prefix of a command that runs in it."""

    def __init__(self, mib):
        self.is_first_version = Path("/sys/fs/cgroup/memory").is_dir()
        root = Path("/sys/fs/cgroup/memory" if self.is_first_version else "/sys/fs/cgroup")
        self.path = root / f"uringlog-test-{os.getpid()}"
        self.path.mkdir()
        limit = "memory.limit_in_bytes" if self.is_first_version else "memory.max"
        try:
            (self.path / limit).write_text(str(mib << 20))
        except OSError:
            self.remove()
            raise
        self.wrapper = ["sh", "-c", f'echo $$ > {self.path}/cgroup.procs && exec "$@"', "sh"]

    def kills(self):
        """The number of processes that the kernel has killed for lack of memory."""
        events = "memory.oom_control" if self.is_first_version else "memory.events"
        found = re.search(r"^oom_kill (\d+)", (self.path / events).read_text(), re.MULTILINE)
        return int(found[1])

    def remove(self):
        patiently(["rmdir", self.path])


def patiently(command):
    """The kernel holds a killed server's files and cgroup for a moment."""
    for _ in range(300):
        if subprocess.run(command, capture_output=True, check=False).returncode == 0:
            return
        time.sleep(0.1)
    subprocess.run(command, check=True)
