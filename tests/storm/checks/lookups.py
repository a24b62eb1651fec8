"""Each successful lookup has the instances that were healthy throughout."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby

from checks.restores import resets, undo
from checks.rule import Rule, Verdict
from history import Ended, Healthy, History, Lookup, Split, Stopped

HTTP = Rule("HTTP lookups", 20)
DNS = Rule("DNS lookups", 20)
RULES = (HTTP, DNS)


@dataclass(frozen=True)
class Demand:
    """The lookup must have this instance."""

    lookup: Lookup
    healthy: Healthy

    @property
    def is_met(self) -> bool:
        return self.healthy.address in self.lookup.addresses


def judge(history: History) -> Iterator[Verdict]:
    for lookup, of_lookup in groupby(demands(history), lambda demand: demand.lookup):
        rule = DNS if lookup.mode == "dns" else HTTP
        if missing := [demand.healthy for demand in of_lookup if not demand.is_met]:
            yield Verdict(
                rule,
                f"the {lookup.mode} lookup {lookup.call} of {lookup.service} has {list(lookup.addresses)}, "
                f"but {missing[0].address} has been healthy since {missing[0].call.end:.3f} s",
            )
        else:
            yield Verdict(rule)


def summary(history: History) -> str:
    counts = Counter(verdict.rule for verdict in judge(history))
    return f"{counts[HTTP]} HTTP and {counts[DNS]} DNS lookups judged"


def demands(history: History) -> Iterator[Demand]:
    all_resets = resets(history)
    changes = [event for event in history.events[:] if isinstance(event, Stopped | Split)]
    endings: dict[str, list[float]] = defaultdict(list)
    for ended in history.of(Ended):
        endings[ended.name].append(ended.call.start)

    for lookup, healthy in _with_earlier_instances(history):
        start = healthy.call.start
        end = lookup.call.end
        if any(start < at < end for at in endings[healthy.address]) or undo(all_resets, healthy.call, end):
            continue

        since = [change for change in changes if start < change.call.start < end]
        if any(isinstance(change, Stopped) and change.call.agent == healthy.host for change in since):
            continue

        # An instance whose agent gossip has lost may be hidden. But only a server may say that none is left.
        is_split = bool(healthy.host) and any(isinstance(change, Split) for change in since)
        if is_split and not (lookup.is_kept and not lookup.addresses):
            continue

        yield Demand(lookup, healthy)


def _with_earlier_instances(history: History) -> Iterator[tuple[Lookup, Healthy]]:
    """Each successful lookup, with the last time before it that each instance of its service was found healthy."""
    by_service: dict[str, list[Healthy]] = defaultdict(list)
    for healthy in history.of(Healthy):
        by_service[healthy.service].append(healthy)

    for lookup in history.of(Lookup):
        if lookup.call.outcome == "ok":
            earlier = (healthy for healthy in by_service[lookup.service] if healthy.call.end < lookup.call.start)
            latest = {healthy.address: healthy for healthy in earlier if healthy.is_everywhere or not lookup.is_stale}
            yield from ((lookup, healthy) for healthy in latest.values())
