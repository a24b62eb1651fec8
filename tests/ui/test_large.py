"""Long lists stay usable, since only the rows in sight are in the page."""

from browser import Tests
from playwright.sync_api import expect


class Large(Tests):
    def test_a_folder_of_a_hundred_thousand_keys(self) -> None:
        self.agent.put_keys([f"many/{number:06}" for number in range(100_000)])
        self.go("kv/many/")
        expect(self.link("000000")).to_be_visible()
        self.assertLess(self.page.locator(".row").count(), 100)
        self.page.get_by_role("searchbox").fill("099999")
        expect(self.link("many/099999")).to_be_visible()
        self.page.get_by_role("searchbox").fill("")
        self.page.keyboard.press("Escape")
        for _ in range(3):
            self.button("Show more").click()
        # All are there, and the last is one key away.
        expect(self.button("Show more")).to_have_count(0)
        self.page.evaluate("scrollTo(0, 0)")
        self.link("000000").focus()
        self.page.keyboard.press("End")
        expect(self.link("099999")).to_be_focused()
        self.assertLess(self.page.locator(".row").count(), 100)

    def test_a_service_with_five_thousand_instances(self) -> None:
        self.agent.register_many("crowd", 5000)
        self.go("services/crowd")
        expect(self.view.get_by_text("get 5,000 of 5,000 instances")).to_be_visible()
        self.page.get_by_role("searchbox").fill("crowd-4999")
        expect(self.view.get_by_role("heading", name="crowd-4999")).to_be_visible()

    def test_the_way_back_leads_to_the_same_row_of_ten_thousand(self) -> None:
        for start in range(0, 10_000, 64):
            numbers = range(start, min(start + 64, 10_000))
            nodes = [{"Node": {"Verb": "set", "Node": {"Node": f"node-{n:05}", "Address": "192.0.2.1"}}} for n in numbers]
            self.agent.call("PUT", "/v1/txn", nodes)
        self.go("nodes")
        expect(self.link("node-00000")).to_be_visible()
        self.page.evaluate("scrollTo(0, 40 * 7000)")
        self.link("node-07000").click()
        expect(self.view.get_by_role("heading", name="node-07000")).to_be_visible()
        self.page.go_back()
        expect(self.link("node-07000")).to_be_in_viewport()
