"""Only a restore takes an acknowledged write back. Nothing that is done to a minority does."""

from collections.abc import Iterator

from checks.restores import resets, undo
from checks.rule import Rule, Verdict
from history import Entered, History, Listed

LISTINGS = Rule("listings after a write", 3)
RULES = (LISTINGS,)


def judge(history: History) -> Iterator[Verdict]:
    all_resets = resets(history)
    acknowledged = [entry for entry in history.of(Entered) if entry.call.outcome == "ok"]

    for listed in history.of(Listed):
        gaps = set(listed.gaps)
        earlier = [entry for entry in acknowledged if entry.call.end < listed.call.start]
        missing = [entry for entry in earlier if entry.number > listed.highest or entry.number in gaps]
        if lost := [entry for entry in missing if not undo(all_resets, entry.call, listed.call.end)]:
            first = f"the first is ledger/{lost[0].number} ({lost[0].call})"
            share = f"{len(lost)} of {len(earlier)}"
            yield Verdict(LISTINGS, f"{share} acknowledged writes are lost at {listed.call}; {first}")
        elif any(not undo(all_resets, entry.call, listed.call.end) for entry in earlier):
            yield Verdict(LISTINGS)
