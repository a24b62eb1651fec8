"""Where Curule behaves differently by design. `side.py` drops the prefix `rpc error making call: `."""

import json
import re

from compare import Difference
from known.circumstances import (
    bodies,
    has_both_spellings,
    is_limited,
    is_newer,
    last_write,
    mentions,
    only_row,
    token_is_unknown,
    unshared_rows,
    write_number,
)
from known.rule import FILTERED, Effect, Rule
from side import ANONYMOUS


def _was_written_plainly(d: Difference) -> bool:
    key = d.row["Key"]
    is_put = any(op.kind == "kv.put" and op.path == f"/v1/kv/{key}" for op in d.history)
    return d.reference < d.subject and (is_put or mentions(bodies(d, "txn"), key))


def _write_changed_nothing(d: Difference) -> bool:
    # A run begins with an anonymous token without links, which it has not read.
    if d.op.path.endswith(ANONYMOUS) and d.subject == "write 0":
        return not d.op.body

    # After a reload, Consul's agent may write so late that the index counts for the next write.
    write = min(write_number(d.reference), last_write(d))
    return not is_newer(d) and d.ledger.is_unchanged_by(write, d.row)


def _denies_stored_name(d: Difference) -> bool:
    """The refusal names something that an earlier write has stored, and that the refused step does not name."""
    denied = re.search(r' on "(.*?)"', d.subject)
    if not denied or not is_limited(d):
        return False

    step = d.op.body[d.views[1]["body"]["Errors"][0]["OpIndex"]] if d.op.kind == "txn" else d.op.body
    names = re.sub(r'"(service|check)?id": ".*?"', "", json.dumps(step, ensure_ascii=False), flags=re.IGNORECASE)
    return f'"{denied[1]}"' not in names and mentions([op.body for op in d.history[:-1]], denied[1])


def _deletes_check(d: Difference) -> bool:
    step = bodies(d, "txn")[-1][d.views[0]["body"]["Errors"][0]["OpIndex"]]
    return step.get("check", {}).get("verb") in ("delete", "delete-cas")


def _id_is_not_name(d: Difference) -> bool:
    return is_limited(d) and only_row(d).get("ID") != only_row(d).get("Service")


def _shows_other_services(d: Difference) -> bool:
    one, other = (set(view["body"]["Services"]) if view["body"] else set() for view in d.views)
    return is_limited(d) and one != other


def _lacks_only_other_types(d: Difference) -> bool:
    wanted = (f"{d.op.query['type']} ", "CNAME ")
    return d.op.query["type"] in ("A", "AAAA") and d.subject == [row for row in d.reference if row.startswith(wanted)]


def _is_reported(d: Difference) -> bool:
    write = d.history[-1]
    return write.kind in ("agent.report", "agent.update") and write.path.endswith(f"/{d.row['CheckID']}")


def _reports_after_token_change(d: Difference) -> bool:
    """This check gets a report. Something was registered with a limited token, and then a token has changed."""
    if not _is_reported(d):
        return False

    kinds = [op.kind for op in d.history if op.token != "root" or not op.kind.startswith("agent.add-")]
    first = next((at for at, kind in enumerate(kinds) if kind.startswith("agent.add-")), len(kinds))
    has_changed = any(kind.startswith(("acl.", "agent.default-token", "agent.reload")) for kind in kinds[first:])
    return has_changed and write_number(d.row["ModifyIndex"]) == last_write(d)


def _reports_with_other_default(d: Difference) -> bool:
    if not _is_reported(d):
        return False

    own = [op for op in d.history if op.agent == d.op.agent]
    first = next((at for at, op in enumerate(own) if op.kind.startswith("agent.add-") and op.token == "none"), len(own))
    defaults = [op.body["Token"] for op in own[first:] if op.kind == "agent.default-token"]
    return bool(defaults) and defaults[-1] != "<root>"


def _lacks_other_spelling(d: Difference) -> bool:
    write = d.history[-1]
    if write.kind != "agent.add-service" or write.token == "root" or not has_both_spellings(d, "web", "Web"):
        return False

    rows = unshared_rows(d) if d.op.kind == "health.state" else [only_row(d)]
    return all(row.get("ServiceName", row.get("Service")) in ("web", "Web") for row in rows)


