"""Each test has a wrong history, and the nearest ones that are right."""

import unittest

import checks
from api import Problem, outcome
from checks import audit, bounds, ended, equal, heartbeats, locks, stale, waits, watches
from checks.report import Report
from history import (
    Acquire,
    Audited,
    Call,
    Crash,
    DataLoss,
    Dump,
    Ended,
    Expired,
    Heartbeat,
    History,
    Holder,
    Lease,
    Pair,
    Read,
    Recovered,
    Release,
    Restore,
    Seen,
    Usage,
    Wait,
    Watch,
    Write,
)
from patience import Patience


def at(start, agent="s1", outcome="ok", error=""):
    return Call(start, start + 0.1, agent, outcome, error)


def restore(start, saved=0):
    return Restore(at(start), at(saved), {"k": ""}, "m")


class CheckTest(unittest.TestCase):
    def accepts(self, *events):
        self.assertEqual(Report(self.module, History(events)).violations, [])

    def rejects(self, *events):
        found = Report(self.module, History(events)).violations
        self.assertTrue(found)
        self.assertIn(found[0], checks.violations(checks.reports(History(events))))


class Stale(CheckTest):
    module = stale
    WRITES = (Write(at(0), "k", "a"), Write(at(1), "k", "b"))

    def read(self, call, value):
        return Read(call, "k", value, {"a": 10, "b": 20}[value], is_stale=True)

    def test_value_was_written(self):
        self.accepts(Write(at(0, outcome="unknown"), "k", "a"), self.read(at(1), "a"))
        self.rejects(Write(at(0, outcome="refused"), "k", "a"), self.read(at(1), "a"))
        self.rejects(Write(at(2), "k", "a"), self.read(at(1), "a"))
        self.rejects(self.read(at(1), "a"))

    def test_server_never_goes_back(self):
        self.rejects(*self.WRITES, self.read(at(2), "b"), self.read(at(3), "a"))
        self.accepts(*self.WRITES, self.read(at(2), "b"), self.read(at(2.05), "a"))
        self.accepts(*self.WRITES, self.read(at(2), "b"), self.read(at(3, "s2"), "a"))
        self.accepts(*self.WRITES, self.read(at(2, "c1"), "b"), self.read(at(3, "c1"), "a"))

    def test_no_agent_goes_back_behind_a_recovery(self):
        self.rejects(*self.WRITES, self.read(at(2), "b"), Recovered(at(3)), self.read(at(4, "c1"), "a"))

    def test_an_index_has_one_value(self):
        self.rejects(*self.WRITES, self.read(at(2), "a"), Read(at(2, "s2"), "k", "b", 10))

    def test_pairs(self):
        earlier = Pair(at(0), ("1", "1"))
        self.accepts(Pair(at(2), ("1", "1"), earlier))
        self.rejects(Pair(at(0), ("1", "2")))
        self.rejects(Pair(at(0), ("1",)))
        self.rejects(Pair(at(2), ("2", "2"), earlier))
        self.accepts(restore(1), Pair(at(2), ("2", "2"), earlier))


class Watches(CheckTest):
    module = watches

    def test_index_rises_with_a_change(self):
        self.accepts(Watch(at(0), "k", "a", 5, "a", 5), Watch(at(1), "k", "a", 5, "b", 6))
        self.rejects(Watch(at(0), "k", "a", 5, "b", 5))
        self.rejects(Watch(at(0), "k", "a", 5, "a", 4))

    def test_index_rises_with_a_restore(self):
        self.accepts(Read(at(1), "k", "", 5), restore(2), Read(at(3), "k", "", 6))
        self.rejects(Read(at(1), "k", "", 5), restore(2), Read(at(3), "k", "", 5))


class Locks(CheckTest):
    module = locks
    HELD = (Lease(at(0), "x", 10), Lease(at(0), "y", 60), Acquire(at(1), "k", "x", 2))

    def second(self, start, outcome="ok"):
        return Acquire(at(start, outcome=outcome), "k", "y", 2)

    def test_one_holder(self):
        self.rejects(*self.HELD, self.second(3))
        self.rejects(*self.HELD, self.second(1.05))
        self.accepts(*self.HELD, self.second(3, "unknown"))
        self.accepts(*self.HELD, restore(2), self.second(3))

    def test_release(self):
        self.accepts(*self.HELD, Release(at(2), "x"), self.second(3))
        self.accepts(*self.HELD, Release(at(2, outcome="unknown"), "x"), self.second(3))
        self.rejects(*self.HELD, Release(at(2, outcome="refused"), "x"), self.second(3))

    def test_slow_request_may_come_second(self):
        slow = Acquire(Call(0.5, 9), "k", "y", 2)
        self.accepts(*self.HELD, Release(at(2), "x"), slow)
        self.rejects(*self.HELD, slow)

    def test_lock_delay(self):
        destroyed = Release(at(2), "x", is_destroyed=True)
        self.rejects(*self.HELD, destroyed, self.second(3))
        self.accepts(*self.HELD, destroyed, self.second(4))
        self.rejects(*self.HELD, self.second(11))
        self.accepts(*self.HELD, self.second(12))

    def test_lease_never_ends_early(self):
        self.rejects(Lease(at(0), "x", 10), Expired(at(9), "x"))
        self.accepts(Lease(at(0), "x", 10), Expired(at(10), "x"))
        self.accepts(Lease(at(0), "x", 10), restore(2), Expired(at(9), "x"))
        self.rejects(Lease(at(0), "x", 10), Lease(at(5), "x", 10), Expired(at(14), "x"))
        self.accepts(Lease(at(0), "x", 10), Lease(at(5, outcome="unknown"), "x", 10), Expired(at(14), "x"))

    def test_lock_index_and_fencing_token(self):
        first = (*self.HELD, Holder(at(2), "k", "x", 7, 50), Release(at(3), "x"), self.second(5))
        self.accepts(*first, Holder(at(6), "k", "y", 8, 51))
        self.rejects(*first, Holder(at(6), "k", "y", 6, 51))
        self.accepts(*first, restore(4), Holder(at(6), "k", "y", 6, 51))
        self.rejects(*first, restore(4), Holder(at(6), "k", "y", 8, 50))


