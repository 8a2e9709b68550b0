"""A transactional producer that outlives servers and writes down what they tell it."""

import time
from collections import Counter, deque
from functools import partial

from system.power_cuts import protocol, txn_protocol
from system.power_cuts.ledger import LEDGER, PLACES, Transaction
from system.power_cuts.rising import settled
from system.support.record_batch import Record

# Transactions reach across rolls. Above 16 KiB a batch bypasses the journal.
CONFIGS = {"segment.ms": 250}
SIZES = [40, 700, 700, 20_000]


def create(client, ledger):
    if not ledger.created.answered:
        client.create(LEDGER, len(PLACES), CONFIGS, [])
        ledger.created.answer(1)


class Transactor:
    def __init__(self, history, version, acks_are_promises):
        self.history = history
        self.ledger = history.ledger
        self.produce, self.end = txn_protocol.VERSIONS[version]
        self.acks_are_promises = acks_are_promises
        # After a cut in the page-cache mode a partition may know a later epoch than the coordinator
        # and refuse the old id's batches, so each recording has new ids there.
        self.name = f"v{version}-{0 if acks_are_promises else len(self.ledger.producers)}"
        self.ledger.producers[self.name] = settled((-1, -1))
        self.producer = None
        self.sequences = Counter()
        # What is left of the transaction. A request stays here until it is answered.
        self.requests = deque()

    def prepare(self, client, rng):
        """With a new server it either goes on with its open transaction, or abandons it."""
        if self.producer is None or rng.random() < 0.5:
            self.requests.clear()
            self.become(txn_protocol.fence(client, self.name))

    def become(self, producer):
        if producer != self.producer:
            self.producer = producer
            self.sequences.clear()
            self.history.producer.promise(producer.id)
            self.ledger.producers[self.name].answer(producer[1:], self.acks_are_promises)

    def step(self, client, rng):
        if not self.requests:
            self.begin(rng)
        self.requests[0](client)
        self.requests.popleft()

    def begin(self, rng):
        transaction = Transaction()
        self.ledger.transactions.append(transaction)
        for place in rng.sample(PLACES, 2) + rng.choices(PLACES, k=rng.randrange(3)):
            now, size = time.time_ns() // 1_000_000, rng.choice(SIZES)
            keys = [rng.randbytes(8).hex().encode() for _ in range(rng.randint(1, 3))]
            records = [Record(now, key, rng.randbytes(size)) for key in keys]
            transaction.records.update({(place, it.key): it for it in records})
            self.requests.append(partial(self.send, place, records))
        self.requests.append(partial(self.decide, transaction, rng.random() < 0.6))

    def send(self, place, records, client):
        producer = self.producer
        batch = protocol.encode(records, producer.id, self.sequences[place], producer.epoch)
        base = self.produce(client, producer, place, batch)
        self.sequences[place] += len(records)
        self.ledger.offsets.update({(place, it.key): at for at, it in enumerate(records, base)})
        self.ledger.ends[place].answer(base + len(records), self.acks_are_promises)

    def decide(self, transaction, commits, client):
        transaction.commit.ask(int(commits))
        producer = self.end(client, self.producer, commits)
        transaction.commit.answer(int(commits), self.acks_are_promises)
        self.become(producer)
