"""Tests of examples/python that a reader of the examples does not need. test_wheel.py runs them with pytest."""

import subprocess
import sys
import time

import agent
import consul
import live_config
import lock
from curule import dev_agent
from live_config import settings


def test_a_waiting_program_outlasts_its_agent_and_releases_the_lock_on_sigterm():
    with dev_agent() as first:
        client = consul.Consul()
        client.kv.put("leader", "", acquire=client.session.create())
        waiter = subprocess.Popen([sys.executable, lock.__file__, "leader"], stdout=subprocess.PIPE, text=True)

        for _ in range(600):
            if len(client.session.list()[1]) == 2:
                break
            time.sleep(0.1)

    try:
        with dev_agent(f"-http-port={first.port}"):
            assert waiter.stdout.readline() == "working\n"
            waiter.terminate()
            assert waiter.wait(60) == 0
            assert client.kv.put("leader", "", acquire=client.session.create())
    finally:
        waiter.kill()


def test_a_setting_may_have_any_bytes(curule):
    client = consul.Consul()
    client.kv.put("config/name", b"caf\xe9")

    assert next(settings(client, "config/")) == {"name": "caf\ufffd"}


def test_an_address_needs_no_port(monkeypatch):
    monkeypatch.setenv("CONSUL_HTTP_ADDR", "https://consul.example/")
    assert agent.location() == ("https", "consul.example", 443)


def test_an_example_without_its_argument_shows_its_usage():
    for example in (lock, live_config):
        ended = subprocess.run(
            [sys.executable, example.__file__], capture_output=True, text=True, timeout=60, check=False
        )
        assert ended.returncode == 1 and ended.stderr.startswith("usage: "), ended.stderr
