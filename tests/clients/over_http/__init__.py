"""The checks of tests/clients/rest.py."""
