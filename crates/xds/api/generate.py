"""Writes envoy.binpb: the part of Envoy's published protobuf definitions that the crate uses.

    pip install xds-protos==1.85.0 && python generate.py

The result is a FileDescriptorSet with the messages in ROOTS and all that they refer to, without options and services.
The definitions are the work of the Envoy, xDS and OpenTelemetry authors, under the Apache License 2.0.
"""

import importlib
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2

# File, without ".proto", and its messages.
ROOTS: dict[str, str] = {
    "envoy.config.cluster.v3.cluster": "Cluster",
    "envoy.config.listener.v3.listener": "Listener",
    "envoy.extensions.access_loggers.file.v3.file": "FileAccessLog",
    "envoy.extensions.access_loggers.open_telemetry.v3.logs_service": "OpenTelemetryAccessLogConfig",
    "envoy.extensions.access_loggers.stream.v3.stream": "StdoutAccessLog StderrAccessLog",
    "envoy.extensions.clusters.aggregate.v3.cluster": "ClusterConfig",
    "envoy.extensions.filters.http.ext_authz.v3.ext_authz": "ExtAuthz",
    "envoy.extensions.filters.http.grpc_http1_bridge.v3.config": "Config",
    "envoy.extensions.filters.http.grpc_stats.v3.config": "FilterConfig",
    "envoy.extensions.filters.http.jwt_authn.v3.config": "JwtAuthentication",
    "envoy.extensions.filters.http.lua.v3.lua": "Lua",
    "envoy.extensions.filters.http.rbac.v3.rbac": "RBACPerRoute",
    "envoy.extensions.filters.http.router.v3.router": "Router",
    "envoy.extensions.filters.http.wasm.v3.wasm": "Wasm",
    "envoy.extensions.filters.listener.http_inspector.v3.http_inspector": "HttpInspector",
    "envoy.extensions.filters.listener.original_dst.v3.original_dst": "OriginalDst",
    "envoy.extensions.filters.listener.tls_inspector.v3.tls_inspector": "TlsInspector",
    "envoy.extensions.filters.network.connection_limit.v3.connection_limit": "ConnectionLimit",
    "envoy.extensions.filters.network.ext_authz.v3.ext_authz": "ExtAuthz",
    "envoy.extensions.filters.network.http_connection_manager.v3.http_connection_manager": "HttpConnectionManager",
    "envoy.extensions.filters.network.rbac.v3.rbac": "RBAC",
    "envoy.extensions.filters.network.sni_cluster.v3.sni_cluster": "SniCluster",
    "envoy.extensions.filters.network.tcp_proxy.v3.tcp_proxy": "TcpProxy",
    "envoy.extensions.filters.network.wasm.v3.wasm": "Wasm",
    "envoy.extensions.load_balancing_policies.least_request.v3.least_request": "LeastRequest",
    "envoy.extensions.load_balancing_policies.round_robin.v3.round_robin": "RoundRobin",
    "envoy.extensions.load_balancing_policies.wrr_locality.v3.wrr_locality": "WrrLocality",
    "envoy.extensions.transport_sockets.tls.v3.secret": "Secret",
    "envoy.extensions.transport_sockets.tls.v3.tls": "DownstreamTlsContext UpstreamTlsContext",
    "envoy.extensions.transport_sockets.tls.v3.tls_spiffe_validator_config": "SPIFFECertValidatorConfig",
    "envoy.extensions.upstreams.http.v3.http_protocol_options": "HttpProtocolOptions",
    "google.protobuf.wrappers": "StringValue",
    "xds.type.v3.typed_struct": "TypedStruct",
}


def outermost(declared: Any) -> Any:
    return outermost(declared.containing_type) if declared.containing_type else declared


def references(declared: Any) -> list[Any]:
    """The top-level messages and enums that a message, or one nested in it, refers to."""
    types = [field.message_type or field.enum_type for field in getattr(declared, "fields", [])]
    nested = [used for inner in getattr(declared, "nested_types", []) for used in references(inner)]
    return [outermost(used) for used in types if used] + nested


def strip_options(proto: Any) -> None:
    """Removes validation rules and annotations. The options that affect the encoding stay."""
    for field, value in proto.ListFields():
        if field.name == "options":
            for option, _ in value.ListFields():
                if option.is_extension:
                    value.ClearExtension(option)
            if not value.ListFields():
                proto.ClearField("options")
        elif field.message_type:
            for inner in value:
                strip_options(inner)


def main() -> None:
    waiting = [
        importlib.import_module(f"{file}_pb2").DESCRIPTOR.message_types_by_name[name]
        for file, names in ROOTS.items()
        for name in names.split()
    ]
    needed: dict[str, Any] = {}
    while waiting:
        declared = waiting.pop()
        if declared.full_name not in needed:
            needed[declared.full_name] = declared
            waiting += references(declared)

    result = descriptor_pb2.FileDescriptorSet()
    for name in sorted({declared.file.name for declared in needed.values()}):
        own = [declared for declared in needed.values() if declared.file.name == name]
        whole = descriptor_pb2.FileDescriptorProto.FromString(own[0].file.serialized_pb)
        kept = {declared.name for declared in own}
        file = result.file.add(name=name, package=whole.package, syntax=whole.syntax)
        file.dependency.extend(sorted({used.file.name for declared in own for used in references(declared)} - {name}))
        file.message_type.extend(message for message in whole.message_type if message.name in kept)
        file.enum_type.extend(enum for enum in whole.enum_type if enum.name in kept)
        strip_options(file)
    Path(__file__).with_name("envoy.binpb").write_bytes(result.SerializeToString(deterministic=True))


if __name__ == "__main__":
    main()
