"""Kills and stops under load."""
