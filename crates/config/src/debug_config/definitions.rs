//! Service and check definitions as `DebugConfig` shows them: with all members, including empty ones.

use serde_json::{Map, Value, json};

use super::without_secrets;
use crate::definition::Definition;

/// A check of the agent itself.
pub(super) fn check(check: &Definition) -> Value {
    let own = json!({"EnterpriseMeta": {}, "ID": "", "ServiceID": ""});
    let mut shown = filled(with(common_check(), own), check.body());
    shown["Token"] = json!("hidden");
    shown
}

/// A check of a service.
fn service_check(check: Value) -> Value {
    filled(with(common_check(), json!({"CheckID": "", "ProxyGRPC": "", "ProxyHTTP": ""})), check)
}

fn common_check() -> Value {
    json!({
        "AliasNode": "",
        "AliasService": "",
        "Body": "",
        "DeregisterCriticalServiceAfter": "0s",
        "DisableRedirects": false,
        "DockerContainerID": "",
        "FailuresBeforeCritical": 0,
        "FailuresBeforeWarning": 0,
        "GRPC": "",
        "GRPCUseTLS": false,
        "H2PING": "",
        "H2PingUseTLS": false,
        "HTTP": "",
        "Header": {},
        "Interval": "0s",
        "Method": "",
        "Name": "",
        "Notes": "",
        "OSService": "",
        "OutputMaxSize": 0,
        "ScriptArgs": [],
        "Shell": "",
        "Status": "",
        "SuccessBeforePassing": 0,
        "TCP": "",
        "TCPUseTLS": false,
        "TLSServerName": "",
        "TLSSkipVerify": false,
        "TTL": "0s",
        "Timeout": "0s",
        "UDP": "",
    })
}

pub(super) fn service(service: &Definition) -> Value {
    service_members(service.body())
}

fn service_members(given: Value) -> Value {
    let mut shown = filled(
        json!({
            "Address": "",
            // Compat: files only ever fill the list, yet the empty single check is shown.
            "Check": service_check(json!({})),
            "Checks": [],
            "Connect": null,
            "EnableTagOverride": false,
            "EnterpriseMeta": {},
            "ID": "",
            "Kind": "",
            "Locality": null,
            "Meta": {},
            "Name": "",
            "Port": 0,
            "Ports": [],
            "Proxy": null,
            "SocketPath": "",
            "TaggedAddresses": {},
            "Tags": [],
            "Weights": {},
        }),
        given,
    );
    change_each(&mut shown["Checks"], service_check);
    change_each(&mut shown["Ports"], |port| filled(json!({"Default": false, "Name": "", "Port": 0}), port));
    change(&mut shown["Proxy"], proxy);
    change(&mut shown["Connect"], |connect| {
        let mut shown = filled(json!({"Native": false, "PeerMeta": null, "SidecarService": null}), connect);
        change(&mut shown["SidecarService"], service_members);
        shown
    });
    shown["Token"] = json!("hidden");
    shown
}

fn proxy(given: Value) -> Value {
    let mut shown = filled(
        json!({
            "AccessLogs": {
                "DisableListenerLogs": false,
                "Enabled": false,
                "JSONFormat": "",
                "Path": "",
                "TextFormat": "",
                "Type": "",
            },
            "Config": {},
            "DestinationServiceID": "",
            "DestinationServiceName": "",
            "EnvoyExtensions": [],
            "Expose": {"Checks": false, "Paths": []},
            "LocalServiceAddress": "",
            "LocalServicePort": 0,
            "LocalServiceSocketPath": "",
            "MeshGateway": {"Mode": ""},
            "Mode": "",
            "MutualTLSMode": "",
            "TransparentProxy": {"DialedDirectly": false, "OutboundListenerPort": 0},
            "Upstreams": [],
        }),
        given,
    );
    change_each(&mut shown["Upstreams"], upstream);
    change_each(&mut shown["Expose"]["Paths"], |path| {
        let nothing =
            json!({"ListenerPort": 0, "LocalPathPort": 0, "ParsedFromCheck": false, "Path": "", "Protocol": ""});
        filled(nothing, path)
    });
    shown
}

fn upstream(given: Value) -> Value {
    let nothing = json!({
        "CentrallyConfigured": false,
        "Config": {},
        "Datacenter": "",
        "DestinationName": "",
        "DestinationNamespace": "",
        "DestinationPartition": "",
        "DestinationPeer": "",
        "DestinationType": "",
        "IngressHosts": [],
        "LocalBindAddress": "",
        "LocalBindPort": 0,
        "LocalBindSocketMode": "",
        "LocalBindSocketPath": "",
        "MeshGateway": {"Mode": ""},
    });
    filled(nothing, given)
}

/// Fills in the members that `given` lacks from `nothing`.
fn filled(nothing: Value, given: Value) -> Value {
    let (Value::Object(mut shown), Value::Object(given)) = (nothing, given) else { return Value::Null };
    for (name, value) in given {
        let value = match (name.as_str(), shown.remove(&name)) {
            // Free-form maps can contain secrets.
            ("Config" | "Header" | "Meta", _) => without_secrets(value),
            (_, Some(Value::Object(nothing))) if !nothing.is_empty() => filled(Value::Object(nothing), value),
            _ => value,
        };
        shown.insert(name, value);
    }
    Value::Object(shown)
}

fn with(one: Value, other: Value) -> Value {
    let members =
        [one, other].into_iter().filter_map(|value| if let Value::Object(map) = value { Some(map) } else { None });
    Value::Object(members.flatten().collect::<Map<_, _>>())
}

fn change(value: &mut Value, how: impl FnOnce(Value) -> Value) {
    if !value.is_null() {
        *value = how(value.take());
    }
}

fn change_each(values: &mut Value, how: impl Fn(Value) -> Value) {
    for value in values.as_array_mut().into_iter().flatten() {
        *value = how(value.take());
    }
}
