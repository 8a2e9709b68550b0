"""The clients of the history checker. Each notes what it sees, and has one request in flight.

A client library would hide what the rules need: librdkafka may raise its epoch after a timeout and
send a stored batch again, which looks like a broken promise of the brokers.
"""

import itertools
import random
import threading
import time
import uuid
from collections import Counter

from system.cluster import replicas
from system.cluster.admin import LATEST, PASSING, checked
from system.cluster.readers import Reader
from system.support import lib
from system.support.history import (
    ABORTED,
    COMMITTED,
    FETCHED,
    LATE,
    UNKNOWN,
    Transaction,
    Update,
    Write,
)
from system.support.protocol import Connections

GROUP_KEY, TRANSACTION_KEY = 0, 1
# A replica that is not available, a lost connection, a failed disk, an offset that a transaction is
# changing, and a topic id that the broker does not know yet.
RETRIABLE = (*PASSING, 9, 13, 56, 88, 100)
# An old generation, an unknown member, a rebalance, and a fenced or stale member epoch.
NO_MEMBER = (22, 25, 27, 110, 113)
MEMBER_ID_REQUIRED = 79
FENCED = (47, 48, 90)
# A coordinator that does not know that it was replaced judges by an old state, in Apache Kafka too.
OF_A_FORMER_COORDINATOR = (*FENCED, 49, 120)
TRANSACTION_ABORTABLE = 120
RETRY_PAUSE_S = 0.3
LARGE_BYTES = 150_000
# The clients share so many keys of each compacted partition at a time, and drop one for good after
# so many updates. A lost update would otherwise soon be covered by the next.
KEYS, UPDATES_A_KEY = 8, 5


def name_of(value):
    return value.partition(b" ")[0]


class Client:
    """`step` is called again and again, on a thread of the client's own."""

    PAUSE_S = 1.5

    def __init__(self, workload, name):
        self.workload, self.name = workload, name
        self.history, self.topic = workload.history, workload.topic
        self.chance = random.Random(f"{workload.seed} {name}")
        self.connections = Connections(user=workload.USER)
        self.names = (f"{name}-{number}".encode() for number in itertools.count())
        self.addresses = {}
        self.unanswered = 0
        self.last_request = self.last_address = self.last_error = None
        self.done_at = 0

    def ask(self, address, api, version, **fields):
        self.last_request, self.last_address = f"{api} at {address}", address
        try:
            return self.connections.ask(address, api, version, **fields)
        except OSError:
            self.unanswered += 1
            raise

    def retrying(self, call):
        """Like any client it stays with a broker until that fails, even if another leads by now."""
        while True:
            try:
                return call()
            except (OSError, lib.Refused) as error:
                self.last_error = f"{time.strftime('%T')} {self.last_request}: {error!r}"
                if isinstance(error, lib.Refused) and error.code not in RETRIABLE:
                    raise
            self.addresses.clear()
            time.sleep(RETRY_PAUSE_S)

    def leader(self, topic, index):
        if (topic, index) not in self.addresses:
            self.addresses[topic, index] = self.workload.leader(topic, index).address
        return self.addresses[topic, index]

    def new_producer(self):
        broker = self.chance.choice(self.workload.cluster.brokers)
        return checked(self.ask(broker.address, "InitProducerId", 5, TransactionalId=None))

    def coordinator(self, kind, key):
        if (kind, key) not in self.addresses:
            broker = self.chance.choice(self.workload.cluster.brokers)
            found = checked(self.ask(broker.address, "FindCoordinator", 3, Key=key, KeyType=kind))
            self.addresses[kind, key] = f"{found.Host}:{found.Port}"
        return self.addresses[kind, key]

    def value_of(self, name):
        """The large ones are too large for the commit journal."""
        is_large = self.chance.randrange(self.workload.large_one_in) == 0
        return name + b" " * (LARGE_BYTES if is_large else self.chance.randrange(1, 300))

    def next_pair(self, index):
        """A key of the compacted topic, and a value or None."""
        number = len(self.history.updates[index]) // UPDATES_A_KEY + self.chance.randrange(KEYS)
        return b"key-%d" % number, next(self.names) if self.chance.randrange(4) else None

    def produce(self, topic, index, batch, version=12, **fields):
        data = [{"Name": topic, "PartitionData": [{"Index": index, "Records": batch}]}]
        fields = {"Acks": -1, "TimeoutMs": 2000, "TopicData": data, **fields}

        def call():
            answer = self.ask(self.leader(topic, index), "Produce", version, **fields)
            return checked(answer.Responses[0].PartitionResponses[0]).BaseOffset

        return self.retrying(call)

    def fetch_offset(self, group):
        asked = [{"Name": self.topic, "PartitionIndexes": [0]}]
        fields = {"GroupId": group, "Topics": asked, "RequireStable": True}
        answer = self.ask(self.coordinator(GROUP_KEY, group), "OffsetFetch", 7, **fields)
        return checked(checked(answer).Topics[0].Partitions[0]).CommittedOffset

    def commit_offset(self, api, version, offset, **fields):
        asked = [{"Name": self.topic, "Partitions": [{"CommittedOffset": offset}]}]
        address = self.coordinator(GROUP_KEY, fields["GroupId"])
        checked(self.ask(address, api, version, Topics=asked, **fields).Topics[0].Partitions[0])


