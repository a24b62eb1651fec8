"""The audit log, scheduled backups, read replicas, and services of other agents."""

import tempfile
from pathlib import Path

from agent import Agent
from browser import Tests
from playwright.sync_api import expect


class Operation(Tests):
    @classmethod
    def setUpClass(cls) -> None:
        files = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        (files / "file").touch()
        destinations = f'local_storage = [{{ path = "{files}/good" }}, {{ path = "{files}/file/bad" }}]'
        cls.flags = (
            f'-hcl=audit {{ enabled = true sink "main" {{ path = "{files}/audit.json" delivery_guarantee = "enforced" }} }}',
            f"-hcl=backups {{ backup_destinations {{ {destinations} }} }}",
        )
        super().setUpClass()

    def join(self, node: str, *flags: str) -> Agent:
        other = Agent(*flags, node=node, mode=("-bind=127.0.0.1", f"-retry-join=127.0.0.1:{self.agent.serf}"))
        self.addCleanup(other.stop)
        other.wait()
        return other

    def test_the_audit_log_is_searched(self) -> None:
        self.agent.call("DELETE", "/v1/kv/app/?recurse")
        self.go("audit")
        self.view.get_by_role("searchbox").fill("DELETE")
        self.button("Search").click()
        expect(self.view.locator("td > code")).to_have_text(["DELETE /v1/kv/app/?recurse="])
        self.assert_accessible()
        self.assert_fits_a_phone()

    def test_a_partial_search_says_so(self) -> None:
        for _ in range(201):
            self.agent.call("GET", "/v1/status/leader")
        self.go("audit")
        expect(self.view).to_contain_text("This result is partial: searched back to")

    def test_each_destination_shows_its_state(self) -> None:
        self.go("snapshots")
        rows = self.view.get_by_role("row")
        expect(rows.filter(has_text="/good").locator(".badge.passing")).to_be_visible()
        expect(rows.filter(has_text="/bad").locator(".badge.critical")).to_contain_text("not a directory")
        self.assert_accessible()

    def test_a_read_replica_is_named(self) -> None:
        self.join("replica", "-server", "-read-replica")
        self.go("servers")
        expect(self.view.get_by_role("cell", name="read replica")).to_be_visible()

    def test_a_service_is_removed_at_its_own_agent(self) -> None:
        other = self.join("other")
        other.register("web", status="critical")
        self.go("services/web")
        self.button("Deregister…").click()
        self.confirm("Deregister")
        self.reported("web-1 is deregistered.")
        self.assertEqual(other.call("GET", "/v1/agent/services"), {})
