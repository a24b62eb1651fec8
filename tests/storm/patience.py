"""Time limits that a slow machine cannot break: the time for which the agents had no CPU does not count."""

import time
from collections.abc import Callable, Iterable
from functools import partial

from api import Problem
from history import now, say
from threads import Threads

# A limit grows by at most this multiple of itself.
STRETCH_MAX = 2
# A step that begins late still has this many seconds. It may have to wait for its own writes.
GRACE = 10
# The journal names what was wrong for more seconds than this.
NOTABLE = 8


class Patience:
    def __init__(self, seconds: float, starved: Callable[[], float], clock: Callable[[], float] = now) -> None:
        self.seconds, self._starved, self._clock = seconds, starved, clock
        self.start = clock()

    @property
    def allowed(self) -> float:
        return self.seconds + min(self._starved(), STRETCH_MAX * self.seconds)

    def until[T](self, attempt: Callable[[], T], pause: float = 0.4) -> T:
        """Repeats an attempt while it raises `Problem`. Only one that began after the limit can be the last."""
        began, problem = self._clock(), ""
        while True:
            elapsed = self._clock() - self.start
            is_last = elapsed > self.allowed and self._clock() > began + GRACE
            try:
                result = attempt()
            except Problem as error:
                if is_last:
                    raise
                problem = str(error)
                time.sleep(pause)
                continue
            if problem and self._clock() > began + NOTABLE:
                say(f"for {self._clock() - began:.0f} s: {problem}")
            return result

    def on_each[T](self, subjects: Iterable[T], attempt: Callable[[T], object]) -> None:
        """Like `until`, for all subjects at the same time."""
        threads = Threads()
        for subject in subjects:
            threads.start(self.until, partial(attempt, subject))
        threads.join()
