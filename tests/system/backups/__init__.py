"""Backups under load, restored and checked."""
