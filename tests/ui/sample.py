"""A shop's infrastructure as sample data: what the manual's screenshots show."""

import base64
import json

from agent import Agent

# Nodes: address, zone and kind of machine.
NODES = {
    "edge-1": ("10.20.0.11", "eu-west-1a", "c7g.large"),
    "edge-2": ("10.20.1.11", "eu-west-1b", "c7g.large"),
    "app-1": ("10.20.0.21", "eu-west-1a", "m7g.xlarge"),
    "app-2": ("10.20.1.21", "eu-west-1b", "m7g.xlarge"),
    "app-3": ("10.20.2.21", "eu-west-1c", "m7g.xlarge"),
    "app-4": ("10.20.0.22", "eu-west-1a", "m7g.xlarge"),
    "data-1": ("10.20.0.31", "eu-west-1a", "r7g.2xlarge"),
    "data-2": ("10.20.1.31", "eu-west-1b", "r7g.2xlarge"),
    "data-3": ("10.20.2.31", "eu-west-1c", "r7g.2xlarge"),
    "ops-1": ("10.20.0.41", "eu-west-1a", "m7g.large"),
}

# Services: port, tags, version, nodes.
SERVICES: dict[str, tuple[int, list[str], str, list[str]]] = {
    "alertmanager": (9093, ["monitoring"], "0.28.1", ["ops-1"]),
    "carts": (8081, ["http", "stable"], "3.8.0", ["app-1", "app-2", "app-3"]),
    "checkout": (8080, ["http", "stable"], "5.21.3", ["app-1", "app-2", "app-3", "app-4"]),
    "elasticsearch": (9200, ["search"], "8.17.0", ["data-1", "data-2", "data-3"]),
    "grafana": (3000, ["monitoring"], "12.0.2", ["ops-1"]),
    "images": (8086, ["http"], "1.4.9", ["app-3", "app-4"]),
    "inventory": (8082, ["http", "stable"], "2.30.1", ["app-2", "app-4"]),
    "mail-relay": (2525, ["smtp"], "1.9.0", ["app-1"]),
    "nginx": (443, ["public", "tls"], "1.28.0", ["edge-1", "edge-2"]),
    "orders": (8083, ["http", "stable"], "7.2.0", ["app-1", "app-2", "app-3"]),
    "payments": (8084, ["http", "stable", "pci"], "4.11.2", ["app-1", "app-3"]),
    "postgres": (5432, ["primary"], "17.5", ["data-1"]),
    "prometheus": (9090, ["monitoring"], "3.4.1", ["ops-1"]),
    "rabbitmq": (5672, ["amqp"], "4.1.0", ["data-2", "data-3"]),
    "redis": (6379, ["cache"], "8.0.2", ["data-1", "data-2"]),
    "search": (8085, ["http", "canary"], "6.0.0-rc.2", ["app-2", "app-4"]),
}

# What is wrong tonight: service, node, status, output.
TROUBLE = {
    ("checkout", "app-2"): (
        "critical",
        'HTTP GET http://10.20.1.21:8080/health: 503 Service Unavailable Output: {"status":"down",\n'
        ' "postgres":"connect 10.20.0.31:5432: connection refused",\n "redis":"ok","uptime_s":86211}',
    ),
    ("search", "app-4"): (
        "warning",
        'HTTP GET http://10.20.0.22:8085/health: 429 Too Many Requests Output: {"queue":412,"limit":400}',
    ),
    ("rabbitmq", "data-3"): ("critical", "dial tcp 10.20.2.31:5672: connect: connection refused"),
}

CHECKOUT_YAML = """# Read at start and on SIGHUP.
server:
  listen: 0.0.0.0:8080
  timeout: 15s
postgres:
  service: postgres
  tag: primary
  pool: { min: 4, max: 32 }
payment:
  retries: 3
  providers: [card, invoice, transfer]
"""
LIMITS = {
    "requests_per_minute": 600,
    "burst": 50,
    "per_country": {"DE": 900, "FR": 700, "NL": 400},
    "blocked_networks": ["192.0.2.0/24", "198.51.100.0/24"],
}
KEYS = {
    "config/carts/settings.json": json.dumps({"ttl_days": 30, "max_items": 200}),
    "config/checkout/production.yaml": CHECKOUT_YAML,
    "config/checkout/staging.yaml": CHECKOUT_YAML.replace("max: 32", "max: 8"),
    "config/checkout/limits.json": json.dumps(LIMITS),
    "config/checkout/banner.txt": "",
    "config/checkout/regions/de.json": json.dumps({"currency": "EUR", "vat": 19}),
    "config/checkout/regions/fr.json": json.dumps({"currency": "EUR", "vat": 20}),
    "config/orders/settings.json": json.dumps({"archive_after_days": 365}),
    "config/search/synonyms.txt": "sofa, couch\nlamp, light\n",
    "features/express-checkout": "on",
    "features/new-search": "25%",
    "features/wishlists": "off",
    "releases/checkout": "5.21.3",
    "releases/search": "6.0.0-rc.2",
    "terraform/network": '{"version":4,"serial":118}',
}

