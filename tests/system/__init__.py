"""Tests of the server as a process, with outside clients and tools; see README.md."""

import os

# No test may use the developer's default profile.
os.environ["URINGLOG_PROFILE"] = ""
