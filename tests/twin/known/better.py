"""Faults of Consul that Curule does not copy."""

import re

from compare import Difference
from known.circumstances import (
    bodies,
    is_limited,
    is_newer,
    mentions,
    registrations,
    unshared_rows,
    was_renamed,
    write_number,
)
from known.rule import FILTERED, Effect, Rule, matches

WITH_CHECKS = "agent/checks | agent/health/… | health/… | query/…/execute"
UNSTORABLE = "409 …Missing node registration | 409 …Missing service registration | 409 …Invalid Service Meta…"
ROWS = "body.… | body(… rows)"
ROW_OR_NONE = "{…} | (missing) | […]"


def _follows_service(d: Difference) -> bool:
    """The check has the name or the tags of a later registration of its service."""
    field = "name" if d.key == "ServiceName" else "tags"
    later = registrations(d, d.row["ServiceID"])[1:]
    return any((body.get(field) or None) == (d.row[d.key] or None) for body in later)


def _moved_with_service(d: Difference) -> bool:
    if "CheckID" not in d.row or not is_newer(d) or len(registrations(d, d.row["ServiceID"])) < 2:
        return False

    writes = [op for op in d.history if op.is_write]
    return any(mentions(op.body, d.row["ServiceID"]) for op in writes[write_number(d.subject) - 1 :][:1])


def _unshared_services(d: Difference) -> list[str]:
    """The IDs of the services in the rows that one side lacks; empty if the difference is inside a row."""
    rows = [] if d.place.startswith("body.*.") else unshared_rows(d)
    return [row["Service"]["ID"] if "Service" in row else row["ServiceID"] for row in rows]


def _filters_by_service(d: Difference) -> bool:
    if not re.search("ServiceTags|ServiceName", d.op.query.get("filter", "")):
        return False
    return {len(registrations(d, service)) > 1 for service in _unshared_services(d)} == {True}


def _lists_renamed(d: Difference) -> bool:
    is_by_name = is_limited(d) or d.op.kind == "health.checks"
    return is_by_name and {was_renamed(d, service) for service in _unshared_services(d)} == {True}


def _denies_renamed(d: Difference) -> bool:
    named = (body for body in bodies(d, "agent.add-service") if f'on "{body.get("name")}"' in d.reference + d.subject)
    return any(was_renamed(d, body.get("id") or body["name"]) for body in named)


def _had_foreign_policy(d: Difference) -> bool:
    """The request's token has had such a policy, directly or by a role. Consul's client agents cache it wrongly."""
    policies = bodies(d, "acl.policy-create", "acl.policy-update")
    names = [body["name"] for body in policies if body.get("datacenters") == ["dc2"]]
    roles = bodies(d, "acl.role-create", "acl.role-update")
    names += [role["name"] for role in roles if any(mentions(role, name) for name in names)]

    writes = [op for op in d.history if op.kind in ("acl.token-create", "acl.token-update")]
    links = [op.body for op in writes if d.op.token == "none" or f"<{d.op.token}-accessor>" in str(op)]
    return d.op.agent == "client" and any(mentions(links, name) for name in names)


def _has_merged_policies(d: Difference) -> bool:
    tokens = bodies(d, "acl.token-create", "acl.token-update")
    links = (sum(len(field) for field in body.values() if isinstance(field, list)) for body in tokens)
    return is_limited(d) and any(count > 1 for count in links)


def _has_id_in_other_case(d: Difference) -> bool:
    unknown = d.reference.split("'")[1]
    written = re.findall(r"'(?:id|service)': '(.*?)'", str(bodies(d, "catalog.register", "txn")))
    return any(name != unknown and name.lower() == unknown.lower() for name in written)


def _adds_only_unstorable(d: Difference) -> bool:
    errors = d.views[1]["body"]["Errors"]
    return all(str(error["OpIndex"]) in d.reference or matches(UNSTORABLE, f"409 {error['What']}") for error in errors)


def _keeps_maintenance(d: Difference) -> bool:
    is_replaced = "replace-existing-checks" in d.history[-1].query
    return is_replaced and all(row["CheckID"].startswith("_service_maintenance:") for row in unshared_rows(d))


