"""Runs `uringlog top` on a terminal, types its keys, and checks how the terminal is left."""

import os
import signal
import subprocess
import sys
import termios

signal.alarm(50)
ours, theirs = os.openpty()
before = termios.tcgetattr(theirs)
os.environ["TERM"] = "xterm"
top = subprocess.Popen(sys.argv[1:], stdin=theirs, stdout=theirs, stderr=theirs)
steps = [
    (b"", b"q: quit"),
    (b"\x1b[B\x1b[A\r", b"likely cause: no members"),
    (b"\x1b", b"NEXT-DELETION"),
    (b"s", b"partitions by size"),
    (b"q", b"\x1b[?1049l"),
]
for key, awaited in steps:
    os.write(ours, key)
    shown = b""
    while awaited not in shown:
        shown += os.read(ours, 65536)
assert top.wait() == 0
assert termios.tcgetattr(theirs) == before
print("as it was")
