"""What happened in a run, as data. The load and the faults add events, and the checks read them."""

import json
import time
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal

ORIGIN = time.monotonic()

# "refused" promises that nothing was written. After "unknown", the request may take effect at any later time.
Outcome = Literal["ok", "refused", "unknown"]


def now() -> float:
    return time.monotonic() - ORIGIN


@dataclass(frozen=True)
class Call:
    """When something was done, at which agent, and with what result."""

    start: float
    end: float
    agent: str = ""
    outcome: Outcome = "ok"
    error: str = ""

    def __str__(self) -> str:
        return f"{self.agent} {self.start:.3f}..{self.end:.3f} s".strip()


@dataclass(frozen=True)
class Event:
    call: Call


@dataclass(frozen=True)
class Write(Event):
    """Each value is written once. A check-and-set `expects` the value whose index it has sent."""

    key: str
    value: str
    expects: str | None = None


@dataclass(frozen=True)
class Read(Event):
    """A missing key has the value "". `index` is the response's, and `modified` the key's. 0 is no index."""

    key: str
    value: str
    index: int = 0
    modified: int = 0
    is_stale: bool = False


@dataclass(frozen=True)
class Watch(Event):
    """A blocking query, and the response whose index it has sent."""

    key: str
    old_value: str
    old_index: int
    value: str
    index: int


@dataclass(frozen=True)
class Pair(Event):
    """Two keys that only change together. A read at an earlier index `expects` the read that was made then."""

    values: tuple[str, ...]
    expects: Pair | None = None


@dataclass(frozen=True)
class Restore(Event):
    """`marker` is a key that was written after the archive was `saved`, so the restore removes it."""

    saved: Call
    values: dict[str, str]
    marker: str


@dataclass(frozen=True)
class Markers(Event):
    """The markers of restores that exist."""

    present: tuple[str, ...]


@dataclass(frozen=True)
class Lease(Event):
    """The creation or renewal of a session, or of a key with a TTL."""

    name: str
    ttl: float


@dataclass(frozen=True)
class Expired(Event):
    """The session or the key of a lease was found missing."""

    name: str


@dataclass(frozen=True)
class Alive(Event):
    """The session or the key of a lease was found."""

    name: str


@dataclass(frozen=True)
class Acquire(Event):
    key: str
    session: str
    delay: float


@dataclass(frozen=True)
class Release(Event):
    """A session gives up its lock. If it is destroyed instead, the lock-delay applies."""

    session: str
    is_destroyed: bool = False


@dataclass(frozen=True)
class Holder(Event):
    """A read of a lock's key."""

    key: str
    session: str
    lock_index: int
    modified: int


@dataclass(frozen=True)
class Ended(Event):
    """The servers were asked to end an instance, a token or a session, which was created after `born`."""

    what: str
    name: str
    born: float


@dataclass(frozen=True)
class Seen(Event):
    """A response has listed these instances or sessions, or has accepted this token."""

    what: str
    names: tuple[str, ...]
    is_stale: bool = False
    # The response would have these names if they were alive. Empty if the request has failed.
    sought: tuple[str, ...] = ()


@dataclass(frozen=True)
class Lookup(Event):
    """The healthy instances of a service. The answer `is_kept` if a client agent has given it without a leader."""

    service: str
    mode: str
    addresses: tuple[str, ...]
    is_stale: bool
    is_kept: bool


@dataclass(frozen=True)
class Healthy(Event):
    """The leader has this instance as passing. `host` is its agent, if it has one."""

    service: str
    address: str
    host: str = ""
    # Each agent that will be asked for it has shown it.
    is_everywhere: bool = False


@dataclass(frozen=True)
class Hidden(Event):
    """The instance is dead, and each agent that will be asked for it has left it out."""

    service: str
    address: str


@dataclass(frozen=True)
class Revived(Event):
    """The target of this instance's check is about to work again."""

    address: str


@dataclass(frozen=True)
class Crowded(Event):
    """This agent gets checks that hang. They are gone at the next recovery."""

    checks: int


@dataclass(frozen=True)
class Stopped(Event):
    """A fault stops or restarts this agent."""


@dataclass(frozen=True)
class Split(Event):
    """A fault drops packets of gossip. Any agent may then be declared failed."""


@dataclass(frozen=True)
class Entered(Event):
    """A write of a new key to the ledger."""

    number: int


@dataclass(frozen=True)
class Listed(Event):
    """A consistent read of the ledger. It has the numbers from 1 to `highest`, except the `gaps`."""

    highest: int
    gaps: tuple[int, ...]


@dataclass(frozen=True)
class Steady(Event):
    """The cluster's check of an instance that is always healthy. A missing check has the status "missing"."""

    name: str
    status: str
    output: str


@dataclass(frozen=True)
class Audited(Event):
    """A request, and whether the audit log of its agent had it just afterwards."""

    path: str
    is_recorded: bool


@dataclass(frozen=True)
class Heartbeat(Event):
    """An update of a TTL check whose registration was answered with 200."""

    check: str
    registered: float
    status: int


@dataclass(frozen=True)
class Dump(Event):
    """A server's own copy of a table."""

    table: str
    index: int
    digest: str


@dataclass(frozen=True)
class Usage(Event):
    resource: str
    amount: int


@dataclass(frozen=True)
class Crash(Event):
    cause: str


@dataclass(frozen=True)
class OldRelease(Event):
    """The agents begin with an earlier release, so the load has no external checks and no audited requests."""


@dataclass(frozen=True)
class DataLoss(Event):
    """A fault has removed, damaged or replaced files of this agent."""


@dataclass(frozen=True)
class Wait(Event):
    """Something had `allowed` seconds to happen. `problem` is what was still wrong at the end."""

    what: str
    allowed: float
    problem: str = ""


@dataclass(frozen=True)
class Requested(Event):
    """A request whose client has waited for the answer."""

    what: str


@dataclass(frozen=True)
class Created(Event):
    """The answer to the only `?cas=0` of this key."""

    key: str
    is_new: bool


@dataclass(frozen=True)
class Excused(Event):
    """Requests may fail until the next recovery: at this agent, or at all if the call names none."""


@dataclass(frozen=True)
class Recovered(Event):
    """At the end of the call, every agent had all writes from before its start."""


class History:
    def __init__(self, events: Iterable[Event] = ()) -> None:
        self.events = list(events)

    def add(self, event: Event) -> None:
        self.events.append(event)

    def of[E: Event](self, kind: type[E]) -> list[E]:
        """The events of one kind, in the order of their start."""
        return sorted((e for e in self.events[:] if isinstance(e, kind)), key=lambda event: event.call.start)

    def save(self, file: Path) -> None:
        with file.open("w") as out:
            for event in self.of(Event):
                fields = asdict(event)
                print(json.dumps({"event": type(event).__name__, **fields.pop("call"), **fields}), file=out)


def say(text: str) -> None:
    """Writes a line of the run's journal, with the time of the history and that of the agents' logs."""
    print(f"{now():7.1f} {time.strftime('%H:%M:%S', time.gmtime())} {text}\n", end="", flush=True)
