"""Only a measured lack of CPU time excuses a finding of `doctor`, and only one that it can cause."""

import unittest

from doctor import complaints
from starvation import Starvation

BUSY = ("checks_late", "c1", "12 of its last 30 runs were late, because the process is busy or was paused")
NO_FILES = ("checks_late", "c1", "1 of its last 30 runs were late, because it may open too few files")
RELAYED = ("clients_report", "", "checks_late (Health checks run late) on 2 client agents: c1, c2")
OTHER_RELAYED = ("clients_report", "", "log_blocked (The log is blocked) on 1 client agent: c1")


def report(*findings, unchecked=()):
    rows = [dict(zip(("Code", "Node", "Cause"), finding)) for finding in findings]
    return {"Status": "warning", "Findings": rows, "Unchecked": list(unchecked)}


class Silence(unittest.TestCase):
    def test_starved_agents_may_run_their_checks_late(self):
        self.assertEqual(complaints(report(BUSY, RELAYED), {"c1", "c2"}), [])

    def test_other_agents_may_not(self):
        self.assertEqual(len(complaints(report(BUSY, RELAYED), {"c2"})), 2)

    def test_nothing_else_is_excused(self):
        others = [report(BUSY, finding) for finding in (NO_FILES, OTHER_RELAYED, ("disk_full", "c1", ""))]
        for found in (*others, report(BUSY, unchecked=["s3"]), report()):
            self.assertEqual(len(complaints(found, {"c1", "c2"})), 1, found)

    def test_only_long_and_recent_waits_count(self):
        self.assertTrue(Starvation([(80, 2), (90, 2)]).is_severe(100))
        self.assertFalse(Starvation([(60, 20), (90, 2)]).is_severe(100))