class Producer(Client):
    """Of one partition. The records of an "unsafe" one, with acks=1, may be lost. They are most of
    what replicas truncate."""

    def __init__(self, workload, kind, index):
        super().__init__(workload, f"{kind}-{index}")
        self.kind, self.index = kind, index
        self.producer, self.sequence = None, 0

    def next_producer(self, count):
        if self.kind != "idempotent":
            return -1, -1, -1
        self.producer = self.producer or self.retrying(self.new_producer)
        self.sequence += count
        return self.producer.ProducerId, self.producer.ProducerEpoch, self.sequence - count

    def step(self):
        names = list(itertools.islice(self.names, self.chance.randint(1, 4)))
        batch = replicas.batch_of(list(map(self.value_of, names)), self.next_producer(len(names)))
        writes = [
            Write(self.index, it, self.kind == "idempotent", time.monotonic()) for it in names
        ]
        self.history.writes += writes
        base = self.produce(self.topic, self.index, batch, Acks=1 if self.kind == "unsafe" else -1)
        now = time.monotonic()
        for offset, write in enumerate([] if self.kind == "unsafe" else writes, base):
            write.acked_at, write.offset = now, offset


class Updater(Client):
    """Writes to the compacted topic, as a series of idempotent producers of a few batches each."""

    PAUSE_S = 0.6

    def __init__(self, workload):
        super().__init__(workload, "updater")
        self.producer, self.sequences, self.producers = None, Counter(), 0

    def step(self):
        index = self.chance.choice(self.workload.indexes)
        self.put(index, [self.next_pair(index) for _ in range(self.chance.randint(1, 3))])

    def put(self, index, pairs):
        if self.producer is None or self.chance.randrange(5) == 0:
            self.producer, self.sequences = self.retrying(self.new_producer), Counter()
            self.producers += 1
        producer = self.producer.ProducerId, self.producer.ProducerEpoch, self.sequences[index]
        base = self.produce(self.workload.compacted, index, replicas.batch_of(pairs, producer))
        self.sequences[index] += len(pairs)
        self.history.updates[index].extend([Update(at, *it) for at, it in enumerate(pairs, base)])