def _has_renamed_check(d: Difference) -> bool:
    """The last write has taken a check's ID. The difference is the renamed check, or the result under that ID."""
    suffixed = (row for row in unshared_rows(d) if row["CheckID"].endswith(f"@{row['ServiceID']}"))
    shared_ids = {row["CheckID"].rpartition("@")[0] for row in suffixed}
    is_registration = d.history[-1].kind in ("agent.add-service", "agent.add-check")

    if d.place.startswith("body.*."):
        return is_registration and d.row["CheckID"] in shared_ids
    return is_registration and len(shared_ids) == len(unshared_rows(d))


RULES = [
    Rule(
        "checks follow the name and tags of their service",
        WITH_CHECKS,
        "….ServiceName | ….ServiceTags…",
        "<the old ones>",
        "<the new ones>",
        _follows_service,
    ),
    Rule(
        "a check that follows its service gets a new index",
        "health/… | query/…/execute",
        "….ModifyIndex",
        "<the one before>",
        "<that of the registration>",
        _moved_with_service,
    ),
    Rule(
        "a filter sees that checks follow their service",
        "agent/checks | health/…",
        ROWS,
        ROW_OR_NONE,
        ROW_OR_NONE,
        _filters_by_service,
    ),
    Rule(
        "checks are listed and hidden by the new name of their service",
        "agent/checks | health/…",
        f"{ROWS} | {FILTERED}",
        f"{ROW_OR_NONE} | true",
        f"{ROW_OR_NONE} | true",
        _lists_renamed,
    ),
    Rule(
        "writing a check needs access to the new name of its service",
        "agent/check/…",
        "status",
        "200 | 403 …'service:write'…",
        "403 …'service:write'… | 200",
        _denies_renamed,
        Effect.END_RUN,
    ),
    Rule(
        "at a client agent, a policy for another datacenter costs a token no permissions",
        "agent/service… | agent/check… | agent/health/…",
        f"status | body.… | {FILTERED}",
        "403 Permission denied… | (missing) | true",
        "200 | 404 … | {…} | (missing)",
        _had_foreign_policy,
        Effect.END_RUN,
    ),
    Rule(
        "a service whose ID has changed its case can be removed",
        "catalog/deregister",
        "status",
        "500 Missing service registration",
        "200",
        effect=Effect.END_RUN,
    ),
    Rule(
        "a check finds its service in any case",
        "catalog/register",
        "status",
        "500 Unknown service ID…",
        "200",
        _has_id_in_other_case,
        Effect.END_RUN,
    ),
    Rule(
        "with `?node-meta`, a filter still sees the node",
        "catalog/services",
        "body.…",
        "[…] | (missing)",
        "(missing) | […]",
        lambda d: (
            d.op.query.get("node-meta")
            and re.search(r"\b(Node|Datacenter|Address|TaggedAddresses|ID)", d.op.query.get("filter", ""))
        ),
    ),
    Rule(
        "a transaction fails if it cannot store a record",
        "txn",
        "status",
        "200",
        UNSTORABLE,
        lambda d: mentions(d.op.body, "cas"),
        Effect.END_RUN,
    ),
    Rule(
        "a refused transaction also lists a record that it cannot store",
        "txn",
        "body.Errors(more rows)",
        "<without that step>",
        "<with it>",
        _adds_only_unstorable,
    ),
    Rule(
        "`?replace-existing-checks` does not end maintenance",
        "agent/checks | health/state/…",
        "body._service_maintenance:… | body(more rows)",
        "(missing) | […]",
        "…_service_maintenance:…",
        _keeps_maintenance,
        Effect.END_RUN,
    ),
    Rule(
        "a service keeps a check whose ID another one takes",
        "agent/checks | health/state/…",
        "body.…@… | body(more rows) | ….Status | ….Output",
        "<one check, with the old result>",
        "<two checks, each with its own>",
        _has_renamed_check,
        Effect.END_RUN,
    ),
    # Consul changes its cached copy of a policy when it merges service rules.
    Rule(
        "a token gains nothing from the policies of other tokens",
        "catalog/… | agent/service/… | agent/check/…",
        "status",
        "200",
        "403 …'service:write'…",
        _has_merged_policies,
        Effect.END_RUN,
    ),
]
