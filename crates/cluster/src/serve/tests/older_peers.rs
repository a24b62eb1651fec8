//! Requests and responses with the fields of older versions of Consul.

use acl::AllowAll;
use serde_json::{Value, json};
use state::Command;
use state::acl::{Policy, Token};
use state::config_entry::{ConfigEntryRequest, ConfigEntryResolveServiceConfig, Entry, Op};
use state::intention::{Intention, IntentionMatch, as_entries};
use wire::msgpack;

use super::{guarded, with};
use crate::rpc::{Fields, RpcQuery};
use crate::serve::Dispatcher;

async fn call(server: &Dispatcher, method: &str, args: Value, token: &str) -> Fields {
    Fields::decode(&server.answer(method, with(&args.to_string(), token)).await.unwrap()).unwrap()
}

async fn with_http_intentions() -> Dispatcher {
    let server = guarded().await;
    let rule = json!({"Action": "allow", "HTTP": {"Header": [{"Name": "a", "Contains": "b.", "IgnoreCase": true}]}});
    for entry in [
        json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"}),
        json!({"Kind": "service-intentions", "Name": "db", "Sources": [
            {"Name": "api", "Permissions": [rule]}, {"Name": "web", "Peer": "other", "Action": "allow"}]}),
    ] {
        let request = ConfigEntryRequest::new(Op::Upsert, Entry::from_tree(&entry).unwrap());
        server.features.server.write(Command::ConfigEntry(request), &AllowAll).await.unwrap();
    }
    server
}

#[tokio::test]
async fn intentions_allow_no_more_for_callers_that_ignore_fields() {
    let server = with_http_intentions().await;
    let list =
        async |args| call(&server, "Intention.List", args, "root").await.get::<Vec<Intention>>("Intentions").unwrap();
    assert_eq!(list(json!({})).await.len(), 2);
    assert_eq!(list(json!({"Legacy": true})).await, []);
    let old = list(json!({"NodeMetaFilters": null})).await;
    assert_eq!((old.len(), &*old[0].action), (1, "deny"));
    assert!(uuid::Uuid::parse_str(&old[0].id).is_ok() && !old[0].hash.0.is_empty());
    assert_eq!(as_entries(old)[0].name(), "db");

    let args = json!({"IntentionID": "", "Exact": null, "Match": {"Type": "destination", "Entries": [{"Name": "db"}]}});
    let matches: Vec<Vec<Intention>> = call(&server, "Intention.Match", args, "root").await.get("Matches").unwrap();
    assert_eq!(matches[0].len(), 1);
    assert_eq!(json!(matches[0][0].permissions[0].http), json!({"Header": [{"Name": "a", "Regex": r"(?i)\C*b\.\C*"}]}));
}

#[test]
fn a_match_names_the_namespace() {
    let args: Value = msgpack::from_slice(&IntentionMatch::destination("db").pack_arguments().unwrap()).unwrap();
    assert_eq!(args["Match"]["Entries"][0]["Namespace"], "default");
}

#[tokio::test]
async fn defaults_of_upstreams_work_with_the_fields_of_1_14() {
    let server = with_http_intentions().await;
    let query = json!({"Name": "web", "UpstreamServiceNames": [{"ServiceName": {"Name": "db"}}]});
    let query: ConfigEntryResolveServiceConfig = serde_json::from_value(query).unwrap();
    let ask = async |args: &Value| {
        let body = server.answer("ConfigEntry.ResolveServiceConfig", with(&args.to_string(), "root")).await;
        query.open(&body.unwrap()).unwrap()
    };
    let mut args: Value = msgpack::from_slice(&query.pack_arguments().unwrap()).unwrap();
    let new = ask(&args).await;
    args.as_object_mut().unwrap().remove("UpstreamServiceNames");
    let old = ask(&args).await;
    assert!(!old.has("UpstreamConfigs"));
    let expected = json!([{"Upstream": {"ID": "db"}, "Config": {"protocol": "http"}}]);
    assert_eq!(old.get::<Value>("UpstreamIDConfigs").unwrap(), expected);
    assert_eq!(query.unpack(&old).unwrap(), query.unpack(&new).unwrap());
}

