"""Every view, as it is read: by mouse, keyboard, screen reader and phone, while things change and agents fail."""

import re

from browser import SECTIONS, Tests
from playwright.sync_api import expect

# What a page would do with these if they became markup, and what spoils layouts.
HOSTILE = [
    '<img src=x onerror="window.broken=1">',
    "\"'><script>window.broken=1</script>",
    "\u202eright to left\u202c",
    "${1+1} {{1+1}}",
]
# The whole first visit, answers of the API included.
FIRST_VISIT_MAX = 150_000


class Views(Tests):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.agent.register("web", Tags=["v1"], Meta={"team": "blue"})
        cls.agent.register("web", 2, status="critical")
        cls.agent.call("PUT", "/v1/kv/some/key", "value")
        cls.agent.call("PUT", "/v1/kv/some/config.json", '{"port": 80, "on": true}')
        session = cls.agent.call("PUT", "/v1/session/create", {"Name": "worker", "TTL": "1h"})["ID"]
        cls.agent.call("PUT", f"/v1/kv/some/lock?acquire={session}", "me")
        cls.agent.call("POST", "/v1/query", {"Name": "finder", "Service": {"Service": "web"}})
        cls.agent.call("PUT", "/v1/event/fire/deploy", "web")

    def test_every_view_is_accessible_on_screens_and_phones(self) -> None:
        places = ["services/web", "nodes/here", "kv/some/", "kv/some/config.json", "kv/some/lock", "kv/some/key?edit=1"]
        for width, scheme in [(1280, "light"), (1280, "dark"), (390, "light")]:
            self.page.set_viewport_size({"width": width, "height": 800})
            self.page.emulate_media(color_scheme="dark" if scheme == "dark" else "light")
            for place in [*SECTIONS, *places]:
                with self.subTest(place, width=width, scheme=scheme):
                    self.go(place)
                    self.assert_accessible()
                    self.assertLessEqual(self.page.evaluate("document.documentElement.scrollWidth"), width)

    def test_a_first_visit_is_small_and_the_root_leads_there(self) -> None:
        sizes: list[int] = []
        self.page.on("requestfinished", lambda request: sizes.append(request.sizes()["responseBodySize"]))
        self.page.goto(self.agent.address)
        expect(self.page).to_have_url(re.compile("/ui/dc1/services$"))
        expect(self.link("consul")).to_be_visible()
        self.assertGreater(len(sizes), 3)
        self.assertLess(sum(sizes), FIRST_VISIT_MAX)

    def test_a_change_appears_by_itself_and_the_filter_is_in_the_address(self) -> None:
        self.go("services")
        expect(self.link("consul")).to_be_visible()
        self.agent.register("fresh", Tags=["green"], Meta={"tier": "gold"})
        expect(self.link("fresh")).to_be_visible()
        self.page.keyboard.press("/")
        for words in ["green", "tier=gold"]:
            self.page.get_by_role("searchbox").fill(words)
            expect(self.link("consul")).to_have_count(0)
            expect(self.page).to_have_url(re.compile(f"filter={words.replace('=', '%3D')}"))
        self.page.reload()
        expect(self.link("fresh")).to_be_visible()
        expect(self.link("consul")).to_have_count(0)
        self.page.get_by_role("searchbox").fill("no such thing")
        expect(self.view.get_by_text("No services match")).to_be_visible()

    def test_failing_services_come_first(self) -> None:
        self.agent.register("zebra", status="critical")
        self.go("services")
        expect(self.link("zebra")).to_be_visible()
        names = self.page.locator(".row a.name").all_inner_texts()
        self.assertLess(names.index("zebra"), names.index("consul"))
        self.page.get_by_role("group", name="Health").get_by_role("button", name=re.compile("^Critical")).click()
        expect(self.link("consul")).to_have_count(0)
        expect(self.link("zebra")).to_be_visible()

    def test_a_service_says_why_an_instance_is_left_out(self) -> None:
        self.agent.register("shop", 1)
        self.agent.register("shop", 2, status="critical")
        self.go("services/shop")
        expect(self.view.get_by_text("get 1 of 2 instances")).to_be_visible()
        left_out = self.page.locator('[data-instance="shop-2"]')
        expect(left_out.get_by_text('Left out: check "shop check" is critical')).to_be_visible()
        # Its checks are open, with the time of the last change.
        expect(left_out.get_by_text("made by a test")).to_be_visible()
        expect(left_out.get_by_text("became critical")).to_be_visible()
        returned = self.page.locator('[data-instance="shop-1"]')
        expect(returned.get_by_text("Returned: all its checks pass")).to_be_visible()
        returned.get_by_role("button", name="Details of shop-1").click()
        expect(returned.get_by_text("shop check")).to_be_visible()

    def test_a_check_without_an_agent_shows_where_it_runs(self) -> None:
        output = "connection refused\n\nChecked by ip-10-120-33-38.eu-central-1.compute.internal, confirmed by s2"
        check = {"Name": "reachable", "ServiceID": "billing-db", "Status": "critical", "Output": output}
        entry = {"Node": "far", "Address": "127.0.0.9", "Service": {"Service": "billing-db"}, "Check": check}
        self.agent.call("PUT", "/v1/catalog/register", entry)
        self.addCleanup(self.agent.call, "PUT", "/v1/catalog/deregister", {"Node": "far"})
        self.go("services/billing-db")
        expect(self.page.get_by_text("Runs on ip-10-120-33-38.eu-central-1.compute.internal, for")).to_be_visible()

    def test_hostile_names_and_values_stay_text(self) -> None:
        for number, text in enumerate(HOSTILE):
            self.agent.register(f"hostile-{number}", Tags=[text], Meta={"note": text})
            check = f"/v1/agent/check/update/service:hostile-{number}-1"
            self.agent.call("PUT", check, {"Status": "critical", "Output": text})
            # A slash would make folders of it.
            self.agent.put_keys([f"hostile/{text.replace('/', '')}"], text)
            self.go(f"services/hostile-{number}")
            expect(self.page.locator("pre").filter(has_text=text).first).to_be_visible()
        self.go("services")
        expect(self.link("hostile-0")).to_be_visible()
        self.go("kv/hostile/")
        for text in HOSTILE:
            expect(self.view.get_by_role("link").filter(has_text=text.replace("/", "")).first).to_be_visible()
        self.view.get_by_role("link").filter(has_text=HOSTILE[0]).click()
        expect(self.page.locator("pre.value")).to_have_text(HOSTILE[0])
        self.assertFalse(self.page.evaluate("'broken' in window"))
        self.assertEqual(self.page.locator("#view img, #view script").count(), 0)

    def test_the_keyboard_is_enough(self) -> None:
        self.go("nodes")
        expect(self.link("here")).to_be_visible()
        self.page.keyboard.press("g")
        self.page.keyboard.press("s")
        names = self.page.locator(".row a.name")
        expect(self.link("consul")).to_be_visible()
        self.page.keyboard.press("ArrowDown")
        expect(names.nth(0)).to_be_focused()
        self.page.keyboard.press("ArrowDown")
        expect(names.nth(1)).to_be_focused()
        self.page.keyboard.press("Enter")
        expect(self.page).to_have_url(re.compile("/services/"))
        self.page.go_back()
        expect(self.page).to_have_url(re.compile("/services$"))
        self.page.keyboard.press("?")
        expect(self.page.get_by_role("dialog").get_by_text("Search or filter")).to_be_visible()
        self.page.keyboard.press("Escape")
        expect(self.page.get_by_role("dialog")).to_have_count(0)

    def test_a_search_begins_anywhere(self) -> None:
        for place, leads_to in [("nodes/here", "/nodes$"), ("kv/some/key", "/kv/some/$"), ("servers", "/services$")]:
            self.go(place)
            expect(self.page.locator("#view h1")).to_be_visible()
            expect(self.view.get_by_text("Loading…")).to_have_count(0)
            self.page.keyboard.press("/")
            expect(self.page).to_have_url(re.compile(leads_to))
            expect(self.page.get_by_role("searchbox")).to_be_focused()

    def test_the_navigation_can_be_skipped(self) -> None:
        self.go("nodes")
        expect(self.link("here")).to_be_visible()
        self.page.keyboard.press("Tab")
        self.page.keyboard.press("Enter")
        expect(self.view).to_be_focused()
        expect(self.page).to_have_url(re.compile("/nodes$"))

    def test_phones_have_a_menu(self) -> None:
        self.page.set_viewport_size({"width": 390, "height": 800})
        self.go("services")
        self.page.get_by_role("button", name="Menu").click()
        self.page.get_by_role("link", name="Nodes").click()
        expect(self.link("here")).to_be_visible()

    def test_the_log_is_followed(self) -> None:
        self.go("logs?level=error")
        expect(self.view.get_by_text("Lines appear here")).to_be_visible()
        self.button("Debug").click()
        expect(self.page).to_have_url(re.compile("level=debug"))
        self.agent.call("PUT", "/v1/kv/some/other", "x")
        expect(self.page.locator("pre.log").get_by_text("/v1/kv/some/other").first).to_be_visible()

    def test_links_of_the_reference_lead_to_the_same_thing(self) -> None:
        self.go("kv/some/key/edit")
        expect(self.page.locator("pre.value")).to_have_text("value")
        self.go("services/web/instances")
        expect(self.view.get_by_text("get 1 of 2 instances")).to_be_visible()


