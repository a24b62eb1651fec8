"""The differences that are expected, in groups for `--expect`. Everything else is reported.

A rule should be as narrow as the difference that it explains, because it hides all others that it matches.
"""

from __future__ import annotations

import enum
import json
import re
from collections.abc import Callable
from dataclasses import dataclass

from compare import MISSING, Difference

FILTERED = "x-consul-results-filtered-by-acls"

WRITES_SERVICES = ("agent.add-service", "catalog.register", "txn")


class Effect(enum.Enum):
    NONE = enum.auto()
    END_RUN = enum.auto()
    """The states are no longer the same."""
    REPEAT_AS_ROOT = enum.auto()
    """One side has refused a write. Sending it again with the management token makes the states the same."""


@dataclass(frozen=True)
class Rule:
    name: str
    applies: Callable[[Difference], object]
    effect: Effect = Effect.NONE


def _statuses(d: Difference) -> tuple[int, int]:
    return d.views[0].get("status", 0), d.views[1].get("status", 0)


def _has_done(d: Difference, *kinds: str) -> bool:
    return any(op.kind in kinds for op in d.history)


def _write_number(shown: object) -> int:
    return int(str(shown).rpartition(" ")[2])


def _is_older_in_subject(d: Difference, field: str) -> bool:
    return d.key == field and _write_number(d.subject) < _write_number(d.reference)


def _is_newer_in_subject(d: Difference, field: str) -> bool:
    return d.key == field and _write_number(d.subject) > _write_number(d.reference)


def _is_about_check(d: Difference) -> bool:
    return ".Checks[]" in d.place or d.op.kind in ("agent.checks", "health.state", "health.node", "health.checks")


def _shows_service_of_check(d: Difference) -> bool:
    return ".ServiceTags" in d.place or d.key == "ServiceName"


def _denies_stored_name(d: Difference) -> bool:
    """Only the subject refuses, because of a name that is not in the request."""
    denied = re.search(r"lacks permission '\S+' on (\".*?\")", str(d.subject))
    request = json.dumps(d.op.body, ensure_ascii=False)
    return d.place == "status" and d.op.body is not None and denied is not None and denied[1] not in request


def _has_reloaded_token(d: Difference) -> bool:
    """An agent was reloaded after its default token was set, and this request, or a write of that agent, uses it."""
    kinds = [
        op.kind for op in d.history if op.agent == d.op.agent and op.kind in ("agent.default-token", "agent.reload")
    ]
    has_reloaded = kinds[-1:] == ["agent.reload"] and "agent.default-token" in kinds
    return has_reloaded and (d.op.token == "none" or d.op.method == "DNS" or d.history[-1].token == "none")


def _registered(d: Difference) -> list[tuple[str, str]]:
    """The ID and the name of each registration at an agent."""
    bodies = (
        {name.lower(): value for name, value in op.body.items()} for op in d.history if op.kind == "agent.add-service"
    )
    return [(body.get("id") or body.get("name", ""), body.get("name", "")) for body in bodies]


def _has_renamed(d: Difference) -> bool:
    return len(set(_registered(d))) > len(dict(_registered(d)))


def _has_registered_again(d: Difference) -> bool:
    return len(_registered(d)) > len(dict(_registered(d)))


def _has_lost_token(d: Difference) -> bool:
    """A service or check was registered without the management token, and then a token has changed."""
    kinds = [op.kind for op in d.history if op.token != "root" or not op.kind.startswith("agent.add-")]
    first = next((at for at, kind in enumerate(kinds) if kind.startswith("agent.add-")), len(kinds))
    return any(kind.startswith(("acl.", "agent.default-token", "agent.reload")) for kind in kinds[first:])


def _has_foreign_policy(d: Difference) -> bool:
    return any(op.kind.startswith("acl.policy-") and '["dc2"]' in json.dumps(op.body) for op in d.history)


def _has_merged_policies(d: Difference) -> bool:
    tokens = (op.body for op in d.history if op.kind in ("acl.token-create", "acl.token-update"))
    return any(sum(len(links) for links in body.values() if isinstance(links, list)) > 1 for body in tokens)