class Endings(CheckTest):
    module = ended

    def test_ended_things_stay_away(self):
        for what in ("instance", "token", "session"):
            self.rejects(Ended(at(5), what, "x", 1), Seen(at(6), what, ("y", "x")))
            self.accepts(Ended(at(5), what, "x", 1), Seen(at(6), what, ("y",)), Seen(at(5.05), what, ("x",)))
            self.accepts(Ended(at(5, outcome="unknown"), what, "x", 1), Seen(at(6), what, ("x",)))

    def test_stale_answer_lags_until_a_recovery(self):
        events = Ended(at(5), "token", "x", 1), Seen(at(9), "token", ("x",), is_stale=True)
        self.accepts(*events, Recovered(at(4)))
        self.rejects(*events, Recovered(at(7)))

    def test_restore_brings_back_only_what_the_archive_has(self):
        events = Ended(at(5), "token", "x", 1), Seen(at(9), "token", ("x",))
        self.accepts(*events, restore(7, saved=3))
        self.rejects(*events, restore(7, saved=0))
        self.rejects(*events, restore(7, saved=6))
        self.rejects(*events, restore(10, saved=3))


class Heartbeats(CheckTest):
    module = heartbeats

    def test_registration_survives_unless_its_files_are_lost(self):
        self.rejects(Heartbeat(at(3), "x", 1, 404), DataLoss(at(2, "c1")), DataLoss(at(0)))
        self.accepts(Heartbeat(at(3), "x", 1, 404), DataLoss(at(2)))
        self.accepts(Heartbeat(at(3, outcome="unknown"), "x", 1, 0))

    def test_disk_refuses_no_heartbeat(self):
        self.rejects(Heartbeat(at(3, error="500 failed to persist"), "x", 1, 500))


class Audit(CheckTest):
    module = audit

    def test_a_request_that_has_run_is_recorded(self):
        self.accepts(Audited(at(1), "kv/a", True), Audited(at(2, outcome="unknown"), "kv/b", False))
        self.rejects(Audited(at(1), "kv/a", False))


class Bounds(CheckTest):
    module = bounds

    def test_limits(self):
        for resource, limit in bounds.LIMITS.items():
            self.accepts(Usage(at(0), resource, limit))
            self.rejects(Usage(at(0), resource, limit + 1))

    def test_crash(self):
        self.rejects(Crash(at(0), "SIGSEGV"))


class EqualData(CheckTest):
    module = equal

    def test_rows_differ_only_with_the_index(self):
        self.accepts(Dump(at(0), "kv", 5, "a"), Dump(at(0, "s2"), "kv", 6, "b"), Dump(at(0), "nodes", 5, "c"))
        self.rejects(Dump(at(0), "kv", 5, "a"), Dump(at(0, "s2"), "kv", 5, "b"))


class Recovery(CheckTest):
    module = waits

    def wait(self, works_after, starved=0, attempt_takes=1):
        clock = [0]

        def attempt():
            works = clock[0] >= works_after
            clock[0] += attempt_takes
            if not works:
                raise Problem("c2: No cluster leader")

        patience, problem = Patience(60, lambda: starved, lambda: clock[0]), ""
        try:
            patience.until(attempt, pause=0)
        except Problem as error:
            problem = str(error)
        return Wait(Call(0, clock[0]), "recovery", patience.allowed, problem)

    def test_limit(self):
        self.accepts(self.wait(60))
        self.rejects(self.wait(65))

    def test_time_without_a_cpu_does_not_count_up_to_a_limit(self):
        self.accepts(self.wait(85, starved=30))
        self.rejects(self.wait(95, starved=30))
        self.rejects(self.wait(200, starved=1000))

    def test_attempt_that_began_in_time_is_repeated(self):
        self.accepts(self.wait(10, attempt_takes=100))


class Outcomes(unittest.TestCase):
    def test_only_promised_errors_are_refusals(self):
        for status, text in [(500, "No cluster leader"), (429, "rate limit"), (500, "no space left on device")]:
            self.assertEqual(outcome(status, text), "refused")
        for text in ["leadership lost while committing log", "rpc error making call: No cluster leader", "other"]:
            self.assertEqual(outcome(500, text), "unknown")
