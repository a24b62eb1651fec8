"""Compares the servers' own copies of a table."""

import hashlib
import json
import re
import time
from collections.abc import Sequence
from datetime import datetime
from typing import Any

from api import Api, Reply, require
from history import Dump, History

TOKENS = "acl/tokens?"
TABLES = ("kv/?recurse", "catalog/nodes?", "health/state/any?", "catalog/services?", "session/list?", TOKENS)


def have_equal_data(history: History, servers: Sequence[Api], table: str) -> None:
    replies = [server.must("GET", f"{table}&stale") for server in servers]
    end = time.time()

    digests: dict[str, tuple[str, ...]] = {}
    for reply in replies:
        dumps = [Dump(reply.call, name, reply.index, digest(rows)) for name, rows in views(table, reply, end).items()]
        for dump in dumps:
            history.add(dump)
        digests[reply.call.agent] = tuple(dump.digest for dump in dumps)

    require(len(set(digests.values())) == 1, f"the servers have different data in /v1/{table}: {digests}")


def views(table: str, reply: Reply, end: float) -> dict[str, Any]:
    """Views with the same name and index must be equal.

    A server hides a token as soon as it expires, without a new index. So tokens with an expiry are compared only among
    the reads that have ended at `end`, and only if they were still valid then.
    """
    rows = reply.json()
    if table != TOKENS:
        return {table: rows}

    return {
        table: [token for token in rows if expiry(token) == float("inf")],
        f"{table} (valid at {end})": [token for token in rows if expiry(token) > end],
    }


def expiry(token: dict[str, Any]) -> float:
    """Rounded down to a second."""
    if not (text := token.get("ExpirationTime")):
        return float("inf")
    return datetime.strptime(re.sub(r"\.\d+", "", text), "%Y-%m-%dT%H:%M:%S%z").timestamp()


def digest(rows: object) -> str:
    return hashlib.sha256(json.dumps(rows, sort_keys=True).encode()).hexdigest()[:12]
