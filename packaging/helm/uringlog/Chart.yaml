apiVersion: v2
name: uringlog
description: A Kafka broker on io_uring, standalone or as a cluster under Apache Kafka's controllers
type: application
version: 0.9.0
appVersion: "0.9.0"
# A broker takes its node id from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
