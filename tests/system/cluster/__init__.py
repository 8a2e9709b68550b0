"""uringlog under Apache Kafka's controllers."""
