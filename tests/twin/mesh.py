"""Two peered clusters of one program, with sidecars. In `near`, the service `web` calls `api`."""

import contextlib
import http.client
import http.server
import json
import os
import threading
from pathlib import Path
from typing import Any

from deployment import START_TIMEOUT_S, TIMEOUT_S, Broken, Response, crashes
from features import ORDER, Entries
from harness.agents import LoopbackAgent
from harness.processes import Process
from harness.waiting import Wait

APPS = {"api-v1": 8001, "api-v2": 8002, "other": 8003, "api-far": 8004, "other-far": 8006, "web": 8005}
UPSTREAM_PORT = 9000
PASSING = {"Name": "up", "TTL": "24h", "Status": "passing"}
# Envoy spends most of its time for a new cluster on naming statistics.
FEW_STATS = json.dumps({"stats_config": {"stats_matcher": {"inclusion_list": {"patterns": [{"prefix": "server"}]}}}})
REQUESTS_PER_PATH = 16

wait_until = Wait(START_TIMEOUT_S, 0.2, (OSError, ValueError)).until


class App(http.server.BaseHTTPRequestHandler):
    """Answers with its port, the path, and the extensions that have run."""

    protocol_version, wbufsize = "HTTP/1.1", -1

    def do_GET(self) -> None:
        body = f"{self.connection.getsockname()[1]} {self.path} {self.headers.get_all('x-lua', [])}".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        pass


def start_apps() -> None:
    """Both programs share them."""
    for port in APPS.values():
        server = http.server.ThreadingHTTPServer(("127.0.0.1", port), App)
        threading.Thread(target=server.serve_forever, args=(60,), daemon=True).start()


def send(address: str, method: str, path: str, body: Any = None) -> Response:
    with contextlib.closing(http.client.HTTPConnection(address, 8500, timeout=TIMEOUT_S)) as connection:
        connection.request(method, f"/v1/{path}", None if body is None else json.dumps(body))
        return Response.read(connection)


def must(address: str, method: str, path: str, body: Any = None) -> Any:
    response = send(address, method, path, body)
    if response.status != 200:
        raise ValueError(f"{method} {path}: {response.status} {response.body[:200]!r}")
    return response.json() if response.body else None


