"""A developer starts Flask and uvicorn with their default address, which other hosts cannot reach, and corrects it."""

import sys
import time
from functools import partial

from callers import Caller, Follower, listed_at
from counts import Counts
from harness.processes import Process, Words
from instances import APPS
from rig.agents import Agent
from rig.site import Site
from rig.waiting import wait_for
from scenarios.scenario import Scenario
from timeline import State, Timeline
from wrapped import INTERVAL, wrap

# By their default ports.
PROGRAMS: dict[int, Words] = {
    5000: [sys.executable, "-m", "flask", "--app", APPS / "shop.py", "run"],
    8000: [sys.executable, "-m", "uvicorn", "--app-dir", APPS, "shop_asgi:app"],
}
WATCHED_SECONDS = 10


def start(site: Site, app: Agent, is_wrapped: bool, *flags: str) -> list[Process]:
    processes = []
    for port, program in PROGRAMS.items():
        command: Words = [*program, *flags]
        processes.append(app.host.start(f"web-{port}", wrap(site, app, port, command) if is_wrapped else command))

    for port in PROGRAMS:
        wait_for("the program", partial(app.host.gets_answer, f"127.0.0.1:{port}"))
    return processes


def default_address(site: Site, counts: Counts, is_wrapped: bool) -> None:
    """Without the wrapper, the developer's own check asks `localhost`."""
    app = site.client("app")
    other = site.client("other")
    endpoints = {f"{app.host.address}:{port}" for port in PROGRAMS}

    processes = start(site, app, is_wrapped)
    if not is_wrapped:
        for port in PROGRAMS:
            check = {"HTTP": f"http://localhost:{port}/health", "Interval": f"{INTERVAL}s"}
            app.put("/v1/agent/service/register", {"Name": "web", "ID": f"web-{port}", "Port": port, "Check": check})

    # By then each check has run, whenever its first run was due.
    wait_for("the registrations", lambda: len(other.get("/v1/catalog/service/web")) == len(PROGRAMS))
    time.sleep(2 * INTERVAL)

    timeline = seen_from(other, endpoints)
    follower = Follower(other, timeline)
    time.sleep(WATCHED_SECONDS)
    follower.finish(counts)

    for process in processes:
        process.stop()
    start(site, app, is_wrapped, "--host=0.0.0.0")
    time.sleep(2 * INTERVAL)
    wait_for("the corrected programs to pass", lambda: listed_at(other) == endpoints)

    caller = Caller(other, seen_from(other, endpoints))
    time.sleep(WATCHED_SECONDS)
    caller.finish(counts)


def seen_from(agent: Agent, endpoints: set[str]) -> Timeline:
    timeline = Timeline()
    for endpoint in endpoints:
        timeline.mark(endpoint, State.HEALTHY if agent.host.gets_answer(endpoint) else State.DEAD)
    return timeline


SCENARIOS = [
    Scenario("default-address-direct", partial(default_address, is_wrapped=False), 40, needs=()),
    Scenario("default-address-wrapped", partial(default_address, is_wrapped=True), 50, needs=()),
]
