#!/usr/bin/env python3
"""Takes the screenshots of the manual: python3 tests/ui/screenshots.py <directory>

Needs what the browser tests need, and `pillow`.
"""

import datetime
import io
import os
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from agent import ROOT, Agent
from browser import ACLS
from PIL import Image
from playwright.sync_api import Browser, Page, expect, sync_playwright
from sample import fill

# Colours of a picture; pages are made of few, and files stay small.
COLOURS = 200
# The pages are looked at so long after the last change.
LATER = datetime.timedelta(minutes=4)
SCREEN = (1280, 800)
PHONE = (390, 760)


def take(browser: Browser, agent: Agent, name: str, place: str, size: tuple[int, int], dark: bool = False) -> bytes:
    context = browser.new_context(
        viewport={"width": size[0], "height": size[1]},
        color_scheme="dark" if dark else "light",
        reduced_motion="reduce",
    )
    context.add_init_script(f"sessionStorage.setItem('curule-token', '{ROOT}')")
    page = context.new_page()
    page.clock.set_fixed_time(datetime.datetime.now() + LATER)
    page.goto(agent.ui + place)
    expect(page.locator("#view .row, #view .panel, #view pre.value, #view form").first).to_be_visible()
    if name == "policy":
        try_policy(page)
    page.wait_for_load_state("domcontentloaded")
    # Times of changes come after the rest.
    page.wait_for_timeout(500)
    picture = page.screenshot()
    context.close()
    return picture


def try_policy(page: Page) -> None:
    page.get_by_label("Name", exact=True).fill("payments")
    page.get_by_label("Description").fill("For payments on app-1 and app-3")
    rules = 'service "payments" {\n  policy = "write"\n}\nkey_prefix "config/payments/" {\n  policy = "read"\n}\n'
    page.get_by_label("Rules", exact=True).fill(rules)
    page.get_by_label("Name of the resource").fill("config/payments/limits.json")
    page.get_by_label("Access", exact=True).select_option("write")
    page.get_by_role("button", name="Try").click()
    expect(page.get_by_text("denied", exact=True)).to_be_visible()


def main() -> None:
    directory = Path(sys.argv[1])
    directory.mkdir(parents=True, exist_ok=True)
    agent = Agent(ACLS, token=ROOT, node="server-1")
    try:
        fill(agent)
        with sync_playwright() as playwright:
            path = os.environ.get("CHROMIUM", "/usr/bin/chromium")
            browser = playwright.chromium.launch(executable_path=path, args=["--no-sandbox"])
            for name, place, size, dark in [
                ("services", "services", SCREEN, False),
                ("service", "services/checkout", SCREEN, False),
                ("key", "kv/config/checkout/production.yaml", SCREEN, True),
                ("policy", "acls/policies/new", SCREEN, False),
                ("phone", "services", PHONE, False),
            ]:
                picture = Image.open(io.BytesIO(take(browser, agent, name, place, size, dark))).convert("RGB")
                few = picture.quantize(COLOURS, dither=Image.Dither.NONE)
                few.save(directory / f"ui-{name}.png", optimize=True)
            browser.close()
    finally:
        agent.stop()


if __name__ == "__main__":
    main()
