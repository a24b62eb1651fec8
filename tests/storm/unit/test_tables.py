"""A token that expires between two reads is no difference between servers. Everything else is."""

import json
import unittest
from unittest.mock import Mock, patch

from api import Problem, Reply
from checks import equal
from history import Call, History
from tables import TOKENS, have_equal_data

LASTING = {"AccessorID": "a"}
EXPIRING = {"AccessorID": "b", "ExpirationTime": "1970-01-01T01:01:00.123456789+01:00"}
BEFORE, AFTER = 59.9, 60.2


class Tokens(unittest.TestCase):
    def setUp(self):
        self.history = History()

    def compare(self, moment, *lists):
        replies = [Reply(Call(0, 0, f"s{n}"), 200, json.dumps(rows).encode(), 7) for n, rows in enumerate(lists)]
        with patch("time.time", return_value=moment):
            have_equal_data(self.history, [Mock(must=Mock(return_value=reply)) for reply in replies], TOKENS)

    def violations(self):
        return [verdict for verdict in equal.judge(self.history) if verdict != equal.Verdict(equal.COPIES)]

    def test_a_token_may_expire_between_reads_at_one_index(self):
        self.compare(BEFORE, [LASTING, EXPIRING], [LASTING, EXPIRING])
        self.compare(AFTER, [LASTING, EXPIRING], [LASTING])
        self.assertEqual(self.violations(), [])

    def test_a_valid_token_must_be_the_same_everywhere(self):
        for wrong in ([LASTING], [EXPIRING], [LASTING, EXPIRING | {"Local": True}]):
            self.history = History()
            self.assertRaises(Problem, self.compare, BEFORE, [LASTING, EXPIRING], wrong)
            self.assertTrue(self.violations())

    def test_a_lasting_token_cannot_vanish_without_a_new_index(self):
        self.compare(BEFORE, [LASTING], [LASTING])
        self.compare(AFTER, [], [])
        self.assertTrue(self.violations())
