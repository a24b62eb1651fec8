"""How long an agent was ready to run, but had no CPU."""

from dataclasses import dataclass, field

# `checks_late` looks back this many seconds.
WINDOW = 30
# It needs a quarter of the runs to be late. Shorter waits than these cannot explain that.
SEVERE_SECONDS = WINDOW / 10


@dataclass
class Starvation:
    # When each wait was measured, and its seconds.
    waits: list[tuple[float, float]] = field(default_factory=list)

    def since(self, moment: float) -> float:
        return sum(seconds for at, seconds in self.waits if at > moment)

    def is_severe(self, moment: float) -> bool:
        return self.since(moment - WINDOW) >= SEVERE_SECONDS
