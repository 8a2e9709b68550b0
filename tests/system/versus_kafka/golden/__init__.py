"""Has Apache Kafka write the archives of tests/data/golden."""
