"""Clients and applications that CI does not run."""
