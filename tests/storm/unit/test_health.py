"""What the faults of health checks rely on, besides the rules in `planted.py`."""

import unittest
from types import SimpleNamespace

from api import Problem
from checks import bounds
from checks.report import Report
from history import Crowded, History, Recovered, Usage
from recovery import has_no_unsynced_instances
from unit.test_checks import at


def is_too_much(call, resource, excess):
    usage = Usage(call, resource, bounds.LIMITS[resource] + excess)
    history = History([Recovered(at(0)), Crowded(at(2, "c1"), 300), Recovered(at(8)), usage])
    return bool(Report(bounds, history).violations)


def catalog(*check_ids):
    return SimpleNamespace(get=lambda _: [{"CheckID": check_id} for check_id in check_ids])


class Bounds(unittest.TestCase):
    def test_each_hanging_check_may_have_one_file(self):
        self.assertFalse(is_too_much(at(5, "c1"), "files", 300))
        self.assertTrue(is_too_much(at(5, "c1"), "files", 301))

    def test_hanging_checks_excuse_nothing_else(self):
        self.assertTrue(is_too_much(at(5, "c1"), "threads", 1))
        for call in (at(5, "c2"), at(1, "c1"), at(10, "c1")):
            self.assertTrue(is_too_much(call, "files", 1), call)


class Recovery(unittest.TestCase):
    def test_check_that_the_leader_has_added_must_go(self):
        has_no_unsynced_instances(catalog("service:a"))
        with self.assertRaises(Problem):
            has_no_unsynced_instances(catalog("service:a", "_unsynced:a"))
