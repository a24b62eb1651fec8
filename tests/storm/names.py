"""A name server, and the files that make the agents use it. Both exist only in the run's own namespaces."""

import socket
import struct
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from socketserver import DatagramRequestHandler, UDPServer

from cluster import EXTERNAL_HOST

ADDRESS = "127.0.0.97"
# Only the hosts file has this name.
LISTED = "listed.example"
FILES = {
    # A lookup without an answer takes 50 s.
    "resolv.conf": f"nameserver {ADDRESS}\noptions timeout:10 attempts:5\n",
    "hosts": f"127.0.0.1 localhost\n{EXTERNAL_HOST} {LISTED}\n",
    "nsswitch.conf": "hosts: files dns\n",
}
# The C library would ask the machine's cache through a socket in this directory.
CACHE = Path("/var/run/nscd")

HEADER_BYTES = 12
FOUND = 0x8180
NO_SUCH_NAME = 0x8183
TYPE_A = b"\0\1"
RECORD = struct.pack("!3HIH", 0xC000 + HEADER_BYTES, 1, 1, 0, 4) + socket.inet_aton(EXTERNAL_HOST)


def answer(query: bytes) -> bytes:
    """Each name below `test` has the address of the checks' targets."""
    end = query.index(0, HEADER_BYTES) + 1
    is_known = query[:end].lower().endswith(b"\4test\0")
    records = [RECORD] if is_known and query[end : end + 2] == TYPE_A else []

    header = query[:2] + struct.pack("!5H", FOUND if is_known else NO_SUCH_NAME, 1, len(records), 0, 0)
    return b"".join([header, query[HEADER_BYTES : end + 4], *records])


class Exchange(DatagramRequestHandler):
    def handle(self) -> None:
        self.wfile.write(answer(self.rfile.read()))


@contextmanager
def replaced(path: Path, replacement: Path) -> Iterator[None]:
    subprocess.run(["mount", "--bind", replacement, path], check=True)
    yield
    subprocess.run(["umount", "--lazy", path], check=True)


@contextmanager
def name_server(folder: Path) -> Iterator[None]:
    folder.mkdir(exist_ok=True)
    with UDPServer((ADDRESS, 53), Exchange) as server, ExitStack() as mounts:
        for name, text in FILES.items():
            (folder / name).write_text(text)
            mounts.enter_context(replaced(Path("/etc", name), folder / name))
        if CACHE.is_dir():
            mounts.enter_context(replaced(CACHE, folder))

        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield
        server.shutdown()
