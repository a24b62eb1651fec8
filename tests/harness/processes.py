"""A process with its log. A panic, or an exit that the test has not asked for, is a fault."""

import os
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from signal import SIGABRT, SIGBUS, SIGILL, SIGKILL, SIGSEGV, SIGTERM, Signals
from typing import Any

from harness import logs

# Generous, because a limit only ends a run that has gone wrong.
EXIT_SECONDS_MAX = 90.0
CRASH_SIGNALS = (SIGABRT, SIGSEGV, SIGBUS, SIGILL)

Words = Sequence[str | Path]


class Crashed(AssertionError):
    """A process has a fault."""


class Process:
    """The options are those of `Popen`. Its owner must call `close`, or report `faults` in its own way."""

    def __init__(self, command: Words, log: Path, **options: Any) -> None:
        self.log = log
        # A test sets it before it causes an exit in another way, such as `leave`.
        self.may_end = False
        self._leads_group = bool(options.get("start_new_session"))

        with log.open("ab") as output:
            self._log_offset = output.tell()
            options = {"stdout": output, "stderr": output, **options}
            self._child = subprocess.Popen(command, **options)
        self.pid = self._child.pid

    def exit_code(self) -> int | None:
        return self._child.poll()

    def has_ended(self) -> bool:
        return self.exit_code() is not None

    def output(self) -> str:
        return logs.read(self.log, self._log_offset)

    def close_input(self) -> None:
        assert self._child.stdin, "the input is a pipe"
        self._child.stdin.close()

    def signal(self, number: int) -> None:
        self._child.send_signal(number)

    def signal_group(self, number: int) -> None:
        os.killpg(self.pid, number)

    def wait(self, seconds: float = EXIT_SECONDS_MAX) -> int:
        """Waits for an exit that the test expects."""
        self.may_end = True
        return self._child.wait(seconds)

    def stop(self, number: int = SIGTERM, seconds: float = EXIT_SECONDS_MAX) -> None:
        """This does not excuse an earlier exit. Nor does `kill`."""
        if not self.has_ended():
            # Another thread may see the exit first.
            self.may_end = True
            self.signal(number)
            self._child.wait(seconds)

    def kill(self) -> None:
        if not self.has_ended():
            self.may_end = True
        if self._leads_group:
            with suppress(ProcessLookupError):
                self.signal_group(SIGKILL)
        self.stop(SIGKILL)

    def exit_fault(self) -> str | None:
        code = self.exit_code()
        if code is not None and -code in CRASH_SIGNALS:
            return f"has ended with {Signals(-code).name}"
        return None if code is None or self.may_end else f"has ended by itself, with {code}"

    def faults(self) -> list[str]:
        panic = logs.panic_in(self.output())
        found = [panic and f"has panicked: {panic}", self.exit_fault()]
        return [f"{self.log.stem} {fault}" for fault in found if fault]

    def close(self) -> None:
        """Kills the process, and raises `Crashed` if it has a fault."""
        self.kill()
        if faults := self.faults():
            raise Crashed("\n".join([*faults, logs.excerpt(self.output())]))
