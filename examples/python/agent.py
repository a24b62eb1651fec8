"""Where the agent is, as every tool around Consul finds it: CONSUL_HTTP_ADDR, CONSUL_HTTP_TOKEN, CONSUL_HTTP_SSL."""

import os
from typing import Any
from unittest.mock import patch

DEFAULT = "127.0.0.1:8500"


def location() -> tuple[str, str, int]:
    """Scheme, host and port out of CONSUL_HTTP_ADDR, with or without a scheme."""
    given = os.environ.get("CONSUL_HTTP_ADDR", DEFAULT)
    scheme = "https" if os.environ.get("CONSUL_HTTP_SSL", "").lower() in ("1", "true") else "http"
    if "://" in given:
        scheme, given = given.split("://", 1)
    host, _, port = given.rstrip("/").rpartition(":")
    if not port.isdigit():
        return scheme, given.rstrip("/"), 443 if scheme == "https" else 80
    return scheme, host, int(port)


def client() -> Any:
    """A client for that agent; both `python-consul` and `py-consul` provide this module."""
    import consul

    scheme, host, port = location()
    # python-consul prefers these variables to its arguments, and refuses an address with a scheme.
    with patch.dict(os.environ):
        os.environ.pop("CONSUL_HTTP_ADDR", None)
        os.environ.pop("CONSUL_HTTP_SSL", None)
        return consul.Consul(host=host, port=port, scheme=scheme, token=os.environ.get("CONSUL_HTTP_TOKEN"))


def url(path: str) -> str:
    """The address of an API path, for plain HTTP clients."""
    scheme, host, port = location()
    return f"{scheme}://{host}:{port}{path}"


def headers() -> dict[str, str]:
    """The token, for plain HTTP clients."""
    return {"X-Consul-Token": os.environ.get("CONSUL_HTTP_TOKEN", "")}
