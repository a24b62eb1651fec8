"""Plays one scenario on one binary, and writes `counts.json`. `isolation.py` starts it inside new namespaces."""

import json
import os
import sys
import traceback
from dataclasses import asdict
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from counts import Counts
from rig.site import Site
from rig.waiting import Repeating, now
from scenarios import SCENARIOS

TICK = 0.05


class StallMeter:
    """Measures how late a sleeping thread wakes up."""

    def __init__(self) -> None:
        self.longest = 0.0
        self._last = now()
        Repeating(self._tick, TICK)

    def _tick(self) -> None:
        self.longest = max(self.longest, now() - self._last - TICK)
        self._last = now()


def main() -> None:
    name, binary, home = sys.argv[1:]
    site = Site(Path(binary))
    counts = Counts()
    stalls = StallMeter()

    try:
        SCENARIOS[name].play(site, counts)
    except Exception as error:
        traceback.print_exc()
        counts.faults.append(f"{type(error).__name__}: {error}")

    counts.faults += site.faults()
    counts.stall = round(stalls.longest, 2)
    Path(home, "counts.json").write_text(json.dumps(asdict(counts)))
    site.save_files(Path(home))

    # The kernel ends all other processes with the namespace. Threads in the background need not finish.
    os._exit(0)


if __name__ == "__main__":
    main()
