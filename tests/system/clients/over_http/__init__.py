"""The checks of tests/system/clients/rest.py."""
