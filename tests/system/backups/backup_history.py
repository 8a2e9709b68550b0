"""Checks a restored backup against the history of backup_load.py, through any broker."""

import json
from collections import defaultdict, namedtuple

from system.backups import backup_load
from system.backups.backup_load import (
    LEDGER_PARTITIONS,
    PLACES,
    ROUND,
    TOPIC_LIFE,
    TOPICS,
)
from system.chaos import chaos
from system.support import history, lib, reading

Entry = namedtuple("Entry", "offset key value")


class Restored:
    """A broker on a restored directory."""

    def __init__(self, report, name, binary, bootstrap):
        self.report, self.name, self.binary, self.bootstrap = report, name, binary, bootstrap

    def run(self, line):
        return lib.run([self.binary, *line.split(), "-b", self.bootstrap, "--json"])

    def ask(self, line):
        done = self.run(line)
        if done.returncode:
            raise RuntimeError(f"{self.name}: {line}: {done.stderr.decode()}")
        return json.loads(done.stdout)

    def equal(self, what, got, wanted):
        self.report.equal(f"{self.name}: {what}", got, wanted)

    def holds(self, rule, *arguments):
        self.report.holds(self.name, rule(*arguments))

    def at_least(self, what, got, least):
        self.holds(history.out_of_bounds, what, got, least)

    def has_exactly(self, where, found, sent):
        self.holds(history.wrong_sequence, where, found, sent)

    def end_transactions(self):
        """Aborts what was open, as its timeout would, and returns how many there were."""
        # A Kafka that has just started lists nothing of a coordinator that it has yet to load.
        copiers = " ".join(f"copier-{it}" for it in range(backup_load.COPIERS))
        self.run(f"transaction describe ledger {copiers}")
        found = self.ask("transaction list")
        self.equal("hanging transactions", [it for it in found if it["hanging"]], [])
        for it in found:
            if it["state"] == "Ongoing":
                # It fails if the timeout was quicker.
                self.run(f"transaction abort {it['transactional_id']}")
        lib.wait_until(
            lambda: all(it["hanging"] for it in self.ask("transaction list")),
            "the end of all transactions",
        )
        return len(found)

    def read(self, topics):
        """What a reader of committed records gets, by topic and partition."""
        found = defaultdict(list)
        for it in reading.committed(self.bootstrap, topics, is_strict=True):
            entry = Entry(it.offset(), (it.key() or b"").decode(), int(it.value()))
            found[it.topic(), it.partition()].append(entry)
        self.report.moved += sum(map(len, found.values()))
        return found

    def offsets(self):
        """What is committed, by group, topic and partition."""
        found = defaultdict(int)
        for group in self.ask("group describe"):
            for it in group["partitions"]:
                place = (group["group"], it["topic"], it["partition"])
                found[place] = it["committed_offset"] or 0
                self.at_least(f"the log's end for {place}", it["high_watermark"], found[place])
        return found