class Restarted(Tests):
    """The agent goes away and comes back."""

    def test_an_agent_without_a_leader_is_quoted(self) -> None:
        self.go("nodes")
        expect(self.link("here")).to_be_visible()
        self.page.route("**/v1/health/summary/nodes*", lambda route: route.fulfill(status=500, body="No cluster leader"))
        self.agent.register("news")
        expect(self.view.get_by_text("The agent can't answer now: No cluster leader.")).to_be_visible()
        expect(self.link("here")).to_be_visible()
        self.page.unroute_all()
        expect(self.view.get_by_text("The agent can't answer now")).to_have_count(0)

    def test_a_view_says_that_it_is_stale_and_recovers(self) -> None:
        self.go("services")
        expect(self.link("consul")).to_be_visible()
        self.agent.stop()
        note = self.view.get_by_text("The connection to the agent is interrupted")
        expect(note).to_be_visible()
        expect(self.link("consul")).to_be_visible()
        # What was never loaded can't be shown.
        self.page.get_by_role("link", name="Nodes").click()
        expect(self.view.get_by_text("The agent does not answer")).to_be_visible()
        self.agent.start()
        expect(self.link("here")).to_be_visible()
        self.page.get_by_role("link", name="Services", exact=True).click()
        expect(self.link("consul")).to_be_visible()
        expect(note).to_have_count(0)