def _repeats_check_id(d: Difference) -> bool:
    ids = re.findall(r'"checkid": "(.*?)"', json.dumps(d.history[-1].body), re.IGNORECASE)
    return d.history[-1].kind == "agent.add-service" and len(ids) > len(set(ids))


def _streams(d: Difference) -> bool:
    return any(view.get("headers", {}).get("x-consul-query-backend") == "streaming" for view in d.views)


DELIBERATE = [
    # docs/consul/compatibility.md, "What an application may notice". The prefix `rpc error making call: ` is dropped in side.py.
    Rule("a plain write keeps LockIndex", lambda d: d.key == "LockIndex" and d.reference < d.subject),
    Rule(
        "a write that changes nothing moves no index",
        lambda d: (
            _is_older_in_subject(d, "ModifyIndex")
            and re.match(r"(kv|acl|query)\.|txn", d.op.kind)
            and "Nodes" not in d.place
        ),
    ),
    Rule(
        "a registration that changes nothing moves no index",
        lambda d: _is_older_in_subject(d, "ModifyIndex") and _has_done(d, "agent.add-service", "catalog.register"),
    ),
    Rule("permissions are also checked for stored names", _denies_stored_name, Effect.REPEAT_AS_ROOT),
    Rule(
        "the services of a node are filtered by name",
        lambda d: (
            d.op.kind == "catalog.node"
            and d.op.token != "root"
            and d.place in ("body.Services.*", f"headers.{FILTERED}")
        ),
    ),
    Rule(
        "a filter on a field that is left out gets a response",
        lambda d: _statuses(d)[0] == 0 and "filter" in d.op.query,
    ),
    Rule(
        "an alias leads only to addresses of the family that was asked for",
        lambda d: d.op.query.get("type") in ("A", "AAAA") and "rows" in d.place and "CNAME" in str(d.subject),
    ),
    Rule("a reload keeps a token that only the API has set", _has_reloaded_token, Effect.END_RUN),
    Rule(
        "an unknown token gets SERVFAIL also for a query that does not exist",
        lambda d: d.op.kind == "dns.query"
        and (d.reference, d.subject) == (3, 2)
        and _has_done(d, "agent.default-token"),
    ),
    Rule(
        "a restore changes no check",
        lambda d: _has_done(d, "snapshot.restore") and _is_about_check(d) and _shows_service_of_check(d),
        Effect.END_RUN,
    ),
    Rule(
        "deleting a check needs the permission for the stored one",
        lambda d: (
            d.op.kind == "txn"
            and set(_statuses(d)) == {200, 409}
            and "Permission denied" in f"{d.reference} {d.subject}"
            and re.search(r'"check": \{"verb": "delete', json.dumps(d.op.body).lower())
        ),
        Effect.END_RUN,
    ),
    Rule(
        "an agent writes with its current default token, or with that of the check's service",
        lambda d: (
            d.history[-1].kind in ("agent.report", "agent.update")
            and d.op.kind == "health.state"
            and d.key in ("Status", "Output", "ModifyIndex")
            and _has_lost_token(d)
        ),
        Effect.END_RUN,
    ),
    Rule(
        "a token needs write access to each spelling of its service",
        lambda d: (
            d.history[-1].kind == "agent.add-service"
            and d.history[-1].token != "root"
            and (d.subject == MISSING or "fewer" in d.place)
            and all(
                any(f'"{name}"' in json.dumps(op.body) for op in d.history if op.kind in WRITES_SERVICES)
                for name in ("web", "Web")
            )
        ),
        Effect.END_RUN,
    ),
    Rule(
        "a token needs write access to the stored node",
        lambda d: (
            d.op.token != "root"
            and (d.op.kind, d.reference) in (("catalog.register", "200"), ("catalog.deregister", "200"))
            and re.search("'node:write'|Unknown (service|check) ID", d.subject)
        ),
        Effect.END_RUN,
    ),
    Rule("odd key names get a warning", lambda d: d.place == "headers.x-consul-kv-warning"),
    Rule("an unknown service ID is looked up elsewhere", lambda d: d.place == "body" and "?anywhere" in str(d.subject)),
]

