"""Requests to an agent's HTTP and DNS ports, and what each result says about a write."""

import http.client
import json
import socket
import struct
import time
from dataclasses import dataclass, replace
from typing import Any, Literal

from history import Call, Outcome, now

ROOT_TOKEN = "11111111-2222-3333-4444-555555555555"
RECOVERY_TOKEN = "99999999-2222-3333-4444-555555555555"
HTTP_PORT, HTTPS_PORT, DNS_PORT = 8500, 8501, 8600
EDNS = struct.pack("!BHHIH", 0, 41, 1232, 0, 0)
STALE_ANSWER = struct.pack("!3H", 15, 2, 3)

# The caller hangs up in the middle of the body, or just after it.
Cut = Literal["body", "response"]


class Problem(Exception):
    """Something does not work, or not yet."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Problem(problem)


@dataclass(frozen=True)
class Reply:
    """The status is 0 if no response has arrived."""

    call: Call
    status: int = 0
    body: bytes = b""
    index: int = 0
    has_leader: bool = True

    def json(self) -> Any:
        return json.loads(self.body or "null")

    @property
    def is_found_or_missing(self) -> bool:
        return self.status == 200 or (self.status == 404 and self.index > 0)

    @property
    def conditional(self) -> Call:
        """The call of a write that answers `false` if its condition does not hold."""
        return replace(self.call, outcome="refused") if self.status == 200 and not self.json() else self.call


def outcome(status: int, text: str) -> Outcome:
    """The section "Retries and errors" of the guarantees. The API has only the text to tell these errors apart."""
    if status == 200:
        return "ok"
    if 400 <= status < 500:
        return "refused"
    if "rpc error making call" in text or "leadership lost" in text:
        return "unknown"
    return "refused" if text == "No cluster leader" or "space" in text else "unknown"


@dataclass(eq=False)
class Api:
    """The address changes when the agent moves."""

    name: str
    address: str

    def send(
        self, method: str, path: str, body: Any = b"", *, token: str = "", timeout: float = 5, cut: Cut | None = None
    ) -> Reply:
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        headers = {"X-Consul-Token": token or ROOT_TOKEN, "Content-Length": str(len(data))}
        connection, start = http.client.HTTPConnection(self.address, HTTP_PORT, timeout=timeout), now()
        try:
            connection.request(method, "/v1/" + path, data[: len(data) // 2] if cut == "body" else data, headers)
            if cut:
                time.sleep(0.002)
                return Reply(Call(start, now(), self.name, "refused" if cut == "body" else "unknown", "hung up"))
            response = connection.getresponse()
            content = response.read()
        except ConnectionRefusedError:
            return Reply(Call(start, now(), self.name, "refused", "connection refused"))
        except (OSError, http.client.HTTPException) as error:
            return Reply(Call(start, now(), self.name, "unknown", repr(error)))
        finally:
            connection.close()
        text = "" if response.status == 200 else content.decode(errors="replace").strip()
        error_text = "" if response.status == 200 else f"{response.status} {text[:300]}"
        call = Call(start, now(), self.name, outcome(response.status, text), error_text)
        index, known_leader = response.getheader("X-Consul-Index", "0"), response.getheader("X-Consul-KnownLeader")
        return Reply(call, response.status, content, int(index), known_leader != "false")

    def must(self, method: str, path: str, body: Any = b"", *, token: str = "", timeout: float = 5) -> Reply:
        reply = self.send(method, path, body, token=token, timeout=timeout)
        require(reply.status == 200, f"{self.name}: {method} /v1/{path}: {reply.call.error}")
        return reply

    def get(self, path: str) -> Any:
        return self.must("GET", path).json()

    def put(self, path: str, body: Any = b"") -> Any:
        return self.must("PUT", path, body).json()

    def resolve(self, service: str) -> tuple[Call, list[str], bool]:
        """The addresses of a service's healthy instances from DNS, and whether the answer is marked as stale."""
        name = b"".join(bytes([len(label)]) + label.encode() for label in (service, "service", "consul", ""))
        question, start = struct.pack("!6H", 1, 0x100, 1, 0, 0, 1) + name + struct.pack("!2H", 1, 1), now()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as link:
            link.settimeout(3)
            try:
                link.connect((self.address, DNS_PORT))
                link.send(question + EDNS)
                message = link.recv(4096)
            except OSError as error:
                return Call(start, now(), self.name, "unknown", repr(error)), [], False
        code = message[3] & 15
        if code not in (0, 3):  # 3: there is no such name.
            return Call(start, now(), self.name, "unknown", f"response code {code}"), [], False
        return Call(start, now(), self.name), _addresses(message, len(question)), message.endswith(STALE_ANSWER)


def _addresses(message: bytes, at: int) -> list[str]:
    """The A records of the answers, which begin at `at`."""
    addresses = []
    for _ in range(struct.unpack_from("!H", message, 6)[0]):
        while 0 < message[at] < 0xC0:
            at += 1 + message[at]
        at += 2 if message[at] else 1
        kind, _, _, length = struct.unpack_from("!HHIH", message, at)
        at += 10 + length
        if kind == 1:
            addresses.append(socket.inet_ntoa(message[at - 4 : at]))
    return addresses