#[tokio::test]
async fn agents_get_policies_for_the_parts_of_a_token_that_they_ignore() {
    let server = guarded().await;
    let legacy =
        json!({"Op": "set", "ACL": {"ID": "old", "Type": "client", "Rules": r#"key "a" { policy = "deny" }"#}});
    server.answer("ACL.Apply", with(&legacy.to_string(), "root")).await.unwrap();
    let new = json!({"Create": true, "ACLToken": {"NodeIdentities": [{"NodeName": "n", "Datacenter": "dc1"}]}});
    let new: String = call(&server, "ACL.TokenSet", new, "root").await.get("SecretID").unwrap();
    for (secret, mut args, expected) in [
        ("old", json!({"Expanded": false}), Some(r#"key_prefix "a""#)),
        ("old", json!({"Expanded": false, "Exact": true}), None),
        ("old", json!({}), None),
        (&new, json!({}), Some(r#"node "n""#)),
        (&new, json!({"Expanded": false}), None),
    ] {
        (args["TokenID"], args["TokenIDType"], args["AllowStale"]) = (json!(secret), json!("secret"), json!(true));
        let response = call(&server, "ACL.TokenRead", args, secret).await;
        assert_eq!(response.get::<String>("SourceDatacenter").unwrap(), "dc1");
        let ids: Vec<String> =
            response.get::<Token>("Token").unwrap().policies.into_iter().map(|link| link.id).collect();
        let response = call(&server, "ACL.PolicyResolve", json!({"PolicyIDs": ids}), secret).await;
        let policies: Vec<Policy> = response.get("Policies").unwrap();
        assert!(expected.map_or(policies.is_empty(), |rule| policies[0].rules.contains(rule)), "{policies:?}");
    }
}

#[tokio::test]
async fn hidden_secrets_are_marked() {
    let server = guarded().await;
    let reader = json!({"Create": true, "ACLToken": {"Policies": [{"ID": state::acl::READ_ONLY_ID}]}});
    let reader: Token = call(&server, "ACL.TokenSet", reader, "root").await.read().unwrap();
    for (token, is_redacted) in [("root", false), (reader.secret_id.expose(), true)] {
        let response = call(&server, "ACL.TokenBatchRead", json!({"AccessorIDs": [reader.accessor_id]}), token).await;
        assert_eq!(response.get::<bool>("Redacted").unwrap(), is_redacted);
    }
}

#[tokio::test]
async fn exact_rules_stay_exact_in_the_legacy_mode() {
    let server = guarded().await;
    let token = json!({"Create": true, "ACLToken": {"ServiceIdentities": [{"ServiceName": "web"}]}});
    let secret: String = call(&server, "ACL.TokenSet", token, "root").await.get("SecretID").unwrap();
    let response = call(&server, "ACL.GetPolicy", json!({"ACL": secret}), "").await;
    assert_eq!(response.get::<String>("Parent").unwrap(), "deny");
    let rules: Vec<Fields> = response.get::<Fields>("Policy").unwrap().get("Services").unwrap();
    for (name, level) in [("we", "read"), ("web", "write"), ("web-2", "read"), ("web-sidecar-proxy", "write")] {
        let longest = rules.iter().rfind(|rule| name.starts_with(&rule.get::<String>("Name").unwrap())).unwrap();
        assert_eq!(longest.get::<String>("Policy").unwrap(), level, "{name}");
    }
    let unknown = server.answer("ACL.GetPolicy", with(r#"{"ACL": "unknown"}"#, "")).await;
    assert_eq!(unknown.unwrap_err().text, "ACL not found");
}
