"""Keeps a copy of keys, service instances and checks up to date, and prints every change.

    python3 watch.py prefix=app/ service=web

Needs only the standard library. CONSUL_HTTP_ADDR and CONSUL_HTTP_TOKEN name the agent and the token.
"""

import http.client
import json
import os
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterable, Iterator
from typing import Any

# A connection that misses several heartbeats is broken.
SILENCE_SECONDS = 30
RETRY_SECONDS = 1


def blocks(lines: Iterable[bytes]) -> Iterator[dict[str, str]]:
    """Yields the fields of each complete event or heartbeat."""
    fields: dict[str, str] = {}
    for line in lines:
        if line == b"\n":
            yield fields
            fields = {}
        elif line.endswith(b"\n"):
            name, _, value = line[:-1].decode().partition(": ")
            fields[name] = value


def watch(selectors: list[tuple[str, str]]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields the name and the data of each event. Reconnects until the agent refuses the request."""
    address = os.environ.get("CONSUL_HTTP_ADDR", "127.0.0.1:8500")
    base = address if "://" in address else f"http://{address}"
    url = f"{base}/v1/watch?{urllib.parse.urlencode(selectors)}"
    headers = {"X-Consul-Token": os.environ.get("CONSUL_HTTP_TOKEN", "")}
    while True:
        try:
            request = urllib.request.Request(url, headers=headers)
            with urllib.request.urlopen(request, timeout=SILENCE_SECONDS) as response:
                for fields in blocks(response):
                    if "id" in fields:
                        headers["Last-Event-ID"] = fields["id"]
                    if "data" in fields:
                        yield fields["event"], json.loads(fields["data"])
        except urllib.error.HTTPError as error:
            if error.code not in (429, 500, 502, 503, 504):
                sys.exit(f"{error.code}: {error.read().decode()}")
            print(f"reconnecting: {error}", file=sys.stderr)
        except (OSError, http.client.HTTPException) as error:
            print(f"reconnecting: {error}", file=sys.stderr)
        time.sleep(RETRY_SECONDS)


def main() -> None:
    records: dict[tuple[str, ...], dict[str, Any]] = {}
    for event, data in watch([argument.partition("=")[::2] for argument in sys.argv[1:]]):
        if event == "reset":
            records.clear()
        elif event == "synced":
            print(f"synced: {len(records)} records", flush=True)
        elif event == "error":
            print(data["Error"], file=sys.stderr)
        elif event in ("key", "service", "check"):
            identity = (event, data["Key"]) if event == "key" else (event, data["Node"], data["ID"])
            if data["Op"] == "put":
                records[identity] = data["Record"]
            else:
                records.pop(identity, None)
            print(data["Index"], data["Op"], *identity, flush=True)


if __name__ == "__main__":
    main()
