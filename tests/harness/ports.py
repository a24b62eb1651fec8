"""Ports and loopback addresses that no other test in the same network gets."""

import socket
from collections.abc import Iterator
from contextlib import suppress

# The Rust tests begin at 20,000. The system's range for outgoing connections is above theirs.
BLOCKS = range(11_000, 15_000, 50)

_claims: list[socket.socket] = []


def free_port() -> int:
    """A loopback port that is free for TCP and UDP. It stays this process's own, also while an agent restarts."""
    for port in _own_ports:
        with suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            return port
    raise AssertionError("loopback has no free port")


def free_network() -> str:
    """The first three bytes of loopback addresses, for agents with the default ports."""
    return f"127.42.{next(_claimed('network', range(250)))}"


def _claimed(kind: str, numbers: range) -> Iterator[int]:
    """A claim is an abstract socket. Its name is unique in the network, and the kernel frees it with the process."""
    for number in numbers:
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0curule-tests/{kind}/{number}")
        except OSError:
            claim.close()
        else:
            _claims.append(claim)
            yield number


_own_ports = (first + offset for first in _claimed("ports", BLOCKS) for offset in range(BLOCKS.step))
