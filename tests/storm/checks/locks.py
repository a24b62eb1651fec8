"""Leases never end early, a lock has one holder and then its delay, and fencing tokens rise."""

from collections import defaultdict
from collections.abc import Iterator

from checks.order import with_highest_before
from checks.restores import Reset, any_between, resets
from checks.rule import Rule, Verdict
from history import Acquire, Alive, Expired, History, Holder, Lease, Release

LEASES = Rule("reads within a TTL", 5)
CONTESTS = Rule("attempts at a taken lock", 3)
LOCK_INDEXES = Rule("lock indexes", 2)
FENCING_TOKENS = Rule("fencing tokens", 2)
RULES = (LEASES, CONTESTS, LOCK_INDEXES, FENCING_TOKENS)


def judge(history: History) -> Iterator[Verdict]:
    all_resets = resets(history)
    leases: dict[str, list[Lease]] = defaultdict(list)
    for lease in history.of(Lease):
        if lease.call.outcome == "ok":
            leases[lease.name].append(lease)
    yield from _leases_last([*history.of(Expired), *history.of(Alive)], leases, all_resets)

    attempts = history.of(Acquire)
    acquired = [acquire for acquire in attempts if acquire.call.outcome == "ok"]
    free_at = _free_at(acquired, leases, history.of(Release))
    yield from _one_holder(acquired, free_at, all_resets)
    yield from _rightly_refused(attempts, acquired, free_at, all_resets)
    yield from _numbers_rise(acquired, history.of(Holder), all_resets)


def _leases_last(
    reads: list[Alive | Expired], leases: dict[str, list[Lease]], all_resets: list[Reset]
) -> Iterator[Verdict]:
    for read in reads:
        for lease in leases[read.name]:
            is_early = lease.call.end < read.call.start and read.call.end < lease.call.start + lease.ttl
            if is_early and not any_between(all_resets, lease.call.start, read.call.end):
                yield LEASES.demands(
                    isinstance(read, Alive),
                    f"{read.name} had a TTL of {lease.ttl} s from {lease.call}, and was gone at {read.call}",
                )
                break


def _free_at(acquired: list[Acquire], leases: dict[str, list[Lease]], releases: list[Release]) -> dict[str, float]:
    """For each session, the earliest time at which another one can get its lock."""
    free_at = {}
    for held in acquired:
        ends = [max(lease.call.start + lease.ttl for lease in leases[held.session]) + held.delay]
        for release in releases:
            if release.session == held.session and release.call.outcome != "refused":
                ends.append(release.call.start + held.delay * release.is_destroyed)
        free_at[held.session] = min(ends)
    return free_at


def _one_holder(acquired: list[Acquire], free_at: dict[str, float], all_resets: list[Reset]) -> Iterator[Verdict]:
    for at, first in enumerate(acquired):
        for second in acquired[at + 1 :]:
            if second.call.start > free_at[first.session]:
                break
            is_too_early = second.call.end < free_at[first.session] and first.call.end < free_at[second.session]
            is_excused = any_between(all_resets, first.call.start, max(first.call.end, second.call.end))
            if first.key == second.key and is_too_early and not is_excused:
                until = f"held or delayed it until {free_at[first.session]:.3f} s"
                yield Verdict(CONTESTS, f"{second.call} acquired {second.key}, though {first.call} {until}")


def _rightly_refused(
    attempts: list[Acquire], acquired: list[Acquire], free_at: dict[str, float], all_resets: list[Reset]
) -> Iterator[Verdict]:
    """The answers `false` in place of which `true` would have made a second holder."""
    for attempt in attempts:
        call = attempt.call
        if call.outcome == "refused" and not call.error:
            holders = (held for held in acquired if held.call.end < call.start and call.end < free_at[held.session])
            if any(
                held.key == attempt.key and not any_between(all_resets, held.call.start, call.end) for held in holders
            ):
                yield Verdict(CONTESTS)


def _numbers_rise(acquired: list[Acquire], holders: list[Holder], all_resets: list[Reset]) -> Iterator[Verdict]:
    for earlier, holder in with_highest_before(holders, lambda holder: holder.lock_index):
        if not any_between(all_resets, earlier.call.start, holder.call.end):
            yield LOCK_INDEXES.demands(
                holder.lock_index >= earlier.lock_index,
                f"LockIndex fell from {earlier.lock_index} ({earlier.call}) to {holder.lock_index} ({holder.call})",
            )

    began = {acquire.session: acquire.call.start for acquire in acquired}
    for holder in holders:
        start = began.get(holder.session, 0)
        highest = max((earlier.modified for earlier in holders if earlier.call.end < start), default=0)
        if holder.modified <= highest:
            token = f"the fencing token {holder.modified} ({holder.call})"
            yield Verdict(FENCING_TOKENS, f"a new holder has {token}, after {highest} was seen")
        elif highest:
            yield Verdict(FENCING_TOKENS)
