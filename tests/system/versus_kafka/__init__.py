"""Comparisons with Apache Kafka."""
