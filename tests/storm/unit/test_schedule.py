import unittest

from faults import FAULTS
from schedule import plan, single

EPISODES = [episode for seed in range(200) for episode in plan(seed, 300, list(FAULTS)).episodes]


class Schedules(unittest.TestCase):
    def test_longer_schedule_begins_with_the_shorter_one(self):
        short, long = (plan(7, seconds, list(FAULTS)) for seconds in (60, 600))
        self.assertEqual((short.shape, short.episodes), (long.shape, long.episodes[: len(short.episodes)]))

    def test_every_variant_of_every_fault_occurs(self):
        found = {(step.fault, step.variant) for episode in EPISODES for step in episode}
        self.assertEqual(found, {(name, variant) for name, fault in FAULTS.items() for variant in fault.variants})

    def test_faults_can_be_restricted(self):
        self.assertEqual({step.fault for episode in plan(1, 300, ["kill"]).episodes for step in episode}, {"kill"})

    def test_operations_change_no_other_episode(self) -> None:
        accidents = [name for name, fault in FAULTS.items() if not fault.is_operation and not fault.is_about_health]
        mixed = [episode for episode in plan(7, 600, list(FAULTS)).episodes if episode[0].fault in accidents]
        self.assertTrue(mixed)
        self.assertEqual(mixed, plan(7, 600, accidents).episodes[: len(mixed)])

    def test_faults_of_health_checks_change_no_other_episode(self):
        others = [name for name, fault in FAULTS.items() if not fault.is_about_health]
        episodes = plan(7, 2000, list(FAULTS)).episodes
        kept = [episode for episode in episodes if episode[0].fault in others]
        self.assertLess(len(kept), len(episodes))
        self.assertEqual(kept, plan(7, 2000, others).episodes[: len(kept)])

    def test_rpc_port_alone_is_blocked_in_both_ways(self):
        self.assertEqual([step.variant for [step] in single(1, "blocked-rpc").episodes], ["all-servers", "one-server"])

    def test_some_faults_overlap_no_others(self) -> None:
        for episode in EPISODES:
            if any(FAULTS[step.fault].is_alone for step in episode):
                self.assertEqual(len(episode), 1)

    def test_majority_keeps_the_data(self):
        for episode in EPISODES:
            losses = [step for step in episode if step.fault in ("lost-data", "damaged-data", "old-data", "peers-json")]
            self.assertLessEqual(len(losses), 1)
            for step in losses:
                self.assertNotIn(step.target, ("servers", "agents"))
                if step.fault == "old-data":
                    self.assertEqual(episode, [step])
                    self.assertNotEqual(step.target, "minority")
