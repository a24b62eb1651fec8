"""When restores have taken effect. A restore takes back writes, so most other checks need to know that."""

import math
from collections.abc import Iterator
from dataclasses import dataclass

from checks.rule import Rule, Verdict
from history import Call, History, Markers, Restore


@dataclass(frozen=True)
class Reset:
    """The restore took effect between `start` and `end`. If `end` is infinite, it may never have."""

    start: float
    end: float
    restore: Restore


def resets(history: History) -> list[Reset]:
    found, listings = [], history.of(Markers)
    for restore in history.of(Restore):
        call = restore.call
        if call.outcome == "ok":
            found.append(Reset(call.start, call.end, restore))
        elif call.outcome == "unknown":
            later = [listing for listing in listings if listing.call.start > call.start]
            end = min((seen.call.end for seen in later if restore.marker not in seen.present), default=math.inf)
            still = [seen.call.start for seen in later if restore.marker in seen.present and seen.call.start < end]
            found.append(Reset(max(still, default=call.start), end, restore))
    return found


def any_between(all_resets: list[Reset], start: float, end: float) -> bool:
    return any(reset.start <= end and start <= reset.end for reset in all_resets)


def undo(all_resets: list[Reset], write: Call, until: float) -> bool:
    """Whether a restore may have taken the write back by then."""
    return any_between([reset for reset in all_resets if reset.restore.saved.start < write.end], write.start, until)


def _without_outcome(history: History) -> str:
    """The schedule cannot tell: another fault may prevent a restore, or hide its outcome."""
    is_known = any(restore.call.outcome != "unknown" for restore in history.of(Restore))
    return "" if is_known else "no restore was acknowledged or refused"


OUTCOMES = Rule("outcomes", 1, _without_outcome)
RULES = (OUTCOMES,)


def judge(history: History) -> Iterator[Verdict]:
    """A restore that was refused, or cut off during the upload, has no effect. One that was acknowledged has."""
    for restore in history.of(Restore):
        after = (listing for listing in history.of(Markers) if listing.call.start > restore.call.end)
        if (first := next(after, None)) and restore.call.outcome != "unknown":
            found = f"{first.call} lists the markers {first.present}"
            yield OUTCOMES.demands(
                (restore.marker in first.present) == (restore.call.outcome == "refused"),
                f"the restore {restore.call} of {restore.marker} was {restore.call.outcome}, but {found}",
            )
