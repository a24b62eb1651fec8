//! What is refused, and where. The patterns and formats were tried with Envoy 1.40 in `--mode validate`.

use serde_json::{Value, json};

use super::{format, pattern};
use crate::config_entry::{ConfigEntryRequest, Entry, Op};
use crate::{Command, State};

#[test]
fn patterns_follow_re2() {
    for good in [
        r"^/v[12]/(users|teams)/[^/]{1,255}$",
        r"\C*(?i)a(?P<n>b)(?<m>c)\pL\p{^Greek}[\p{Han}\PN-]\x{ff}\377",
        r"[]{1000}(]{1000}[[:alpha:])]\Q\p{x}\x{100}(\E{9}a{,}\\p{x}é",
        ".{1000}.{1000}",
        r"\pL{1,63}",
    ] {
        assert_eq!(pattern::check(good), Ok(()), "{good}");
    }
    let large =
        ["a{1000}".repeat(700), format!("({}){{1000}}", "a".repeat(700)), format!("({})(?i){{1000}}", "a".repeat(700))];
    let wrong =
        [r"^/(?!admin).*", r"(a)\1", "*", "(", ")", "[", r"\", "a{1001}", "(a{50}){50}", "a++", r"[\C]", r"\p", r"\pé"];
    let only_in_go = [r"\p{greek}", r"\p{Grek}", r"\p{Letter}", r"[\p{LC}]", r"\x{100}", r"[\400]"];
    for bad in wrong.into_iter().chain(only_in_go).chain(large.iter().map(String::as_str)) {
        assert!(pattern::check(bad).is_err_and(|error| error.len() < 500), "{bad}");
    }
}

#[test]
fn formats_follow_envoy() {
    for good in [
        "",
        "100%%",
        "[%START_TIME(%s.%3f)%] %REQ(X-A?:PATH):9% %PROTOCOL()%%DOWNSTREAM_PEER_URI_SAN%\n",
        r#"%UPSTREAM_METADATA(["a", "b"])% %CEL(size(request.path))% %PATH(NQ:ORIG)% %GRPC_STATUS(NUMBER)%"#,
    ] {
        assert_eq!(format::check(good), Ok(()), "{good}");
    }
    let operators = "100% a%20b%20c %FOO% %protocol% %REQ% %REQ()% %REQ(a?b?c)% %REQ(a)b)% %REQ([a)% %REQ(a):% %PROTOCOL(x)% \
        %PROTOCOL:3% %START_TIME(%n)% %FILTER_STATE(a:B)% %METADATA(a)% %PATH(a)% %UPSTREAM_% %DOWNSTREAM_HOST%";
    for bad in operators.split(' ') {
        assert!(format::check(bad).is_err(), "{bad}");
    }
}

#[test]
fn a_user_cannot_write_what_envoy_rejects_but_replication_can() {
    let matching = |http: Value| json!({"Kind": "service-router", "Routes": [{"Match": {"HTTP": http}}]});
    let sending = |destination: Value| json!({"Kind": "service-router", "Routes": [{"Match": {"HTTP": {"PathPrefix": "/"}}, "Destination": destination}]});
    let balancing = |balancer: Value| json!({"Kind": "service-resolver", "LoadBalancer": balancer});
    let ingress = |services: Value| json!({"Kind": "ingress-gateway", "Listeners": [{"Port": 1, "Protocol": "http", "Services": services}]});
    let permitting = |http: Value| json!({"Kind": "service-intentions", "Sources": [{"Name": "a", "Permissions": [{"Action": "deny", "HTTP": http}]}]});
    let rule = |rule: Value| json!({"Kind": "http-route", "Rules": [rule]});
    let logging = |logs: Value| json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}, "AccessLogs": logs});
    let many: serde_json::Map<_, _> = (0..1001).map(|number| (number.to_string(), json!("a"))).collect();
    for (mut entry, cause) in [
        (
            matching(json!({"PathRegex": "(?!a)"})),
            "Routes[0]: PathRegex: Envoy rejects the regular expression \"(?!a)\"",
        ),
        (matching(json!({"Header": [{"Name": "a", "Regex": "*"}]})), "Header[0]: Envoy rejects"),
        (matching(json!({"Header": [{"Name": "a\n", "Present": true}]})), "line break"),
        (matching(json!({"QueryParam": [{"Name": "a", "Regex": "("}]})), "QueryParam[0]: Envoy rejects"),
        (matching(json!({"QueryParam": [{"Name": "a".repeat(1025), "Present": true}]})), "longer than 1024"),
        (sending(json!({"PrefixRewrite": "/\r"})), "PrefixRewrite"),
        (sending(json!({"RequestHeaders": {"Set": {"Host": "a"}}})), "cannot change the header \"Host\""),
        (sending(json!({"RequestHeaders": {"Add": {"a": "50%"}}})), "write %%"),
        (sending(json!({"RequestHeaders": {"Add": {"a": "b".repeat(16_385)}}})), "longer than 16384"),
        (sending(json!({"RequestHeaders": {"Add": many}})), "more than 1000"),
        (sending(json!({"ResponseHeaders": {"Remove": [":status"]}})), "ResponseHeaders: Envoy cannot change"),
        (sending(json!({"ResponseHeaders": {"Remove": [""]}})), "no name"),
        (
            json!({"Kind": "service-splitter", "Splits": [{"Weight": 110}, {"Weight": -10, "Service": "b"}]}),
            "Weight 110",
        ),
        (
            json!({"Kind": "service-splitter", "Splits": [{"Weight": 100, "RequestHeaders": {"Set": {"a": "\n"}}}]}),
            "line break",
        ),
        (balancing(json!({"Policy": "least_request", "LeastRequestConfig": {"ChoiceCount": 1}})), "ChoiceCount"),
        (
            balancing(json!({"Policy": "ring_hash", "RingHashConfig": {"MaximumRingSize": 100}})),
            "MinimumRingSize (1024)",
        ),
        (
            balancing(json!({"Policy": "maglev", "HashPolicies": [{"Field": "header", "FieldValue": "\n"}]})),
            "line break",
        ),
        (ingress(json!([{"Name": "a", "Hosts": ["a.test"]}, {"Name": "b", "Hosts": ["A.test"]}])), "two services"),
        (ingress(json!([{"Name": "a", "Hosts": ["é.test"]}])), "ASCII"),
        (ingress(json!([{"Name": "a", "RequestHeaders": {"Remove": ["host"]}}])), "cannot change"),
        (ingress(json!([{"Name": "a", "PassiveHealthCheck": {"MaxEjectionPercent": 101}}])), "percentage"),
        (
            json!({"Kind": "ingress-gateway", "Listeners": [{"Port": 70000, "Protocol": "http", "Services": [{"Name": "a"}]}]}),
            "not a port",
        ),
        (permitting(json!({"PathRegex": r"\p{greek}"})), "Sources[0]: Permissions[0]: PathRegex"),
        (permitting(json!({"Header": [{"Name": "a", "Regex": "["}]})), "Header[0]"),
        (rule(json!({"Matches": [{"Path": {"Match": "regex", "Value": "*"}}]})), "Path: Envoy rejects"),
        (rule(json!({"Services": [{"Name": "a", "Filters": {"Headers": [{"Set": {"host": "a"}}]}}]})), "cannot change"),
        (json!({"Kind": "terminating-gateway", "Services": [{"Name": "a", "SNI": "a".repeat(256)}]}), "SNI"),
        (json!({"Kind": "service-defaults", "MaxRequestHeadersKB": 8193}), "at most 8192"),
        (
            json!({"Kind": "service-defaults", "Expose": {"Paths": [{"ListenerPort": 1}, {"ListenerPort": 1}]}}),
            "two paths",
        ),
        (json!({"Kind": "service-defaults", "UpstreamConfig": {"Defaults": {"EnvoyClusterJSON": "{"}}}), "JSON object"),
        (
            json!({"Kind": "proxy-defaults", "Config": {"protocol": "http", "max_request_headers_kb": "9000"}}),
            "at most 8192",
        ),
        (logging(json!({"TextFormat": "%STATUS%"})), "TextFormat"),
        (logging(json!({"JSONFormat": r#"{"a": {"b": ["%STATUS%"]}}"#})), "JSONFormat"),
        (
            json!({"Kind": "mesh", "TLS": {"Incoming": {"TLSMinVersion": "TLSv1_3"}, "Outgoing": {"TLSMaxVersion": "TLSv1_2"}}}),
            "no version in common",
        ),
    ] {
        let mut state = State::default();
        state.put_entry(&json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}})).unwrap();
        if entry["Kind"] != "mesh" {
            entry["Name"] = "global".into();
        }
        let error = state.put_entry(&entry).err().unwrap_or_default();
        assert!(error.contains(cause), "{cause}: {error}");
        let stored = Entry::from_tree(&entry).unwrap().checked().unwrap();
        state.commit(Command::ConfigEntry(ConfigEntryRequest::new(Op::Replicate, stored))).unwrap();
    }
}
