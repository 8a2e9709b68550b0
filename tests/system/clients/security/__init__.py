"""The checks of doors.py."""
