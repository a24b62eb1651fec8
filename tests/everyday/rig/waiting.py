"""Waiting for conditions, and work in the background. Both have limits."""

import http.client
import threading
import time
from collections.abc import Callable

from harness.waiting import Wait

# Generous, because a limit only ends a run that has gone wrong.
PATIENCE = 90.0
REPEATS_MAX = 100_000

# A failed request means that a condition is not true yet.
WAIT = Wait(PATIENCE, 0.2, (OSError, http.client.HTTPException))

wait_for = WAIT.until
happens = WAIT.happens
now = time.monotonic


class Broken(Exception):
    """The run cannot go on."""


def sleep_until(moment: float) -> None:
    time.sleep(max(0.0, moment - now()))


class Repeating:
    """Repeats a step in a thread, with a pause before each."""

    def __init__(self, step: Callable[[], object], pause: float) -> None:
        self._stopped = threading.Event()
        self._error: Exception | None = None
        self._thread = threading.Thread(target=self._repeat, args=(step, pause), daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Waits for the current step. Raises the error that has ended the thread, if any."""
        self._stopped.set()
        self._thread.join(PATIENCE)

        if self._thread.is_alive():
            raise Broken("a step in the background hangs")
        if self._error:
            raise self._error

    def _repeat(self, step: Callable[[], object], pause: float) -> None:
        try:
            for _ in range(REPEATS_MAX):
                if self._stopped.wait(pause):
                    return
                step()
            raise Broken("a step in the background was repeated too often")
        except Exception as error:
            self._error = error
