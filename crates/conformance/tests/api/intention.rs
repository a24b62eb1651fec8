//! `/v1/connect/intentions` and `/v1/agent/connect/authorize`.

use conformance::{Value, agent, cleanup, eventually, json, unique};

const ALL: &str = "/v1/connect/intentions";

/// A new destination, whose intentions are deleted at the end of the test.
fn destination() -> (String, impl Drop) {
    let name = unique("db");
    let paths = ["service-intentions", "service-defaults"].map(|kind| format!("/v1/config/{kind}/{name}"));
    (name, cleanup(move || paths.iter().for_each(|path| drop(agent().delete(path).send()))))
}

fn exact(source: &str, destination: &str) -> String {
    format!("{ALL}/exact?source={source}&destination={destination}")
}

fn put(source: &str, destination: &str, action: &str) {
    agent().put_json(exact(source, destination), &json!({"Action": action})).expect(200, "true");
}

fn check(source: &str, destination: &str) -> Value {
    agent().get(format!("{ALL}/check?source={source}&destination={destination}")).json()
}

#[test]
fn an_intention_with_an_id_is_created_updated_and_deleted() {
    let (db, _undo) = destination();
    let new = json!({"SourceName": "web", "DestinationName": db, "Action": "deny", "Meta": {"by": "me"}}).to_string();
    let created = agent().post(ALL, &new).json();
    let path = format!("{ALL}/{}", created["ID"].as_str().expect("an id"));
    agent().post(ALL, &new).expect(500, r#"Sources[1] defines "web" more than once"#);
    assert_eq!(check("web", &db), json!({"Allowed": false}));

    let mut stored = agent().get(&path).json();
    assert_eq!((&stored["Precedence"], &stored["Meta"]["by"]), (&json!(9), &json!("me")));
    stored["Action"] = json!("allow");
    stored["UpdatedAt"] = json!("");
    assert_eq!(agent().put_json(&path, &stored).json(), created);
    let updated = agent().get(&path).json();
    assert_eq!((&updated["Action"], &updated["CreatedAt"]), (&json!("allow"), &stored["CreatedAt"]));
    assert_ne!(updated["Hash"], stored["Hash"]);
    stored["DestinationName"] = json!("other");
    agent().put_json(&path, &stored).status(500).contains("Cannot modify Destination");

    agent().delete(&path).expect(200, "true");
    agent().get(&path).expect(404, "Intention not found");
    agent().get(format!("/v1/config/service-intentions/{db}")).status(404);
}

#[test]
fn intentions_by_name_are_listed_by_precedence() {
    let (db, _undo) = destination();
    let matches = || agent().get(format!("{ALL}/match?by=destination&name={db}")).json()[&db].take();
    assert_eq!(matches(), Value::Null);
    for (source, action) in [("*", "deny"), ("web", "allow"), ("api", "allow")] {
        put(source, &db, action);
    }
    let listed = agent().get(format!("{ALL}?filter=DestinationName==%22{db}%22")).json();
    assert_eq!([0, 1, 2].map(|at| &listed[at]["SourceName"]), ["api", "web", "*"]);
    assert_eq!(matches(), listed);
    assert_eq!(check("web", &db)["Allowed"], true);
    agent().delete(exact("web", &db)).expect(200, "true");
    assert_eq!(check("web", &db)["Allowed"], false);

    let with_id = json!({"SourceName": "x", "DestinationName": db, "Action": "allow"});
    agent().post(ALL, with_id.to_string()).status(500).contains("cannot use legacy intention API");
}

#[test]
fn concurrent_writes_to_one_destination_are_all_kept() {
    let (db, _undo) = &destination();
    std::thread::scope(|scope| {
        for number in 0..16 {
            scope.spawn(move || put(&format!("s{number}"), db, "allow"));
        }
    });
    let entry = agent().get(format!("/v1/config/service-intentions/{db}")).json();
    assert_eq!(entry["Sources"].as_array().map(Vec::len), Some(16));
}

#[test]
fn authorize_names_the_intention_and_denies_http_permissions() {
    let (db, _undo) = destination();
    let ask = |uri: &str| {
        agent().post("/v1/agent/connect/authorize", json!({"Target": db, "ClientCertURI": uri}).to_string())
    };
    let becomes = |authorized: bool, reason: &str| {
        let expected = json!({"Authorized": authorized, "Reason": reason});
        eventually(reason, || (ask("spiffe://x.consul/ns/default/dc/dc1/svc/web").json() == expected).then_some(()));
    };
    becomes(true, "Default behavior configured by ACLs");
    put("*", &db, "deny");
    becomes(false, &format!("Matched L4 intention: default/* => default/{db} (Precedence: 8, Action: DENY)"));

    let permissions = json!({"Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]});
    agent().put_json(exact("web", &db), &permissions).status(500).contains("incompatible with L7");
    agent().put_json("/v1/config", &json!({"Kind": "service-defaults", "Name": db, "Protocol": "http"})).status(200);
    agent().put_json(exact("web", &db), &permissions).status(200);
    becomes(false, &format!("Matched L7 intention: default/web => default/{db} (Precedence: 9, Permissions: 1)"));

    ask("https://web").expect(400, "ClientCertURI not a valid Connect identifier");
    ask("spiffe://x.consul").expect(400, "ClientCertURI not a valid Service identifier");
}

#[test]
fn bad_requests_name_the_cause_and_change_nothing() {
    let (db, _undo) = destination();
    for (source, body, status, cause) in [
        ("web", r#"{"Action": "maybe"}"#, 500, "Action must be set to 'allow' or 'deny'"),
        ("web", r#"{"Acton": "deny"}"#, 400, "unknown field"),
        ("web", r#"{"Action": "deny", "Meta": {"a": "b"}}"#, 500, "Meta must not be specified"),
        ("w*", r#"{"Action": "deny"}"#, 500, "cannot be used with partial values"),
        ("peer:p/web", r#"{"Action": "deny"}"#, 500, "cannot specify a peer here"),
        ("", "{}", 500, "required query parameter 'source' not set"),
    ] {
        agent().put(exact(source, &db), body).status(status).contains(cause);
    }
    agent().get(format!("/v1/config/service-intentions/{db}")).status(404);
    agent().get(format!("{ALL}/nope")).status(400).contains("UUID must be 36 characters");
}
