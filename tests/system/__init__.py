"""Tests of the server as a process, with outside clients and tools; see README.md."""
