"""A gateway that forwards to a hub."""