VERSION = [
    # Curule follows Consul 2.1, and the reference is 1.16.
    Rule("the version in metadata", lambda d: d.key in ("consul-version", "version")),
    Rule(
        "the version in TXT records",
        lambda d: d.place.endswith("[]") and all("consul-version=" in str(x) for x in (d.reference, d.subject)),
    ),
    Rule(
        "X-Content-Type-Options on all responses",
        lambda d: d.place == "headers.x-content-type-options" and d.reference == MISSING,
    ),
    Rule("Content-Type without a body", lambda d: d.place == "headers.content-type" and not d.views[0]["body"]),
    Rule(
        "multi-port services", lambda d: d.key in ("Ports", "ServicePorts") and d.reference == MISSING and not d.subject
    ),
    Rule("?passing keeps the order", lambda d: d.place == "body(order)" and "passing" in d.op.query),
    Rule("redirects are 307", lambda d: _statuses(d) == (301, 307)),
    Rule(
        "ACLs apply before ?filter and after ?passing",
        lambda d: d.key == FILTERED and not {"filter", "passing"}.isdisjoint(d.op.query),
    ),
    Rule(
        "the list of services needs node:read",
        lambda d: (
            d.op.kind == "catalog.services"
            and d.op.token != "root"
            and (d.key == FILTERED or d.subject == MISSING or "fewer" in d.place)
        ),
    ),
    Rule(
        "an unknown address is NXDOMAIN",
        lambda d: (
            d.place == "dns.rcode" and (d.op.kind, d.reference, d.subject) in (("dns.ptr", 2, 3), ("dns.addr", 0, 3))
        ),
    ),
    Rule(
        "transactions store TaggedAddresses",
        lambda d: d.history[-1].kind == "txn" and d.key.endswith("TaggedAddresses") and d.reference == MISSING,
        Effect.END_RUN,
    ),
]

BETTER = [
    # Curule does not copy these faults of Consul.
    Rule(
        "checks follow the name and tags of their service",
        lambda d: (
            _has_done(d, "agent.add-service")
            and _is_about_check(d)
            and (_shows_service_of_check(d) or _is_newer_in_subject(d, "ModifyIndex"))
        ),
    ),
    Rule(
        "a filter sees that checks follow their service",
        lambda d: (
            re.search("ServiceTags|ServiceName", str(d.op.query.get("filter")))
            and (_is_about_check(d) or d.op.kind == "health.service")
            and (d.place.endswith("rows)") or d.place == "body.*")
            and _has_registered_again(d)
        ),
    ),
    Rule(
        # Consul's client agents do not cache such a policy correctly.
        "a policy for another datacenter is like any other",
        lambda d: d.op.agent == "client"
        and d.op.kind.startswith("agent.")
        and d.op.token != "root"
        and _has_foreign_policy(d),
        Effect.END_RUN,
    ),
    Rule(
        "a service whose ID has changed its case can be removed",
        lambda d: d.op.kind == "catalog.deregister" and d.reference == "500 Missing service registration",
        Effect.END_RUN,
    ),
    Rule(
        "permissions follow the new name of a service",
        lambda d: (
            d.op.token != "root"
            and (_is_about_check(d) or d.op.kind in ("agent.report", "agent.update"))
            and (d.key == FILTERED or d.place in ("status", "body.*") or d.place.endswith("rows)"))
            and _has_renamed(d)
        ),
        Effect.END_RUN,
    ),
    Rule(
        "with ?node-meta, a filter still sees the node",
        lambda d: d.op.kind == "catalog.services"
        and "node-meta" in d.op.query
        and re.search("Node|Datacenter|Address|ID", str(d.op.query.get("filter"))),
    ),
    Rule(
        "a transaction fails if it cannot store a record",
        lambda d: (
            d.op.kind == "txn"
            and _statuses(d) == (200, 409)
            and re.search("Missing (node|service) reg|Invalid Service Meta", str(d.subject))
        ),
        Effect.END_RUN,
    ),
    Rule(
        "checks are listed under the new name of their service",
        lambda d: d.op.kind == "health.checks" and d.place.startswith("body") and _has_renamed(d),
    ),
    Rule(
        "?replace-existing-checks does not end maintenance",
        lambda d: (
            "replace-existing-checks" in d.history[-1].query and "_service_maintenance:" in f"{d.key} {d.subject}"
        ),
        Effect.END_RUN,
    ),
    Rule(
        # Consul changes its cached copy of a policy when it merges service rules, so other tokens gain permissions.
        "a token gains nothing from the other policies of other tokens",
        lambda d: _statuses(d) == (200, 403) and "'service:write'" in d.subject and _has_merged_policies(d),
        Effect.END_RUN,
    ),
    Rule(
        "a check finds its service in any case",
        lambda d: _statuses(d) == (500, 200) and "Unknown service ID" in d.reference,
        Effect.END_RUN,
    ),
]

