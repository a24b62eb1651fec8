"""The timeline of a service, and what other pages say about health and its changes."""

import re

from agent import ROOT
from browser import ACLS, LONG_ID, LONG_NODE, Tests
from playwright.sync_api import expect

READER = 'service_prefix "" { policy = "read" } node "seen" { policy = "read" }'


class Changes(Tests):
    token = ROOT

    @classmethod
    def setUpClass(cls) -> None:
        cls.flags = (ACLS, f'-hcl=acl {{ tokens {{ default = "{ROOT}" }} }}')
        super().setUpClass()

    def report(self, service: str, status: str, output: str = "", node: str = LONG_NODE) -> None:
        name = f"{LONG_ID}-{service}"
        check = {"CheckID": name, "Name": "responds", "ServiceID": name, "Status": status, "Output": output}
        body = {"Node": node, "Address": "192.0.2.1", "Service": {"ID": name, "Service": service}, "Check": check}
        self.agent.call("PUT", "/v1/catalog/register", body)

    def remove(self, service: str) -> None:
        self.agent.call("PUT", "/v1/catalog/deregister", {"Node": LONG_NODE, "ServiceID": f"{LONG_ID}-{service}"})

    def assert_shown(self, *changes: str) -> None:
        expect(self.view.locator("td[data-title=Status]")).to_have_text(list(changes))

    def test_past_changes_are_listed_and_new_ones_follow(self) -> None:
        self.report("web", "passing")
        self.report("web", "passing", "only the output differs")
        self.report("web", "critical", "<b>refused</b>\nsecond line")
        self.report("other", "critical")
        self.go("services/web")
        self.link("Changes").click()
        past = ["passing → critical", "not registered → passing"]
        self.assert_shown(*past)
        expect(self.view.locator(".output")).to_have_text("<b>refused</b> second line")
        expect(self.view.get_by_role("img", name="0 healthy instances now; between 0 and 1")).to_be_visible()
        self.assert_accessible()

        self.button("Hour").click()
        self.report("web-sidecar-proxy", "warning")
        self.assert_shown("not registered → warning", *past)
        self.remove("web")
        self.assert_shown("critical → not registered", "not registered → warning", *past)
        self.assert_fits_a_phone()

    def test_a_vanished_service_is_listed_and_its_flapping_is_one_row(self) -> None:
        for status in ["passing", "critical"] * 20:
            self.report("queue", status)
        self.remove("queue")

        self.go("services")
        self.view.get_by_role("region", name="Vanished services").get_by_role("link", name="queue").click()
        self.assert_shown("critical → not registered", "flapping", "not registered → passing")
        expect(self.view).to_contain_text("changed 39 times")
        self.link("Instances").click()
        expect(self.view).to_contain_text("deregistered through agent here with token")

    def test_a_token_is_told_that_nodes_are_hidden(self) -> None:
        self.report("db", "critical", "secret")
        self.report("db", "warning", node="seen")
        self.agent.call("PUT", "/v1/acl/policy", {"Name": "reader", "Rules": READER})
        secret = self.agent.call("PUT", "/v1/acl/token", {"Policies": [{"Name": "reader"}]})["SecretID"]
        self.context.add_init_script(f"sessionStorage.setItem('curule-token', '{secret}')")

        self.go("services/db/changes")
        self.assert_shown("not registered → warning")
        expect(self.view).to_contain_text("This timeline is partial")
        expect(self.view).not_to_contain_text("secret")

    def test_an_empty_list_of_vanished_services_says_that_it_is_partial(self) -> None:
        headers = {"X-Curule-Partial": "An archive was restored.", "X-Consul-Index": "1"}
        self.page.route(re.compile("/v1/service-history/"), lambda route: route.fulfill(json=[], headers=headers))
        self.go("services")
        expect(self.view).to_contain_text("This list is partial. An archive was restored.")

    def test_a_failed_read_is_shown(self) -> None:
        self.page.route(re.compile("/v1/service-history/"), lambda route: route.fulfill(status=501, body="the servers are too old"))
        self.go("services/cache/changes")
        expect(self.view.get_by_role("alert")).to_contain_text("the servers are too old")

    def test_a_new_output_does_not_move_the_time_of_a_status(self) -> None:
        self.report("clock", "passing")
        self.report("clock", "critical", "at 1")
        failed = self.agent.call("GET", "/v1/service-history/clock")["Entries"][-1]["Time"]
        self.report("clock", "critical", "at 2")

        self.go("services/clock")
        expect(self.view.locator(".changed")).to_contain_text("became critical")
        expect(self.view.locator(".changed time")).to_have_attribute("datetime", re.compile(f"^{failed[:21]}"))

    def test_a_service_that_is_down_comes_first_and_its_node_stays_green(self) -> None:
        self.report("rank-a", "critical", node="host-1")
        self.report("rank-a", "passing", node="host-2")
        self.report("rank-b", "critical", node="host-1")

        self.go("services?filter=rank-")
        expect(self.view.locator(".row a")).to_have_text(["rank-b", "rank-a"])
        self.go("nodes?filter=host-1")
        expect(self.view.locator(".row > .glyph")).to_have_attribute("title", "passing")

    def test_callers_are_unknown_without_a_mesh(self) -> None:
        self.report("stock", "passing")
        self.go("services/stock/topology")
        expect(self.view.get_by_role("region", name="Callers")).to_contain_text("Unknown")
