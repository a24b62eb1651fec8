"""Reads the logs of agents."""

import re
from pathlib import Path

# Rust's message, and Go's two.
PANIC = re.compile(r"^(.*panicked at|panic: |fatal error: )", re.MULTILINE)
SHOWN_MAX = 3000


def read(log: Path, offset: int = 0) -> str:
    return log.read_bytes()[offset:].decode(errors="replace")


def panic_in(text: str) -> str | None:
    """The first panic, on one line. Rust puts the reason below the place."""
    found = PANIC.search(text)
    return " ".join(text[found.start() :].splitlines()[:2]) if found else None


def excerpt(text: str) -> str:
    """The part that explains a failure: the first panic, or else the end."""
    found = PANIC.search(text)
    return text[found.start() :][:SHOWN_MAX] if found else text[-SHOWN_MAX:]
