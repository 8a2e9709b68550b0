"""Backups in a bucket, against real object stores; see README.md."""
