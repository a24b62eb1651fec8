"""The recent changes of status of a service."""

from __future__ import annotations

import os
import re

from agent import ROOT, Agent
from browser import ACLS, LONG_ID, LONG_NODE, Tests
from playwright.sync_api import expect

READER = 'service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }'


class Changes(Tests):
    token = ROOT

    @classmethod
    def setUpClass(cls) -> None:
        cls.flags = (ACLS, f'-hcl=acl {{ tokens {{ default = "{ROOT}" }} }}')
        super().setUpClass()

    def report(self, service: str, status: str, output: str = "") -> None:
        name = f"{LONG_ID}-{service}"
        check = {"CheckID": name, "Name": "responds", "ServiceID": name, "Status": status, "Output": output}
        body = {"Node": LONG_NODE, "Address": "192.0.2.1", "Service": {"ID": name, "Service": service}, "Check": check}
        self.agent.call("PUT", "/v1/catalog/register", body)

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
        expect(self.view.locator("td[data-title=Why]")).to_have_text("responds: <b>refused</b>")
        expect(self.view.locator("td time")).to_have_count(2)
        self.assert_accessible()
        self.report("web-sidecar-proxy", "warning")
        self.assert_shown("not registered → warning", *past)
        self.agent.call("PUT", "/v1/catalog/deregister", {"Node": LONG_NODE, "ServiceID": f"{LONG_ID}-web"})
        self.assert_shown("critical → not registered", "not registered → warning", *past)
        self.assert_fits_a_phone()

    def test_a_token_sees_no_change_from_before_it_existed(self) -> None:
        self.report("db", "critical", "too early")
        self.agent.call("PUT", "/v1/acl/policy", {"Name": "reader", "Rules": READER})
        secret = self.agent.call("PUT", "/v1/acl/token", {"Policies": [{"Name": "reader"}]})["SecretID"]
        self.report("db", "warning")
        self.report("db", "passing")
        self.context.add_init_script(f"sessionStorage.setItem('curule-token', '{secret}')")
        self.go("services/db/changes")
        self.assert_shown("warning → passing", "unknown → warning")
        expect(self.view).to_contain_text("The list starts")
        expect(self.view).not_to_contain_text("too early")

    def test_a_client_agent_shows_what_is_left_of_a_full_history(self) -> None:
        self.report("queue", "critical")
        # These values push the registration out of even the largest history.
        for number in range(80):
            self.agent.call("PUT", "/v1/kv/large", str(number % 10) * 500_000)
        self.report("queue", "warning")
        self.report("queue", "critical")
        ui = [] if os.environ.get("UI_DIR") else ["-ui"]
        client = Agent(*self.flags, *ui, token=ROOT, node="client", mode=("-bind=127.0.0.1", f"-retry-join=127.0.0.1:{self.agent.serf}"))
        self.addCleanup(client.stop)
        client.wait()
        self.context.remove_listener("request", self.requested)
        self.page.goto(f"{client.ui}services/queue/changes")
        self.assert_shown("warning → critical", "unknown → warning")

    def test_a_failed_read_is_shown(self) -> None:
        self.report("cache", "passing")
        self.page.route(re.compile("/v1/watch"), lambda route: route.fulfill(status=501, body="the servers have no streams"))
        self.go("services/cache/changes")
        expect(self.view.get_by_role("status")).to_contain_text("the servers have no streams")
        expect(self.view).not_to_contain_text("No recent changes")
