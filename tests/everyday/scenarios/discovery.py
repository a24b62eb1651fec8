"""Traefik and Prometheus discover a service with their default settings, while it grows and shrinks."""

import json
import time
from collections.abc import Callable
from functools import partial

from callers import Requests, count_seconds
from counts import Counts
from fleet import Fleet
from rig.hosts import Host
from rig.site import Site
from rig.waiting import Repeating, wait_for
from scenarios.scenario import Scenario

PROMETHEUS = """
scrape_configs:
  - job_name: services
    consul_sd_configs:
      - server: localhost:8500
"""
FIRST_SIZE = 4


def follow(fleet: Fleet, found: Callable[[], set[str]], refresh_seconds: float, counts: Counts) -> None:
    timeline = fleet.timeline()
    sampling = Repeating(lambda: timeline.note_list(found()), 0.5)

    for size in (8, 2):
        fleet.resize(size, refresh_seconds)
        time.sleep(8)

    sampling.stop()
    count_seconds(timeline, counts)


def traefik_servers(host: Host) -> set[str]:
    status, text = host.request("127.0.0.1:8080", "/api/http/services/web@consulcatalog")
    servers = json.loads(text)["loadBalancer"]["servers"] if status == 200 else []
    return {server["url"].removeprefix("http://") for server in servers}


def traefik(site: Site, counts: Counts) -> None:
    agent = site.client("proxy")
    host = agent.host
    fleet = Fleet(site.host("fleet"), agent)
    fleet.resize(FIRST_SIZE)

    host.start("traefik", ["traefik", "--providers.consulcatalog", "--api.insecure", "--global.checkNewVersion=false"])
    wait_for("Traefik to find the instances", lambda: len(traefik_servers(host)) == FIRST_SIZE)

    def is_routed() -> bool:
        return host.request("127.0.0.1:80", headers={"Host": "web"})[0] == 200

    wait_for("Traefik's route", is_routed)
    requests = Requests(is_routed)

    # It polls every 15 s, and applies a change up to 2 s later.
    follow(fleet, partial(traefik_servers, host), 20, counts)
    requests.finish(counts)


def prometheus_targets(host: Host) -> set[str]:
    status, text = host.request("127.0.0.1:9090", "/api/v1/targets")
    targets = json.loads(text)["data"]["activeTargets"] if status == 200 else []
    labels = [target["discoveredLabels"] for target in targets]
    return {one["__address__"] for one in labels if one["__meta_consul_service"] == "web"}


def prometheus(site: Site, counts: Counts) -> None:
    agent = site.client("monitor")
    host = agent.host
    fleet = Fleet(site.host("fleet"), agent)
    fleet.resize(FIRST_SIZE)

    host.start("prometheus", ["prometheus", f"--config.file={host.write('prometheus.yml', PROMETHEUS)}"])
    wait_for("Prometheus to find the instances", lambda: len(prometheus_targets(host)) == FIRST_SIZE)

    # It asks at most every 30 s, and applies a change up to 10 s later.
    follow(fleet, partial(prometheus_targets, host), 42, counts)


SCENARIOS = [
    Scenario("traefik", traefik, 65, needs=("nginx", "traefik")),
    Scenario("prometheus", prometheus, 115, needs=("nginx", "prometheus")),
]
