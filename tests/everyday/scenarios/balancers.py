"""HAProxy and nginx follow a service by DNS, while it grows to 100 instances and shrinks."""

import time
from functools import partial

from callers import Requests, count_seconds
from counts import Counts
from fleet import PORT, Fleet
from instances import nginx_command
from rig.hosts import Host
from rig.site import Site
from rig.waiting import Repeating, wait_for
from scenarios.scenario import Scenario

# The size of a reply is the one in Consul's tutorial.
HAPROXY = """
defaults
    mode http
    timeout connect 5s
    timeout client 30s
    timeout server 30s
resolvers agent
    nameserver local 127.0.0.1:8600
    accepted_payload_size 8192
frontend statistics
    bind 127.0.0.1:8404
    stats uri /
    stats show-legends
listen web
    bind 127.0.0.1:80
    server-template slot 120 _web._tcp.service.consul resolvers agent init-addr none
"""
NGINX = f"resolver 127.0.0.1:8600; set $web web.service.consul; proxy_pass http://$web:{PORT};"
# Both ask again after about a second.
REFRESH = 5


def in_use(host: Host) -> set[str]:
    """The servers to which HAProxy sends requests."""
    header, *lines = host.request("127.0.0.1:8404", "/;csv")[1].splitlines()
    rows = [dict(zip(header.split(","), line.split(","), strict=False)) for line in lines]
    return {row["addr"] for row in rows if row.get("status") == "no check" and row["addr"]}


def large_service(site: Site, counts: Counts) -> None:
    agent = site.client("balancer")
    host = agent.host
    fleet = Fleet(site.host("fleet"), agent)
    fleet.resize(50)

    host.start("haproxy", ["haproxy", "-db", "-f", host.write("haproxy.cfg", HAPROXY)])
    host.start("nginx", nginx_command(host, 81, NGINX))
    wait_for("HAProxy to find the instances", lambda: len(in_use(host)) == 50)
    wait_for("nginx to find an instance", lambda: host.gets_answer("127.0.0.1:81"))

    timeline = fleet.timeline()
    sampling = Repeating(lambda: timeline.note_list(in_use(host)), 0.5)
    callers = [Requests(partial(host.gets_answer, f"127.0.0.1:{port}")) for port in (80, 81)]

    for size in (80, 100, 60):
        fleet.resize(size, REFRESH)
        time.sleep(8)

    sampling.stop()
    count_seconds(timeline, counts)
    for caller in callers:
        caller.finish(counts)


SCENARIOS = [Scenario("balancers-by-dns", large_service, 50, needs=("nginx", "haproxy"))]