HARMLESS = [
    Rule(
        "null or empty",
        lambda d: d.place.startswith("body") and d.reference in (None, [], {}) and d.subject in (None, [], {}),
    ),
    Rule("both refuse a write, for different reasons", lambda d: d.op.is_write and min(_statuses(d)) >= 400),
    Rule(
        "an unknown token is refused before anything else",
        lambda d: d.subject == "403 ACL not found" and _statuses(d)[0] >= 400,
    ),
    Rule("headers of a bad request", lambda d: d.place.startswith("headers.") and _statuses(d) == (400, 400)),
    Rule("headers of Consul's streaming backend", lambda d: d.place.startswith("headers.") and _streams(d)),
    Rule(
        "an unknown token cannot execute a query that has its own",
        lambda d: d.op.kind == "query.execute" and d.subject == "403 ACL not found",
    ),
    Rule(
        "KnownLeader of a snapshot from Consul's servers",
        lambda d: d.op.kind == "snapshot.save" and d.key == "x-consul-knownleader",
    ),
    Rule(
        "NodeMeta of a prepared query is not validated",
        lambda d: _statuses(d) == (500, 200) and "Invalid prepared query: Couldn't load metadata" in d.reference,
        Effect.END_RUN,
    ),
    Rule(
        "deleting a check without a node",
        lambda d: _statuses(d) == (409, 200) and "missing a value" in d.reference,
        Effect.END_RUN,
    ),
    Rule(
        "the TXT record of an alias is an additional record",
        lambda d: d.op.kind == "dns.node"
        and "CNAME" in str(d.views[1])
        and "TXT" in str(d.views[1]["dns"].get("additional")),
    ),
    Rule("two checks of a service with one ID", lambda d: _is_about_check(d) and _repeats_check_id(d), Effect.END_RUN),
    Rule(
        "a read has two faults",
        lambda d: d.place == "status"
        and min(_statuses(d)) >= 400
        and re.search("passing|boolean expression|Bad limit", f"{d.reference} {d.subject}"),
    ),
    Rule(
        "Consul names the status of a random instance",
        lambda d: d.key == "x-consul-reason" and {d.reference, d.subject} == {"critical", "maintenance"},
    ),
    Rule(
        "a query finds no service without a name",
        lambda d: d.op.kind == "query.execute" and "fewer" in d.place and all(row.endswith("/") for row in d.reference),
    ),
    Rule(
        "a wrong selector without rows",
        lambda d: _statuses(d) == (500, 200) and "Selector" in d.reference and not d.views[1]["body"],
    ),
    Rule(
        "the prefix of a filter's error",
        lambda d: d.place == "body" and d.subject == f"Failed to create boolean expression evaluator: {d.reference}",
    ),
    Rule(
        "a deleted query is 404 with index 1, as in Consul",
        lambda d: d.place == "promise" and d.op.kind == "query.get" and d.reference == d.subject,
    ),
]

GROUPS = {
    "deliberate": DELIBERATE,
    "version": VERSION,
    "better": BETTER,
    "harmless": HARMLESS,
    # For Consul against Consul, which does not keep all promises of promises.py.
    "promises": [Rule("a promise is broken", lambda d: d.place == "promise")],
}
