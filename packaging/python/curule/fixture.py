"""The pytest plugin."""

import os
from collections.abc import Iterator

import pytest

from curule import Agent, _set_variables, dev_agent


@pytest.fixture(autouse=True)
def _curule_variables(request: pytest.FixtureRequest) -> Iterator[None]:
    """`monkeypatch` may end after `curule`, and bring back the stopped agent's address. This fixture ends after both."""
    if "curule" not in request.fixturenames:
        yield
        return

    names = ["CONSUL_HTTP_ADDR", "no_proxy", *(name for name in os.environ if name.startswith("CONSUL_"))]
    before = {name: os.environ.get(name) for name in names}
    yield
    _set_variables(before)


@pytest.fixture
def curule(request: pytest.FixtureRequest) -> Iterator[Agent]:
    """A new, empty agent for this test, with `host`, `port` and `dns_port`. If the test fails, pytest shows its log."""
    with dev_agent() as agent:
        yield agent
        request.node.add_report_section("teardown", "agent log", agent.log_file.read_text(errors="replace"))
