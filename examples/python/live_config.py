#!/usr/bin/env python3
"""Prints the keys below a prefix, and again after each change.

live_config.py config/web/
"""

import sys
import time
from collections.abc import Iterator
from typing import Any

import consul

import agent


def settings(client: Any, prefix: str) -> Iterator[dict[str, str]]:
    """While the agent cannot be reached, it yields nothing. So the program keeps its last settings."""
    index = None
    known = None

    while True:
        try:
            index, entries = client.kv.get(prefix, recurse=True, index=index, wait="60s")
        except (OSError, consul.ConsulException) as error:
            print(f"cannot read {prefix}: {error}", file=sys.stderr)
            index = None
            time.sleep(1)
            continue

        values = {entry["Key"].removeprefix(prefix): entry["Value"] or b"" for entry in entries or []}
        current = {key: value.decode(errors="replace") for key, value in values.items()}
        if current != known:
            known = current
            yield current


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit("usage: live_config.py PREFIX")

    for values in settings(agent.client(), sys.argv[1]):
        print(values, flush=True)
