"""A panic and an exit that the test has not asked for are faults."""

import tempfile
import unittest
from pathlib import Path

from rig.processes import Process
from rig.waiting import wait_for


class Faults(unittest.TestCase):
    def start(self, script: str) -> Process:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)

        process = Process(["sh", "-c", script], Path(folder.name, "agent.log"))
        self.addCleanup(process.close_input)
        self.addCleanup(process.stop)
        return process

    def test_a_requested_exit_is_no_fault(self) -> None:
        process = self.start("exec sleep 60")
        process.stop()
        self.assertEqual(process.faults(), [])

    def test_any_other_exit_is_one(self) -> None:
        process = self.start("exit 0")
        wait_for("the exit", process.has_ended)
        self.assertEqual(len(process.faults()), 1)

    def test_a_panic_is_one_even_if_the_process_goes_on(self) -> None:
        for message in ("thread main panicked at src/main.rs:1:1:", "panic: runtime error"):
            process = self.start(f"echo '{message}'; exec sleep 60")
            wait_for("the message", process.output)
            self.assertEqual(process.faults(), [f"agent.log has a panic: {message}"])
