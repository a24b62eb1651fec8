"""A cluster from `cluster init`, in which no program has a token. Consul runs the same without ACLs."""

import time
from functools import partial

from callers import Caller, Requests, count_seconds
from counts import Count, Counts
from instances import Nginx
from rig.site import Site
from rig.waiting import Repeating, happens, wait_for
from scenarios import balancers, discovery
from scenarios.scenario import AFTERMATH, Scenario
from timeline import State, Timeline

INTERVAL = 2
# The second time, the new hosts have the names of those that have gone.
SIZES = (3, 1, 3, 2)


class Group:
    """Hosts from one image. Each runs one nginx, and is named after its place in the group."""

    def __init__(self, site: Site, counts: Counts) -> None:
        self._site = site
        self._counts = counts
        self.instances: list[Nginx] = []
        # For an application that looks the service up, and for HAProxy.
        self.looked_up = Timeline()
        self.balanced = Timeline()

    def grow(self, size: int) -> None:
        added = []
        for number in range(len(self.instances), size):
            instance = Nginx(self._site.group_host(f"web-{number}"), 8001, Timeline())
            self._mark([instance], State.CHANGING)
            instance.start()
            instance.register(INTERVAL)
            added.append(instance)

        for instance in added:
            is_found = happens(partial(self._is_listed, instance), 60)
            self._counts.add(Count.LOST_REGISTRATIONS, int(not is_found))
            self._counts.judged("hosts", 1, 1)

        time.sleep(balancers.REFRESH)
        self._mark(added, State.HEALTHY)
        self.instances += added

    def shrink(self, size: int) -> None:
        removed = self.instances[size:]
        del self.instances[size:]
        self._mark(removed, State.CHANGING)
        for instance in removed:
            instance.agent.process.stop()

        time.sleep(balancers.REFRESH)
        for instance in removed:
            instance.kill()
        self._mark(removed, State.DEAD)

    def _is_listed(self, instance: Nginx) -> bool:
        entries = self._site.servers[0].get("/v1/health/service/web?passing")
        return any(entry["Node"]["Address"] == instance.host.address for entry in entries)

    def _mark(self, instances: list[Nginx], state: State) -> None:
        for instance in instances:
            self.looked_up.mark(instance.endpoint, state)
            self.balanced.mark(instance.endpoint, state)


def group(site: Site, counts: Counts) -> None:
    site.start_managed()
    agent = site.client("balancer")
    host = agent.host
    web = Group(site, counts)
    web.grow(1)

    host.start("haproxy", ["haproxy", "-db", "-f", host.write("haproxy.cfg", balancers.HAPROXY)])
    wait_for("HAProxy to find the instance", lambda: len(balancers.in_use(host)) == 1)
    sampling = Repeating(lambda: web.balanced.note_list(balancers.in_use(host)), 0.5)
    requests = Requests(partial(host.gets_answer, "127.0.0.1:80"))
    caller = Caller(agent, web.looked_up)

    for size in SIZES:
        if size > len(web.instances):
            web.grow(size)
        else:
            web.shrink(size)
        time.sleep(AFTERMATH)

    sampling.stop()
    count_seconds(web.balanced, counts)
    requests.finish(counts)
    caller.finish(counts)


def prometheus(site: Site, counts: Counts) -> None:
    site.start_managed()
    discovery.prometheus(site, counts)


SCENARIOS = [
    Scenario("managed-group", group, 80, needs=("nginx", "haproxy")),
    Scenario("managed-prometheus", prometheus, 115, needs=("nginx", "prometheus")),
]
