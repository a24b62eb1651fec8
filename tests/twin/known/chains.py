"""The differences in the mesh that `pairs.py` expects. The body of each operation holds the entries of the case."""

from typing import Any

from compare import Difference
from features import API, OTHER
from known.rule import Rule

CHAIN = "discovery-chain/…"


def _resolvers(d: Difference) -> list[Any]:
    return [d.op.body.get(name, {}) for name in (API, OTHER)]


def _is_led_astray(d: Difference) -> bool:
    """A resolver leads to a peer's service, and the local resolver of that name would lead elsewhere."""
    api, other = _resolvers(d)
    is_redirected = any(resolver.get("Redirect", {}).get("Peer") for resolver in (api, other))
    leads_on = api.get("Redirect", {}).get("Service") == "other"
    return is_redirected and bool({"DefaultSubset", "Failover"} & api.keys()) or leads_on and "far" in str(other)


def _has_timeouts_and_peer(d: Difference) -> bool:
    return any("ConnectTimeout" in resolver and resolver.get("Redirect", {}).get("Peer") for resolver in _resolvers(d))


def _is_configured(d: Difference) -> bool:
    shown = f"{d.subject // 10**9}s" if isinstance(d.subject, int) else d.subject
    return any(resolver.get(d.key) == shown for resolver in _resolvers(d))


def _lacks_only_subset(d: Difference) -> bool:
    api = _resolvers(d)[0]
    passed = {answer for answer in d.reference if answer.startswith("200")}
    all_pass = all(answer.startswith("200") for answer in d.subject)
    return (
        "Subsets" in api and "far" in str(api) and all_pass and passed < set(d.subject) and passed != set(d.reference)
    )


RULES = [
    Rule(
        "a local resolver does not make a redirect to a peer invalid", "config", "body[]", "500", "200", _is_led_astray
    ),
    Rule(
        "a local redirect or subset does not apply to a peer's service",
        CHAIN,
        "body.StartNode | ….NextNode | ….Failover.Targets[]",
        "….near",
        "….external.far",
        _is_led_astray,
    ),
    Rule(
        "so the chain has the peer's target",
        CHAIN,
        "body.Nodes.….external.far | body.Targets.….external.far",
        "(missing)",
        "{…}",
        _is_led_astray,
    ),
    Rule(
        "so the chain lacks the local target and its failover",
        CHAIN,
        "body.Nodes.….near | body.Targets.….near | ….external.far.Resolver.Failover",
        "{…}",
        "(missing)",
        _is_led_astray,
    ),
    Rule(
        "a peer's service gets the timeouts of the resolver",
        CHAIN,
        "….external.far.…Timeout",
        "5s | (missing)",
        "<as configured>",
        _is_configured,
    ),
    Rule(
        "with those timeouts, its resolver is not the default",
        CHAIN,
        "….external.far.Resolver.Default",
        "true",
        "(missing)",
        _has_timeouts_and_peer,
    ),
    Rule(
        "requests for a subset that leads to a peer succeed",
        "traffic",
        "answers",
        "[…]",
        '["200 …]',
        _lacks_only_subset,
    ),
]
