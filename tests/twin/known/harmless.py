"""Differences that a working program does not depend on."""

import json
import re

from compare import Difference
from known.circumstances import bodies, is_limited, token_is_unknown
from known.rule import FILTERED, Effect, Rule

INVALID = "…Bad node ID… | …Must provide … | …Invalid service address | 500 Unknown service ID…"
NO_RISE = "the body has changed, but the index has not risen"


def _streams(d: Difference) -> bool:
    return bool(d.views[0]["headers"].get("x-consul-query-backend") == "streaming")


def _repeats_check_id(d: Difference) -> bool:
    ids = re.findall(r'"checkid": "(.*?)"', json.dumps(d.history[-1].body, ensure_ascii=False), re.IGNORECASE)
    return d.history[-1].kind == "agent.add-service" and ids.count(d.row["CheckID"]) > 1


def _is_denied(d: Difference) -> bool:
    """Both refuse a transaction, and one of them only for a lack of permissions."""
    errors = [view["body"]["Errors"] for view in d.views if view["status"] == 409]
    return is_limited(d) and any(all("Permission denied" in error["What"] for error in some) for some in errors)


def _lacks_only_missing_ids(d: Difference) -> bool:
    errors = d.views[0]["body"]["Errors"]
    return all(str(error["OpIndex"]) in d.subject or "missing a value" in error["What"] for error in errors)


def _is_short_alias(d: Difference) -> bool:
    """With the TXT record, Consul's answer has so many records that `side.py` hides it."""
    reference, subject = (view["dns"] for view in d.views)
    return reference["answer"] == "a random choice" and "CNAME" in str(subject["answer"])


KNOWS_LEADER = Rule(
    "a refused transaction knows the leader",
    "txn",
    "body.KnownLeader | headers.x-consul-knownleader",
    "false",
    "true",
    lambda d: d.views[1]["status"] == 409,
)
"""Curule's server says `false` like Consul, and its client agent says `true`. So `--paths` expects this too."""

RULES = [
    Rule(
        "these empty fields are null",
        "catalog/node… | txn | query/…/explain | agent/health/…",
        "body.Services | ….Service.Tags | ….ServiceTags",
        "[]",
        "null",
    ),
    Rule(
        "a service without metadata, registered again with an empty map",
        "catalog/… | health/service/… | query/…/execute",
        "…Meta",
        "{}",
        "null",
        lambda d: any(body.get("meta") == {} for body in bodies(d, "agent.add-service")),
    ),
    Rule(
        "these empty lists are not null", "query/…/execute", "….Checks | ….Service.Tags | ….ServiceTags", "null", "[]"
    ),
    Rule(
        "a registration is invalid and also fails otherwise",
        "catalog/register",
        "status | body",
        INVALID,
        "403 Permission denied… | Unknown service ID…",
    ),
    Rule(
        "a check is invalid and also forbidden",
        "agent/check/register",
        "status",
        "400 … | 404 ServiceID … does not exist",
        "403 Permission denied…",
        is_limited,
    ),
    Rule(
        "an event is invalid and also forbidden",
        "event/fire/…",
        "status",
        "500 Cannot provide tag filter… | 500 Invalid node filter…",
        "403 Permission denied",
        is_limited,
    ),
    Rule(
        "a write lacks several permissions, and the error names another",
        "catalog/… | agent/… | txn",
        "body | body.Errors[].What",
        "Permission denied | Permission denied…:write'…",
        "Permission denied…:write'…",
    ),
    Rule(
        "a forbidden transaction lists other steps",
        "txn",
        "body.Errors(… rows) | body.Errors[].OpIndex",
        "<the steps that it denies>",
        "<the steps that it denies>",
        _is_denied,
    ),
    Rule(
        "a refused transaction does not list the deletion of a check without an ID",
        "txn",
        "body.Errors(fewer rows)",
        "<with that step>",
        "<without it>",
        _lacks_only_missing_ids,
    ),
    Rule(
        "a request names a record without an ID",
        "txn | session/create",
        "body | body.Errors[].What",
        '…object is missing a value… | service "" on node…',
        "… doesn't exist | … index is stale | …object is missing a value… | …Missing check '' registration",
    ),
    KNOWS_LEADER,
    Rule(
        "a step deletes a check without an ID or a node",
        "txn",
        "status",
        "409 …object is missing a value…",
        "200",
        effect=Effect.END_RUN,
    ),
    Rule(
        "an unknown token is refused before anything else",
        "…",
        "status",
        "400… | 404… | 500…",
        "403 ACL not found",
        token_is_unknown,
    ),
    Rule(
        "an unknown token cannot execute a query that has its own",
        "query/…/execute",
        "status",
        "200",
        "403 ACL not found",
        token_is_unknown,
    ),
    Rule(
        "a wrong `?passing` is refused before the read",
        "health/service/…",
        "headers.x-consul-… | headers.x-cache",
        "<as for the read>",
        "(missing)",
        lambda d: d.views[1]["body"] == "Invalid value for ?passing",
    ),
    Rule(
        "a wrong `?passing` is refused before a wrong filter",
        "health/service/…",
        "status",
        "500 …",
        "400 Invalid value for ?passing",
        lambda d: "filter" in d.op.query,
    ),
    Rule(
        "there is no streaming backend",
        "health/service/…",
        "headers.x-consul-query-backend",
        "streaming",
        "blocking-query",
    ),
    Rule(
        "Consul's streaming backend does not set these headers",
        "health/service/…",
        f"headers.x-consul-knownleader | {FILTERED}",
        "false | (missing)",
        "true",
        _streams,
    ),
    Rule(
        "`NodeMeta` of a prepared query is not validated",
        "query…",
        "status",
        "500 Invalid prepared query: Couldn't load metadata…",
        "200",
        effect=Effect.END_RUN,
    ),
    Rule(
        "over UDP, too, an alias lacks the TXT record of its target",
        "dns.node",
        "dns.a… | dns.tc",
        "a random choice | (missing)",
        "[…] | true | false",
        _is_short_alias,
    ),
    Rule(
        "a registration has two checks with one ID",
        "agent/checks | health/state/…",
        "….Status | ….Name | ….Notes",
        "<that of one>",
        "<that of the other>",
        _repeats_check_id,
        Effect.END_RUN,
    ),
    Rule(
        "Consul names the status of a random instance",
        "agent/health/service/name/…",
        "headers.x-consul-reason",
        "maintenance | critical",
        "critical | maintenance",
        lambda d: len(d.views[1]["body"]) > 1,
    ),
    Rule(
        "a query finds no service without a name",
        "query/…/execute",
        "body.Nodes(fewer rows)",
        "[…]",
        "[]",
        lambda d: all(row.endswith("/") for row in d.reference),
    ),
    Rule(
        "in both programs, a deleted query is 404 with index 1",
        "query/…",
        "promise",
        NO_RISE,
        NO_RISE,
        lambda d: d.views[1]["status"] == 404,
    ),
]
