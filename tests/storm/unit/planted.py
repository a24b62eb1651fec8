"""A planted fault for each rule of each check."""

from dataclasses import dataclass, replace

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
from history import (
    Acquire,
    Alive,
    Audited,
    Crash,
    Created,
    DataLoss,
    Dump,
    Ended,
    Entered,
    Event,
    Excused,
    Expired,
    Healthy,
    Heartbeat,
    Hidden,
    Holder,
    Lease,
    Listed,
    Lookup,
    Markers,
    Pair,
    Read,
    Recovered,
    Requested,
    Revived,
    Seen,
    Steady,
    Usage,
    Wait,
    Watch,
    Write,
)
from unit.test_checks import at, restore


@dataclass(frozen=True)
class Planted:
    """After `before`, the event `right` is one case of the rule, and `wrong` breaks it. No `idle` list adds a case."""

    before: list[Event]
    right: Event
    wrong: Event
    idle: list[list[Event]]


UNKNOWN = at(5, outcome="unknown")
RESTORE = restore(3)
WRITE = Write(at(0), "k", "a")
READ = Read(at(1), "k", "a", 10, is_stale=True)
PAIR = Pair(at(1), ("1", "1"))
HELD = [Lease(at(0), "x", 10), Lease(at(0), "y", 60), Acquire(at(1), "k", "x", 2)]
HOLDER = Holder(at(2), "k", "x", 7, 50)
REFUSED = Acquire(at(5, outcome="refused"), "k", "y", 2)
WITHOUT_DEAD = Lookup(at(5), "web", "dns", ("b",), True, False)
HIDDEN = Hidden(at(2), "web", "a")


def too_much(resource):
    limit = bounds.LIMITS[resource]
    others = [Usage(at(5), other, 1) for other in bounds.LIMITS if other != resource]
    return Planted([], Usage(at(5), resource, limit), Usage(at(5), resource, limit + 1), [others])


def undead(what):
    gone = Seen(at(5), what, (), sought=("x",))
    idle = [[replace(gone, sought=())], [replace(gone, is_stale=True)], [replace(gone, call=at(1))], [RESTORE, gone]]
    return Planted([Ended(at(2), what, "x", 0)], gone, replace(gone, names=("x",)), idle)


def missing_instance(mode):
    whole = Lookup(at(5), "web", mode, ("a", "b"), False, False)
    idle = [[replace(whole, call=UNKNOWN)], [replace(whole, service="db")], [RESTORE, whole]]
    return Planted([Healthy(at(1), "web", address) for address in "ab"], whole, replace(whole, addresses=("a",)), idle)


