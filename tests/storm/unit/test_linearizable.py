import itertools
import math
import random
import unittest
from unittest.mock import patch

from checks import linearizable, restores
from checks.linearizable import Operation, first_impossible
from checks.report import Report
from history import Call, History, Markers, Read, Restore, Write


def write(start, end, value, outcome="ok", expects=None):
    return Write(Call(start, end, "s1", outcome), "k", value, expects)


def read(start, end, value, is_stale=False):
    return Read(Call(start, end, "s2"), "k", value, is_stale=is_stale)


def restore(start, end, outcome="ok", value="a"):
    return Restore(Call(start, end, "s1", outcome), Call(2, 3), {"k": value}, "m")


def markers(start, *present):
    return Markers(Call(start, start + 1), present)


def violations(*events):
    return Report(linearizable, History(events)).violations


class Registers(unittest.TestCase):
    def test_overlapping_requests_take_any_order(self):
        self.assertFalse(violations(write(0, 9, "a"), write(1, 8, "b"), read(2, 3, "b"), read(4, 5, "a")))

    def test_lost_write(self):
        self.assertTrue(violations(write(0, 1, "a"), write(2, 3, "b"), read(4, 5, "a")))
        self.assertTrue(violations(write(0, 1, "a"), read(4, 5, "")))

    def test_value_that_comes_back(self):
        self.assertTrue(violations(write(0, 1, "a"), write(2, 9, "b"), read(3, 4, "b"), read(5, 6, "a")))

    def test_stale_read_may_be_old(self):
        self.assertFalse(violations(write(0, 1, "a"), write(2, 3, "b"), read(4, 5, "a", is_stale=True)))

    def test_unknown_write_happens_late_or_never_but_once(self):
        unknown = [write(0, 1, "a", "unknown"), write(2, 3, "b"), read(4, 5, "b")]
        self.assertFalse(violations(*unknown))
        self.assertFalse(violations(*unknown, read(6, 7, "a")))
        self.assertTrue(violations(*unknown, read(6, 7, "a"), write(8, 9, "c"), read(10, 11, "a")))

    def test_refused_write_does_not_happen(self):
        self.assertTrue(violations(write(0, 1, "a", "refused"), read(2, 3, "a")))

    def test_only_one_check_and_set_wins(self):
        first = [write(0, 1, "a"), write(2, 5, "b", expects="a")]
        self.assertFalse(violations(*first, write(2, 5, "c", "refused", expects="a")))
        self.assertTrue(violations(*first, write(2, 5, "c", expects="a")))

    def test_too_many_overlaps_are_no_violation_and_do_not_count(self):
        with patch.object(linearizable, "STATES_MAX", 3):
            report = Report(linearizable, History([*(write(0, 1, value) for value in "abcd"), read(2, 3, "a")]))

        self.assertFalse(report.violations)
        self.assertFalse(report.counts)
        self.assertIn("too many requests overlap", str(report))

    def test_search_agrees_with_trying_every_order(self):
        def fits(order):
            value = ""
            for at, operation in enumerate(order):
                if operation.expects not in (None, value) or any(b.end < operation.start for b in order[at:]):
                    return False
                value = operation.sets or value
            return True

        def any_fits(operations):
            optional = [operation for operation in operations if operation.end == math.inf]
            left_out = (some for n in range(len(optional) + 1) for some in itertools.combinations(optional, n))
            return any(
                fits(order) for some in left_out for order in itertools.permutations(set(operations) - set(some))
            )

        rng, verdicts = random.Random(1), []
        for _ in range(500):
            operations = []
            for _ in range(5):
                start, (one, other) = rng.randrange(8), rng.choices("ab", k=2)
                expects, sets = rng.choice([(one, None), (None, one), (None, one), (one, other)])
                operations.append(Operation(start, start + rng.choice([0, 1, 3, math.inf]), expects, sets, ""))
            verdicts.append(any_fits(operations))
            self.assertEqual(first_impossible(operations) is None, verdicts[-1], operations)
        self.assertTrue(100 < sum(verdicts) < 400)


class Restores(unittest.TestCase):
    BEFORE = (write(0, 1, "a"), write(4, 5, "b"))

    def test_restore_brings_the_archive_back(self):
        self.assertFalse(violations(*self.BEFORE, restore(6, 7), read(8, 9, "a")))
        self.assertTrue(violations(*self.BEFORE, restore(6, 7), read(8, 9, "b")))

    def test_archive_lacks_a_write(self):
        self.assertTrue(violations(*self.BEFORE, restore(6, 7, value="")))

    def test_interrupted_restore_is_whole_or_nothing(self):
        interrupted = (*self.BEFORE, restore(6, 7, "unknown"))
        self.assertFalse(violations(*interrupted, read(8, 9, "a")))
        self.assertFalse(violations(*interrupted, read(8, 9, "a"), markers(10)))
        self.assertFalse(violations(*interrupted, read(8, 9, "b"), markers(10, "m")))
        self.assertTrue(violations(*interrupted, read(8, 9, "a"), markers(10, "m")))
        self.assertTrue(violations(*interrupted, markers(8), read(10, 11, "b")))

    def test_outcome_matches_the_marker(self):
        for outcome, present, is_wrong in [
            ("ok", (), False),
            ("ok", ("m",), True),
            ("refused", (), True),
            ("refused", ("m",), False),
            ("unknown", (), False),
            ("unknown", ("m",), False),
        ]:
            found = Report(restores, History([restore(6, 7, outcome), markers(8, *present)])).violations
            self.assertEqual(bool(found), is_wrong, (outcome, present))
