"""Differences that are expected only if the subject has agents of Consul."""

from compare import Difference
from known.better import WITH_CHECKS
from known.circumstances import registrations
from known.rule import Rule


def _has_either_registration(d: Difference) -> bool:
    written = registrations(d, d.row["ServiceID"]) if "CheckID" in d.row else []
    versions = {(body.get("name"), *(body.get("tags") or ())) for body in written}
    return len(versions) > 1 and (d.row.get("ServiceName"), *(d.row.get("ServiceTags") or ())) in versions


RULES = [
    Rule(
        "at Consul's agents, a check follows its service at a random time",
        WITH_CHECKS,
        "….ServiceName | ….ServiceTags… | ….ModifyIndex",
        "<old or new>",
        "<new or old>",
        _has_either_registration,
    ),
]
