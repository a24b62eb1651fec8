"""A wait has a limit, and hides only the errors that it tolerates."""

import unittest
from unittest.mock import Mock

from harness.waiting import TimedOut, Wait

WAIT = Wait(60, 0.001, (OSError,))


class Waiting(unittest.TestCase):
    def test_it_returns_the_first_true_result(self) -> None:
        self.assertEqual(WAIT.until("it answers", Mock(side_effect=[OSError(), [], 7])), 7)

    def test_it_ends_at_its_limit(self) -> None:
        self.assertRaisesRegex(TimedOut, "it answers", WAIT.until, "it answers", lambda: False, 0.01)
        self.assertFalse(WAIT.happens(lambda: False, 0.01))

    def test_a_failed_assertion_ends_it(self) -> None:
        self.assertRaises(AssertionError, WAIT.happens, Mock(side_effect=AssertionError))
