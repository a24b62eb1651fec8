"""The history of keys, and keys with a TTL."""

from browser import Tests
from playwright.sync_api import expect


class History(Tests):
    def test_a_deleted_folder_is_restored(self) -> None:
        self.agent.put_keys(["app/a", "app/b"])
        self.go("history")
        self.button("Keep a history…").click()
        self.page.get_by_label("Prefix").fill("app/")
        self.confirm("Save")
        expect(self.link("app/")).to_be_visible()
        self.assert_accessible()
        self.agent.call("DELETE", "/v1/kv/app/?recurse")
        self.link("app/").click()
        undo = self.view.get_by_role("row").filter(has_text="2 deleted").get_by_role("button")
        undo.click()
        expect(self.page.get_by_role("dialog")).to_contain_text("Restores 2 keys: app/a, app/b")
        # The user has not seen this key, so the rollback must not delete it.
        self.agent.call("PUT", "/v1/kv/app/new", "1")
        self.confirm("Roll back")
        self.reported("Not rolled back")
        self.assertEqual(self.agent.call("GET", "/v1/kv/app/?keys"), ["app/new"])
        expect(self.link("app/new")).to_be_visible()
        self.assert_accessible()
        undo.click()
        expect(self.page.get_by_role("dialog")).to_contain_text("Deletes 1 key: app/new")
        self.confirm("Roll back")
        self.reported("The rollback is done.")
        self.assertEqual(self.agent.call("GET", "/v1/kv/app/?keys"), ["app/a", "app/b"])

    def test_a_version_is_restored_and_old_values_are_purged(self) -> None:
        self.agent.call("PUT", "/v1/kv-retention/one/")
        for value in ("<b>first</b>", "second"):
            self.agent.call("PUT", "/v1/kv/one/key", value)
        self.go("kv/one/key")
        self.link("History").click()
        expect(self.view.locator("pre")).to_have_text(["second", "<b>first</b>"])
        self.assert_accessible()
        self.view.get_by_role("button", name="Restore").click()
        self.confirm("Roll back")
        expect(self.view.locator("pre")).to_have_text(["<b>first</b>", "second", "<b>first</b>"])
        self.button("Purge…").click()
        self.confirm("Purge")
        expect(self.view.locator("pre")).to_have_text(["<b>first</b>"])

    def test_an_edited_key_keeps_its_ttl(self) -> None:
        self.agent.call("PUT", "/v1/kv/lease?ttl=1h", "old")
        self.go("kv/lease")
        expect(self.view.get_by_text("expires 1h0m0s after its last write")).to_be_visible()
        self.button("Edit").click()
        self.page.get_by_role("textbox", name="Value").fill("new")
        self.button("Save").click()
        expect(self.page.locator("pre.value")).to_have_text("new")
        self.assertEqual(self.agent.call("GET", "/v1/kv/lease")[0]["TTL"], "1h0m0s")