class Mesh:
    def __init__(self, binary: str, folder: Path, network: str) -> None:
        self.binary, self.folder, self.near, self.far = os.path.abspath(binary), folder, f"{network}.1", f"{network}.2"
        self._written: list[str] = []
        self._has_failed = False
        self._processes: list[Process] = []
        folder.mkdir()
        for datacenter, address in (("near", self.near), ("far", self.far)):
            self._start_server(datacenter, address)
        defaults = {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}
        for address in (self.near, self.far):
            must(address, "PUT", "config", defaults)
        wait_until("the clusters are peered", self._peer)
        exports = [{"Name": name, "Consumers": [{"Peer": "near"}]} for name in ("api", "other")]
        must(self.far, "PUT", "config", {"Kind": "exported-services", "Name": "default", "Services": exports})
        self.trust_domain: str = must(self.near, "GET", "connect/ca/roots")["TrustDomain"]

    def _spawn(self, name: str, *arguments: str) -> None:
        self._processes.append(Process([self.binary, *arguments], self.folder / f"{name}.log"))

    def crashes(self) -> list[str]:
        return crashes(self._processes)

    def _start_server(self, datacenter: str, address: str) -> None:
        settings = {
            "server": True,
            "bootstrap_expect": 1,
            "datacenter": datacenter,
            "log_level": "error",
            "ports": {"grpc": 8502, "grpc_tls": 8503},
            "performance": {"raft_multiplier": 1},
        }
        self._processes.append(LoopbackAgent(self.folder, datacenter, address, **settings).launch(self.binary))
        wait_until(f"{datacenter} has a CA", lambda: must(address, "GET", "connect/ca/roots")["Roots"])

    def _peer(self) -> bool:
        token = must(self.far, "POST", "peering/token", {"PeerName": "near"})
        must(self.near, "POST", "peering/establish", {"PeerName": "far"} | token)
        return True

    def start_proxies(self, envoy: str) -> None:
        def run(address: str, port: int, *flags: str) -> None:
            own = (f"-http-addr={address}:8500", f"-grpc-addr={address}:8502", f"-admin-bind={address}:{port + 11000}")
            of_envoy = ("--concurrency", "1", "--disable-hot-restart", "--drain-time-s", "1", "-l", "error")
            command = ("connect", "envoy", f"-envoy-binary={envoy}", "-ignore-envoy-compatibility", *own, *flags)
            self._spawn(f"envoy-{port}", *command, "--", *of_envoy, "--config-yaml", FEW_STATS)

        upstream = {"DestinationName": "api", "LocalBindAddress": self.near, "LocalBindPort": UPSTREAM_PORT}
        for instance, port in APPS.items():
            name, _, version = instance.partition("-")
            address = self.far if version == "far" else self.near
            checks = [PASSING, {"Name": "alias", "AliasService": instance, "Status": "passing"}]
            proxy = {"Upstreams": [upstream] * (name == "web"), "Config": {"bind_address": address}}
            sidecar = {"Port": port + 13000, "Checks": checks, "Proxy": proxy}
            service = {"ID": instance, "Name": name, "Port": port, "Meta": {"version": version}}
            must(address, "PUT", "agent/service/register", service | {"Connect": {"SidecarService": sidecar}})
            run(address, port, f"-sidecar-for={instance}")
        gateway = {"Kind": "mesh-gateway", "Name": "gateway", "Address": self.far, "Port": 8443, "Check": PASSING}
        must(self.far, "PUT", "agent/service/register", gateway)
        run(self.far, 8443, "-gateway=mesh", "-service=gateway")
        wait_until("traffic passes", lambda: all(answer.startswith("200") for answer in self.traffic()))

    def write(self, entries: Entries) -> list[int]:
        """Replaces the entries of the last case. Returns the status of each write."""
        for _ in ORDER:
            self._written = [key for key in self._written if send(self.near, "DELETE", f"config/{key}").status != 200]
        if self._written:
            raise Broken(f"these cannot be deleted: {self._written}")
        statuses = []
        for key, fields in entries.items():
            kind, name = key.split("/")
            statuses.append(send(self.near, "PUT", "config", {"Kind": kind, "Name": name} | fields).status)
            self._written.insert(0, key)
        return statuses

    def fail_local_instances(self, fails: bool) -> None:
        if fails != self._has_failed:
            for instance in ("api-v1-sidecar-proxy", "api-v2-sidecar-proxy"):
                must(self.near, "PUT", f"agent/service/maintenance/{instance}?enable={str(fails).lower()}")
        self._has_failed = fails

    def chain(self, service: str, overrides: dict[str, str]) -> Any:
        response = send(self.near, "POST", f"discovery-chain/{service}", overrides)
        if response.status != 200:
            raise Broken(f"{self.folder.name} has no chain of {service}: {response.status} {response.body[:200]!r}")

        text = response.body.decode().replace(self.trust_domain, "<domain>")
        return json.loads(text)["Chain"]

    def traffic(self) -> set[str]:
        """The different answers that `web` gets."""
        answers = set()
        # Paths in turn would each meet only one of two instances.
        for path in sorted(("/", "/routed") * REQUESTS_PER_PATH):
            try:
                with contextlib.closing(http.client.HTTPConnection(self.near, UPSTREAM_PORT, timeout=5)) as connection:
                    connection.request("GET", path)
                    response = Response.read(connection)
                answers.add(f"200 {response.body.decode()}" if response.status == 200 else f"{response.status} {path}")
            except OSError, http.client.HTTPException:
                answers.add("closed")
        return answers
