"""The pytest plugin."""

from collections.abc import Iterator

import pytest

from curule import Agent, dev_agent


@pytest.fixture
def curule(monkeypatch: pytest.MonkeyPatch) -> Iterator[Agent]:
    """A new, empty agent for this test, with `host`, `port` and `dns_port`."""
    with dev_agent() as agent:
        # python-consul prefers these to its arguments, so a test could otherwise write to a real cluster.
        monkeypatch.setenv("CONSUL_HTTP_ADDR", f"{agent.host}:{agent.port}")
        for name in ("CONSUL_HTTP_SSL", "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE"):
            monkeypatch.delenv(name, raising=False)

        yield agent
