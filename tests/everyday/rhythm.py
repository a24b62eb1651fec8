"""Takes chance out of the regular runs of checks.

Both products run a check first at a random time, and then one interval after its last run has ended. So if the
targets hold back one response each and send them together, the times of all later runs are known.
"""

import signal
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from instances import Instance
from rig.waiting import now, sleep_until, wait_for

# A run is never early, but each delays the later ones by the time that it takes.
LATENESS = 2.0
ESTABLISHED = "01"


@dataclass
class Rhythm:
    start: float
    interval: int

    def wait_for_gap(self, seconds: float) -> float:
        """Returns when no regular run is due for this long. The result is the time of the next one."""
        assert LATENESS + seconds <= self.interval, "the interval has no such gap"

        last = now() - (now() - self.start) % self.interval
        if now() + seconds > last + self.interval:
            last += self.interval

        sleep_until(last + LATENESS)
        return last + self.interval


def align(instances: Sequence[Instance], interval: int) -> Rhythm:
    """The checks must have passed, and nothing else may call the instances yet."""
    # Curule's first run comes at once, and only the second has a random time.
    time.sleep(LATENESS)

    for instance in instances:
        instance.process.signal_group(signal.SIGSTOP)
    wait_for("a regular run of each check", lambda: all(map(_has_unread_request, instances)))

    start = now()
    for instance in instances:
        instance.process.signal_group(signal.SIGCONT)
    return Rhythm(start, interval)


def _has_unread_request(instance: Instance) -> bool:
    lines = Path(f"/proc/{instance.process.pid}/net/tcp").read_text().splitlines()[1:]
    for line in lines:
        _, local, _, state, queues, *_ = line.split()
        if local.endswith(f":{instance.port:04X}") and state == ESTABLISHED and not queues.endswith(":00000000"):
            return True
    return False
