"""A page says when its data may be old, although its blocking queries notice nothing. It needs no leader to show it."""

import os
import signal

from agent import ROOT, Agent
from browser import ACLS, Tests
from deployment import TwoDatacenters
from playwright.sync_api import Page, expect

OLD = "This page may be out of date"
# Counts the page's probes, and lets the test hide the tab.
PROBES = """
  const send = fetch;
  window.probes = 0;
  window.fetch = (url, options) => ((probes += String(url).includes("status/leader")), send(url, options));
  window.hide = (value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  };
"""


def assert_overview_warns(page: Page, cause: str) -> None:
    expect(page.locator("#view .note")).to_contain_text(cause)
    expect(page.locator("h1")).to_contain_text("Something is wrong")
    expect(page.locator(".overview .passing")).to_have_count(0)


class WithoutLeader(Tests):
    @classmethod
    def setUpClass(cls) -> None:
        cls.start_browser()

    def test_the_pages_of_a_client_agent_warn(self) -> None:
        servers = Agent.cluster(3)
        for server in servers:
            self.addCleanup(server.stop)
        ui = [] if os.environ.get("UI_DIR") else ["-ui"]
        type(self).agent = Agent(*ui, node="client", mode=("-bind=127.0.0.1", f"-retry-join=127.0.0.1:{servers[0].serf}"))
        self.addCleanup(self.agent.stop)
        self.agent.wait()
        self.agent.register("web")
        self.go("services/web")
        expect(self.view).to_contain_text("get 1 of 1 instance")
        overview = self.open()
        overview.goto(self.agent.ui + "overview")
        expect(overview.locator(".overview li").first.locator(".passing")).to_be_visible()
        for server in servers[1:]:
            server.stop()
        cause = "The servers of dc1 have no leader"
        expect(self.view.locator(".note")).to_contain_text(f"{cause}. {OLD}")
        expect(self.view).to_contain_text("get 1 of 1 instance")
        assert_overview_warns(overview, cause)
        self.assert_accessible()
        self.assert_fits_a_phone()
        for server in servers[1:]:
            server.launch()
        expect(self.view.get_by_text(OLD)).to_have_count(0)

    def test_a_new_tab_logs_in_and_shows_the_lists_with_a_warning(self) -> None:
        servers = Agent.cluster(3, ACLS, token=ROOT)
        for server in servers:
            self.addCleanup(server.stop)
        type(self).agent = servers[0]
        self.agent.register_many("payments", 1)
        self.agent.call("PUT", "/v1/config", {"Kind": "service-defaults", "Name": "billing"})
        self.agent.put_keys(["motto"])
        written = self.agent.call("GET", "/v1/kv/motto")[0]["ModifyIndex"]
        self.agent.call("GET", f"/v1/kv/motto?stale&index={written - 1}")
        for server in servers[1:]:
            server.stop()

        self.go("services")
        expect(self.view.get_by_text(OLD)).to_be_visible()
        self.log_in(ROOT)
        expect(self.link("payments")).to_be_visible()
        lists = {"nodes": "192.0.2.1", "kv/": "motto", "config": "billing", "acls/policies": "global-management", "servers": "server-3"}
        lists["overview"] = "Too few servers"
        others = ["services/payments", "queries", "intentions", "gateways", "certificates", "history", "sessions"]
        for place in [*lists, *others]:
            with self.subTest(place):
                self.go(place)
                expect(self.view).to_contain_text(f"have no leader. {OLD}")
                expect(self.view).to_contain_text(lists.get(place, OLD))

        self.go("services")
        for server in servers[1:]:
            server.launch()
        self.agent.wait()
        self.agent.register_many("returned", 1)
        expect(self.link("returned")).to_be_visible()
        expect(self.view.get_by_text(OLD)).to_have_count(0)


class Frozen(TwoDatacenters):
    def freeze(self, agent: Agent) -> None:
        agent.process.signal(signal.SIGSTOP)
        self.addCleanup(agent.process.signal, signal.SIGCONT)

    def test_a_frozen_agent_is_noticed_and_a_form_keeps_its_input(self) -> None:
        self.go("overview")
        expect(self.view.locator(".overview li").first.locator(".passing")).to_be_visible()
        form = self.open()
        form.goto(self.agent.ui + "acls/policies/new")
        name = form.get_by_label("Name", exact=True)
        name.fill("typed")
        self.freeze(self.agent)
        assert_overview_warns(self.page, f"The agent or the servers do not answer. {OLD}")
        expect(form.get_by_text(OLD)).to_be_visible()
        self.agent.process.signal(signal.SIGCONT)
        expect(self.view.locator(".overview li").first.locator(".passing")).to_be_visible()
        expect(form.get_by_text(OLD)).to_have_count(0)
        expect(name).to_have_value("typed")
        expect(name).to_be_focused()

    def test_only_the_views_of_a_frozen_datacenter_warn(self) -> None:
        self.go_to_second("nodes")
        expect(self.link("there")).to_be_visible()
        self.freeze(self.second)
        expect(self.view.get_by_text(OLD)).to_be_visible()
        self.page.get_by_role("combobox", name="Datacenter").select_option("dc1")
        expect(self.link("here")).to_be_visible()
        expect(self.view.get_by_text(OLD)).to_have_count(0)


class Hidden(Tests):
    def test_a_hidden_tab_sends_no_probes(self) -> None:
        self.page.clock.install()
        self.page.add_init_script(PROBES)
        self.go("nodes")
        expect(self.link("here")).to_be_visible()
        before = self.page.evaluate("hide(true), probes")
        self.page.clock.run_for(60_000)
        self.assertEqual(self.page.evaluate("probes"), before)
        self.assertEqual(self.page.evaluate("hide(false), probes"), before + 1)
