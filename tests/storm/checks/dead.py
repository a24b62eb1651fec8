"""An instance that has left discovery stays out while its target is dead."""

from collections.abc import Iterator

from checks.rule import Rule, Verdict
from history import Hidden, History, Lookup, Revived


def _without_deaths(history: History) -> str:
    return "" if history.of(Hidden) else "no fault has ended a check's target"


# More load adds no cases. The fault makes these lookups itself.
LOOKUPS = Rule("lookups", 10, _without_deaths)
RULES = (LOOKUPS,)


def judge(history: History) -> Iterator[Verdict]:
    all_hidden = history.of(Hidden)
    revivals = history.of(Revived)

    def is_dead_during(hidden: Hidden, lookup: Lookup) -> bool:
        if hidden.service != lookup.service or hidden.call.end >= lookup.call.start:
            return False
        times = (revived.call.start for revived in revivals if revived.address == hidden.address)
        return not any(hidden.call.start < time < lookup.call.end for time in times)

    for lookup in history.of(Lookup):
        dead = {hidden.address for hidden in all_hidden if is_dead_during(hidden, lookup)}
        if dead and lookup.call.outcome == "ok":
            found = sorted(dead.intersection(lookup.addresses))
            yield LOOKUPS.demands(not found, f"the dead {found} are back in the {lookup.mode} lookup {lookup.call}")
