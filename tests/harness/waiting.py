"""Waiting for a condition, with a limit."""

import time
from collections.abc import Callable
from dataclasses import dataclass


class TimedOut(AssertionError):
    """A condition has not become true in time."""


@dataclass(frozen=True)
class Wait:
    """A suite's usual limit, its pause between attempts, and the errors that only mean "not yet"."""

    seconds: float
    pause: float = 0.1
    tolerated: tuple[type[Exception], ...] = ()

    def until[T](self, what: str, condition: Callable[[], T], seconds: float | None = None, pause: float = 0) -> T:
        """Returns the first true result."""
        limit = self.seconds if seconds is None else seconds
        deadline = time.monotonic() + limit
        last: object = None

        while time.monotonic() < deadline:
            try:
                if result := condition():
                    return result
                last = result
            except self.tolerated as error:
                last = error
            time.sleep(pause or self.pause)

        raise TimedOut(f"did not happen in {limit:g} s: {what}; the last result was {last!r}")

    def happens(self, condition: Callable[[], object], seconds: float | None = None, pause: float = 0) -> bool:
        try:
            return bool(self.until("the condition", condition, seconds, pause))
        except TimedOut:
            return False
