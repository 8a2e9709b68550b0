"""Producers with one request in flight, which repeat it until it is answered.

A client library would do, except that librdkafka may raise its epoch after a timeout and send a
stored batch again, which looks like a broken promise of the brokers.
"""

from collections import Counter

from system.cluster import replicas
from system.cluster.admin import checked, patiently
from system.support.protocol import Connections

TRANSACTION, TRANSACTION_TIMEOUT_MS = 1, 600_000


class Writer:
    """`leader(partition)` is the address to try next."""

    def __init__(self, admin, topic, leader):
        self.admin, self.topic, self.leader = admin, topic, leader
        self.connections = Connections()
        self.transactional_id = None
        self.producer = None
        self.sequences = Counter()

    def become_idempotent(self, transactional_id=None):
        self.transactional_id = transactional_id
        self.ask_coordinator("InitProducerId", 5, TransactionTimeoutMs=TRANSACTION_TIMEOUT_MS)

    def end_transaction(self, commits):
        """In transaction version 2, which raises the epoch each time."""
        producer = {"ProducerId": self.producer[0], "ProducerEpoch": self.producer[1]}
        self.ask_coordinator("EndTxn", 5, Committed=commits, **producer)

    def ask_coordinator(self, api, version, **fields):
        def call():
            address, name = self.coordinator(), self.transactional_id
            return checked(
                self.connections.ask(address, api, version, TransactionalId=name, **fields)
            )

        answer = patiently(call)
        self.producer = answer.ProducerId, answer.ProducerEpoch
        self.sequences.clear()

    def coordinator(self):
        if self.transactional_id is None:
            return self.leader(0)
        key = {"Key": self.transactional_id, "KeyType": TRANSACTION}
        found = checked(self.admin.ask("FindCoordinator", 3, **key))
        return f"{found.Host}:{found.Port}"

    def write(self, partition, values, acks=-1):
        """Returns the offset of the batch."""
        producer = (*self.producer, self.sequences[partition]) if self.producer else (-1, -1, -1)
        batch = replicas.batch_of(values, producer, self.transactional_id is not None)
        data = [{"Name": self.topic, "PartitionData": [{"Index": partition, "Records": batch}]}]
        fields = {"TransactionalId": self.transactional_id, "Acks": acks, "TopicData": data}

        def call():
            answer = self.connections.ask(
                self.leader(partition), "Produce", 12, TimeoutMs=2000, **fields
            )
            return checked(answer.Responses[0].PartitionResponses[0]).BaseOffset

        offset = patiently(call)
        self.sequences[partition] += len(values)
        return offset