class Transactor(Client):
    """Each transaction has records in both topics, and commits its number as an offset. In
    transaction `version` 1 the client adds the partitions and the leaders verify them; in 2 the
    leaders add them."""

    PAUSE_S = 2.5
    TIMEOUT_MS = 900_000

    def __init__(self, workload, version):
        super().__init__(workload, f"transactional{version}")
        self.is_old = version == 1
        self.id = self.group = f"{self.topic}-{self.name}"
        self.offsets = self.history.offsets[self.group]
        self.numbers = itertools.count()
        self.producer, self.sequences = None, {}
        self.may_be_fenced = self.may_lack_partition = False
        # It is held during each request that makes the coordinator send markers.
        self.ending = threading.Lock()

    def ask_coordinator(self, api, version, part=lambda it: it, **fields):
        def call():
            address = self.coordinator(TRANSACTION_KEY, self.id)
            return checked(part(self.ask(address, api, version, TransactionalId=self.id, **fields)))

        return self.retrying(call)

    def become(self, answer):
        self.producer = {"ProducerId": answer.ProducerId, "ProducerEpoch": answer.ProducerEpoch}
        self.sequences = Counter()

    def begin_anew(self):
        """Aborts what is open. A try that got no answer may arrive later, and do so again."""
        before = self.unanswered
        with self.ending:
            answer = self.ask_coordinator("InitProducerId", 5, TransactionTimeoutMs=self.TIMEOUT_MS)
        self.become(answer)
        self.may_be_fenced |= self.unanswered > before

    def step(self):
        if self.producer is None:
            self.begin_anew()
        before, number = self.unanswered, next(self.numbers)
        transaction = Transaction(list(itertools.islice(self.names, 3)), ABORTED)
        self.history.transactions.append(transaction)
        end = self.chance.choice(["commit"] * 5 + ["abort"] * 2 + ["abandon"])
        try:
            index = self.chance.choice(self.workload.indexes)
            self.put(index, self.next_pair(index), transaction)
            for value in map(self.value_of, transaction.names):
                self.write(self.topic, self.chance.choice(self.workload.indexes), value)
            if self.chance.randrange(4) == 0:
                # The compacted partition may roll meanwhile.
                self.workload.pause(self, share=0.3)
            self.put(index, self.next_pair(index), transaction)
            self.send_offset(number)
            if end != "abandon":
                self.end(transaction, commits=end == "commit")
        except lib.Refused as error:
            if not self.is_excused(error.code):
                raise
            end = "abandon"
        self.offsets.append((transaction.outcome, number))
        # In version 1 a request that arrives late would count for the next transaction.
        if end == "abandon" or (self.is_old and self.unanswered > before):
            self.begin_anew()

    def is_excused(self, code):
        is_stale = self.workload.may_be_stale(self.last_address)
        is_fenced = self.may_be_fenced and code in FENCED
        is_unverified = self.may_lack_partition and code == TRANSACTION_ABORTABLE
        return is_fenced or is_unverified or (is_stale and code in OF_A_FORMER_COORDINATOR)

    def put(self, index, pair, transaction):
        offset = self.write(self.workload.compacted, index, pair)
        self.history.updates[index].append(Update(offset, *pair, transaction))
        return offset

    def write(self, topic, index, record):
        if self.is_old:
            fields = {f"V3AndBelow{key}": it for key, it in self.producer.items()}
            fields["V3AndBelowTransactionalId"] = self.id
            fields["V3AndBelowTopics"] = [{"Name": topic, "Partitions": [index]}]
            self.retrying(lambda: self.add_partition(fields))
        producer = (*self.producer.values(), self.sequences[topic, index])
        batch = replicas.batch_of([record], producer, is_transactional=True)
        base = self.produce(topic, index, batch, 11 if self.is_old else 12, TransactionalId=self.id)
        self.sequences[topic, index] += 1
        return base

    def add_partition(self, fields):
        address = self.coordinator(TRANSACTION_KEY, self.id)
        answer = self.ask(address, "AddPartitionsToTxn", 3, **fields)
        if code := answer.ResultsByTopicV3AndBelow[0].ResultsByPartition[0].PartitionErrorCode:
            raise lib.Refused(code)
        # A former coordinator writes nothing if its last transaction has the partition already.
        self.may_lack_partition = self.workload.may_be_stale(address)

    def send_offset(self, number):
        fields = {"GroupId": self.group, **self.producer}
        if self.is_old:
            self.ask_coordinator("AddOffsetsToTxn", 3, **fields)
        fields["TransactionalId"] = self.id
        version = 4 if self.is_old else 5
        # After a try the offset may be unstable, so only the first can vouch for what was fetched.
        fetched = [self.retrying(lambda: self.fetch_offset(self.group))]

        def call():
            vouched = [(FETCHED, fetched.pop())] if fetched else []
            self.commit_offset("TxnOffsetCommit", version, number, **fields)
            self.offsets += vouched

        self.retrying(call)

    def end(self, transaction, commits):
        transaction.outcome = UNKNOWN if commits else ABORTED
        version = 4 if self.is_old else 5
        with self.ending:
            answer = self.ask_coordinator("EndTxn", version, Committed=commits, **self.producer)
        transaction.outcome = COMMITTED if commits else ABORTED
        if not self.is_old:
            self.become(answer)


class Member(Client):
    """The only one of its group. It commits a larger offset each time."""

    def __init__(self, workload, name):
        super().__init__(workload, name)
        self.group = f"{self.topic}-{name}"
        self.offsets = self.history.offsets[self.group]
        self.numbers = itertools.count()
        self.id, self.epoch = "", 0

    def ask_coordinator(self, api, version, **fields):
        address = self.coordinator(GROUP_KEY, self.group)
        return self.ask(address, api, version, GroupId=self.group, MemberId=self.id, **fields)

    def step(self):
        while True:
            try:
                return self.retrying(self.commit)
            except lib.Refused as error:
                if error.code not in NO_MEMBER:
                    raise
            self.epoch = 0
            time.sleep(RETRY_PAUSE_S)

    def commit(self):
        """A coordinator that is cut off may give an old offset, but cannot take a new one. So what
        was fetched counts if the commit after it succeeds."""
        self.keep_membership()
        fetched, number = self.fetch_offset(self.group), next(self.numbers)
        fields = {"MemberId": self.id, "GenerationIdOrMemberEpoch": self.epoch}
        try:
            self.commit_offset("OffsetCommit", 9, number, GroupId=self.group, **fields)
        except (OSError, lib.Refused) as error:
            self.offsets.append((LATE if isinstance(error, OSError) else UNKNOWN, number))
            raise
        self.offsets += [(FETCHED, fetched), (COMMITTED, number)]


