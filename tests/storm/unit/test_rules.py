"""Each rule has a minimum, counts only what it has judged, and finds its planted fault."""

import pkgutil
import unittest
from dataclasses import replace
from types import SimpleNamespace

import checks
from api import Problem
from checks import audit, dead, external, restores, watches
from checks.report import Report
from checks.rule import Rule
from history import Audited, History, Markers, OldRelease
from run import has_had_load
from unit.planted import HIDDEN, PLANTED, RESTORE, UNKNOWN
from unit.test_checks import at

NO_CHECKS = {"order", "report", "rule"}
CHECK_OF = {rule: check for check in checks.CHECKS for rule in check.RULES}


def verdicts(rule, *events):
    """The violation of each case. That of a right case is empty."""
    history = History([*PLANTED[rule].before, *events])
    return [verdict.violation for verdict in CHECK_OF[rule].judge(history) if verdict.rule is rule]


def exempt(*events):
    return {rule for rule in CHECK_OF if rule.exemption(History(events))}


class Lists(unittest.TestCase):
    def test_each_file_is_a_listed_check(self):
        files = {module.name for module in pkgutil.iter_modules(checks.__path__)}
        self.assertEqual({report.name for report in checks.reports(History())}, files - NO_CHECKS)

    def test_each_check_lists_its_rules(self):
        for check in checks.CHECKS:
            defined = {value for value in vars(check).values() if isinstance(value, Rule)}
            self.assertTrue(check.RULES, check.__name__)
            self.assertLessEqual(defined, set(check.RULES))

    def test_each_rule_has_a_minimum(self):
        self.assertEqual([rule.cases for rule in CHECK_OF if rule.minimum < 1], [])

    def test_each_rule_has_a_planted_fault(self):
        self.assertEqual(set(CHECK_OF), set(PLANTED))


class Cases(unittest.TestCase):
    def test_planted_fault_fails_the_run(self):
        for rule, planted in PLANTED.items():
            with self.subTest(rule.cases):
                [violation] = verdicts(rule, planted.wrong)
                reports = checks.reports(History([*planted.before, planted.wrong]))
                self.assertIn(violation, checks.violations(reports))

    def test_right_case_counts_once(self):
        for rule, planted in PLANTED.items():
            with self.subTest(rule.cases):
                self.assertEqual(verdicts(rule, planted.right), [""])

    def test_events_that_prove_nothing_do_not_count(self):
        for rule, planted in PLANTED.items():
            for events in [[], *planted.idle]:
                with self.subTest(rule.cases, events=events):
                    self.assertEqual(verdicts(rule, *events), [])


class Minimums(unittest.TestCase):
    def test_run_waits_for_each_rule(self):
        with self.assertRaises(Problem) as raised:
            has_had_load(SimpleNamespace(history=History([RESTORE, HIDDEN])))

        for rule in CHECK_OF:
            self.assertIn(f"0 {rule.cases} (needs {rule.minimum})", str(raised.exception))

    def test_minimum_is_enough(self):
        requests = [Audited(at(number), "kv/a", True) for number in range(audit.REQUESTS.minimum)]
        self.assertFalse(Report(audit, History(requests)).shortages)
        self.assertTrue(Report(audit, History(requests[1:])).shortages)

    def test_only_these_rules_may_not_apply(self):
        interrupted = replace(RESTORE, call=UNKNOWN)
        self.assertEqual(exempt(RESTORE, HIDDEN, OldRelease(at(0))), {audit.REQUESTS, external.STATUSES})
        self.assertEqual(exempt(), {restores.OUTCOMES, watches.AFTER_RESTORE, dead.LOOKUPS})
        self.assertEqual(exempt(interrupted), exempt())
        self.assertEqual(exempt(interrupted, HIDDEN, Markers(at(6), ())), {restores.OUTCOMES})

    def test_rule_that_does_not_apply_says_why(self):
        report = Report(restores, History())
        self.assertFalse(report.shortages)
        self.assertEqual(str(report), "restores: 0 outcomes (does not apply: no restore was acknowledged or refused)")
