#!/usr/bin/env python3
"""Measures the web UI against a local agent: size, first view, how fast a change appears, large data.

    CURULE_BIN=target/dist/curule python3 tests/ui/measure.py
"""

import os
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from agent import BATCH, Agent
from playwright.sync_api import Browser, Page, Response, sync_playwright

TRIES = 9
# Milliseconds from the beginning of the page until its first row is there.
FIRST_ROW = """() => new Promise((done) => {
  const look = () => (document.querySelector(".row a") ? done(performance.now()) : requestAnimationFrame(look));
  look();
})"""
# Notes when a row with this name has appeared.
WATCH = """(name) => {
  window.seen = new Promise((done) => {
    const look = () => {
      const rows = [...document.querySelectorAll(".row a.name")];
      if (rows.some((row) => row.textContent === name)) done(Date.now());
      else requestAnimationFrame(look);
    };
    look();
  });
}"""
# Ten rows further in each frame.
SCROLL = """async () => {
  for (let step = 0; step < 100; step += 1) {
    scrollBy(0, 400);
    await new Promise(requestAnimationFrame);
  }
}"""


def say(what: str, value: str) -> None:
    print(f"{what:48} {value}", flush=True)


def first_visits(browser: Browser, agent: Agent) -> None:
    times: list[float] = []
    answers: list[Response] = []
    for _ in range(TRIES):
        context = browser.new_context()
        page = context.new_page()
        answers.clear()
        page.on("response", answers.append)
        page.goto(agent.ui + "services", wait_until="commit")
        times.append(page.evaluate(FIRST_ROW))
        sizes = [answer.request.sizes() for answer in answers if "index=" not in answer.url]
        size = sum(one["responseBodySize"] + one["responseHeadersSize"] for one in sizes)
        context.close()
    say("first visit", f"{size / 1024:.0f} KiB in {len(sizes)} requests")
    say("first view", f"{statistics.median(times):.0f} ms")


def changes(page: Page, agent: Agent) -> None:
    delays: list[float] = []
    page.goto(agent.ui + "services")
    page.locator(".row a").first.wait_for()
    for number in range(TRIES):
        page.evaluate(WATCH, f"new-{number}")
        body = {"Node": "n", "Address": "192.0.2.1", "Service": {"Service": f"new-{number}"}}
        began = time.time() * 1000
        agent.call("PUT", "/v1/catalog/register", body)
        delays.append(page.evaluate("window.seen") - began)
    say("a change appears after", f"{statistics.median(delays):.0f} ms (at most {max(delays):.0f} ms)")


def opened(page: Page, address: str, sought: str) -> Callable[[], str]:
    def measure() -> str:
        times = []
        for _ in range(3):
            page.goto("about:blank")
            began = time.time()
            page.goto(address)
            page.locator(sought).first.wait_for()
            times.append((time.time() - began) * 1000)
        return f"{statistics.median(times):.0f} ms"

    return measure


def large(page: Page, agent: Agent) -> None:
    agent.put_keys([f"many/{number:06}" for number in range(100_000)])
    agent.register_many("crowd", 5000)
    for start in range(0, 10_000, BATCH):
        numbers = range(start, min(start + BATCH, 10_000))
        nodes = [{"Node": {"Verb": "set", "Node": {"Node": f"node-{n:05}", "Address": "192.0.2.1"}}} for n in numbers]
        agent.call("PUT", "/v1/txn", nodes)
    say("a folder of 100,000 keys", opened(page, agent.ui + "kv/many/", ".row a")())
    say("a search in 100,000 keys", opened(page, agent.ui + "kv/many/?filter=099999", ".matches .row a")())
    say("a service with 5,000 instances", opened(page, agent.ui + "services/crowd", ".instances article")())
    say("10,000 nodes", opened(page, agent.ui + "nodes", ".row a")())
    session = page.context.new_cdp_session(page)
    session.send("Performance.enable", {"timeDomain": "threadTicks"})

    def used() -> float:
        metrics = session.send("Performance.getMetrics")["metrics"]
        return float(next(one["value"] for one in metrics if one["name"] == "TaskDuration"))

    before = used()
    page.evaluate(SCROLL)
    say("processor time for each frame while scrolling", f"{(used() - before) * 10:.1f} ms")


def main() -> None:
    agent = Agent()
    try:
        with sync_playwright() as playwright:
            path = os.environ.get("CHROMIUM", "/usr/bin/chromium")
            browser = playwright.chromium.launch(executable_path=path, args=["--no-sandbox"])
            first_visits(browser, agent)
            page = browser.new_page(viewport={"width": 1280, "height": 800})
            changes(page, agent)
            large(page, agent)
            browser.close()
    finally:
        agent.stop()


if __name__ == "__main__":
    main()