RULES = [
    Rule(
        "a plain write keeps `LockIndex`",
        "kv/… | txn",
        "….LockIndex",
        "<counted since that write>",
        "<a higher count>",
        _was_written_plainly,
    ),
    Rule(
        "a write that changes nothing moves no index",
        "acl/… | query… | txn | catalog/… | health/…",
        "….ModifyIndex",
        "<that of the write>",
        "<the one before>",
        _write_changed_nothing,
    ),
    Rule(
        "permissions are also checked for stored names",
        "catalog/register | catalog/deregister | txn | agent/service/register | agent/check/register",
        "status",
        "200",
        "403 Permission denied… | 409 Permission denied…",
        _denies_stored_name,
        Effect.REPEAT_AS_ROOT,
    ),
    Rule(
        "deleting a check needs only the permission for the stored one",
        "txn",
        "status",
        "409 Permission denied…",
        "200",
        _deletes_check,
        Effect.END_RUN,
    ),
    Rule(
        "write access to a node does not cover its other spelling",
        "catalog/deregister",
        "status",
        "200",
        "500 Unknown service ID… | 500 Unknown check ID…",
        lambda d: is_limited(d) and has_both_spellings(d, "n1", "N1"),
        Effect.END_RUN,
    ),
    Rule(
        "a service reaches the catalog only with write access to each spelling",
        "catalog/node/… | health/state/…",
        "body.Services.… | body(fewer rows)",
        "{…} | […]",
        "(missing) | […]",
        _lacks_other_spelling,
        Effect.END_RUN,
    ),
    Rule(
        "the services of a node are filtered by name, not by ID",
        "catalog/node/…",
        "body.Services.…",
        "{…} | (missing)",
        "(missing) | {…}",
        _id_is_not_name,
    ),
    Rule(
        "the header follows that filtering by name",
        "catalog/node/…",
        FILTERED,
        "true | (missing)",
        "(missing) | true",
        _shows_other_services,
    ),
    Rule(
        "a filter on a field that is left out gets a response",
        "agent/services",
        "status",
        "0",
        "200",
        lambda d: "filter" in d.op.query,
    ),
    Rule(
        "an alias leads only to records of the type that was asked for",
        "dns.…",
        "dns.answer(fewer rows)",
        "[…CNAME…]",
        "[…CNAME…]",
        _lacks_only_other_types,
    ),
    Rule(
        "an unknown token gets SERVFAIL also for a query that does not exist",
        "dns.query",
        "dns.rcode",
        "3",
        "2",
        token_is_unknown,
    ),
    Rule(
        "a restore changes no check",
        "health/state/…",
        "body[].ServiceName | body[].ServiceTags…",
        "<those of its service>",
        "<those in the archive>",
        lambda d: d.history[-1].kind == "snapshot.restore" and d.ledger.is_unchanged_by(last_write(d), d.row),
        Effect.END_RUN,
    ),
    Rule(
        "a report reaches the catalog after the check's token has lost access",
        "health/state/…",
        "body[].Status | body[].Output | body[].ModifyIndex",
        "<as before>",
        "<as reported>",
        _reports_after_token_change,
        Effect.END_RUN,
    ),
    Rule(
        "a registration without a token is written with the current default token, which may lack access",
        "health/state/…",
        "body[].Status | body[].Output",
        "<as reported>",
        "<as before>",
        _reports_with_other_default,
        Effect.END_RUN,
    ),
    Rule(
        "a key name with a space at its end gets a warning",
        "kv/…",
        "headers.x-consul-kv-warning",
        "(missing)",
        "KV key validation bypassed…",
        lambda d: d.op.path.endswith(" "),
    ),
    Rule(
        "an unknown service ID is looked up elsewhere",
        "agent/service/…",
        "body",
        "Unknown service ID…",
        "Unknown service ID…?anywhere…",
        lambda d: d.subject.startswith(d.reference),
    ),
    Rule(
        "`explain` ignores `?limit`, even if it is not a number",
        "query/…/explain",
        "status",
        "500 Bad limit…",
        "200 | 403 Permission denied… | 404 Query not found",
    ),
]
