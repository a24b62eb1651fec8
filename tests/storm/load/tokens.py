"""Tokens that are used, revoked, and used again."""

import random
from collections import deque

from api import Reply
from cluster import Cluster
from history import Call, Ended, Seen, now
from load.worker import Worker

POLICY = {"Name": "reader", "Rules": 'key "secret" { policy = "read" } agent_prefix "" { policy = "read" }'}
TOKEN = {"Policies": [{"Name": "reader"}]}


def as_seen(reply: Reply, secret: str, is_stale: bool = False) -> Seen:
    accepted = (secret,) if reply.status == 200 else ()
    sought = (secret,) if reply.status in (200, 403) else ()
    return Seen(reply.call, "token", accepted, is_stale, sought)


class Tokens(Worker):
    pause = 1

    def __init__(self, cluster: Cluster, rng: random.Random) -> None:
        super().__init__(cluster, rng)
        self.revoked: deque[str] = deque(maxlen=20)

    def round(self) -> None:
        born = now()
        if (reply := self.send("PUT", "acl/token", TOKEN)).status == 200:
            secret = reply.json()["SecretID"]
            for _ in range(2):
                self.use(secret)
            self.rest()
            call = self.send("DELETE", f"acl/token/{reply.json()['AccessorID']}").call
            self.record(Ended(call, "token", secret, born))
            self.revoked.append(secret)
            self.use(secret)
        if self.revoked:
            self.use(self.rng.choice(self.revoked))

    def use(self, secret: str) -> None:
        mode = self.rng.choice(["", "consistent", "stale"])
        reply = self.send("GET", f"kv/secret?{mode}", token=secret)
        self.record(as_seen(reply, secret, mode == "stale"))


class ExpiringTokens(Worker):
    """Uses a token at routes that the agents answer themselves, before and after it expires."""

    pause = 1
    # The shortest that servers accept.
    TTL = 60

    def round(self) -> None:
        if (reply := self.send("PUT", "acl/token", {**TOKEN, "ExpirationTTL": f"{self.TTL}s"})).status != 200:
            return
        secret, expiry = reply.json()["SecretID"], reply.call.end + self.TTL + 1
        self.record(Ended(Call(expiry, expiry), "token", secret, reply.call.start))
        while now() < expiry + 15:
            use = self.send("GET", "agent/self", token=secret)
            if not self.cluster.has_had_wrong_clocks:
                self.record(as_seen(use, secret))
            self.rest()
