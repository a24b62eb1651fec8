"""What changes something: it is confirmed once, and its result is reported."""

from browser import Tests
from playwright.sync_api import expect


class Actions(Tests):
    def test_an_instance_goes_into_maintenance_and_away(self) -> None:
        self.agent.register("api")
        self.go("services/api")
        self.button("Details of api-1").click()
        self.button("Maintenance mode…").click()
        self.page.get_by_role("textbox", name="Reason").fill("a new disk")
        self.confirm("Turn on")
        self.reported("api-1 is in maintenance mode.")
        expect(self.view.get_by_text("Left out: it is in maintenance mode: a new disk")).to_be_visible()
        self.button("End maintenance").click()
        self.reported("api-1 is back.")
        expect(self.view.get_by_text("get 1 of 1 instance")).to_be_visible()
        self.button("Deregister…").click()
        self.confirm("Deregister")
        self.reported("api-1 is deregistered.")
        expect(self.view.get_by_text("The last one was removed")).to_contain_text("deregistered through agent")
        self.assertNotIn("api-1", self.agent.call("GET", "/v1/agent/services"))

    def test_nodes_are_maintained_and_deregistered(self) -> None:
        self.go("nodes/here")
        self.button("Maintenance mode…").click()
        self.confirm("Turn on")
        self.reported("Maintenance mode is on.")
        self.button("End maintenance").click()
        self.reported("Maintenance mode is off.")
        self.agent.call("PUT", "/v1/catalog/register", {"Node": "gone", "Address": "192.0.2.9"})
        self.go("nodes/gone")
        self.button("Deregister…").click()
        # Nothing happens unless it is confirmed.
        self.confirm("Cancel")
        self.assertIsNotNone(self.agent.call("GET", "/v1/catalog/node/gone"))
        self.button("Deregister…").click()
        self.confirm("Deregister")
        self.reported("gone is deregistered.")
        expect(self.link("gone")).to_have_count(0)

    def test_an_event_is_fired(self) -> None:
        self.go("events")
        expect(self.view.get_by_text("No events")).to_be_visible()
        self.button("Fire an event…").click()
        self.page.get_by_role("textbox", name="Name").fill("deploy")
        self.page.get_by_role("textbox", name="Payload").fill("version 2")
        self.confirm("Fire")
        self.reported("The event is on its way")
        expect(self.view.get_by_text("version 2")).to_be_visible()

    def test_a_query_is_executed_and_deleted(self) -> None:
        self.agent.register("db")
        self.agent.call("POST", "/v1/query", {"Name": "db-query", "Service": {"Service": "db"}})
        self.go("queries")
        self.button("Execute").click()
        expect(self.view.get_by_role("list", name="Returned instances").get_by_text("db-1")).to_be_visible()
        self.button("Delete…").click()
        self.confirm("Delete")
        self.reported("The query is deleted.")
        expect(self.view.get_by_text("No prepared queries")).to_be_visible()

    def test_a_snapshot_brings_back_what_was_deleted(self) -> None:
        self.agent.call("PUT", "/v1/kv/kept", "1")
        self.go("snapshots")
        with self.page.expect_download() as download:
            self.button("Save a snapshot").click()
        self.reported("The snapshot is saved.")
        self.agent.call("DELETE", "/v1/kv/kept")
        self.page.get_by_label("File to restore").set_input_files(download.value.path())
        self.button("Restore…").click()
        self.confirm("Restore")
        self.reported("The snapshot is restored.")
        self.assertEqual(self.agent.text("/v1/kv/kept?raw"), "1")

    def test_a_refused_file_is_reported(self) -> None:
        self.go("snapshots")
        file = {"name": "x.snap", "mimeType": "application/octet-stream", "buffer": b"no snapshot"}
        self.page.get_by_label("File to restore").set_input_files(file)  # type: ignore[arg-type]
        self.button("Restore…").click()
        self.confirm("Restore")
        expect(self.page.locator("#reports").get_by_role("alert")).to_be_visible()
