"""Programs look up services and outside names, while the upstream resolvers are slow or silent."""

import itertools
import select
import time
from collections import deque
from functools import partial

import dns.exception
import dns.message
import dns.query
import dns.rrset

from callers import Requests
from counts import Count, Counts
from fleet import Fleet
from rig.hosts import Host
from rig.site import Site
from rig.waiting import Repeating, now, sleep_until, wait_for
from scenarios.scenario import Scenario

INSTANCES = 8
# As in the C library.
TIMEOUT = 5


class Upstream:
    """A resolver that answers each question after a delay."""

    def __init__(self, host: Host, delay: float) -> None:
        self._delay = delay
        # Each reply with the time at which it is due, and its receiver.
        self._replies: deque[tuple[float, bytes, tuple[str, int]]] = deque()
        self._socket = host.udp_socket()
        self._socket.bind((host.address, 53))
        self.serving = Repeating(self._serve, 0)

    def _serve(self) -> None:
        if self._replies and self._replies[0][0] <= now():
            _, packet, receiver = self._replies.popleft()
            self._socket.sendto(packet, receiver)
        elif select.select([self._socket], [], [], 0.05)[0]:
            self._receive()

    def _receive(self) -> None:
        packet, sender = self._socket.recvfrom(4096)
        question = dns.message.from_wire(packet)
        reply = dns.message.make_response(question, recursion_available=True)
        reply.answer.append(dns.rrset.from_text(question.question[0].name, 30, "IN", "A", "192.0.2.1"))
        self._replies.append((now() + self._delay, reply.to_wire(), sender))


def has_addresses(host: Host, port: int, name: str, count: int) -> bool:
    question = dns.message.make_query(name, "A", use_edns=0, payload=1232)
    try:
        with host.network():
            reply = dns.query.udp(question, "127.0.0.1", TIMEOUT, port, one_rr_per_rrset=True)
    except dns.exception.Timeout:
        return False
    return len(reply.answer) == count


class ServiceLookups:
    """A lookup fails unless it has all instances."""

    def __init__(self, host: Host, port: int) -> None:
        self._lookup = partial(has_addresses, host, port, "web.service.consul", INSTANCES)
        self._longest = 0.0

        wait_for("the service to resolve", self._lookup)
        self._requests = Requests(self._timed_lookup)

    def finish(self, counts: Counts) -> None:
        self._requests.finish(counts)
        counts.add(Count.LONGEST_LOOKUP, self._longest)

    def _timed_lookup(self) -> bool:
        began = now()
        has_all = self._lookup()
        self._longest = max(self._longest, now() - began)
        return has_all


def dnsmasq(site: Site, counts: Counts) -> None:
    """dnsmasq forwards all names to the agent, whose recursor takes half a second."""
    resolver = site.host("resolver")
    upstream = Upstream(resolver, 0.5)
    agent = site.client("app", recursors=[resolver.address])
    Fleet(site.host("fleet"), agent).resize(INSTANCES)

    configuration = agent.host.write("dnsmasq.conf", "no-resolv\nserver=127.0.0.1#8600\n")
    agent.host.start("dnsmasq", ["dnsmasq", "--no-daemon", f"--conf-file={configuration}"])
    services = ServiceLookups(agent.host, 53)

    numbers = itertools.count()
    outside = [Requests(lambda: has_addresses(agent.host, 53, f"h{next(numbers)}.example.com", 1)) for _ in range(2)]
    time.sleep(15)

    services.finish(counts)
    for requests in outside:
        requests.finish(counts)
    upstream.serving.stop()


def silent_recursors(site: Site, counts: Counts) -> None:
    """About 1,600 outside names wait at once.

    The default timeout would need 400 names a second for that, and a busy machine would drop some of the packets.
    """
    rate = 80
    seconds = 30

    resolvers = [site.host("resolver") for _ in range(2)]
    silent = [host.udp_socket() for host in resolvers]
    for host, listener in zip(resolvers, silent, strict=True):
        listener.bind((host.address, 53))

    agent = site.client("app", recursors=[host.address for host in resolvers], dns_config={"recursor_timeout": "10s"})
    Fleet(site.host("fleet"), agent).resize(INSTANCES)
    services = ServiceLookups(agent.host, 8600)

    began = now()
    with agent.host.udp_socket() as sender:
        for number in range(rate * seconds):
            sleep_until(began + number / rate)
            sender.sendto(dns.message.make_query(f"h{number}.example.com", "A").to_wire(), ("127.0.0.1", 8600))

    services.finish(counts)
    counts.judged("recursors that were asked", len(select.select(silent, [], [], 0)[0]), 1)


SCENARIOS = [
    Scenario("dnsmasq-with-slow-upstream", dnsmasq, 25, needs=("nginx", "dnsmasq")),
    Scenario("silent-recursors", silent_recursors, 40),
]
