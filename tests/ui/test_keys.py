"""Keys: read, edited, searched; nobody's change is lost."""

import re

from browser import Tests
from playwright.sync_api import expect


class Keys(Tests):
    def test_saving_a_key_never_overwrites_another_change(self) -> None:
        self.agent.call("PUT", "/v1/kv/app.json", '{"a": 1}')
        self.go("kv/app.json")
        self.button("Edit").click()
        text = self.page.get_by_role("textbox", name="Value")
        expect(text).to_be_focused()
        text.fill('{"a": ')
        expect(self.button("Save")).to_be_disabled()
        text.fill('{"a": 2}')
        self.agent.call("PUT", "/v1/kv/app.json", '{"a": 3}')
        expect(self.view.get_by_text("Somebody else has changed this key")).to_be_visible()
        self.button("Save").click()
        self.reported("Not saved")
        self.assertEqual(self.agent.call("GET", "/v1/kv/app.json?raw"), {"a": 3})
        self.button("Keep my version").click()
        self.button("Save").click()
        expect(self.page.locator("pre.value")).to_contain_text('"a": 2')
        self.assertEqual(self.agent.call("GET", "/v1/kv/app.json?raw"), {"a": 2})

    def test_a_key_is_made_changed_and_deleted(self) -> None:
        self.agent.call("PUT", "/v1/kv/config/a.yaml", "a: 1")
        self.go("kv/config/")
        self.button("New key…").click()
        self.page.get_by_role("textbox", name="Name").fill("config/b.yaml")
        self.confirm("Continue")
        text = self.page.get_by_role("textbox", name="Value")
        text.fill("b: [1")
        expect(self.button("Save")).to_be_disabled()
        text.fill("b: 1")
        expect(self.view.get_by_text("Valid YAML")).to_be_visible()
        text.press("Control+s")
        expect(self.page.locator("pre.value")).to_have_text("b: 1")
        self.assertEqual(self.agent.text("/v1/kv/config/b.yaml?raw"), "b: 1")
        # The other keys of the folder are beside it.
        self.page.get_by_role("navigation", name="Keys in the same folder").get_by_role("link", name="a.yaml").click()
        expect(self.page.locator("pre.value")).to_have_text("a: 1")
        self.button("Delete…").click()
        self.confirm("Delete")
        self.reported("config/a.yaml is deleted.")
        expect(self.link("b.yaml")).to_be_visible()
        expect(self.link("a.yaml")).to_have_count(0)

    def test_what_was_typed_survives_a_look_elsewhere(self) -> None:
        self.agent.call("PUT", "/v1/kv/note", "old")
        self.go("kv/note?edit=1")
        self.page.get_by_role("textbox", name="Value").fill("new")
        self.page.get_by_role("link", name="Nodes").click()
        expect(self.link("here")).to_be_visible()
        self.page.go_back()
        expect(self.page.get_by_role("textbox", name="Value")).to_have_value("new")
        self.button("Cancel").click()
        expect(self.page.locator("pre.value")).to_have_text("old")

    def test_large_and_binary_values_are_shown(self) -> None:
        self.agent.call("PUT", "/v1/kv/large", "x" * 500_000)
        self.go("kv/large")
        expect(self.view.get_by_text("download the value to see all of it")).to_be_visible()
        self.agent.call("PUT", "/v1/kv/binary", "\x00\x01binary")
        self.go("kv/binary")
        expect(self.view.get_by_text("This value is binary")).to_be_visible()
        expect(self.button("Edit")).to_have_count(0)
        with self.page.expect_download() as download:
            self.button("Download").click()
        self.assertEqual(download.value.path().read_bytes(), b"\x00\x01binary")

    def test_a_search_looks_into_values(self) -> None:
        self.agent.call("PUT", "/v1/kv/find/deep/er", "one\nthe needle is here\n")
        self.go("kv/find/")
        self.page.get_by_role("searchbox").fill("NEEDLE")
        expect(self.view.get_by_text("the needle is here")).to_be_visible()
        self.page.reload()
        self.link("find/deep/er").click()
        expect(self.page.locator("pre.value")).to_contain_text("needle")

    def test_odd_names_have_addresses(self) -> None:
        for number, key in enumerate(["a//b", "x/../y", "a b?c#d", "%41", "é/ü"]):
            self.agent.put_keys([f"odd/{key}"], f"value {number}")
            self.go(f"kv?key={self.agent.quoted(f'odd/{key}')}")
            expect(self.page.locator("pre.value")).to_have_text(f"value {number}")
        self.go("kv/odd/")
        self.link("a b?c#d").click()
        expect(self.page.locator("pre.value")).to_have_text("value 2")
        self.page.reload()
        expect(self.page.locator("pre.value")).to_have_text("value 2")

    def test_a_locked_key_names_its_holder(self) -> None:
        session = self.agent.call("PUT", "/v1/session/create", {"Name": "the leader"})["ID"]
        self.agent.call("PUT", f"/v1/kv/jobs/lock?acquire={session}", "x")
        self.go("kv/jobs/lock")
        expect(self.view.get_by_text("the leader")).to_be_visible()
        self.link("Show the session").click()
        expect(self.page).to_have_url(re.compile(f"sessions.filter={session}"))
        expect(self.link("jobs/lock")).to_be_visible()
        self.button("Destroy…").click()
        expect(self.page.get_by_role("dialog").get_by_text("jobs/lock")).to_be_visible()
        self.confirm("Destroy")
        self.reported("The session is destroyed.")
        self.assertNotIn("Session", self.agent.call("GET", "/v1/kv/jobs/lock")[0])
