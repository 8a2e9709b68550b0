"""Each rule of the history checker accepts a sound case and finds its violations."""

import unittest
from collections import namedtuple

from system.support import history
from system.support.history import (
    ABORTED,
    COMMITTED,
    FETCHED,
    LATE,
    UNKNOWN,
    History,
    Transaction,
    Update,
    Write,
)

Record = namedtuple("Record", "key value")
LOG = [b"a", b"b", b"b", b"c", b"t1", b"t2", b"u1"]


def sound_history():
    seen = History()
    seen.writes = [
        Write(0, b"a", True, sent_at=0, acked_at=1, offset=0),
        Write(0, b"b", False, sent_at=2, acked_at=4, offset=2),
        Write(0, b"c", True, sent_at=3),
        Write(0, b"d", True, sent_at=5),
    ]
    seen.transactions = [Transaction([b"t1", b"t2"], COMMITTED), Transaction([b"u1"], ABORTED)]
    seen.reads["all"] = [(0, offset, name) for offset, name in enumerate(LOG)]
    seen.reads["committed"] = seen.reads["all"][:-1]
    seen.committed_readers = ["committed"]
    seen.watermarks["leader", 0] = [0, 3, 3, 7]
    seen.offsets["group"] = [(FETCHED, -1), (LATE, 0), (COMMITTED, 1), (FETCHED, 0), (COMMITTED, 2)]
    seen.offsets["group"] += [(UNKNOWN, 3), (FETCHED, 3), (COMMITTED, 4), (ABORTED, 5)]
    return seen, {0: dict(enumerate(LOG))}


PLANTED = (
    ("lost", lambda _, log: log.pop(0)),
    ("stored 2 times", lambda _, log: log.update({7: b"a"})),
    ("stored 2 times", lambda _, log: log.update({7: b"c"})),
    ("not at its acknowledged offset", lambda _, log: log.pop(2)),
    ("never sent", lambda _, log: log.update({7: b"e"})),
    ("reordered", lambda seen, _: seen.writes.append(Write(0, b"b", False, 5, 6, offset=1))),
    ("changed", lambda seen, _: seen.reads["committed"].append((0, 3, b"d"))),
    ("changed", lambda seen, _: seen.reads["committed"].append((0, 7, b"d"))),
    ("skipped", lambda seen, _: seen.reads["all"].pop(1)),
    ("fell", lambda seen, _: seen.watermarks["leader", 0].append(6)),
    ("lost", lambda seen, _: seen.reads["committed"].pop()),
    ("torn", lambda seen, _: seen.reads["committed"].append((0, 6, b"u1"))),
    ("lost", lambda seen, _: seen.transactions.append(Transaction([b"d"], COMMITTED))),
    ("torn", lambda seen, _: seen.transactions.append(Transaction([b"t1", b"d"], UNKNOWN))),
    *(
        ("wrong offset", lambda seen, _, it=offset: seen.offsets["group"].append((FETCHED, it)))
        for offset in (-1, 2, 3, 5)
    ),
)


