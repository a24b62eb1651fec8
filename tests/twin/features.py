"""Features of the mesh as config entries. A seed combines two or three of them."""

import random
from typing import Any

from deployment import merged

Entries = dict[str, dict[str, Any]]
"""The fields of each entry, by `<kind>/<name>`."""

LOCAL_INSTANCES_FAIL = "local instances fail"
SUBSETS = {"Subsets": {name: {"Filter": f"Service.Meta.version == {name}"} for name in ("v1", "v2")}}
API, OTHER = "service-resolver/api", "service-resolver/other"
ORDER = (API, OTHER, "service-splitter/api", "service-router/api", "service-defaults/api", "service-defaults/web")
"""An entry may refer to those before it."""


def route(destination: dict[str, str]) -> Entries:
    return {
        "service-router/api": {"Routes": [{"Match": {"HTTP": {"PathPrefix": "/routed"}}, "Destination": destination}]}
    }


def split(*halves: dict[str, str]) -> Entries:
    return {"service-splitter/api": {"Splits": [{"Weight": 50} | half for half in halves]}}


def failover(*targets: dict[str, str]) -> dict[str, Any]:
    return {"Failover": {"*": {"Targets": list(targets)}}}


def lua(service: str, side: str) -> Entries:
    script = f'function envoy_on_request(request) request:headers():add("x-lua", "{side}") end'
    arguments = {"ProxyType": "connect-proxy", "Listener": side, "Script": script}
    extensions = [{"Name": "builtin/lua", "Arguments": arguments}]
    return {f"service-defaults/{service}": {"Protocol": "http", "EnvoyExtensions": extensions}}


def override(**settings: Any) -> Entries:
    return {"service-defaults/web": {"Protocol": "http", "UpstreamConfig": {"Overrides": [{"Name": "api"} | settings]}}}


FEATURES: dict[str, Entries] = {
    "default subset": {API: SUBSETS | {"DefaultSubset": "v1"}},
    "route to a subset": {API: SUBSETS} | route({"ServiceSubset": "v2"}),
    "route to a service": route({"Service": "other", "PrefixRewrite": "/rewritten"}),
    "split between subsets": {API: SUBSETS} | split({"ServiceSubset": "v1"}, {"ServiceSubset": "v2"}),
    "split between services": split({}, {"Service": "other"}),
    "redirect to a service": {API: {"Redirect": {"Service": "other"}}},
    "redirect to a peer": {API: {"Redirect": {"Service": "api", "Peer": "far"}}},
    "other redirects to a peer": {OTHER: {"Redirect": {"Service": "api", "Peer": "far"}}},
    "other redirects to a subset": {API: SUBSETS, OTHER: {"Redirect": {"Service": "api", "ServiceSubset": "v2"}}},
    "failover to a peer": {API: failover({"Peer": "far"})},
    "failover to a service": {API: failover({"Service": "other"})},
    "failover to a subset and a peer": {API: SUBSETS | failover({"ServiceSubset": "v2"}, {"Peer": "far"})},
    "other fails over to a peer": {OTHER: failover({"Service": "api", "Peer": "far"})},
    "timeouts": {API: {"ConnectTimeout": "9s", "RequestTimeout": "40s"}},
    "timeouts of other": {OTHER: {"ConnectTimeout": "7s", "RequestTimeout": "30s"}},
    "load balancer": {API: {"LoadBalancer": {"Policy": "least_request"}}},
    "override of the timeout": override(ConnectTimeoutMs=3000),
    "override of the protocol": override(Protocol="tcp"),
    "inbound extension": lua("api", "inbound"),
    "outbound extension": lua("web", "outbound"),
    LOCAL_INSTANCES_FAIL: {},
}


def case(seed: int) -> tuple[list[str], Entries]:
    """The names of the features, and their entries in the order of writing."""
    dice = random.Random(seed)
    names = dice.sample(sorted(FEATURES), dice.choice((2, 3)))
    if LOCAL_INSTANCES_FAIL not in names and dice.random() < 0.25:
        names.append(LOCAL_INSTANCES_FAIL)
    entries: Entries = {}
    for name in names:
        entries = merged(entries, FEATURES[name])
    return names, {key: entries[key] for key in ORDER if key in entries}
