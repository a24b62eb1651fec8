"""Discovery at the client agents while all servers are down."""

import time
from functools import partial

from api import Api, Problem, require
from cluster import Cluster
from history import Call, Healthy, now, say
from load.services import agent_entry
from load.worker import look_up
from patience import Patience
from recovery import healthy

SERVICE, ADDRESS = "known", "127.0.3.1"


class KnownService:
    """A service at one client agent that another one has looked up."""

    def __init__(self, cluster: Cluster, host: Api, asker: Api) -> None:
        self.cluster, self.host, self.asker = cluster, host, asker
        self.modes = ["stale", "cached"] + ["dns"] * cluster.shape.is_dns_stale

    @classmethod
    def prepare(cls, cluster: Cluster) -> KnownService | None:
        """Returns `None` if another fault is in the way."""
        host, asker = (agent.api for agent in cluster.agents if not agent.is_server)
        known = cls(cluster, host, asker)
        try:
            host.put("agent/service/register", agent_entry(SERVICE, ADDRESS, "1h"))
            Patience(0, lambda: 0).until(partial(known.expect, {ADDRESS}))
        except Problem as problem:
            say(f"lookups without servers are not checked this time: {problem}")
            return None
        return known

    def expect(self, addresses: set[str]) -> None:
        for mode in self.modes:
            found = healthy(self.asker, SERVICE, mode)
            require(found == addresses, f"{self.asker.name}: the {mode} answer has {sorted(found)}")

    def expect_errors(self) -> None:
        """Only a server may say that there is no instance."""
        for mode in self.modes:
            lookup = look_up(self.cluster, self.asker, SERVICE, mode)
            require(lookup.call.outcome != "ok", f"{self.asker.name}: the {mode} answer has {list(lookup.addresses)}")

    def verify(self) -> None:
        self.cluster.expect("a known service is found without servers", partial(self.expect, {ADDRESS}), seconds=0)
        for verdict, expectation in (("fail", self.expect_errors), ("pass", partial(self.expect, {ADDRESS}))):
            self.cluster.expect(
                f"without servers, lookups follow a check's `{verdict}`",
                partial(self.host.put, f"agent/check/{verdict}/service:{ADDRESS}"),
                expectation,
                seconds=3,
            )
        self.redeploy()

    def redeploy(self) -> None:
        """The instance gets another ID for a while. Its address serves throughout, so lookups must have it."""
        record = self.cluster.history.add
        record(Healthy(Call(now(), now()), SERVICE, ADDRESS, self.host.name, is_everywhere=True))
        self.change_id(ADDRESS, "successor")

        for _ in range(6):
            time.sleep(0.5)
            for mode in self.modes:
                record(look_up(self.cluster, self.asker, SERVICE, mode))

        self.change_id("successor", ADDRESS)

    def change_id(self, old: str, new: str) -> None:
        self.cluster.expect(
            "an agent takes a deployment without servers",
            partial(self.host.put, "agent/service/register", agent_entry(SERVICE, ADDRESS, "1h") | {"ID": new}),
            partial(self.host.put, f"agent/service/deregister/{old}"),
        )
