"""Writes, check-and-set, reads in each mode, watches, transactions, the history and TTLs of keys."""

import base64
import io
import re
import tarfile
import time
from typing import Any

from api import Reply
from history import Alive, Expired, Lease, Markers, Pair, Read, Watch, Write, now
from load.worker import Worker

REGISTERS = ("r0", "r1", "r2")


def text(entry: dict[str, Any]) -> str:
    return base64.b64decode(entry["Value"] or "").decode()


def as_read(key: str, reply: Reply, is_stale: bool = False) -> Read:
    if reply.status == 404:
        return Read(reply.call, key, "", reply.index, 0, is_stale)
    [entry] = reply.json()
    return Read(reply.call, key, text(entry), reply.index, entry["ModifyIndex"], is_stale)


def registers_in(archive: bytes) -> dict[str, str]:
    """Each value names its key, and is stored as plain text."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        state = files.extractfile("state.bin")
        assert state
        found = re.finditer(rb"<(r\d) value \d+>", state.read())
    return dict.fromkeys(REGISTERS, "") | {match[1].decode(): match[0].decode() for match in found}


class Registers(Worker):
    pause = 0.2

    def round(self) -> None:
        key, action = self.rng.choice(REGISTERS), self.rng.choice(["write", "cas", "", "consistent", "stale", "stale"])
        if action == "write":
            self.write(key)
        elif action != "cas":
            self.read(key, action)
        elif read := self.read(key, self.rng.choice(["", "stale"])):
            self.write(key, read)

    def read(self, key: str, mode: str) -> Read | None:
        reply = self.send("GET", f"kv/registers/{key}?{mode}")
        if not reply.is_found_or_missing:
            return None
        self.record(read := as_read(key, reply, mode == "stale"))
        return read

    def write(self, key: str, expected: Read | None = None) -> None:
        value, query = f"<{key} value {self.cluster.number()}>", f"?cas={expected.modified}" if expected else ""
        reply = self.send("PUT", f"kv/registers/{key}{query}", value.encode(), cut=True)
        self.record(Write(reply.conditional, key, value, expected.value if expected else None))


class Watcher(Worker):
    pause = 0.1
    last: Read | None = None

    def round(self) -> None:
        key, last = REGISTERS[0], self.last
        reply = self.send("GET", f"kv/registers/{key}?wait=2s&index={last.index if last else 0}")
        if reply.is_found_or_missing:
            self.last = read = as_read(key, reply)
            self.record(read)
            if last:
                self.record(Watch(reply.call, key, last.value, last.index, read.value, read.index))


class Pairs(Worker):
    """Changes two keys at once, by a transaction or a rollback."""

    last: tuple[int, Pair] | None = None

    def round(self) -> None:
        action = self.rng.choice(["write", "write", "read", "read", "earlier", "rollback"])
        if action == "write":
            value = base64.b64encode(b"%d" % self.cluster.number()).decode()
            operations = [{"KV": {"Verb": "set", "Key": f"pair/{key}", "Value": value}} for key in "ab"]
            self.send("PUT", "txn", operations, cut=True)
        elif action == "read" or not self.last:
            if (reply := self.send("GET", "kv/pair/?recurse")).status == 200:
                self.record(pair := Pair(reply.call, tuple(map(text, reply.json()))))
                self.last = reply.index, pair
        elif action == "rollback":
            self.send("PUT", f"kv-rollback/pair/?recurse&to={self.last[0]}")
        elif (reply := self.send("GET", f"kv/pair/?recurse&at={self.last[0]}")).status == 200:
            self.record(Pair(reply.call, tuple(map(text, reply.json())), self.last[1]))


class ExpiringKeys(Worker):
    TTL = 3

    def round(self) -> None:
        key = f"expiring/{self.cluster.number()}"
        for _ in range(2):
            reply = self.send("PUT", f"kv/{key}?ttl={self.TTL}s", b"here")
            self.record(Lease(reply.call, key, self.TTL))
            time.sleep(max(0, reply.call.start + self.rng.uniform(0.7, 1.2) * self.TTL - now()))
            if (reply := self.send("GET", f"kv/{key}")).status == 404:
                self.record(Expired(reply.call, key))
                return
            if reply.status == 200:
                self.record(Alive(reply.call, key))


class Backups(Worker):
    """An archive is a read of all registers. Restores are faults; this finds out when they take effect."""

    pause = 1.5

    def round(self) -> None:
        if (reply := self.send("GET", "kv/restores/?keys")).is_found_or_missing:
            self.record(Markers(reply.call, tuple(reply.json() or ())))
        if self.rng.random() < 0.2 and (reply := self.send("GET", "snapshot")).status == 200:
            for key, value in registers_in(reply.body).items():
                self.record(Read(reply.call, key, value))
