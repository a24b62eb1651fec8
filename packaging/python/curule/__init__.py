"""Starts throw-away Curule agents. Use any client of Consul with them, such as py-consul."""

import json
import os
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path

__all__ = ["Agent", "StartError", "binary", "dev_agent"]


@dataclass(frozen=True)
class Agent:
    """If the flags disable a listener, its port is -1 and its host is empty. Without HTTP, `url` is empty too."""

    host: str
    port: int
    dns_port: int
    url: str
    log_file: Path
    dns_host: str


class StartError(RuntimeError):
    """The agent has ended, or was not ready in time. The message has its log."""


def binary() -> Path:
    """The command that was installed with this module. It need not be on the PATH."""
    name = "curule.exe" if sys.platform == "win32" else "curule"

    # `pip install --target` moves the command, but records its usual path.
    moved = Path(__file__).parents[1] / "bin" / name
    if moved.is_file():
        return moved.resolve()

    for file in metadata.files("curule") or []:
        if file.name == name:
            return Path(str(file.locate())).resolve()

    raise FileNotFoundError("the package curule has no command; install it again")


@contextmanager
def dev_agent(*flags: str, timeout: float = 60) -> Iterator[Agent]:
    """Runs `curule agent -dev` on free ports, with these further flags. The agent keeps no data.

    Meanwhile, CONSUL_HTTP_ADDR names this agent, and no other CONSUL_* variable is set.
    """
    with ExitStack() as stack:
        log_file = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="curule-"))) / "agent.log"
        log = stack.enter_context(log_file.open("wb"))

        # Handlers and checks must not reach a real cluster, not even at the default address. Nothing listens on port 0.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("CONSUL_")}
        environment["CONSUL_HTTP_ADDR"] = "127.0.0.1:0"

        command = [str(binary()), "agent", "-dev", "-free-ports", "-log-level=info", *flags]
        process = stack.enter_context(
            subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log)
        )
        stack.callback(process.kill)
        stack.enter_context(_guard(process.pid, log_file.parent))

        line = _first_line(process, timeout)
        if not line.startswith(b"{"):
            raise StartError(
                f"the agent was not ready within {timeout} s, or has ended:\n{log_file.read_text(errors='replace')}"
            )

        told = json.loads(line)
        agent = Agent(
            host=told["host"] or "",
            port=told["port"] or -1,
            dns_host=told["dns_host"] or "",
            dns_port=told["dns_port"] or -1,
            url=told["url"] or "",
            log_file=log_file,
        )
        stack.callback(_set_variables, _set_variables(_variables_for(agent)))
        yield agent


@contextmanager
def _guard(pid: int, directory: Path) -> Iterator[None]:
    """A runner that is killed runs no cleanup. Its end closes a pipe, and a shell then cleans up."""
    if sys.platform == "win32":
        yield
        return

    # In its own session, the shell outlives a signal to the runner's process group.
    command = ["/bin/sh", "-c", 'read -r line; kill -KILL "$0"; rm -r "$1"', str(pid), str(directory)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL, start_new_session=True) as shell:
        assert shell.stdin
        # A forked child must not hold the pipe open.
        os.register_at_fork(after_in_child=shell.stdin.close)
        try:
            yield
        finally:
            shell.kill()


def _variables_for(agent: Agent) -> dict[str, str | None]:
    """python-consul prefers the environment to its arguments, so a test could otherwise write to a real cluster."""
    variables: dict[str, str | None] = {name: None for name in os.environ if name.startswith("CONSUL_")}
    direct = os.environ.get("no_proxy") or os.environ.get("NO_PROXY")  # noqa: SIM112

    if agent.url:
        variables["CONSUL_HTTP_ADDR"] = agent.url.removeprefix("http://")
    if agent.url and direct != "*":
        variables["no_proxy"] = f"{direct},{agent.host}" if direct else agent.host
    return variables


def _set_variables(variables: dict[str, str | None]) -> dict[str, str | None]:
    """None removes a variable. Returns the former values."""
    former = {name: os.environ.pop(name, None) for name in variables}
    os.environ.update({name: value for name, value in variables.items() if value is not None})
    return former


def _first_line(process: subprocess.Popen[bytes], timeout: float) -> bytes:
    assert process.stdout
    timer = threading.Timer(timeout, process.kill)
    timer.start()

    try:
        return process.stdout.readline()
    finally:
        timer.cancel()
