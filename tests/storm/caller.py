"""An application that looks a service up with python-consul, and calls it. It runs until its input ends.

It prints one line for each failure, and at last the number of calls.
"""

import os
import random
import select
import sys

import consul  # type: ignore[import-not-found]
import requests  # type: ignore[import-untyped]

CALLS_MAX = 1_000_000


def call(api: consul.Consul, session: requests.Session, name: str) -> None:
    _, instances = api.health.service(name, passing=True)
    service = random.choice(instances)["Service"]
    session.get(f"http://{service['Address']}:{service['Port']}/", timeout=10).raise_for_status()


def main(agent: str, name: str) -> None:
    api = consul.Consul(host=agent, token=os.environ["CONSUL_HTTP_TOKEN"])
    session = requests.Session()
    session.trust_env = api.http.session.trust_env = False

    calls = 0
    while calls < CALLS_MAX and not select.select([sys.stdin], [], [], 0.05)[0]:
        try:
            call(api, session, name)
        except (consul.ConsulException, requests.RequestException, IndexError) as error:
            print(repr(error)[:200])
        calls += 1
    print(calls)


if __name__ == "__main__":
    main(*sys.argv[1:])
