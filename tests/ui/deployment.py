"""Two datacenters with ACLs, for tests of views that must not confuse them."""

from typing import ClassVar

from agent import ROOT, Agent
from browser import Tests
from harness.ports import free_port
from harness.waiting import Wait

SETTINGS = f"""-hcl=primary_datacenter = "dc1"  retry_interval_wan = "1s"  acl {{ enabled = true  default_policy = "deny"
    enable_token_replication = true  tokens {{ initial_management = "{ROOT}"  agent = "{ROOT}"  replication = "{ROOT}" }} }}"""

wait_until = Wait(60, tolerated=(OSError,)).until


class TwoDatacenters(Tests):
    """`agent` serves the UI in dc1. Pages begin logged in with the management token."""

    second: ClassVar[Agent]

    @classmethod
    def setUpClass(cls) -> None:
        cls.token, cls.flags = ROOT, (SETTINGS, f"-grpc-tls-port={free_port()}")
        super().setUpClass()
        wan = cls.agent.call("GET", "/v1/agent/members?wan=1")[0]["Port"]
        flags = (SETTINGS, "-datacenter=dc2", f"-retry-join-wan=127.0.0.1:{wan}", f"-grpc-tls-port={free_port()}")
        cls.second = Agent(*flags, token=ROOT, node="there")
        cls.addClassCleanup(cls.second.stop)
        wait_until("dc2 is reached", lambda: cls.agent.call("GET", "/v1/acl/replication?dc=dc2")["InSync"])

    def setUp(self) -> None:
        super().setUp()
        self.go("services")
        self.use(ROOT)

    def use(self, token: str) -> None:
        self.page.evaluate("token => sessionStorage.setItem('curule-token', token)", token)

    def go_to_second(self, place: str) -> None:
        self.page.goto(f"{self.agent.address}/ui/dc2/{place}")

    def restricted(self, name: str, rules: str) -> str:
        self.agent.call("PUT", "/v1/acl/policy", {"Name": name, "Rules": rules})
        return str(self.agent.call("PUT", "/v1/acl/token", {"Policies": [{"Name": name}]})["SecretID"])
