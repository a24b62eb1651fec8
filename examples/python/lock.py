#!/usr/bin/env python3
"""Works only while it holds a lock. Start it twice, and stop the one that works.

lock.py service/worker/leader
"""

import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import consul

import agent

TTL_SECONDS = 15
RENEW_SECONDS = 3


@contextmanager
def holding(client: Any, key: str) -> Iterator[threading.Event]:
    """Waits for the lock. The event is set when the lock may be lost: stop working then."""
    session = acquire(client, key)
    lost = threading.Event()

    try:
        threading.Thread(target=keep, args=(client, key, session, lost), daemon=True).start()
        yield lost
    finally:
        lost.set()
        # Without the release, the next holder would have to wait for the lock-delay.
        with suppress(OSError, consul.ConsulException):
            client.kv.put(key, "", release=session)
            client.session.destroy(session)


def acquire(client: Any, key: str) -> str:
    """Returns the session that holds the lock. After an error it takes a new one, and the old one expires."""
    while True:
        try:
            session: str = client.session.create(name=key, ttl=TTL_SECONDS)
            while not client.kv.put(key, session, acquire=session):
                wait_for_change(client, key, session)
            return session
        except (OSError, consul.ConsulException) as error:
            print(f"cannot lock {key}: {error}", file=sys.stderr)
            time.sleep(RENEW_SECONDS)


def wait_for_change(client: Any, key: str, session: str) -> Any:
    """Renews the session, and returns the key after its next change or a few seconds."""
    client.session.renew(session)
    index, _ = client.kv.get(key)
    return client.kv.get(key, index=index, wait=f"{RENEW_SECONDS}s")[1] or {}


def keep(client: Any, key: str, session: str, lost: threading.Event) -> None:
    while not lost.is_set():
        # A request that hangs must not outlast the session.
        timer = threading.Timer(TTL_SECONDS, lost.set)
        timer.start()
        try:
            if wait_for_change(client, key, session).get("Session") != session:
                lost.set()
        except Exception:
            lost.set()
        timer.cancel()


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit("usage: lock.py KEY")

    # Otherwise SIGTERM would end the program without releasing the lock.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())

    with holding(agent.client(), sys.argv[1]) as lock_lost:
        while not lock_lost.wait(1):
            print("working", flush=True)