class Rules(unittest.TestCase):
    def check(self, rule, *cases):
        """A case has the rule's arguments, and last the kind of violation or None."""
        for *arguments, kind in cases:
            found = {it.partition(":")[0] for it in rule("here", *arguments)}
            self.assertEqual(found, {kind} - {None}, arguments)

    def test_histories(self):
        self.assertEqual(history.violations(*sound_history()), [])
        for expected, plant in PLANTED:
            seen, logs = sound_history()
            plant(seen, logs[0])
            found = history.violations(seen, logs)
            self.assertTrue(any(it.startswith(expected) for it in found), (expected, found))

    def test_an_offset_alone_promises_no_record(self):
        writes = [Write(0, "a", offset=1)]
        self.check(
            history.wrong_records,
            ({}, writes, None),
            ({1: "a"}, writes, None),
            ({0: "a"}, writes, "not at its acknowledged offset 1"),
        )

    def test_sequences(self):
        self.check(
            history.wrong_sequence,
            ("abc", "abc", None),
            ("ab", "abc", "lost"),
            ("abbc", "abc", "stored 2 times"),
            ("abcd", "abc", "never sent"),
            ("acb", "abc", "reordered"),
            ("a", "aa", "reordered"),
        )

    def test_compaction(self):
        written = dict(enumerate(map(Record, "aabb", [1, 2, 3, None])))

        def kept(*offsets):
            return {it: written[it] for it in offsets}

        self.check(
            history.lost_keys,
            (kept(1), written, 4, None),
            (kept(0), written, 1, None),
            (kept(1), written, 1, None),
            (kept(0), written, 2, "lost"),
            (kept(3), written, 4, "lost"),
            (kept(1, 2), written, 4, "lost"),
        )

    def test_stable_offsets(self):
        self.check(
            history.wrong_stable_offsets,
            ({1: 5, 2: 7}, 5, None),
            ({1: 5, 2: 4}, 5, "hanging"),
            ({1: 5, 2: 5}, 5, 5, None),
            ({1: 5, 2: 7}, 5, 5, "forgotten"),
        )

    def test_compacted_replicas(self):
        log = list(zip(range(8), "aabbacdd", [1, 2, 3, None, 4, 5, 6, None], strict=True))
        updates = [Update(*it) for it in log]
        for offset, outcome in {1: COMMITTED, 4: ABORTED, 5: UNKNOWN, 7: ABORTED}.items():
            updates[offset].transaction = Transaction([], outcome)

        def kept(*offsets):
            return [log[it] for it in offsets]

        for one, other, kinds in (
            (kept(0, 1, 2, 3, 6), kept(1, 6), set()),
            (kept(1, 3, 5, 6), kept(1, 5, 6), set()),
            (kept(1, 5, 6), kept(1, 6), {"diverged"}),
            (kept(1, 6), kept(0, 6), {"lost", "diverged"}),
            (kept(1), kept(1), {"lost"}),
            (kept(1, 6), kept(1, 2, 6), {"not deleted", "diverged"}),
            (kept(1, 2, 6), kept(1, 2, 6), {"not deleted"}),
            (kept(1, 6), kept(1, 4, 6), {"aborted", "lost", "diverged"}),
            (kept(1, 6, 7), kept(1, 6, 7), {"aborted", "lost"}),
            (kept(1, 6), [(0, "a", 9), *kept(1, 6)], {"never sent"}),
        ):
            found = history.wrong_contents("here", {1: one, 2: other}, updates[::-1])
            self.assertEqual({it.partition(":")[0] for it in found}, kinds, (one, other))

    def test_gaps(self):
        self.check(
            history.wrong_gaps,
            (set(), 9, set(), None),
            ({3, 4, 7}, 3, {3, 7}, None),
            ({3, 4, 7}, 4, {3, 7}, "lost"),
            ({3, 4, 7}, 3, {3}, "silent gap"),
        )

    def test_bounds(self):
        cases = (1, 2, 3, "lost"), (2, 2, 3, None), (3, 2, 3, None), (4, 2, 3, "never sent")
        self.check(history.out_of_bounds, *cases)

    def test_outcomes(self):
        for outcome, kinds in {
            COMMITTED: ("lost", "lost", None, "torn"),
            ABORTED: (None, "torn", "torn", "torn"),
            UNKNOWN: (None, "torn", None, "torn"),
        }.items():
            for counts, kind in zip(([0, 0], [0, 1], [1, 1], [1, 2]), kinds, strict=True):
                self.check(history.wrong_outcome, (outcome, counts, kind))

    def test_only_a_loss_is_raised_as_one(self):
        history.require([])
        for line, kind in (("lost: a", history.Lost), ("torn: a", history.Wrong)):
            with self.assertRaises(history.Wrong) as raised:
                history.require([line])
            self.assertIs(type(raised.exception), kind)


if __name__ == "__main__":
    unittest.main()
