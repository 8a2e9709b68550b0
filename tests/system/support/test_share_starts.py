"""A lowered start offset needs a cut or an Apache coordinator."""

import unittest

from system.support.share_starts import StoredStart, lowered

BEFORE = StoredStart(0, 0, state_epoch=2), StoredStart(0, 9), StoredStart(1, 3)


class Rule(unittest.TestCase):
    def check(self, count, record, cuts=()):
        self.assertEqual(len(list(lowered([*BEFORE, record], cuts))), count)

    def test_a_start_offset_may_stay_or_rise(self):
        for start in (-1, 9, 10):
            self.check(0, StoredStart(0, start))

    def test_only_apache_lowers_it_by_a_write(self):
        self.check(1, StoredStart(0, 4))
        self.check(0, StoredStart(0, 4, is_by_apache=True))

    def test_a_cut_lowers_it_to_that_cut_under_a_new_epoch(self):
        self.check(0, StoredStart(0, 4, state_epoch=3), cuts=[(0, 4)])
        self.check(1, StoredStart(0, 4, state_epoch=3))
        self.check(1, StoredStart(0, 3, state_epoch=3), cuts=[(0, 4)])
        self.check(1, StoredStart(0, 4, state_epoch=2), cuts=[(0, 4)])
