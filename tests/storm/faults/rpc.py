"""A client agent gossips, but its packets to the RPC port are dropped. Discovery must still follow its checks."""

import doctor
from agent import Agent
from api import require
from faults.fault import Fault
from faults.network import between, counted, drop, filter_packets, heal
from faults.watched import WatchedService
from history import say

TABLE = "BlockedRpc"
# Far more than an agent without load sends meanwhile.
MARKER_BYTES = 50_000
# The check runs each second, and the agent tries another server after one more.
OTHER_SERVER_LIMIT = 10


class BlockedRpc(Fault):
    name = "blocked-rpc"
    targets = ("client",)
    variants = ("all-servers", "one-server")
    is_alone = True
    is_about_health = True

    def start(self) -> None:
        self.host = self.agents[0].api
        self.service = WatchedService(self.cluster, self.host, [agent.api for agent in self.others])
        healthy = self.service.add("healthy")
        self.recovering = self.service.add("recovering")
        self.dying = self.service.add("dying", only_own=True)
        self.leaving = self.service.add("deregistered", only_own=True)
        self.service.start()
        self.service.demand(healthy + self.recovering + self.dying + self.leaving)

        blocked = self.cluster.servers
        if self.variant == "one-server":
            # A slow request of the load would make the agent choose another server.
            self.cluster.gate.admit_only(self.service.asked)
            with self.cluster.within(60, "the agent uses one server") as patience:
                blocked = [patience.until(self._own_server)]

        say("blocked: " + " ".join(server.name for server in blocked))
        drop(TABLE, [self._to_rpc_port(server) for server in blocked])
        self.service.kill(self.recovering + self.dying)
        if self.variant == "one-server":
            self.cluster.expect("the agent syncs through another server", self._is_synced, seconds=OTHER_SERVER_LIMIT)
        self.service.expect_hidden(self.recovering + self.dying, "dead instances leave discovery during `blocked-rpc`")

    def symptoms(self) -> set[str]:
        return {"agents_not_synced" if self.variant == "all-servers" else "server_unreachable"}

    def diagnose(self) -> None:
        doctor.names(self.symptoms(), self.cluster.servers[:1] if self.variant == "all-servers" else self.agents)

    def verify(self) -> None:
        self.service.revive(self.recovering)
        self.service.expect_shown(self.recovering, "recovered instances return during `blocked-rpc`")
        self.service.demand(self.recovering)

        self.service.remove(self.leaving)
        self.service.expect_hidden(self.leaving, "a deregistered instance leaves discovery during `blocked-rpc`")

    def stop(self) -> None:
        """One instance stays dead until the catalog has its own check's result, and must not show in between."""
        heal(TABLE)
        self.cluster.gate.admit_all()
        self.cluster.expect("the agent syncs again", self._is_synced)

        self.service.revive(self.recovering + self.dying)
        self.service.expect_shown(self.recovering + self.dying, "all instances return after `blocked-rpc`", seconds=60)
        self.service.stop()

    def _to_rpc_port(self, server: Agent) -> str:
        return f"{between(self.agents, [server])} tcp dport 8300"

    def _own_server(self) -> Agent:
        """The server to which the agent sends a large write."""
        servers = self.cluster.servers
        filter_packets(TABLE, [f"{self._to_rpc_port(server)} counter" for server in servers])
        try:
            self.host.put("kv/probe/marker", bytes(MARKER_BYTES))
            amounts = counted(TABLE, "bytes")
        finally:
            heal(TABLE)

        self.host.must("DELETE", "kv/probe/marker")
        used = [server for server, amount in zip(servers, amounts, strict=True) if amount >= MARKER_BYTES]
        require(len(used) == 1, f"the servers have received {amounts} bytes")
        return used[0]

    def _is_synced(self) -> None:
        """The instance's own check has failed in the catalog, and no check of the leader stands in for it."""
        [instance] = self.dying
        checks = self.cluster.servers[0].api.get(f"health/checks/{self.service.name}")
        found = {check["CheckID"]: check["Status"] for check in checks if check["ServiceID"] == instance.address}
        require(found == {f"service:{instance.address}": "critical"}, f"the catalog has {found} for {instance}")
