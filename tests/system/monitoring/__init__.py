"""Metrics, alerts and dashboards under outside tools."""
