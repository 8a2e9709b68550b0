"""Writes records to a gateway with librdkafka, and remembers what the hub must get."""

import itertools
import time

from confluent_kafka import KafkaException, Producer

from system.support import lib

SETTINGS = {
    "enable.idempotence": True,
    "linger.ms": 1000,
    "message.max.bytes": 20_000_000,
    "reconnect.backoff.ms": 10,
    "reconnect.backoff.max.ms": 50,
    "retry.backoff.ms": 10,
    "retry.backoff.max.ms": 50,
    "log_level": 0,
}
PRODUCERS = {
    # A sensor sends each record in a batch of its own.
    "single": {"batch.num.messages": 1},
    "transactional": {"compression.type": "lz4"},
    **{codec: {"compression.type": codec} for codec in lib.CODECS},
}
NUMBERS = itertools.count()


def now_ms():
    return int(time.time() * 1000)


class Writer:
    """`committed` has the records that a `read_committed` consumer must see, in their order."""

    def __init__(self, gateway, topic, random):
        self.gateway = gateway
        self.topic = topic
        self.random = random
        self.partition_count = len(gateway.partitions(topic))
        self.producers = {}
        self.committed = []
        self.in_transaction = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.disconnect()

    def disconnect(self):
        """Later records come from new producers."""
        for producer in self.producers.values():
            producer.purge()
        self.producers.clear()

    def record(self, **fields):
        """Returns a record unlike all others, with random choices for the fields not given."""
        choose = self.random.choice
        name = b"%d" % next(NUMBERS)
        value = name + b" reading" * self.random.randrange(30)
        contents = [
            (name, value),
            (name, value),
            (None, value),
            (b"", value),
            (name, None),
            (name, b""),
        ]
        key, value = choose(contents)
        headers = choose([[], [("unit", b"hPa")], [("null", None), ("empty", b""), ("null", name)]])
        # Timestamps also go back.
        timestamp = now_ms() - self.random.randrange(3_600_000)
        partition = self.random.randrange(self.partition_count)
        return lib.Record(partition, key, value, headers, timestamp)._replace(**fields)

    def write(self, count, producer="none", **fields):
        return self.send([self.record(**fields) for _ in range(count)], producer)

    def send(self, records, producer="none"):
        """Returns the records when the gateway has acknowledged them."""
        client = self.producer(producer)
        errors = []

        def note(error, _message):
            if error:
                errors.append(error)

        for record in records:
            client.produce(self.topic, on_delivery=note, **record._asdict())
        assert client.flush(lib.DEADLINE_S) == 0, "the gateway does not acknowledge the records"
        assert not errors, errors[:3]
        self.committed += records
        return records

    def producer(self, kind):
        if kind not in self.producers:
            settings = {"bootstrap.servers": self.gateway.address} | SETTINGS | PRODUCERS[kind]
            if kind == "transactional":
                settings["transactional.id"] = self.topic
            producer = Producer(settings)
            # librdkafka would look for the topic only after a second.
            producer.list_topics(self.topic, lib.DEADLINE_S)
            if kind == "transactional":
                producer.init_transactions(lib.DEADLINE_S)
            self.producers[kind] = producer
        return self.producers[kind]

    def begin(self, count):
        """Writes records in a transaction, and leaves it open."""
        self.producer("transactional").begin_transaction()
        self.in_transaction = self.write(count, "transactional")

    def end(self, commits):
        producer = self.producer("transactional")
        finish = producer.commit_transaction if commits else producer.abort_transaction

        def has_ended():
            try:
                finish(lib.DEADLINE_S)
            except KafkaException as error:
                if not error.args[0].retriable():
                    raise
                return False
            return True

        lib.wait_until(has_ended, "the end of the transaction")
        if not commits:
            self.forget(self.in_transaction)

    def forget(self, records):
        """The hub must not get these records."""
        unwanted = set(map(id, records))
        self.committed = [record for record in self.committed if id(record) not in unwanted]
