"""The status of a live migration, on a recorded server that leads."""

import shutil
import tarfile
from pathlib import Path

from agent import ROOT, Agent
from browser import ACLS, Tests
from playwright.sync_api import expect

RECORDING = Path(__file__).parents[2] / "crates/curule/tests/process/consul/migration/recording.tar.gz"


class Migration(Tests):
    @classmethod
    def setUpClass(cls) -> None:
        mode = ("-server", "-bootstrap", "-bind=127.0.0.1", "-ui")
        cls.agent = Agent(ACLS, "-hcl=migrate_from_consul = true", token=ROOT, node="curule", mode=mode)
        cls.agent.stop()
        shutil.rmtree(cls.agent.data.name)
        with tarfile.open(RECORDING) as recording:
            recording.extractall(cls.agent.data.name)
        cls.agent.start()
        cls.addClassCleanup(cls.agent.stop)
        cls.start_browser()

    def test_the_phase_and_a_failed_command_are_shown(self) -> None:
        self.go("services")
        self.page.get_by_role("link", name="Migration").click()
        expect(self.view.get_by_role("heading", name="This requires")).to_contain_text("acl:write")
        self.page.evaluate("token => sessionStorage.setItem('curule-token', token)", ROOT)
        self.page.reload()
        expect(self.view.get_by_role("heading", name="Migration")).to_contain_text("leading")
        expect(self.view.get_by_text("1.16.3")).to_be_visible()
        self.agent.call("PUT", "/v1/operator/migration/roll-back")
        expect(self.view.get_by_role("status")).to_contain_text("only 0 of Consul's 1 servers answer")
        self.assert_accessible()
