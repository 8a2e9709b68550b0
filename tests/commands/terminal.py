"""Runs a command on a terminal: terminal.py COLUMNS COMMAND...

Each line of standard input is typed at a prompt "> " or "[y/N] ", then Ctrl-D. Prints all that was
shown.
"""

import contextlib
import fcntl
import os
import signal
import struct
import subprocess
import sys
import termios

signal.alarm(60)
ours, theirs = os.openpty()
fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 24, int(sys.argv[1]), 0, 0))
child = subprocess.Popen(sys.argv[2:], stdin=theirs, stdout=theirs, stderr=theirs)
os.close(theirs)
shown = b""
# Reading fails once the command has ended.
with contextlib.suppress(OSError):
    while piece := os.read(ours, 65536):
        shown += piece
        if shown.endswith((b"\n> ", b"[y/N] ")):
            os.write(ours, sys.stdin.buffer.readline() or b"\x04")
sys.stdout.buffer.write(shown.replace(b"\r\n", b"\n"))
sys.exit(child.wait())
