"""The rules for share groups accept a sound history and find each violation."""

import math
import unittest
from dataclasses import replace

from system.support.share_history import (
    ACCEPTED,
    REJECTED,
    RELEASED,
    Attempt,
    violations,
)

FIRST = Attempt("one", 0, 7, b"a", 1, 0, 1, kept_until=4, verdict=RELEASED, confirmed_at=5)
SECOND = Attempt("two", 0, 7, b"a", 2, 6, 7, kept_until=8, verdict=ACCEPTED, confirmed_at=9)


class Rules(unittest.TestCase):
    def check(self, kinds, *attempts, lock_s=10, faults=()):
        for ordered in (attempts, attempts[::-1]):
            lines = violations(ordered, {0: {7: b"a"}}, lock_s, faults)
            self.assertEqual([it.partition(":")[0] for it in lines], kinds)

    def test_a_sound_history(self):
        self.check([], FIRST, SECOND)

    def test_only_the_records_of_the_log_are_delivered(self):
        self.check(["invented"], replace(SECOND, name=b"b"))
        self.check(["invented"], replace(FIRST, offset=8), SECOND)

    def test_every_record_is_accepted_or_rejected(self):
        self.check(["lost"])
        self.check(["lost"], FIRST)
        self.check(["lost"], replace(FIRST, verdict=None))
        self.check([], replace(SECOND, verdict=REJECTED, confirmed_at=math.inf))

    def test_a_confirmed_record_never_comes_again(self):
        for verdict in (ACCEPTED, REJECTED):
            self.check(["repeated"], replace(FIRST, verdict=verdict), SECOND, faults=[(0, 9)])
            self.check([], replace(FIRST, verdict=verdict, confirmed_at=math.inf), SECOND)

    def test_a_confirmed_release_raises_the_count(self):
        self.check(["miscounted"], FIRST, replace(SECOND, count=1))
        self.check([], replace(FIRST, confirmed_at=math.inf), replace(SECOND, count=1))

    def test_a_record_has_one_owner_until_a_timeout_or_fault(self):
        early = replace(SECOND, asked_at=2, received_at=3)
        self.check(["shared"], FIRST, early)
        self.check(["shared"], FIRST, early, faults=[(-2, -1), (4, 5)])
        self.check([], FIRST, early, faults=[(1.5, 1.6)])
        self.check([], FIRST, early, lock_s=2.5)
        self.check([], FIRST, replace(early, received_at=4.5))
