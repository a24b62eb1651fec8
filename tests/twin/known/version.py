"""Curule follows Consul 2.1, and the reference is 1.16."""

from compare import MISSING, Difference
from known.circumstances import bodies, is_limited, mentions
from known.rule import FILTERED, Effect, Rule, matches


def _has_unknown_verb(d: Difference) -> bool:
    errors = d.views[1]["body"]["Errors"] if d.views[1]["status"] == 409 else []
    return any(matches("unknown KV operation: …", error["What"]) for error in errors)


def _is_in_order(d: Difference) -> bool:
    names = [(row["Node"]["Node"].lower(), row["Service"]["ID"].lower()) for row in d.views[1]["body"]]
    return "passing" in d.op.query and (names == sorted(names) or "near" in d.op.query)


def _says_filtered(d: Difference) -> bool:
    """The anonymous token is not told."""
    return is_limited(d) and (d.op.token == "none" or FILTERED.removeprefix("headers.") in d.views[1]["headers"])


RULES = [
    Rule(
        "the version in metadata",
        "catalog/… | health/… | query/…",
        "…Meta.consul-version | …Meta.version",
        "1.16.3",
        "2.1.0",
    ),
    Rule(
        "the version in TXT records",
        "dns.…",
        "dns.answer[] | dns.additional[]",
        "TXT …consul-version=1.16.3'",
        "TXT …consul-version=2.1.0'",
        lambda d: d.reference.split()[:-1] == d.subject.split()[:-1],
    ),
    Rule("all responses forbid sniffing", "…", "headers.x-content-type-options", "(missing)", "nosniff"),
    Rule(
        "a response without a body has a type",
        "…",
        "headers.content-type",
        "(missing)",
        "application/json",
        lambda d: not d.views[0]["body"],
    ),
    Rule("multi-port services", "catalog/service/…", "body[].ServicePorts", "(missing)", "null"),
    Rule(
        "`?passing` keeps the order",
        "health/service/…",
        "body(order)",
        "<another order>",
        "<by node and ID>",
        _is_in_order,
    ),
    Rule("a redirect keeps the method", "…//…", "status", "301…", "307…"),
    Rule(
        "ACLs apply before `?filter`",
        "agent/… | catalog/… | health/…",
        FILTERED,
        "(missing)",
        "true",
        lambda d: is_limited(d) and "filter" in d.op.query,
    ),
    Rule(
        "ACLs apply after `?passing`",
        "health/service/…",
        FILTERED,
        "true",
        "(missing)",
        lambda d: "passing" in d.op.query,
    ),
    Rule(
        "the list of services and tags needs `node:read`",
        "catalog/services",
        "body.…",
        "[…]",
        "(missing) | […]",
        lambda d: _says_filtered(d) and (d.subject == MISSING or set(d.subject) < set(d.reference)),
    ),
    Rule("the header follows that need for `node:read`", "catalog/services", FILTERED, "(missing)", "true", is_limited),
    Rule("an unknown address is NXDOMAIN", "dns.ptr", "dns.rcode", "2", "3"),
    Rule(
        "a malformed address is NXDOMAIN", "dns.addr", "dns.rcode", "0", "3", lambda d: not d.views[0]["dns"]["answer"]
    ),
    Rule(
        "transactions store tagged addresses",
        "txn",
        "body.Results[].Service.TaggedAddresses",
        "(missing)",
        "{…}",
        lambda d: mentions(bodies(d, "txn")[-1], "taggedaddresses"),
        Effect.END_RUN,
    ),
    Rule(
        "an unknown verb is reported before other errors",
        "txn",
        "body.Errors[].What",
        "unknown KV verb … | Permission denied… | Must provide …",
        "unknown KV operation: …",
    ),
    Rule(
        "an unknown verb fails a transaction before it runs",
        "txn",
        "body.Errors(… rows) | body.Errors[].OpIndex | body.KnownLeader | headers.x-consul-knownleader",
        "<as after running it>",
        "<as after validating it>",
        _has_unknown_verb,
    ),
    Rule(
        "this error ends with a newline",
        "kv/…",
        "body",
        "Conflicting flags: …",
        "Conflicting flags: …",
        lambda d: d.subject == d.reference + "\n",
    ),
]
