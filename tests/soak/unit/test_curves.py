"""The judge of the curves finds a leak in each of them, and ignores the warm-up and single peaks."""

import unittest
from collections.abc import Callable

from curves import RISE_MAX, rising


def faults(curve: str, value_at: Callable[[int], float], count: int = 60) -> list[str]:
    flat = dict.fromkeys(RISE_MAX, 0.0)
    return list(rising([flat | {curve: value_at(step) * RISE_MAX[curve]} for step in range(count)]))


class Curves(unittest.TestCase):
    def test_each_leak_is_named(self) -> None:
        for curve in RISE_MAX:
            [fault] = faults(curve, lambda step: step / 10)
            self.assertIn(curve, fault)

    def test_a_warm_up_and_a_peak_pass(self) -> None:
        self.assertEqual(faults("files", lambda step: min(step, 30)), [])
        self.assertEqual(faults("files", lambda step: 100 * (step == 59)), [])

    def test_a_run_without_enough_samples_fails(self) -> None:
        self.assertIn("only 5 samples", faults("files", lambda _: 0, count=5)[0])
