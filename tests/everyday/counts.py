"""What one run of a scenario has counted. For each count, less is better."""

from dataclasses import dataclass, field
from enum import StrEnum


class Count(StrEnum):
    FAILED_REQUESTS = "failed requests"
    LONGEST_LOOKUP = "seconds of the longest lookup"
    MISSING = "seconds without a healthy instance"
    DEAD = "seconds with a dead instance"
    LOST_LOCKS = "lost locks"
    LOST_REGISTRATIONS = "lost registrations"
    LOST_KEYS = "lost keys"
    HANDLER_RUNS = "runs of a handler"
    LATE_HANDLER_RUNS = "runs of a handler after a minute"
    SURPLUS_RESTARTS = "restarts of a program beyond three"
    OPERATOR_STEPS = "steps of the operator"
    KILLS = "kills after the grace period"


IN_SECONDS = {Count.LONGEST_LOOKUP.value, Count.MISSING.value, Count.DEAD.value}


@dataclass
class Counts:
    values: dict[str, float] = field(default_factory=dict)
    # For each kind of case: how many were judged, and how many must be.
    cases: dict[str, list[int]] = field(default_factory=dict)
    # Figures that are printed, but not compared.
    notes: list[str] = field(default_factory=list)
    # Panics, exits, and the reason why the run has not reached its end.
    faults: list[str] = field(default_factory=list)
    # The longest time for which a thread of the test has waited for a CPU, in seconds.
    stall: float = 0.0

    def add(self, count: Count, amount: float) -> None:
        before = self.values.get(count.value, 0)
        total = max(before, amount) if count is Count.LONGEST_LOOKUP else before + amount
        self.values[count.value] = round(total, 2)

    def judged(self, kind: str, number: int, minimum: int) -> None:
        before = self.cases.get(kind, [0, 0])
        self.cases[kind] = [before[0] + number, before[1] + minimum]
