"""Each check reads a history, and yields its violations. A request with an unknown outcome is never one."""

from collections.abc import Callable
from itertools import islice

from checks import (
    audit,
    bounds,
    durable,
    ended,
    equal,
    external,
    heartbeats,
    linearizable,
    locks,
    lookups,
    restores,
    stale,
    waits,
    watches,
)
from history import History

# One cause often has many effects.
REPORTED_BY_EACH = 3


def violations(history: History, note: Callable[[str], None]) -> list[str]:
    """No request may still be running."""
    simple = (
        durable,
        waits,
        bounds,
        restores,
        stale,
        watches,
        locks,
        ended,
        lookups,
        heartbeats,
        external,
        audit,
        equal,
    )
    found = [*(module.check(history) for module in simple), linearizable.check(history, note)]
    return [violation for of_one in found for violation in islice(of_one, REPORTED_BY_EACH)]
