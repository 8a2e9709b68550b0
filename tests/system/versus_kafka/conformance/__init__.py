"""Runs other projects' suites against both brokers."""