def check(restored, floor):
    """`floor` is the load's progress before the backup began. Returns counts of what it has."""
    was_open = restored.end_transactions()
    passing = check_metadata(restored, floor.metadata)
    topics = {topic: partitions for topic, (partitions, _) in TOPICS.items()}
    records = restored.read({**topics, **dict.fromkeys(passing.values(), 2)})
    offsets = restored.offsets()
    for number, topic in passing.items():
        # Its writer is not idempotent.
        values = {it.value for it in records[topic, 1]}
        restored.equal(f"the record of {topic}", values, {number})
    steps = check_sequence(restored, records, offsets, floor.sequence)
    return {
        "steps": steps,
        "transactions": check_ledger(restored, records, offsets, floor.ledger),
        "open": was_open,
        "copied": check_copiers(restored, records, offsets),
        "expired": min((it.offset for it in records["brief", 0]), default=0),
        "compacted": max(0, steps // ROUND - len(records["keyed", 0])),
    }


def check_sequence(restored, records, offsets, floor):
    """The backup is of one point in time if it has exactly the steps up to its last one."""
    committed = offsets["sequence", "in", chaos.PARTITIONS - 1]
    steps = max([committed * ROUND, *(it.value + 1 for place in PLACES for it in records[place])])
    restored.at_least("acknowledged steps of the sequence", steps, floor)
    restored.equal("the offset that the sequence has committed", committed, steps // ROUND)
    for at, (topic, partition) in enumerate(PLACES):
        written = [
            Entry(offset, backup_load.key_of(topic, partition, offset), step)
            for offset, step in enumerate(range(at, steps, ROUND))
        ]
        found = records[topic, partition]
        if topic == "keyed":
            log = {it.offset: it for it in found}
            restored.holds(history.lost_keys, topic, log, dict(enumerate(written)), len(written))
            written = [it for it in written if it.offset in log]
        elif topic == "brief":
            least = int(TOPICS[topic][1]["retention.bytes"]) // (2 * len(backup_load.PADDING))
            written = written[-max(len(found), least) :]
        restored.has_exactly(f"{topic}-{partition} up to step {steps}", found, written)
    return steps


def check_ledger(restored, records, offsets, floor):
    """The committed offset names the last transaction that counts, in every partition."""
    count = offsets["ledger", "ledger", 0]
    acknowledged = [it + 1 for it in range(floor) if backup_load.commits(it)]
    restored.at_least("acknowledged transactions", count, max(acknowledged, default=0))
    wanted = [it for it in range(count) if backup_load.commits(it)]
    restored.equal("the transaction of the ledger's offset", wanted[-1:], [count - 1][:count])
    for partition in range(LEDGER_PARTITIONS):
        found = [it.value for it in records["ledger", partition]]
        restored.has_exactly(f"committed transactions in ledger-{partition}", found, wanted)
    return count


def check_copiers(restored, records, offsets):
    """`out` has exactly what the copiers' offsets say that they have read."""
    copied = defaultdict(list)
    for partition in range(chaos.PARTITIONS):
        for it in records["out", partition]:
            copied[int(it.key)].append(it.value)
    for partition in range(chaos.PARTITIONS):
        read = records["in", partition][: offsets["copiers", "in", partition]]
        values = [it.value for it in read]
        restored.has_exactly(f"the copy of in-{partition}", copied[partition], values)
    return sum(map(len, copied.values()))


def check_metadata(restored, floor):
    """Returns the passing topics that must have their record, by step."""
    topics = {it["topic"] for it in restored.ask("topic list")}
    deleted = [f"passing-{it}" for it in range(floor - TOPIC_LIFE)]
    restored.equal("deleted topics that are back", [it for it in deleted if it in topics], [])
    users = {it["user"] for it in restored.ask("user list")}
    principals = {it["principal"] for it in restored.ask("acl list")}
    wanted = {f"user-{it}" for it in range(floor)}
    restored.equal("missing users", sorted(wanted - users), [])
    restored.equal("missing ACLs", sorted({f"User:{it}" for it in wanted} - principals), [])
    # A step adds its ACL after its own topic's record, and before it deletes an older topic.
    deletable = len(principals) - TOPIC_LIFE
    passing = {it: f"passing-{it}" for it in range(len(principals))}
    passing = {it: name for it, name in passing.items() if deletable <= it or name in topics}
    configs = {topic: own for topic, (_, own) in TOPICS.items()}
    for number, name in passing.items():
        configs[name] = {"retention.ms": backup_load.retention_of(number)}
    restored.equal("missing topics", sorted(configs.keys() - topics), [])
    for it in restored.ask(f"topic describe {' '.join(configs.keys() & topics)}"):
        restored.equal(f"the configs of {it['topic']}", it["configs"], configs[it["topic"]])
    return {it: name for it, name in passing.items() if name in topics}
