"""What the browser tests share: an agent and a browser for each class, a fresh page for each test.

    PYTHONPATH=tests CURULE_BIN=target/debug/curule python3 -m unittest discover -s tests/ui

Needs `playwright`, `axe-playwright-python` and `pyjwt[crypto]` from PyPI, and Chromium (CHROMIUM, or /usr/bin/chromium).
"""

import os
import re
import unittest
from typing import ClassVar

from agent import ROOT, Agent
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, ConsoleMessage, Locator, Page, Playwright, Request, expect, sync_playwright

SECTIONS = ["overview", "intentions", "config", "gateways", "peers", "certificates", "services", "nodes", "queries", "kv", "history", "sessions", "events", "servers", "logs", "audit", "snapshots", "acls"]
# Slow machines draw slowly; a condition that never becomes true fails all the same.
PATIENCE_MS = 30_000
LONG_NODE = "ip-10-120-33-38.eu-central-1.compute.internal"
LONG_ID = "_nomad-task-5f1c2d3e-8a9b-4c7d-9e0f-1a2b3c4d5e6f-group-payments-payments-http"
ACLS = f'-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" }} }}'


class Tests(unittest.TestCase):
    """Fails if a page reports an error, loads something from elsewhere, or breaks its own security policy."""

    playwright: ClassVar[Playwright]
    browser: ClassVar[Browser]
    agent: ClassVar[Agent]
    flags: ClassVar[tuple[str, ...]] = ()
    token: ClassVar[str] = ""

    @classmethod
    def setUpClass(cls) -> None:
        cls.agent = Agent(*cls.flags, token=cls.token)
        cls.addClassCleanup(cls.agent.stop)
        cls.start_browser()

    @classmethod
    def start_browser(cls) -> None:
        cls.playwright = sync_playwright().start()
        cls.addClassCleanup(cls.playwright.stop)
        path = os.environ.get("CHROMIUM", "/usr/bin/chromium")
        # Containers often lack what the browser's own sandbox needs; the pages are ours.
        cls.browser = cls.playwright.chromium.launch(executable_path=path, args=["--no-sandbox"])
        cls.addClassCleanup(cls.browser.close)

    def setUp(self) -> None:
        expect.set_options(timeout=PATIENCE_MS)
        self.errors: list[str] = []
        self.context = self.browser.new_context(viewport={"width": 1280, "height": 800}, accept_downloads=True)
        self.addCleanup(self.context.close)
        self.context.on("request", self.requested)
        self.context.on("console", self.told)
        self.page = self.open()

    def open(self) -> Page:
        page = self.context.new_page()
        page.set_default_timeout(PATIENCE_MS)
        page.on("pageerror", lambda error: self.errors.append(str(error)))
        return page

    def requested(self, request: Request) -> None:
        if not request.url.startswith((self.agent.address, "blob:", "data:")):
            self.errors.append(f"asked {request.url}")

    def told(self, message: ConsoleMessage) -> None:
        if "Content Security Policy" in message.text:
            self.errors.append(message.text)

    def tearDown(self) -> None:
        self.assertEqual(self.errors, [])

    def go(self, place: str) -> None:
        self.page.goto(self.agent.ui + place)

    @property
    def view(self) -> Locator:
        return self.page.locator("#view")

    def link(self, name: str) -> Locator:
        return self.view.get_by_role("link", name=name, exact=True)

    def button(self, name: str) -> Locator:
        return self.view.get_by_role("button", name=name, exact=True)

    def confirm(self, action: str) -> None:
        self.page.get_by_role("dialog").get_by_role("button", name=action, exact=True).click()

    def reported(self, text: str) -> None:
        expect(self.page.locator("#reports").get_by_text(text)).to_be_visible()

    def log_in(self, secret: str) -> None:
        self.page.get_by_role("button", name=re.compile("^(Log in|Change token|Use another token)$")).first.click()
        self.page.get_by_label("Token", exact=True).fill(secret)
        self.confirm("Log in")

    def assert_fits_a_phone(self) -> None:
        """Neither the page nor a table or picture in it scrolls sideways."""
        self.page.set_viewport_size({"width": 390, "height": 800})
        self.assertLessEqual(self.page.evaluate("document.documentElement.scrollWidth"), 390)
        hidden = "all => all.filter(one => one.scrollWidth > one.clientWidth).map(one => one.className)"
        self.assertEqual(self.view.locator(".scroll, .graph, .tabs").evaluate_all(hidden), [])

    def assert_accessible(self) -> None:
        """No serious problem, by the checker's rules."""
        expect(self.page.locator("#view h1, #view h2").first).to_be_visible()
        found = Axe().run(self.page).response["violations"]
        serious = [
            (one["id"], [node["html"] for node in one["nodes"]])
            for one in found
            if one["impact"] in ("serious", "critical")
        ]
        self.assertEqual(serious, [])
