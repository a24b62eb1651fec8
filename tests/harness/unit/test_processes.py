"""A panic and an exit that the test has not asked for are faults."""

import tempfile
import unittest
from pathlib import Path

from harness.agents import LoopbackAgent, kill_all
from harness.processes import Crashed, Process
from harness.waiting import Wait

wait_until = Wait(60, pause=0.01).until


class Faults(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def start(self, script: str) -> Process:
        process = Process(["sh", "-c", script], self.home / "agent.log", cwd=self.home, start_new_session=True)
        self.addCleanup(process.kill)
        return process

    def test_a_requested_exit_is_no_fault(self) -> None:
        for end in (Process.stop, Process.kill):
            process = self.start("exec sleep 60")
            end(process)
            self.assertEqual(process.faults(), [])

    def test_any_other_exit_is_one_also_after_a_late_request(self) -> None:
        process = self.start("exit 0")
        wait_until("it ends", process.has_ended)
        process.stop()
        self.assertRaisesRegex(Crashed, "agent has ended by itself, with 0", process.close)

    def test_a_crash_during_an_expected_exit_is_one(self) -> None:
        process = self.start("kill -ABRT $$")
        process.wait()
        self.assertEqual(process.faults(), ["agent has ended with SIGABRT"])

    def test_a_panic_is_one_even_if_the_process_goes_on(self) -> None:
        for message in ("thread main panicked at src/main.rs:1:1:", "panic: runtime error"):
            process = self.start(f"echo '{message}'; exec sleep 60")
            wait_until("it logs the message", process.output)
            self.assertEqual(process.faults(), [f"agent has panicked: {message}"])

    def test_a_restart_hides_no_fault(self) -> None:
        agent = LoopbackAgent(self.home, "a", "127.0.0.1")
        wait_until("it ends", agent.launch("true").has_ended)
        self.assertRaises(Crashed, agent.launch, "true")

    def test_a_fault_leaves_no_other_agent_running(self) -> None:
        agents = [LoopbackAgent(self.home, name, "127.0.0.1") for name in "abc"]
        others = [agent.launch("sh", "-c", "exec sleep 60") for agent in agents[::2]]
        wait_until("one ends", agents[1].launch("true").has_ended)

        self.assertRaises(Crashed, kill_all, agents)
        self.assertTrue(all(process.has_ended() for process in others))
