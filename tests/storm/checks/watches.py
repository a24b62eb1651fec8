"""An index never decreases, rises with each change, and is above all earlier ones after a restore."""

import math
from collections.abc import Iterator

from checks.order import highest_index
from checks.restores import resets
from checks.rule import Rule, Verdict
from history import History, Read, Watch


def _without_reset(history: History) -> str:
    return "" if any(reset.end < math.inf for reset in resets(history)) else "no restore has taken effect"


ANSWERS = Rule("answers", 5)
CHANGES = Rule("changes", 5)
AFTER_RESTORE = Rule("reads after a restore", 5, _without_reset)
RULES = (ANSWERS, CHANGES, AFTER_RESTORE)


def judge(history: History) -> Iterator[Verdict]:
    for watch in history.of(Watch):
        has_fallen = watch.index < watch.old_index
        yield ANSWERS.demands(
            not has_fallen, f"the index of the watch {watch.call} fell from {watch.old_index} to {watch.index}"
        )
        if watch.value != watch.old_value and not has_fallen:
            yield CHANGES.demands(
                watch.index > watch.old_index, f"the watch {watch.call} has a new value at the same index {watch.index}"
            )

    reads = [read for read in history.of(Read) if read.index]
    floors = [(reset.end, highest_index(reads, reset.start)) for reset in resets(history)]
    for read in reads:
        highest = max((index for since, index in floors if since < read.call.start), default=0)
        if highest and not read.is_stale:
            yield AFTER_RESTORE.demands(
                read.index > highest,
                f"{read.call} has index {read.index} after a restore, and {highest} was seen before it",
            )
