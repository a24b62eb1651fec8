"""The certificates of a managed cluster's members."""

import os
import subprocess
from pathlib import Path

from agent import Agent
from browser import Tests
from playwright.sync_api import expect


class FirstServer(Agent):
    """`cluster init` prepares its directory."""

    def launch(self) -> None:
        home = Path(self.data.name)
        place = [f"-node={self.node}", "-bind=127.0.0.1", f"-data-dir={home}", f"-config-dir={home / 'etc'}"]
        init = [os.environ["CURULE_BIN"], "cluster", "init", *place, f"-token-out={home / 'token'}"]
        subprocess.run(init, check=True, stdout=subprocess.DEVNULL)

        self.token = (home / "token").read_text().strip()
        self.flags += [f"-config-dir={home / 'etc'}", "-grpc-tls-port=-1"]
        super().launch()


class Members(Tests):
    @classmethod
    def setUpClass(cls) -> None:
        cls.agent = FirstServer(*([] if os.environ.get("UI_DIR") else ["-ui"]), mode=())
        cls.addClassCleanup(cls.agent.stop)
        cls.agent.wait()
        cls.start_browser()

    def test_the_page_of_nodes_shows_an_operator_when_each_certificate_ends(self) -> None:
        self.go("nodes")
        expect(self.link("here")).to_be_visible()
        expect(self.view.get_by_text("Certificate")).to_have_count(0)

        self.log_in(self.agent.token)
        expect(self.view.get_by_text("Certificate")).to_be_visible()
        expect(self.view.get_by_text("ends")).to_be_visible()
        self.assert_accessible()
        self.assert_fits_a_phone()

    def test_the_members_may_arrive_without_the_nodes(self) -> None:
        self.go("services")
        self.log_in(self.agent.token)
        self.page.route("**/v1/health/summary/nodes*", lambda route: route.fulfill(status=500, body="No cluster leader"))

        with self.page.expect_request_finished(lambda request: "/v1/operator/cluster" in request.url):
            self.go("nodes")
        expect(self.view).to_contain_text("No cluster leader")
