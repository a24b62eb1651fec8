"""The pytest plugin."""

from collections.abc import Iterator

import pytest

from curule import Agent, dev_agent


@pytest.fixture
def curule(request: pytest.FixtureRequest) -> Iterator[Agent]:
    """A new, empty agent for this test, with `host`, `port` and `dns_port`. If the test fails, pytest shows its log."""
    with dev_agent() as agent:
        yield agent
        request.node.add_report_section("teardown", "agent log", agent.log_file.read_text(errors="replace"))