PLANTED = {
    **{rule: too_much(resource) for resource, rule in bounds.SAMPLES.items()},
    **{rule: undead(what) for what, rule in ended.ANSWERS.items()},
    lookups.HTTP: missing_instance("default"),
    lookups.DNS: missing_instance("dns"),
    audit.REQUESTS: Planted(
        before=[],
        right=Audited(at(5), "kv/a", True),
        wrong=Audited(at(5), "kv/a", False),
        idle=[[Audited(UNKNOWN, "kv/a", True)]],
    ),
    bounds.PROCESSES: Planted(
        before=[],
        right=Usage(at(5), "threads", 1),
        wrong=Crash(at(5), "SIGSEGV"),
        idle=[[Usage(at(5), "disk", 1)]],
    ),
    dead.LOOKUPS: Planted(
        before=[Revived(at(1), "a"), HIDDEN, Revived(at(3), "b"), Revived(at(9), "a")],
        right=WITHOUT_DEAD,
        wrong=replace(WITHOUT_DEAD, addresses=("a", "b")),
        idle=[
            [replace(WITHOUT_DEAD, call=UNKNOWN)],
            [replace(WITHOUT_DEAD, call=at(2))],
            [replace(WITHOUT_DEAD, service="db")],
            [Revived(at(5), "a"), WITHOUT_DEAD],
        ],
    ),
    durable.LISTINGS: Planted(
        before=[Entered(at(1), 1)],
        right=Listed(at(5), 1, ()),
        wrong=Listed(at(5), 0, ()),
        idle=[[Listed(at(0), 0, ())], [RESTORE, Listed(at(5), 1, ())]],
    ),
    equal.COPIES: Planted(
        before=[Dump(at(1), "kv", 5, "a")],
        right=Dump(at(5, "s2"), "kv", 5, "a"),
        wrong=Dump(at(5, "s2"), "kv", 5, "b"),
        idle=[[Dump(at(5), "kv", 5, "a")], [Dump(at(5, "s2"), "kv", 6, "a")]],
    ),
    external.STATUSES: Planted(
        before=[],
        right=Steady(at(5), "a", "passing", ""),
        wrong=Steady(at(5), "a", "critical", ""),
        idle=[],
    ),
    heartbeats.REGISTRATIONS: Planted(
        before=[],
        right=Heartbeat(at(5), "x", 1, 200),
        wrong=Heartbeat(at(5), "x", 1, 404),
        idle=[[Heartbeat(UNKNOWN, "x", 1, 0)], [DataLoss(at(2)), Heartbeat(at(5), "x", 1, 200)]],
    ),
    heartbeats.UPDATES: Planted(
        before=[],
        right=Heartbeat(at(5), "x", 1, 200),
        wrong=Heartbeat(at(5, error="failed to persist"), "x", 1, 500),
        idle=[[Heartbeat(UNKNOWN, "x", 1, 500)]],
    ),
    linearizable.READS: Planted(
        before=[WRITE],
        right=Read(at(5), "k", "a"),
        wrong=Read(at(5), "k", ""),
        idle=[[READ], [Read(at(5), "unwritten", "")]],
    ),
    linearizable.SWAPS: Planted(
        before=[WRITE],
        right=Write(at(5), "k", "b", expects="a"),
        wrong=Write(at(5), "k", "b", expects=""),
        idle=[[Write(at(5), "k", "b")], [Write(UNKNOWN, "k", "b", expects="a")]],
    ),
    locks.LEASES: Planted(
        before=[Lease(at(0), "x", 10), Lease(at(1), "x", 10)],
        right=Alive(at(5), "x"),
        wrong=Expired(at(5), "x"),
        idle=[[Alive(at(11), "x")], [Expired(at(11), "x")], [RESTORE, Alive(at(5), "x")]],
    ),
    locks.CONTESTS: Planted(
        before=HELD,
        right=REFUSED,
        wrong=replace(REFUSED, call=at(5)),
        idle=[
            [replace(REFUSED, call=at(12, outcome="refused"))],
            [replace(REFUSED, call=at(5, outcome="refused", error="No cluster leader"))],
            [RESTORE, REFUSED],
        ],
    ),
    locks.LOCK_INDEXES: Planted(
        before=[HOLDER],
        right=Holder(at(5), "k", "y", 8, 51),
        wrong=Holder(at(5), "k", "y", 6, 51),
        idle=[[RESTORE, Holder(at(5), "k", "y", 8, 51)]],
    ),
    locks.FENCING_TOKENS: Planted(
        before=[*HELD, HOLDER, Acquire(at(12), "k", "y", 2)],
        right=Holder(at(13), "k", "y", 8, 51),
        wrong=Holder(at(13), "k", "y", 8, 50),
        idle=[[replace(HOLDER, call=at(5))]],
    ),
    restores.OUTCOMES: Planted(
        before=[RESTORE],
        right=Markers(at(5), ()),
        wrong=Markers(at(5), ("m",)),
        idle=[[Markers(at(2), ("m",))]],
    ),
    stale.VALUES: Planted(
        before=[WRITE],
        right=READ,
        wrong=replace(READ, value="b"),
        idle=[[replace(READ, value="")]],
    ),
    stale.SAME_INDEX: Planted(
        before=[WRITE, READ],
        right=Read(at(5), "k", "a", 10),
        wrong=Read(at(5), "k", "", 10),
        idle=[[Read(at(5), "k", "a", 11)]],
    ),
    stale.AFTER_RECOVERY: Planted(
        before=[WRITE, READ, Recovered(at(3)), Recovered(at(4))],
        right=replace(READ, call=at(5, "c1")),
        wrong=replace(READ, call=at(5, "c1"), index=9),
        idle=[[replace(READ, call=at(2))], [Read(at(5), "k", "a", 10)]],
    ),
    stale.SAME_SERVER: Planted(
        before=[WRITE, READ],
        right=replace(READ, call=at(5)),
        wrong=replace(READ, call=at(5), index=9),
        idle=[[replace(READ, call=at(5, "s2"))]],
    ),
    stale.PAIRS: Planted(
        before=[],
        right=PAIR,
        wrong=Pair(at(1), ("1", "2")),
        idle=[],
    ),
    stale.EARLIER_INDEX: Planted(
        before=[PAIR],
        right=Pair(at(5), ("1", "1"), PAIR),
        wrong=Pair(at(5), ("2", "2"), PAIR),
        idle=[[RESTORE, Pair(at(5), ("1", "1"), PAIR)]],
    ),
    served.REQUESTS: Planted(
        before=[Excused(at(0, "")), Recovered(at(2)), Excused(at(4, "s2"))],
        right=Requested(at(5), "PUT kv/a"),
        wrong=Requested(replace(UNKNOWN, error="500 EOF"), "PUT kv/a"),
        idle=[[Requested(at(1), "PUT kv/a")], [Requested(at(5, "s2"), "PUT kv/a")]],
    ),
    served.CREATIONS: Planted(
        before=[],
        right=Created(at(5), "kv/a", True),
        wrong=Created(at(5), "kv/a", False),
        idle=[],
    ),
    waits.LIMITS: Planted(
        before=[],
        right=Wait(at(5), "recovery", 60),
        wrong=Wait(at(5), "recovery", 60, "No cluster leader"),
        idle=[],
    ),
    watches.ANSWERS: Planted(
        before=[],
        right=Watch(at(5), "k", "a", 5, "a", 5),
        wrong=Watch(at(5), "k", "a", 5, "a", 4),
        idle=[],
    ),
    watches.CHANGES: Planted(
        before=[],
        right=Watch(at(5), "k", "a", 5, "b", 6),
        wrong=Watch(at(5), "k", "a", 5, "b", 5),
        idle=[[Watch(at(5), "k", "a", 5, "a", 6)]],
    ),
    watches.AFTER_RESTORE: Planted(
        before=[READ, RESTORE],
        right=Read(at(5), "k", "", 11),
        wrong=Read(at(5), "k", "", 10),
        idle=[[Read(at(5), "k", "", 11, is_stale=True)]],
    ),
}
