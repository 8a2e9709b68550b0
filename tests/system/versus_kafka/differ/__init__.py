"""Sends the same requests to both brokers."""
