//! Request bodies that repeat one item until they have any size.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;

use crate::load::request_as;

pub(super) const MANAGER: &str = "5c3c0a3a-6a3b-4f5e-9d0e-2f1e8a7b6c5d";

/// The routes and bodies that create the objects which samples refer to. The auth method's endpoint is `sts`.
pub(super) fn setup(sts: SocketAddr) -> [(&'static str, String); 2] {
    let defaults = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}});
    let config = json!({"BoundIAMPrincipalARNs": ["arn:aws:iam::1:role/a"], "STSEndpoint": format!("http://{sts}")});
    let method = json!({"Name": "iam", "Type": "aws-iam", "Config": config});
    [("/v1/config", defaults.to_string()), ("/v1/acl/auth-method", method.to_string())]
}

/// Bodies for any route: a wide object, a wide list, deep values and one long line.
const GENERAL: [(&str, &str); 4] = [
    ("{@}", r##""k#":0"##),
    ("[@]", "{}"),
    (r#"{"a":[@]}"#, r#"[[[[[[[[{"":{"":{"":{"":0}}}}]]]]]]]]"#),
    (r#"{"@":0}"#, "a"),
];

/// For each route, bodies for the lists, maps and parsed texts that it takes. Checks have no target, so that nothing is
/// contacted.
#[rustfmt::skip]
const FIELDS: &[(&str, &[(&str, &str)])] = &[
    ("/v1/catalog/register", &[
        (r#"{"Node":"n","Address":"1","Checks":[@]}"#, r#"{"Name":"c#"}"#),
        (r#"{"Node":"m","Address":"1","Checks":[@]}"#, "null"),
        (r#"{"Node":"m","Address":"1","TaggedAddresses":{@}}"#, r#""k#":"""#),
        (r#"{"Node":"n","Address":"1","Service":{"Service":"s","Tags":[@]}}"#, r#""t#""#),
        (r#"{"Node":"n","Address":"1","Service":{"Service":"s","Ports":[{"Name":"a","Port":1,"Default":true},@]}}"#, r#"{"Name":"p#","Port":1}"#),
        (r#"{"Node":"n","Address":"1","Service":{"Service":"s","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"d","Config":{"a":[@]}}}}"#, r#"{"":0}"#),
        (r#"{"Node":"n","Address":"1","Service":{"Service":"s","Kind":"connect-proxy","Port":1,"Proxy":{"DestinationServiceName":"d","Upstreams":[@]}}}"#, r#"{"DestinationName":"u#","LocalBindSocketPath":"/#"}"#),
    ]),
    ("/v1/catalog/deregister", &[
        (r#"{"Node":"@"}"#, "a"),
    ]),
    ("/v1/agent/service/register", &[
        (r#"{"Name":"a","Tags":[@]}"#, r#""t#""#),
        (r#"{"Name":"b","Checks":[@]}"#, r#"{"TTL":"1h"}"#),
        (r#"{"Name":"c","Checks":[@]}"#, r#"{"AliasService":"a"}"#),
        (r#"{"Name":"d","Port":1,"Connect":{"SidecarService":{"Port":2,"Proxy":{"Config":{"a":[@]}}}}}"#, r#"{"":0}"#),
    ]),
    ("/v1/agent/check/register", &[
        (r#"{"Name":"t","TTL":"1h","Header":{@}}"#, r#""k#":[""]"#),
    ]),
    ("/v1/agent/check/update/", &[
        (r#"{"Status":"passing","Output":"@"}"#, "a"),
    ]),
    ("/v1/agent/connect/authorize", &[
        (r#"{"Target":"a","ClientCertURI":"@"}"#, "/"),
    ]),
    ("/v1/agent/token/", &[
        (r#"{"Token":"@"}"#, "a"),
    ]),
    ("/v1/txn", &[
        ("[@]", r#"{"KV":{"Verb":"get","Key":"k#"}}"#),
        (r#"[{"KV":{"Verb":"set","Key":"k","TTL":"@"}}]"#, "1ns"),
        (r#"[{"Service":{"Verb":"set","Node":"n","Service":{"Service":"t","Tags":[@]}}}]"#, r#""""#),
    ]),
    ("/v1/operator/cluster/invite", &[
        (r#"{"Services":[@]}"#, r#""s#""#),
    ]),
    ("/v1/operator/cluster/permissions", &[
        (r#"{"Node":"n","Add":{"Services":[@]}}"#, r#""s#""#),
    ]),
    ("/v1/session/create", &[
        (r#"{"Node":"n","ServiceChecks":[@]}"#, r#"{"ID":"c#"}"#),
        (r#"{"Node":"n","NodeChecks":[@]}"#, r#""c#""#),
    ]),
    ("/v1/query", &[
        (r#"{"Name":"q$","Service":{"Service":"s","Tags":[@]}}"#, r#""t#""#),
        (r#"{"Name":"q$","Service":{"Service":"s","Failover":{"Targets":[@]}}}"#, r#"{"Datacenter":"d#"}"#),
        (r#"{"Name":"q$","Template":{"Type":"name_prefix_match","Regexp":"@"},"Service":{"Service":"s"}}"#, "(a)"),
        (r#"{"Name":"q$","Template":{"Type":"name_prefix_match"},"Service":{"Service":"@"}}"#, "${name.full}"),
        (r#"{"Name":"q$","Template":{"Type":"name_prefix_match"},"Service":{"Service":"${@"}}"#, "match("),
    ]),
    ("/v1/coordinate/update", &[
        (r#"{"Node":"n","Coord":{"Vec":[@]}}"#, "0"),
    ]),
    ("/v1/watch", &[
        (r#"{"Prefixes":[@],"Unknown":[]}"#, r#""p#""#),
    ]),
    ("/v1/config", &[
        (r#"{"Kind":"service-intentions","Name":"a","Sources":[@]}"#, r#"{"Name":"s#","Action":"allow"}"#),
        (r#"{"Kind":"service-intentions","Name":"a","Sources":[@]}"#, "0"),
        (r#"{"Kind":"service-intentions","Name":"a","Sources":[@]}"#, r#"{"k#":0}"#),
        (r#"{"Kind":"proxy-defaults","Name":"global","Config":{"protocol":"http","a":[@]}}"#, r#"{"":0}"#),
        (r#"{"Kind":"proxy-defaults","Name":"global","AccessLogs":{"JSONFormat":"{\"a\":[@ 0]}"}}"#, r#"{\"\":0},"#),
        (r#"{"Kind":"service-defaults","Name":"a","UpstreamConfig":{"Defaults":{"EnvoyClusterJSON":"{\"a\":[@ 0]}"}}}"#, r#"{\"\":0},"#),
        (r#"{"Kind":"service-defaults","Name":"a",@}"#, r#""k#":0"#),
        (r#"{"Kind":"service-defaults","Name":"a","UpstreamConfig":{"Overrides":[@]}}"#, r#"{"Name":"u#"}"#),
        (r#"{"Kind":"service-resolver","Name":"b","Subsets":{@}}"#, r#""s#":{"Filter":"Node.Node == a"}"#),
        (r#"{"Kind":"service-resolver","Name":"b","Subsets":{"a":{"Filter":"@ Node.Node == a"}}}"#, "Node.Node == a# or "),
        (r#"{"Kind":"service-resolver","Name":"c","Failover":{"*":{"Targets":[@]}}}"#, r#"{"Service":"s#"}"#),
        (r#"{"Kind":"service-router","Name":"d","Routes":[@]}"#, r#"{"Destination":{"Service":"s#"}}"#),
        (r#"{"Kind":"service-router","Name":"e","Routes":[@]}"#, r#"{"Match":{"HTTP":{"PathRegex":"/#[a-z]+"}}}"#),
        (r#"{"Kind":"service-splitter","Name":"f","Splits":[{"Weight":100},@]}"#, r#"{"Service":"s#"}"#),
        (r#"{"Kind":"ingress-gateway","Name":"g","Listeners":[{"Port":1,"Protocol":"http","Services":[@]}]}"#, r#"{"Name":"s#"}"#),
        (r#"{"Kind":"terminating-gateway","Name":"h","Services":[@]}"#, r#"{"Name":"s#"}"#),
        (r#"{"Kind":"exported-services","Name":"default","Services":[@]}"#, r#"{"Name":"s#","Consumers":[{"Peer":"p"}]}"#),
        (r#"{"Kind":"api-gateway","Name":"i","Listeners":[@]}"#, r#"{"Name":"l#","Port":1,"Protocol":"tcp"}"#),
        (r#"{"Kind":"http-route","Name":"j","Rules":[@]}"#, r#"{"Services":[{"Name":"s#"}]}"#),
    ]),
    ("/v1/config-parse", &[
        (r#"Kind="service-intentions" Name="a" @"#, r#"Sources{Name="s#"} "#),
        (r#"Kind="proxy-defaults" Name="global" Config{@ }"#, "a b c d e f g h{} "),
    ]),
    ("/v1/discovery-chain/", &[
        (r#"{"OverrideMeshGateway":{@}}"#, r#""k#":0"#),
    ]),
    ("/v1/connect/intentions", &[
        (r#"{"SourceName":"a","DestinationName":"l","Action":"allow","Meta":{@}}"#, r#""k#":"""#),
    ]),
    ("/v1/connect/intentions/exact", &[
        (r#"{"SourceName":"a","DestinationName":"k","Permissions":[@]}"#, r#"{"Action":"allow","HTTP":{"PathExact":"/#"}}"#),
    ]),
    ("/v1/connect/ca/configuration", &[
        (r#"{"Provider":"consul","Config":{"a":[@]}}"#, r#"{"":0}"#),
    ]),
    ("/v1/internal/service-virtual-ip", &[
        (r#"{"Service":"s","ManualVIPs":[@]}"#, r#""::#""#),
    ]),
    ("/v1/acl/policy", &[
        (r#"{"Name":"@","Rules":""}"#, "a"),
        (r#"{"Name":"p$","Rules":"@"}"#, r#"key \"k#\" { policy = \"read\" } "#),
        (r#"{"Name":"p$","Rules":"@"}"#, "a#=1 "),
        (r#"{"Name":"p$","Rules":"{\"key\":[@ 0]}"}"#, r#"{\"\":0},"#),
    ]),
    ("/v1/acl/explain", &[
        ("@", r#"key "k#" { policy = "read" } "#),
        ("@", "a b c d e f g h{} "),
    ]),
    ("/v1/acl/token", &[
        (r#"{"ServiceIdentities":[@]}"#, r#"{"ServiceName":"s#"}"#),
        (r#"{"Policies":[@]}"#, r#"{"Name":"global-management"}"#),
        (r#"{"TemplatedPolicies":[@]}"#, r#"{"TemplateName":"builtin/service","TemplateVariables":{"Name":"s#"}}"#),
    ]),
    ("/v1/acl/role", &[
        (r#"{"Name":"r$","NodeIdentities":[@]}"#, r#"{"NodeName":"n#","Datacenter":"dc1"}"#),
    ]),
    ("/v1/acl/auth-method", &[
        (r#"{"Name":"m","Type":"jwt","Config":{"a":[@]}}"#, r#"{"":0}"#),
    ]),
    ("/v1/acl/binding-rule", &[
        (r#"{"AuthMethod":"iam","BindType":"role","BindName":"a","Selector":"@"}"#, "not ("),
        (r#"{"AuthMethod":"iam","BindType":"role","BindName":"@"}"#, "${account_id}"),
        (r#"{"AuthMethod":"iam","BindType":"role","BindName":"a","Selector":"@"}"#, "a == b or "),
    ]),
    ("/v1/acl/login", &[
        (r#"{"AuthMethod":"iam","BearerToken":"{\"a\":[@ 0]}"}"#, "0,"),
        (r#"{"AuthMethod":"iam","Meta":{@}}"#, r#""k#":"""#),
    ]),
    ("/v1/acl/oidc/auth-url", &[
        (r#"{"AuthMethod":"iam","Meta":{@}}"#, r#""k#":"""#),
    ]),
    ("/v1/acl/oidc/callback", &[
        (r#"{"AuthMethod":"iam","State":"@"}"#, "a."),
    ]),
    ("/v1/kv-retention/", &[
        (r#"{"MaxAge":"@"}"#, "1ns"),
    ]),
    ("/v1/acl/create", &[
        (r#"{"Rules":"@"}"#, "a b c d e f g h{} "),
        (r#"{"Rules":"@"}"#, r#"key \"k#\" { policy = \"read\" } "#),
    ]),
    ("/v1/acl/rules/translate", &[
        ("@", "a b c d e f g h{} "),
        ("@", r#"key "k#" { policy = "read" } "#),
    ]),
    ("/v1/internal/acl/authorize", &[
        ("[@]", "{}"),
    ]),
];

pub(super) struct Sample {
    /// A pattern of the route table.
    pub(super) route: &'static str,
    /// `@` stands for the items, and `$` for a number that differs in each request.
    template: &'static str,
    /// `#` stands for the number of the item.
    pub(super) item: &'static str,
}

pub(super) fn general(route: &'static str) -> [Sample; 4] {
    GENERAL.map(|(template, item)| Sample { route, template, item })
}

pub(super) fn of_fields() -> impl Iterator<Item = Sample> {
    FIELDS.iter().flat_map(|(route, bodies)| bodies.iter().map(|(template, item)| Sample { route, template, item }))
}

/// A request with this body that reaches the route's handler.
pub(super) fn request(route: &str, body: &[u8]) -> Vec<u8> {
    let (method, rest) = match route {
        "/v1/query" | "/v1/watch" | "/v1/connect/intentions" | "/v1/agent/connect/authorize" => ("POST", ""),
        "/v1/acl/login" | "/v1/acl/rules/translate" | "/v1/internal/acl/authorize" => ("POST", ""),
        "/v1/acl/oidc/auth-url" | "/v1/acl/oidc/callback" | "/v1/config-parse" => ("POST", ""),
        "/v1/operator/cluster/invite" | "/v1/operator/cluster/expel" => ("POST", ""),
        "/v1/operator/cluster/permissions" | "/v1/operator/cluster/retire" => ("POST", ""),
        "/v1/discovery-chain/" | "/v1/acl/templated-policy/preview/" => ("POST", "x"),
        "/v1/connect/intentions/exact" => ("PUT", "?source=a&destination=k"),
        "/v1/acl/explain" => ("PUT", "?resource=key&segment=a&access=read"),
        "/v1/agent/token/" => ("PUT", "dns"),
        _ => ("PUT", if route.ends_with('/') { "x" } else { "" }),
    };
    request_as(method, &format!("{route}{rest}"), MANAGER, body)
}

impl Sample {
    pub(super) fn name(&self) -> String {
        let before = self.template.split('@').next().unwrap_or_default();
        format!("{} `{}`", self.route, &before[before.len().saturating_sub(40)..])
    }

    pub(super) fn request(&self, size: usize, stride: usize) -> Vec<u8> {
        request(self.route, self.body(size, stride).as_bytes())
    }

    /// The body has at most `size` bytes, but at least one item. Spaces fill each item up to `stride` bytes.
    pub(super) fn body(&self, size: usize, stride: usize) -> String {
        static REQUESTS: AtomicUsize = AtomicUsize::new(0);
        let template = self.template.replacen("$\"", &format!("{}\"", REQUESTS.fetch_add(1, Ordering::Relaxed)), 1);
        let (before, after) = template.split_once('@').expect("a template has items");
        let separator = if after.starts_with([']', '}']) { "," } else { "" };
        let item = |number: usize| format!("{:stride$}", self.item.replace('#', &number.to_string()));
        let mut body = before.to_owned() + &item(0);
        if !self.item.contains('#') {
            let next = separator.to_owned() + &item(0);
            return body.clone() + &next.repeat(size.saturating_sub(body.len() + after.len()) / next.len()) + after;
        }
        for item in (1..size).map(item) {
            if body.len() + separator.len() + item.len() + after.len() > size {
                break;
            }
            body.extend([separator, &item]);
        }
        body + after
    }
}
