"""Single sign-on against a real OpenID provider, in the UI and on the command line."""

import os
import re
import subprocess
import tempfile
import unittest
import urllib.error
from pathlib import Path
from typing import ClassVar

from agent import ROOT, Agent
from browser import ACLS, Tests
from harness.ports import free_port
from playwright.sync_api import Request, expect


@unittest.skipUnless(Path(".venv/web/node_modules/oidc-provider").exists(), "npm's oidc-provider is not installed")
class SignOn(Tests):
    flags = (ACLS,)
    token = ROOT
    issuer: ClassVar[str]
    listener: ClassVar[str]
    client: ClassVar[Agent]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        settings = f'-hcl=acl {{ enabled = true tokens {{ agent = "{ROOT}" }} }}'
        mode = ("-bind=127.0.0.1", f"-retry-join=127.0.0.1:{cls.agent.serf}")
        cls.client = Agent(settings, token=ROOT, node="client", mode=mode)
        cls.addClassCleanup(cls.client.stop)
        cls.client.wait()

        port, cls.listener = free_port(), f"127.0.0.1:{free_port()}"
        cls.issuer = f"http://127.0.0.1:{port}"
        redirects = [f"{cls.agent.address}/ui/oidc/callback", f"http://{cls.listener}/oidc/callback"]
        command = ["node", str(Path(__file__).with_name("provider.mjs")), str(port), *redirects]
        provider = cls.enterClassContext(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
        cls.addClassCleanup(provider.kill)
        assert provider.stdout and b"listening\n" in provider.stdout

        config = {
            "OIDCDiscoveryURL": cls.issuer, "OIDCClientID": "curule", "OIDCClientSecret": "a secret",
            "AllowedRedirectURIs": redirects, "OIDCScopes": ["groups"], "ListClaimMappings": {"groups": "groups"},
        }
        method = {"Name": "sso", "Type": "oidc", "DisplayName": "Company", "MaxTokenTTL": "1h", "Config": config}
        cls.agent.call("PUT", "/v1/acl/auth-method", method)
        cls.agent.call("PUT", "/v1/acl/role", {"Name": "operators", "Policies": [{"Name": "global-management"}]})
        rule = {"AuthMethod": "sso", "Selector": "operators in list.groups", "BindType": "role", "BindName": "operators"}
        cls.agent.call("PUT", "/v1/acl/binding-rule", rule)
        cls.agent.call("PUT", "/v1/kv/private", "the value")

    def setUp(self) -> None:
        super().setUp()
        # The provider's pages ask for a font on the internet.
        self.context.route(re.compile(r"^https?://(?!127\.0\.0\.1:)"), lambda route: route.abort())

    def requested(self, request: Request) -> None:
        is_provider = request.url.startswith((self.issuer, f"http://{self.listener}")) or request.frame.url.startswith(self.issuer)
        if not is_provider:
            super().requested(request)

    def leave_for_the_provider(self) -> None:
        self.go("kv/private")
        self.page.get_by_role("button", name="Log in", exact=True).first.click()
        self.page.get_by_role("button", name="Continue with Company").click()

    def sign_in(self, name: str) -> None:
        self.page.locator("[name=login]").fill(name)
        self.page.locator("[name=password]").fill("any")
        self.page.get_by_role("button", name="Sign-in").click()
        self.page.get_by_role("button", name="Continue", exact=True).click()

    def tokens(self) -> int:
        return len(self.agent.call("GET", "/v1/acl/tokens?authmethod=sso"))

    def test_a_login_returns_to_its_page_and_a_logout_deletes_the_token(self) -> None:
        before, callbacks = self.tokens(), []
        self.page.on("request", lambda request: callbacks.append(request.post_data) if "/v1/acl/oidc/callback" in request.url else None)
        self.leave_for_the_provider()
        self.sign_in("admin")
        expect(self.page.locator("pre.value")).to_have_text("the value")
        self.assertEqual(self.page.url, self.agent.ui + "kv/private")
        with self.assertRaises(urllib.error.HTTPError, msg="a code works only once"):
            self.agent.call("POST", "/v1/acl/oidc/callback", callbacks[0])
        self.assertEqual(self.tokens(), before + 1)
        self.page.get_by_role("button", name="Log out").click()
        self.reported("You are logged out.")
        self.assertEqual(self.tokens(), before)

    def test_a_user_without_a_binding_rule_gets_no_token(self) -> None:
        before = self.tokens()
        self.leave_for_the_provider()
        self.sign_in("visitor")
        self.reported("Permission denied")
        self.assertEqual(self.tokens(), before)

    def test_a_canceled_login_says_so(self) -> None:
        self.leave_for_the_provider()
        self.page.get_by_role("link", name="Cancel").click()
        self.reported("The provider refused the login")

    def test_a_callback_from_a_link_is_refused(self) -> None:
        self.page.goto(f"{self.agent.address}/ui/oidc/callback?code=a&state=b")
        self.reported("This login was not begun in this tab")

    def test_the_command_logs_in_through_a_client_agent(self) -> None:
        sink = Path(self.enterContext(tempfile.TemporaryDirectory())) / "token"
        flags = [f"-http-addr={self.client.address}", f"-token-sink-file={sink}", f"-oidc-callback-listen-addr={self.listener}"]
        command = [os.environ["CURULE_BIN"], "login", "-type=oidc", "-method=sso", *flags]
        environment = os.environ | {"BROWSER": "true"}
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as login:
            try:
                assert login.stdout
                self.page.goto(next(line.strip() for line in login.stdout if line.strip().startswith(self.issuer)))
                self.sign_in("admin")
                self.assertEqual(login.wait(30), 0)
            finally:
                login.kill()
        self.assertEqual(self.client.text(f"/v1/kv/private?raw&token={sink.read_text()}"), "the value")
        self.agent.call("PUT", "/v1/kv-retention/signed/")
        self.client.call("PUT", f"/v1/kv/signed/key?token={sink.read_text()}", "")
        self.client.call("POST", f"/v1/acl/logout?token={sink.read_text()}")
        self.assertEqual(self.agent.call("GET", "/v1/kv-history/signed/key")[0]["Subject"], "admin")
