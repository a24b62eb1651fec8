"""Each check reads a history, and yields its verdicts. Only `served` rejects a request with an unknown outcome."""

from checks import (
    audit,
    bounds,
    dead,
    durable,
    ended,
    equal,
    external,
    heartbeats,
    linearizable,
    locks,
    lookups,
    restores,
    served,
    stale,
    waits,
    watches,
)
from checks.report import Check, Report
from history import History

CHECKS: tuple[Check, ...] = (
    durable,
    waits,
    bounds,
    restores,
    served,
    stale,
    watches,
    locks,
    ended,
    lookups,
    dead,
    heartbeats,
    external,
    audit,
    equal,
    linearizable,
)

# One cause often has many effects.
REPORTED_BY_EACH = 3


def reports(history: History) -> list[Report]:
    """Judges a copy, because other threads may still add events."""
    copy = History(history.events)
    return [Report(check, copy) for check in CHECKS]


def shortages(all_reports: list[Report]) -> list[str]:
    return [shortage for report in all_reports for shortage in report.shortages]


def violations(all_reports: list[Report]) -> list[str]:
    """The reports must be from a time when no request was running."""
    return [violation for report in all_reports for violation in report.violations[:REPORTED_BY_EACH]]
