"""Sessions with a TTL that compete for one lock."""

import time

from history import Acquire, Alive, Expired, Holder, Lease, Release
from load.worker import Worker

KEY, TTL, DELAY = "locks/leader", 4, 1


class Locker(Worker):
    """A session acquires the lock at most once, so that no late request of it can be taken for a new one."""

    def round(self) -> None:
        # A session belongs to the node of its agent, and ends if that node is replaced. This node stays.
        body = {"Node": "outside", "NodeChecks": [], "TTL": f"{TTL}s", "LockDelay": f"{DELAY}s"}
        if (reply := self.send("PUT", "session/create", body)).status != 200:
            return
        session = reply.json()["ID"]
        self.record(Lease(reply.call, session, TTL))
        if self.acquire(session):
            self.read()
            time.sleep(self.rng.uniform(0, 1))
            self.renew(session)
            ending = self.rng.choices(["release", "destroy", "expire"], [5, 3, 1])[0]
            if ending == "release":
                self.record(Release(self.send("PUT", f"kv/{KEY}?release={session}").conditional, session))
            elif ending == "expire":
                time.sleep(0.8 * TTL)
                self.renew(session)
                return
        self.record(Release(self.send("PUT", f"session/destroy/{session}").call, session, is_destroyed=True))

    def acquire(self, session: str) -> bool:
        for _ in range(4):
            call = self.send("PUT", f"kv/{KEY}?acquire={session}").conditional
            self.record(Acquire(call, KEY, session, DELAY))
            if call.outcome != "refused":
                return call.outcome == "ok"
            self.rest()
        return False

    def read(self) -> None:
        if (reply := self.send("GET", f"kv/{KEY}")).status == 200:
            [entry] = reply.json()
            self.record(Holder(reply.call, KEY, entry.get("Session", ""), entry["LockIndex"], entry["ModifyIndex"]))

    def renew(self, session: str) -> None:
        reply = self.send("PUT", f"session/renew/{session}")
        self.record(Expired(reply.call, session) if reply.status == 404 else Lease(reply.call, session, TTL))
        if reply.status == 200:
            self.record(Alive(reply.call, session))


class UndoneLocks(Worker):
    """Rolls a prefix back to before a lock was taken. The key must live as long as its session."""

    pause = 1

    def round(self) -> None:
        key = f"undone/{self.cluster.number()}"
        body = {"Node": "outside", "NodeChecks": [], "TTL": f"{TTL}s", "Behavior": "delete"}
        before, created = self.send("GET", "kv/undone/?keys"), self.send("PUT", "session/create", body)
        if not before.is_found_or_missing or created.status != 200:
            return
        if self.send("PUT", f"kv/{key}?acquire={created.json()['ID']}").conditional.outcome == "ok":
            self.record(Lease(created.call, key, TTL))
            self.send("PUT", f"kv-rollback/undone/?recurse&to={before.index}", cut=True)
            if (reply := self.send("GET", f"kv/{key}")).status == 404:
                self.record(Expired(reply.call, key))
            elif reply.status == 200:
                self.record(Alive(reply.call, key))
