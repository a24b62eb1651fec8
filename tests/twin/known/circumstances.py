"""What rules ask about a difference, and about the operations before it."""

import json
from typing import Any

from compare import MISSING, Difference, label
from generate import in_lower_case


def bodies(d: Difference, *kinds: str) -> list[Any]:
    """The bodies of the operations so far, with the names of fields in lower case."""
    return [in_lower_case(op.body) for op in d.history if op.kind in kinds]


def mentions(body: Any, name: str) -> bool:
    return f'"{name}"' in json.dumps(body, ensure_ascii=False)


def is_limited(d: Difference) -> bool:
    return d.op.token != "root"


def write_number(index: str) -> int:
    return int(index.removeprefix("write "))


def last_write(d: Difference) -> int:
    return sum(op.is_write for op in d.history)


def is_newer(d: Difference) -> bool:
    return write_number(d.subject) > write_number(d.reference)


def only_row(d: Difference) -> Any:
    """The row that one side lacks; empty if both have it."""
    return d.subject if d.reference == MISSING else d.reference if d.subject == MISSING else {}


def unshared_rows(d: Difference) -> list[Any]:
    """The checks, or instances with their checks, that only one of the two bodies lists."""

    def by_name(body: Any) -> Any:
        return body if isinstance(body, dict) else {label(row): row for row in body}

    one = by_name(d.views[0]["body"])
    other = by_name(d.views[1]["body"])
    return [(one | other)[name] for name in one.keys() ^ other.keys()]


def registrations(d: Difference, service_id: str) -> list[Any]:
    """Those at an agent."""
    return [body for body in bodies(d, "agent.add-service") if (body.get("id") or body.get("name")) == service_id]


def was_renamed(d: Difference, service_id: str) -> bool:
    return len({body.get("name") for body in registrations(d, service_id)}) > 1


def has_both_spellings(d: Difference, one: str, other: str) -> bool:
    written = bodies(d, "agent.add-service", "catalog.register", "catalog.deregister", "txn")
    return mentions(written, one) and mentions(written, other)


def token_is_unknown(d: Difference) -> bool:
    """Whether the request's token does not exist. Without one, the default tokens of the run count."""
    name = d.op.token
    if name == "none" or d.op.method == "DNS":
        names = {body["token"].strip("<>") for body in bodies(d, "agent.default-token")}
    else:
        names = {name}

    return bool(names - {"", "root"} - d.ledger.tokens)
