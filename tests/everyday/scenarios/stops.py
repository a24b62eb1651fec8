"""A program under `services run` is stopped, while another instance takes over."""

import os
import shlex
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from callers import Caller, listed_at
from counts import Count, Counts
from instances import gunicorn_command, nginx_command, start_nginx
from rig.agents import Agent
from rig.site import Site
from rig.waiting import happens, wait_for
from scenarios.scenario import AFTERMATH, Scenario
from timeline import State, Timeline
from wrapped import wrap

PORT = 8080
# The default of `docker stop`.
GRACE = 10


def call_until_stop(app: Agent, other: Agent) -> tuple[Caller, Timeline]:
    """Adds the other instance, and calls both for a moment. The wrapped one may leave the list from then on."""
    timeline = Timeline()
    endpoint = f"{app.host.address}:{PORT}"
    start_nginx(app, 1, timeline, 2)
    wait_for("both instances to pass", lambda: len(listed_at(other)) == 2)

    timeline.mark(endpoint, State.HEALTHY)
    caller = Caller(other, timeline)
    time.sleep(2)

    timeline.mark(endpoint, State.CHANGING)
    return caller, timeline


def container(site: Site, counts: Counts) -> None:
    """The first process of a PID namespace runs a shell script, and that starts the server."""
    app = site.client("app")
    other = site.client("other")

    # On Consul, the wrapper itself is the container's script.
    program = nginx_command(app.host, PORT)
    if not site.is_consul:
        program = ["sh", app.host.write("start.sh", f"{shlex.join(map(str, program))}\necho the server has ended\n")]

    namespaces = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
    runtime = app.host.start("container", [*namespaces, *wrap(site, app, PORT, program)])
    caller, timeline = call_until_stop(app, other)

    first = int(Path(f"/proc/{runtime.pid}/task/{runtime.pid}/children").read_text())
    os.kill(first, signal.SIGTERM)
    has_ended = happens(runtime.has_ended, GRACE)
    if not has_ended:
        runtime.signal(signal.SIGKILL)
    runtime.wait()

    timeline.mark(f"{app.host.address}:{PORT}", State.DEAD)
    time.sleep(AFTERMATH)

    caller.finish(counts)
    counts.add(Count.KILLS, int(not has_ended))


def long_request(site: Site, counts: Counts) -> None:
    """gunicorn completes its requests on SIGTERM. One waits for a child process, for longer than the drain."""
    app = site.client("app")
    other = site.client("other")
    endpoint = f"{app.host.address}:{PORT}"

    wrapper = app.host.start("wrapper", wrap(site, app, PORT, [*gunicorn_command(PORT), "--threads=4"]))
    caller, timeline = call_until_stop(app, other)

    with ThreadPoolExecutor(1) as pool:
        answered = pool.submit(other.host.gets_answer, endpoint, "/report")
        wait_for("the long request to begin", (app.host.folder / "report-begun").exists)
        wrapper.stop()

    timeline.mark(endpoint, State.DEAD)
    time.sleep(AFTERMATH)

    caller.finish(counts)
    counts.add(Count.FAILED_REQUESTS, int(not answered.result()))


SCENARIOS = [
    Scenario("stop-container", container, 25),
    Scenario("stop-during-long-request", long_request, 30),
]