class ClassicMember(Member):
    def keep_membership(self):
        if self.epoch:
            checked(self.ask_coordinator("Heartbeat", 4, GenerationId=self.epoch))
            return
        fields = {"SessionTimeoutMs": 30_000, "RebalanceTimeoutMs": 3000, "ProtocolType": "checker"}
        fields["Protocols"] = [{"Name": "only"}]
        joined = self.ask_coordinator("JoinGroup", 7, **fields)
        if joined.ErrorCode == MEMBER_ID_REQUIRED:
            self.id = joined.MemberId
            joined = self.ask_coordinator("JoinGroup", 7, **fields)
        if joined.ErrorCode in NO_MEMBER:
            self.id = ""
        generation = checked(joined).GenerationId
        shares = [{"MemberId": self.id, "Assignment": b"all"}]
        checked(self.ask_coordinator("SyncGroup", 4, GenerationId=generation, Assignments=shares))
        self.epoch = generation


class ConsumerMember(Member):
    def keep_membership(self):
        fields = {}
        if not self.epoch:
            self.id = self.id or str(uuid.uuid4())
            fields = {"RebalanceTimeoutMs": 30_000, "TopicPartitions": []}
            fields["SubscribedTopicNames"] = [self.topic]
        answer = self.ask_coordinator("ConsumerGroupHeartbeat", 1, MemberEpoch=self.epoch, **fields)
        self.epoch = checked(answer).MemberEpoch


class Consumer(Client):
    """Of all partitions: at their leaders, or at any replica, which it changes now and then."""

    def __init__(self, workload, name):
        super().__init__(workload, name)
        self.readers = [Reader(self.topic, it, "committed" in name) for it in workload.indexes]
        for reader in self.readers:
            reader.connections = self.connections
        self.sources = {}
        if "committed" in name:
            self.history.committed_readers.append(name)

    def source(self, index):
        if self.name.startswith("leader"):
            return self.workload.leader(self.topic, index)
        return self.workload.cluster.node(self.chance.choice(self.workload.replicas(index)))

    def step(self):
        for index, reader in enumerate(self.readers):
            source = self.sources.pop(index, None) or self.source(index)
            try:
                self.note(index, reader.poll(source))
            except (OSError, lib.Refused) as error:
                self.last_error = f"{time.strftime('%T')} Fetch at {source}: {error!r}"
                continue
            if self.chance.randrange(10):
                self.sources[index] = source

    def note(self, index, records):
        self.history.reads[self.name] += [(index, at, name_of(value)) for at, value in records]

    def read_to(self, index, source, end):
        """A transaction that hangs holds up a reader of committed records."""
        self.note(index, self.readers[index].read_to(source, end))


class Watcher(Client):
    """Follows the leaders for all clients, and notes their high watermarks. It never goes back to
    an older leader epoch: a broker that is cut off still takes itself for the leader."""

    PAUSE_S = 0.7

    def __init__(self, workload):
        super().__init__(workload, "watcher")
        self.connections = Connections(1.5, workload.USER)

    def step(self):
        broker = self.chance.choice(self.workload.cluster.brokers)
        index = self.chance.choice(self.workload.indexes)
        for call, argument in ((self.refresh, broker), (self.note_latest, index)):
            try:
                call(argument)
            except (OSError, lib.Refused) as error:
                self.last_error = f"{time.strftime('%T')} {self.last_request}: {error!r}"

    def refresh(self, broker):
        asked = [{"Name": it} for it in self.workload.known]
        fields = {"Topics": asked, "AllowAutoTopicCreation": False}
        for topic in self.ask(broker.address, "Metadata", 12, **fields).Topics:
            for it in checked(topic).Partitions:
                state = it.LeaderId, it.LeaderEpoch, it.ReplicaNodes
                self.workload.learn(topic.Name, it.PartitionIndex, *state)

    def note_latest(self, index):
        asked = {"PartitionIndex": index, "Timestamp": LATEST}
        asked["CurrentLeaderEpoch"] = self.workload.known[self.topic][index].epoch
        fields = {"ReplicaId": -1, "Topics": [{"Name": self.topic, "Partitions": [asked]}]}
        leader = self.workload.leader(self.topic, index)
        answer = self.ask(leader.address, "ListOffsets", 7, **fields)
        offset = checked(answer.Topics[0].Partitions[0]).Offset
        self.history.watermarks["the leader", index].append(offset)