POLICIES = {
    "checkout": 'service "checkout" {\n  policy = "write"\n}\nservice_prefix "" {\n  policy = "read"\n}\n'
    'node_prefix "" {\n  policy = "read"\n}\nkey_prefix "config/checkout/" {\n  policy = "read"\n}\n',
    "deploy": 'key_prefix "releases/" {\n  policy = "write"\n}\nevent "deploy" {\n  policy = "write"\n}\n',
    "monitoring": 'service_prefix "" {\n  policy = "read"\n}\nnode_prefix "" {\n  policy = "read"\n}\nagent_prefix "" {\n'
    '  policy = "read"\n}\n',
}


def fill(agent: Agent) -> None:
    """Registers everything with an agent that has access control."""
    for name, (address, zone, machine) in NODES.items():
        meta = {"zone": zone, "machine": machine, "os": "debian-13"}
        check = {"CheckID": "disk", "Name": "Disk space", "Status": "passing", "Output": "/ 41% used, /var 58% used"}
        agent.call("PUT", "/v1/catalog/register", {"Node": name, "Address": address, "NodeMeta": meta, "Check": check})
    for name, (port, tags, version, nodes) in SERVICES.items():
        for node in nodes:
            register(agent, name, port, tags, version, node)
    register(agent, "postgres", 5432, ["replica"], "17.5", "data-2")
    for key, value in KEYS.items():
        agent.call("PUT", f"/v1/kv/{key}", value)
    lock(agent, "data-1", "postgres-leader", "locks/postgres/leader", "data-1")
    lock(agent, "ops-1", "nightly-billing", "locks/jobs/nightly-billing", "run 4127")
    agent.call("PUT", "/v1/session/create", {"Node": "app-3", "Name": "search-indexer", "TTL": "30s", "NodeChecks": []})
    nearest = {"Service": "checkout", "OnlyPassing": True, "Tags": ["stable"], "Near": "_agent"}
    agent.call("POST", "/v1/query", {"Name": "checkout-nearest", "Service": nearest, "DNS": {"TTL": "5s"}})
    primary = {"Service": "postgres", "OnlyPassing": True, "Tags": ["primary"]}
    agent.call("POST", "/v1/query", {"Name": "postgres-primary", "Service": primary})
    for event, payload in [("deploy", "checkout 5.21.3"), ("cache-flush", "images"), ("deploy", "search 6.0.0-rc.2")]:
        agent.call("PUT", f"/v1/event/fire/{event}", payload)
    permissions(agent)


def register(agent: Agent, name: str, port: int, tags: list[str], version: str, node: str) -> None:
    address = NODES[node][0]
    fine = f"HTTP GET http://{address}:{port}/health: 200 OK" if "http" in tags else f"TCP connect {address}:{port}: Success"
    status, output = TROUBLE.get((name, node), ("passing", fine))
    service = {"ID": f"{name}-{node}", "Service": name, "Port": port, "Tags": [*tags, f"v{version}"]}
    service["Meta"] = {"version": version}
    check = {"CheckID": f"{name}-{node}:health", "Name": f"{name} health", "ServiceID": f"{name}-{node}"}
    check |= {"Status": status, "Output": output, "Type": "http" if "http" in tags else "tcp"}
    body = {"Node": node, "Address": address, "SkipNodeUpdate": True, "Service": service, "Check": check}
    agent.call("PUT", "/v1/catalog/register", body)


def lock(agent: Agent, node: str, name: str, key: str, value: str) -> None:
    session = {"Node": node, "Name": name, "NodeChecks": [], "LockDelay": "15s"}
    made = agent.call("PUT", "/v1/session/create", session)["ID"]
    agent.call("PUT", f"/v1/kv/{key}?acquire={made}", value)


def permissions(agent: Agent) -> None:
    for name, rules in POLICIES.items():
        agent.call("PUT", "/v1/acl/policy", {"Name": name, "Description": f"For {name}", "Rules": rules})
    role = {"Name": "ci", "Description": "Pipelines that roll out releases", "Policies": [{"Name": "deploy"}]}
    agent.call("PUT", "/v1/acl/role", role)
    for text, policy in [("checkout on app-1 to app-4", "checkout"), ("Prometheus and Grafana", "monitoring")]:
        agent.call("PUT", "/v1/acl/token", {"Description": text, "Policies": [{"Name": policy}]})
    agent.call("PUT", "/v1/acl/token", {"Description": "Release pipeline", "Roles": [{"Name": "ci"}]})
