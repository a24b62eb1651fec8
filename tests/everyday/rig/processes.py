"""A process with its log. A panic, or an exit that the test has not asked for, is a fault."""

import os
import re
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

from rig.waiting import PATIENCE

# Rust's message, and Go's two.
PANIC = re.compile(r"^(.*panicked at|panic: |fatal error: ).*", re.MULTILINE)

Words = Sequence[str | Path]


class Process:
    def __init__(self, command: Words, log: Path) -> None:
        self.log = log
        self.may_end = False
        with log.open("ab") as output:
            self._child = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=output, stderr=output, cwd=log.parent, start_new_session=True
            )
        self.pid = self._child.pid

    def has_ended(self) -> bool:
        return self._child.poll() is not None

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def close_input(self) -> None:
        assert self._child.stdin, "the input is a pipe"
        self._child.stdin.close()

    def signal(self, number: int) -> None:
        self._child.send_signal(number)

    def signal_group(self, number: int) -> None:
        os.killpg(self.pid, number)

    def wait(self) -> int:
        self.may_end = True
        return self._child.wait(PATIENCE)

    def stop(self) -> None:
        self.signal(signal.SIGTERM)
        self.wait()

    def kill(self) -> None:
        self.signal_group(signal.SIGKILL)
        self.wait()

    def faults(self) -> list[str]:
        found = []
        if panic := PANIC.search(self.output()):
            found.append(f"{self.log.name} has a panic: {panic[0]}")
        if self.has_ended() and not self.may_end:
            found.append(f"the process of {self.log.name} has ended by itself, with {self._child.returncode}")
        return found
