"""The comparison finds each planted fault."""

import tempfile
import unittest
from pathlib import Path

from comparison import RESOLUTION, RESOLUTION_MAX, defects, violations
from counts import IN_SECONDS, Count, Counts
from recording import Recording


def ordinary() -> Counts:
    counts = Counts()
    for count in Count:
        counts.add(count, 3)
    counts.judged("requests", 20, 10)
    return counts


def changed(count: Count, amount: float, stall: float = 0) -> Counts:
    counts = ordinary()
    counts.values[count.value] += amount
    counts.stall = stall
    return counts


class Comparison(unittest.TestCase):
    def test_equal_and_better_counts_pass(self) -> None:
        self.assertEqual(violations(ordinary(), ordinary()), [])
        for count in Count:
            self.assertEqual(violations(changed(count, -3), ordinary()), [])

    def test_each_worse_count_fails(self) -> None:
        for count in Count:
            excess = RESOLUTION + 0.1 if count.value in IN_SECONDS else 1
            self.assertEqual(violations(changed(count, excess), ordinary()), [f"worse than Consul: {count.value}"])

    def test_a_better_count_makes_up_for_no_other(self) -> None:
        curule = changed(Count.LOST_LOCKS, 1)
        self.assertTrue(violations(curule, changed(Count.FAILED_REQUESTS, 100)))

    def test_times_within_the_resolution_are_equal(self) -> None:
        self.assertEqual(violations(changed(Count.MISSING, RESOLUTION), ordinary()), [])

    def test_a_busy_machine_widens_only_times_and_only_so_far(self) -> None:
        self.assertEqual(violations(changed(Count.DEAD, RESOLUTION + 1, stall=0.5), ordinary()), [])
        self.assertTrue(violations(changed(Count.DEAD, RESOLUTION_MAX + 0.1, stall=100), ordinary()))
        self.assertTrue(violations(changed(Count.FAILED_REQUESTS, 1, stall=100), ordinary()))

    def test_a_defect_on_either_side_fails(self) -> None:
        few = ordinary()
        few.judged("restarts", 1, 2)
        none = ordinary()
        none.judged("restarts", 0, 0)
        unjudged = Counts(values=ordinary().values)
        panicked = ordinary()
        panicked.faults.append("agent-0.log has a panic")
        incomplete = ordinary()
        del incomplete.values[Count.DEAD.value]

        for planted in (few, none, unjudged, panicked, incomplete, Counts()):
            self.assertTrue(violations(planted, ordinary()), planted)
            self.assertTrue(violations(ordinary(), planted), planted)

    def test_two_empty_runs_fail(self) -> None:
        self.assertTrue(violations(Counts(), Counts()))

    def test_counts_add_up_but_the_longest_lookup_does_not(self) -> None:
        counts = ordinary()
        counts.add(Count.DEAD, 2)
        counts.add(Count.LONGEST_LOOKUP, 2)
        self.assertEqual([counts.values[count.value] for count in (Count.DEAD, Count.LONGEST_LOOKUP)], [5, 3])


class Recordings(unittest.TestCase):
    def test_counts_are_read_as_they_were_written(self) -> None:
        recording = Recording("v1", {"day": ordinary()})
        with tempfile.TemporaryDirectory() as folder:
            recording.write(Path(folder, "consul.json"))
            self.assertEqual(Recording.read(Path(folder, "consul.json")), recording)

    def test_a_scenario_without_a_recording_fails(self) -> None:
        self.assertTrue(violations(ordinary(), Recording("v1", {}).counts_of("day")))

    def test_a_defective_run_is_not_recorded(self) -> None:
        recording = Recording("v1", {"day": ordinary()})
        recording.update("v1", "day", Counts(faults=["it hangs"]))
        self.assertEqual(recording.counts_of("day"), ordinary())

    def test_versions_are_not_mixed(self) -> None:
        recording = Recording("v1", {"day": ordinary()})
        recording.update("v2", "night", ordinary())
        self.assertEqual(recording, Recording("v2", {"night": ordinary()}))

    def test_the_committed_recording_is_a_sound_one_of_consul(self) -> None:
        recording = Recording.read()
        self.assertTrue(recording.version.startswith("Consul v"), recording.version)
        for name, counts in recording.scenarios.items():
            self.assertEqual(defects(counts), [], name)
