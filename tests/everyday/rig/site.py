"""All hosts and agents of one run. The caller must be root of its own network and mount namespaces."""

import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

from rig.agents import Agent, is_consul
from rig.hosts import Host, create_switch
from rig.waiting import wait_for


class Site:
    def __init__(self, binary: Path) -> None:
        self.binary = binary
        self.is_consul = is_consul(binary)
        self.servers: list[Agent] = []
        # For all agents that start from now on.
        self.settings: Mapping[str, object] = {}
        self.token = ""
        self._is_managed = False
        self._group_invitation = ""
        self._hosts: list[Host] = []

        # All files are in memory, so that other users of the disk delay nothing.
        subprocess.run(["mount", "-t", "tmpfs", "run", "/run"], check=True)
        self.home = Path("/run/site")
        self.home.mkdir()

        create_switch()

    def host(self, name: str) -> Host:
        self._hosts.append(Host(name, len(self._hosts) + 1, self.home))
        return self._hosts[-1]

    def start_servers(self, count: int) -> None:
        for number in range(1, count + 1):
            self.add_server(f"server-{number}", bootstrap_expect=count)

        for server in self.servers:
            server.wait_until_joined()

    def start_managed(self) -> None:
        """One server from `cluster init`. Consul has no such command, and gets a server without ACLs."""
        if self.is_consul:
            return self.start_servers(1)

        host = self.host("server-1")
        server = Agent(host, self.binary, {}, "", ["cluster", "init", "-config-dir=etc", "-token-out=admin.token"])
        self.token = server.token = (host.folder / "admin.token").read_text().strip()
        self.servers.append(server)
        server.wait_until_joined()

        self._is_managed = True
        self._group_invitation = self._invite(Group="web", Services=["web"], Uses=0, ForgetAfter="24h")

    def group_host(self, name: str) -> Agent:
        """A host from the image of an autoscaling group. In a managed cluster, the test uses no token there."""
        if not self._is_managed:
            return self.client(name)

        host = self.host(name)
        invitation = host.write("invitation", self._group_invitation)
        agent = Agent(host, self.binary, {"cluster": {"invitation_file": str(invitation)}}, "")
        agent.wait_until_joined()
        return agent

    def add_server(self, name: str, **settings: object) -> Agent:
        self.servers.append(self._agent(name, {"server": True, **settings}))
        return self.servers[-1]

    def client(self, name: str, **settings: object) -> Agent:
        """A client agent on a new host. The first one starts a server, unless there are servers."""
        if not self.servers:
            self.start_servers(1)

        agent = self._agent(name, settings)
        agent.wait_until_joined()
        return agent

    def faults(self) -> list[str]:
        return [fault for host in self._hosts for process in host.processes for fault in process.faults()]

    def save_files(self, target: Path) -> None:
        """Copies the logs and configurations."""
        for host in self._hosts:
            shutil.copytree(host.folder, target / host.folder.name, ignore=shutil.ignore_patterns("data", ".*"))

    def _invite(self, **terms: object) -> str:
        invitation: str = self.servers[0].ask("POST", "/v1/operator/cluster/invite", terms)["Invitation"]
        return invitation

    def _agent(self, name: str, settings: Mapping[str, object]) -> Agent:
        if self._is_managed:
            words = ["cluster", "join", "-config-dir=etc", self._invite(Server=bool(settings.get("server")))]
            return Agent(self.host(name), self.binary, {**self.settings, **settings}, self.token, words)

        # A failed attempt to join would cost 30 s.
        if self.servers:
            wait_for("the first server", lambda: self.servers[0].get("/v1/agent/members"))

        join = {"retry_join": [server.host.address for server in self.servers]}
        return Agent(self.host(name), self.binary, {**join, **self.settings, **settings}, self.token)
