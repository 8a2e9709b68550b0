"""The checks of transactions, crowded shards and torn blocks, on cases that are made for them."""

import math
import tempfile
import unittest
from collections import defaultdict
from pathlib import Path

from system.power_cuts import crowd, txn_judge, xfs
from system.power_cuts.cuts import SECTOR_BYTES, Write, pieces
from system.power_cuts.history import Batch, History, Partition
from system.power_cuts.judge import Case, Claims
from system.power_cuts.ledger import PLACES, Transaction
from system.power_cuts.process import Setup
from system.power_cuts.protocol import Decoded, Fetched
from system.power_cuts.rising import settled
from system.power_cuts.txn_protocol import Producer
from system.power_cuts.txn_reader import COMMIT_KEY, View, delivered
from system.support.history import Wrong
from system.support.record_batch import Record

PLACE = PLACES[0]
MARKERS = {"+": COMMIT_KEY, "-": bytes(4)}


def record(letter):
    return Record(0, MARKERS.get(letter, letter), b"")


def batches(log):
    """A letter is a record, `+` a commit, `-` an abort, and a blank a missing offset."""
    kept = [(at, it) for at, it in enumerate(log) if it != " "]
    return [Decoded(at, at + 1, {at: record(it)}, 7, 0, it in MARKERS) for at, it in kept]


def view_of(log, visible, stable=None):
    shown = {at: record(it) for at, it in enumerate(log) if it in visible}
    view = View(len(log), len(log) if stable is None else stable, shown)
    for batch in batches(log):
        view.add(batch)
    return view


def case_of(mode):
    """`ab` is committed and acknowledged, `x` is aborted, and the commit of `uv` has no answer."""
    history = History()
    for letters in ("ab", "x", "uv"):
        history.ledger.transactions.append(Transaction({(PLACE, it): record(it) for it in letters}))
    committed, _, undecided = history.ledger.transactions
    committed.commit.ask(1)
    committed.commit.answer(1, mode == "device")
    undecided.commit.ask(1)
    history.ledger.offsets[PLACE, "x"] = 3
    history.ledger.producers["id"] = settled((7, 3))
    return Case(Setup(None, None, mode, None, 1, True), history, math.inf)


class Checks(unittest.TestCase):
    def check(self, mode, view, complaint=None, **more):
        gaps = defaultdict(set, {PLACE: more.get("reported", set())})
        claims = Claims({PLACE: more.get("synced", 0)}, gaps)
        early = {PLACE: more.get("early", view)}
        verdict = txn_judge.compare(early, {PLACE: view}, case_of(mode), claims)
        if complaint:
            self.assertRaisesRegex(Wrong, complaint, list, verdict)
        else:
            list(verdict)

    def test_only_the_device_tier_is_atomic(self):
        for view, complaint in [
            (view_of("ab+x-uv+", "abuv"), None),
            (view_of("ab+x-uv-", "ab"), None),
            (view_of("a+", "a"), "lost.*committed. shows 1 of 2"),
            (view_of("ab-", ""), "lost.*committed. shows 0 of 2"),
            (view_of("ab+x+", "abx"), "aborted. shows 1"),
            (view_of("ab+x uv+", "abxuv"), "aborted. shows 1"),
            (view_of("ab+x-u+", "abu"), "unknown. shows 1 of 2"),
            (view_of("ab+x -", "ab"), "lacks the offsets"),
        ]:
            self.check("device", view, complaint, reported={4})
            self.check("page-cache", view, reported={4})

    def test_both_tiers(self):
        for mode in ("device", "page-cache"):
            self.check(mode, view_of("ab+x", "ab", stable=3), "hangs at 3")
            self.check(mode, view_of("ab+x", "ab"), "stable up to 4 instead of 3")
            self.check(mode, view_of("ab+x-", "ab", stable=3), "stable up to 3 instead of 5")
            self.check(mode, view_of("ab+x-uv-", "abuv"), "disagree")
            self.check(mode, view_of("ab+x-uv+", "ab"), "disagree")
            self.check(mode, view_of("ab+x-", "ab"), "aborted later", early=view_of("ab+x", "abx"))
            self.check(mode, view_of("ab+z-", "ab"), "never sent")
            self.check(mode, view_of("abb+", "ab"), "stored 2 times")
            self.check(mode, view_of("ab++x-", "ab"), "acknowledged offset 3")
            self.check(mode, view_of("ab+", "ab"), "5 was promised", synced=5)
            self.check(mode, view_of("ab+-", "ab"), "in place of the record", synced=4)
            self.check(mode, view_of("ab+ -", "ab"), "lacks the offsets", synced=5, reported={3})

    def test_the_page_cache_tier_excuses_only_losses(self):
        self.check("page-cache", view_of("ab+ -", "ab"), "does not report")
        self.check("page-cache", view_of("ab-x-", ""), "at 2 reverses")
        self.check("page-cache", view_of("ab+x+uv-", "abx"), "at 4 reverses")

    def test_a_fence_raises_the_epoch(self):
        txn_judge.check_epoch(Producer("id", 7, 4), case_of("device"))
        for producer in (Producer("id", 7, 3), Producer("id", 8, 4)):
            self.assertRaises(Wrong, txn_judge.check_epoch, producer, case_of("device"))

    def test_the_consumer_goes_by_the_answer(self):
        for aborted, offsets in [([(7, 2)], [0, 4]), ([], [0, 2, 4]), ([(8, 2)], [0, 2, 4])]:
            self.assertEqual(list(dict(delivered(Fetched(6, aborted, batches("a+x-b+"))))), offsets)

    def test_a_written_entry_is_not_held(self):
        sent = [Batch(it, it + 1, bytes(crowd.VALUE_BYTES)) for it in range(5)]
        with tempfile.TemporaryDirectory() as data:
            index = Path(data, "crowd-0", "0.index")
            index.parent.mkdir()
            for newest, is_held in [(1, True), (4, False)]:
                index.write_bytes(crowd.INDEX_ENTRY.pack(newest, 1) + bytes(8))
                found = crowd.is_entry_held(Path(data), Partition(("crowd", 0), sent))
                self.assertEqual(found, is_held)

    def test_only_metadata_that_is_partly_there_is_torn(self) -> None:
        for head, is_metadata in [(b"XDB3", True), (bytes(8) + b"\x3d\xf1", True), (b"ab", False)]:
            block = Write(8192, head.ljust(4096, b"x"))
            # The device has merged it with the sector before.
            writes = [Write(block.at - SECTOR_BYTES, bytes(SECTOR_BYTES) + block.data)]
            sectors = list(pieces(writes, SECTOR_BYTES))
            for whole_or_absent in (writes, sectors, sectors[:1], []):
                self.assertEqual(xfs.torn_blocks(writes, whole_or_absent), [])
            self.assertEqual(xfs.torn_blocks(writes, sectors[:-1]), [block] * is_metadata)


if __name__ == "__main__":
    unittest.main()
