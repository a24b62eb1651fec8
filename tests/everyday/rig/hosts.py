"""Hosts on one switch. Each is a network namespace with a private address, so all programs keep their default ports.

The caller must be root of its own network namespace, and have its own /run. No route leads out.
"""

import ctypes
import http.client
import os
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path

from harness.processes import Process, Words
from rig.waiting import Broken

CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)


def create_switch() -> None:
    _ip("link add name switch type bridge", "link set switch up")


class Host:
    def __init__(self, name: str, number: int, home: Path) -> None:
        self.name = name
        self.address = f"10.7.0.{number}"
        self.folder = home / f"{name}-{number}"
        self.folder.mkdir()
        self.processes: list[Process] = []

        port = f"port{number}"
        _ip(f"netns add {port}", f"link add name {port} type veth peer name eth0 netns {port}")
        _ip(f"link set {port} master switch up")
        self._namespace = os.open(f"/run/netns/{port}", os.O_RDONLY)
        self.ip("link set lo up", f"address add {self.address}/16 dev eth0", "link set eth0 up")

    @contextmanager
    def network(self) -> Iterator[None]:
        """The sockets and processes that this thread creates meanwhile belong to the host."""
        before = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        try:
            _enter(self._namespace)
            yield
        finally:
            _enter(before)
            os.close(before)

    def ip(self, *commands: str) -> None:
        with self.network():
            _ip(*commands)

    def write(self, name: str, text: str) -> Path:
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        return path

    def start(self, name: str, command: Words) -> Process:
        log = self.folder / f"{name}-{len(self.processes)}.log"
        with self.network():
            process = Process(command, log, stdin=subprocess.PIPE, cwd=self.folder, start_new_session=True)
        self.processes.append(process)
        return process

    def run(self, name: str, command: Words) -> None:
        process = self.start(name, command)
        if code := process.wait():
            raise Broken(f"{name} has ended with {code}: {process.output()}")

    def request(
        self,
        endpoint: str,
        path: str = "/",
        method: str = "GET",
        body: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> tuple[int, str]:
        """The status and the body. Raises `OSError` or `HTTPException` if there is no response."""
        with self.network(), closing(http.client.HTTPConnection(endpoint, timeout=30)) as connection:
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            return response.status, response.read().decode()

    def gets_answer(self, endpoint: str, path: str = "/") -> bool:
        try:
            return self.request(endpoint, path)[0] == 200
        except OSError, http.client.HTTPException:
            return False

    def udp_socket(self) -> socket.socket:
        with self.network():
            return socket.socket(socket.AF_INET, socket.SOCK_DGRAM)


def _enter(namespace: int) -> None:
    if LIBC.setns(namespace, CLONE_NEWNET):
        raise Broken(f"cannot enter a network namespace: {os.strerror(ctypes.get_errno())}")


def _ip(*commands: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
