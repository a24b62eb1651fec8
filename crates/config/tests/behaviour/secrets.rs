//! `DebugConfig` contains no secrets, because every token that may read the agent can see it.

use config::debug_config::debug_config;

use super::accepted;

#[test]
fn secrets_are_redacted_by_key_name() {
    let loaded = accepted(
        r#"
        retry_join = ["provider=aws secret_access_key=visible-10 region=r", "keys.example"]
        retry_join_wan = ["provider=digitalocean api_token = visible-11", "provider=aws secret_access_key='a visible'"]
        server = true
        connect { ca_config { token = "visible-12" leaf_cert_ttl = "48h" auth_method { params { jwt = "visible" } } } }
        node_meta { api_token = "visible-1" rack = "r1" }
        http_config { response_headers { X-Key = "visible-2" X-Frame-Options = "DENY" } }
        service {
          name = "shop"
          meta { db_secret = "visible-3" DbPassword = "visible-4" version = "7" }
          check {
            http = "http://127.0.0.1/"
            interval = "30s"
            header { X-Api-Key = ["visible-5", "visible-6"] Authorization = ["visible-7"] Accept = ["text/plain"] }
          }
          proxy { config { nested { private_key = "visible-8" depth = 2 } } }
        }
        check { id = "c" ttl = "5s" header { Cookie = ["visible-9"] } }
        "#,
    );
    let shown = serde_json::Value::Object(debug_config(&loaded.runtime));
    let text = shown.to_string();
    assert!(!text.contains("visible"), "{text}");
    for (pointer, expected) in [
        ("/NodeMeta/api_token", "hidden"),
        ("/RetryJoinLAN/0", "provider=aws secret_access_key=hidden region=r"),
        ("/RetryJoinLAN/1", "keys.example"),
        ("/ConnectCAConfig/LeafCertTTL", "48h"),
        ("/NodeMeta/rack", "r1"),
        ("/HTTPResponseHeaders/X-Frame-Options", "DENY"),
        ("/Services/0/Meta/version", "7"),
        ("/Services/0/Checks/0/Header/X-Api-Key/1", "hidden"),
        ("/Services/0/Checks/0/Header/Accept/0", "text/plain"),
        ("/ACLResolverSettings/ACLTokenTTL", "30s"),
    ] {
        assert_eq!(shown.pointer(pointer).and_then(serde_json::Value::as_str), Some(expected), "{pointer}");
    }
}
