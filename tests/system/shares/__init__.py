"""Share groups on a standalone broker."""
