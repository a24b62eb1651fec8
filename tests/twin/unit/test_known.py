"""Each known difference is narrow, has an example, and is in the manual."""

import unittest
from pathlib import Path

from known.rule import matches
from known.table import ALL_RULES, table
from unit.examples import found_in, load, near_miss

MANUAL = Path(__file__).resolve().parents[3] / "docs/consul/compatibility.md"
EXAMPLES = load()
ON_EVERY_ROUTE = {
    "all responses forbid sniffing",
    "a response without a body has a type",
    "an unknown token is refused before anything else",
}


def rule_for(difference):
    return next((rule for rule in ALL_RULES if rule.applies(difference)), None)


class KnownDifferences(unittest.TestCase):
    def test_each_rule_has_one_example(self):
        self.assertCountEqual([rule.name for rule in ALL_RULES], EXAMPLES)

    def test_each_rule_names_its_route_its_field_and_both_values(self):
        for rule in ALL_RULES:
            with self.subTest(rule.name):
                self.assertEqual(matches(rule.route, "anything"), rule.name in ON_EVERY_ROUTE)
                self.assertFalse(matches(rule.field, "anything"))
                for value in (rule.consul, rule.curule):
                    self.assertTrue(rule.when if value.startswith("<") else not matches(value, "anything"))

    def test_each_rule_accepts_its_example(self):
        for rule in ALL_RULES:
            with self.subTest(rule.name):
                self.assertIn(rule, [rule_for(difference) for difference in found_in(EXAMPLES[rule.name])])

    def test_no_rule_accepts_a_near_miss(self):
        for rule in ALL_RULES:
            with self.subTest(rule.name):
                found = found_in(near_miss(EXAMPLES[rule.name]))
                near = [difference for difference in found if not rule.when or rule.fits(difference)]
                self.assertEqual({rule_for(difference) for difference in near}, {None})

    def test_the_manual_lists_exactly_these_rules(self):
        section = MANUAL.read_text(encoding="utf-8").partition("## Responses field by field")[2]
        self.assertEqual([line for line in section.splitlines() if line.startswith("|")], table())
