"""A timeline finds the seconds in which a list was wrong."""

import unittest

from timeline import Seconds, State, Timeline

STATES = {"h": State.HEALTHY, "d": State.DEAD, "c": State.CHANGING}


def measure(states: str, listed: str, is_excused: bool = False, since: int = 0) -> Seconds:
    """Each letter is a second. The instance is healthy, dead or changing, and `x` says that it is listed."""
    second = 0
    timeline = Timeline(lambda: second)
    if is_excused:
        timeline.excuse("web")

    for state, listing in zip(states, listed, strict=True):
        if state in STATES:
            timeline.mark("web", STATES[state])
        if listing != " ":
            timeline.note_list(["web"] if listing == "x" else [])
        second += 1
    return timeline.measure(since)


class Timelines(unittest.TestCase):
    def test_a_right_list_counts_nothing(self) -> None:
        self.assertEqual(measure("hhddh", "xx--x"), Seconds(judged=5))

    def test_a_missing_instance_counts_until_the_end(self) -> None:
        self.assertEqual(measure("hhhhh", "x-x--"), Seconds(missing=3, judged=5))

    def test_a_dead_instance_counts(self) -> None:
        self.assertEqual(measure("hdddd", "xxx--"), Seconds(dead=2, judged=5))

    def test_an_unknown_instance_is_dead(self) -> None:
        self.assertEqual(measure("  ", "xx"), Seconds(dead=2))

    def test_a_change_is_not_judged(self) -> None:
        self.assertEqual(measure("hcch", "x-xx"), Seconds(judged=2))

    def test_nothing_counts_before_the_first_list(self) -> None:
        self.assertEqual(measure("hhhh", "  -x"), Seconds(missing=1, judged=2))

    def test_the_time_before_a_round_is_left_out(self) -> None:
        self.assertEqual(measure("hhhh", "---x", since=2), Seconds(missing=1, judged=2))

    def test_an_excused_instance_is_not_judged(self) -> None:
        self.assertEqual(measure("hd", "-x", is_excused=True), Seconds())
