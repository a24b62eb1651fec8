"""The servers of a cluster: who leads, and what happens when one fails."""

from typing import ClassVar

from agent import Agent
from browser import Tests
from playwright.sync_api import expect


class Servers(Tests):
    servers: ClassVar[list[Agent]]

    @classmethod
    def setUpClass(cls) -> None:
        cls.servers = Agent.cluster(3)
        for server in cls.servers:
            cls.addClassCleanup(server.stop)
        cls.agent = cls.servers[0]
        cls.start_browser()

    def leader(self) -> str:
        rows = self.agent.call("GET", "/v1/operator/raft/configuration")["Servers"]
        return str(next((row["Node"] for row in rows if row["Leader"]), ""))

    def test_leadership_is_handed_over_and_a_failure_is_seen(self) -> None:
        self.go("servers")
        expect(self.view.get_by_text("1 of 3 servers can fail, and writes go on.")).to_be_visible()
        before = self.leader()
        leads = self.view.get_by_role("row").filter(has_text="leader")
        expect(leads).to_contain_text(before)
        self.button("Hand over leadership…").click()
        self.confirm("Hand over")
        self.reported("Another server leads now.")
        expect(leads).not_to_contain_text(before)
        self.assert_accessible()

        other = next(server for server in self.servers[1:] if server.node != self.leader())
        other.stop()
        expect(self.view.get_by_text("If one more server fails, writes stop.")).to_be_visible()
        expect(self.view.get_by_role("row").filter(has_text=other.node)).to_contain_text("failed")
