//! No token can change a record that belongs to others, whichever interface it uses.
//!
//! Invariants: each request that is refused for another's record is allowed for the token's own record. So the owner
//! of the record is the only reason for the refusal.

use std::net::SocketAddr;
use std::time::Duration;

use conformance::{Value, json};
use net::rpc::{Pool, PoolLimits};

use crate::harness::{Home, Process, wait_until};

/// The initial management token.
const ROOT: &str = "11111111-2222-3333-4444-555555555555";
const CONFIG: &str = r#"
    acl {
        enabled = true
        default_policy = "deny"
        tokens {
            initial_management = "11111111-2222-3333-4444-555555555555"
            agent = "11111111-2222-3333-4444-555555555555"
        }
    }
"#;
const RULES: &str = r#"
    service "web" { policy = "write" }
    service "web-sidecar-proxy" { policy = "write" }
    session "mine" { policy = "write" }
    query_prefix "web" { policy = "write" }
    node_prefix "" { policy = "read" }
"#;

/// The node of the agent, and one that only the catalog knows.
const NODES: [&str; 2] = ["n1", "outside"];
const OUTSIDE_ID: &str = "00000000-0000-0000-0000-00000000000e";
/// The records of others, on each of the nodes.
const OTHERS: [(Kind, &str); 3] = [(Kind::Service, "d1"), (Kind::Check, "cd"), (Kind::Check, "cn")];
const OWN: [(Kind, &str); 2] = [(Kind::Service, "w1"), (Kind::Check, "cw")];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Service,
    Check,
}

/// A request through one of the interfaces.
#[derive(Debug)]
enum WriteAttempt {
    Http(&'static str, String, Value),
    Rpc(&'static str, Value),
}
use WriteAttempt::{Http, Rpc};

struct World {
    agent: Process,
    token: String,
    pool: Pool,
    servers: SocketAddr,
    runtime: tokio::runtime::Runtime,
}

impl World {
    fn new(home: &Home) -> World {
        let agent = home.start_alone();
        let put = |path: &str, body: Value| agent.put_json(path, &body).header("X-Consul-Token", ROOT).status(200);
        put("/v1/acl/policy", json!({"Name": "web", "Rules": RULES}));
        let token = put("/v1/acl/token", json!({"Policies": [{"Name": "web"}]})).json();
        let leader = agent.get("/v1/status/leader").json();
        let world = World {
            token: token["SecretID"].as_str().expect("a token has a secret").to_owned(),
            pool: Pool::new(PoolLimits::default()),
            servers: leader.as_str().and_then(|leader| leader.parse().ok()).expect("there is a leader"),
            runtime: tokio::runtime::Runtime::new().expect("there is room for a runtime"),
            agent,
        };
        world.register_own();
        let db =
            json!({"Name": "db", "ID": "d1", "Port": 1, "Check": {"CheckID": "cd", "TTL": "1h", "Status": "passing"}});
        world.as_root("/v1/agent/service/register", db);
        world.as_root("/v1/agent/check/register", json!({"ID": "cn", "Name": "n", "TTL": "1h", "Status": "passing"}));
        let check = |id: &str, service: &str| json!({"CheckID": id, "ServiceID": service, "Status": "passing"});
        world.as_root(
            "/v1/catalog/register",
            json!({"Node": "outside", "ID": OUTSIDE_ID, "Address": "1.2.3.4", "Service": {"ID": "d1", "Service": "db"},
                "Checks": [check("cd", "d1"), check("cn", "")]}),
        );
        wait_until("the catalog has everything", || {
            NODES.iter().all(|node| OTHERS.iter().all(|(kind, id)| !world.stored(node, *kind, id).is_null()))
        });
        world
    }

    fn as_root(&self, path: &str, body: Value) {
        self.agent.put_json(path, &body).header("X-Consul-Token", ROOT).status(200);
    }

    /// What the token may change: a service and a check of it on each node.
    fn register_own(&self) {
        let check = json!({"CheckID": "cw", "TTL": "1h", "Status": "passing"});
        self.as_root("/v1/agent/service/register", json!({"Name": "web", "ID": "w1", "Port": 1, "Check": check}));
        self.as_root(
            "/v1/catalog/register",
            json!({"Node": "outside", "ID": OUTSIDE_ID, "Address": "1.2.3.4",
                "Service": {"ID": "w1", "Service": "web", "Port": 1},
                "Check": {"CheckID": "cw", "ServiceID": "w1", "Status": "passing"}}),
        );
    }

    fn read(&self, path: &str) -> Value {
        self.agent.get(path).header("X-Consul-Token", ROOT).json()
    }

    /// The record as the catalog has it; null when it is gone.
    fn stored(&self, node: &str, kind: Kind, id: &str) -> Value {
        let (path, field) = match kind {
            Kind::Service => (format!("/v1/catalog/node-services/{node}"), "ID"),
            Kind::Check => (format!("/v1/health/node/{node}"), "CheckID"),
        };
        let found = self.read(&path);
        let rows = if kind == Kind::Service { &found["Services"] } else { &found };
        rows.as_array().into_iter().flatten().find(|row| row[field] == id).cloned().unwrap_or_default()
    }

    /// All records of others, in the catalog and at the agent.
    fn others(&self) -> Vec<Value> {
        let stored = NODES.iter().flat_map(|node| OTHERS.map(|(kind, id)| self.stored(node, kind, id)));
        let (services, checks) = (self.read("/v1/agent/services"), self.read("/v1/agent/checks"));
        stored.chain([services["d1"].clone(), checks["cd"].clone(), checks["cn"].clone()]).collect()
    }

    /// Sends a request. Returns whether it succeeded, and the response.
    fn send(&self, sent: &WriteAttempt) -> (bool, String) {
        match sent {
            Http(method, path, body) => {
                let call = self.agent.call(method, path).body(body.to_string()).header("X-Consul-Token", &self.token);
                let answer = call.send();
                (answer.code == 200, format!("{} {}", answer.code, answer.text()))
            }
            Rpc(method, args) => {
                let mut args = args.clone();
                args["Datacenter"] = json!("dc1");
                args["Token"] = json!(self.token);
                let args = wire::msgpack::to_vec(&args).expect("JSON can be packed");
                let answer = self.runtime.block_on(self.pool.call(self.servers, method, args, Duration::from_secs(20)));
                match answer {
                    Ok(body) => {
                        let body = String::from_utf8_lossy(&body).into_owned();
                        (!body.contains("Permission denied"), body)
                    }
                    Err(error) => (false, error.to_string()),
                }
            }
        }
    }

    /// A request that must be refused for lack of permission, and must not change any record of others.
    #[track_caller]
    fn refused(&self, sent: &WriteAttempt) {
        let before = self.others();
        let (is_done, answer) = self.send(sent);
        assert!(!is_done && answer.contains("Permission denied"), "{sent:?}: {answer}");
        assert_eq!(self.others(), before, "{sent:?}");
    }
}

/// All requests that replace a record by a web service, or by a check of one, and all that remove the record.
fn ways(world: &World, node: &'static str, kind: Kind, id: &str) -> Vec<WriteAttempt> {
    let at = world.stored(node, kind, id)["ModifyIndex"].clone();
    let service = json!({"ID": id, "Service": "web", "Port": 81, "ModifyIndex": at});
    let check = json!({"Node": node, "CheckID": id, "Name": "mine", "Status": "critical", "ServiceID": "w1",
        "ServiceName": "web", "ModifyIndex": at});
    let (field, record, other) = match kind {
        Kind::Service => ("Service", service, "ServiceID"),
        Kind::Check => ("Check", check, "CheckID"),
    };
    let mut ways = Vec::new();
    let register = json!({"Node": node, "Address": "9.9.9.9", "SkipNodeUpdate": true, field: record});
    ways.push(Http("PUT", "/v1/catalog/register".to_owned(), register.clone()));
    ways.push(Rpc("Catalog.Register", register));
    for verb in ["set", "cas", "delete", "delete-cas"] {
        // Each successful write changes the index, so `record` is good for only one of these.
        let mut op = json!({"Verb": verb, field: record});
        if kind == Kind::Service {
            op["Node"] = json!(node);
        }
        let op = json!([{field: op}]);
        ways.push(Http("PUT", "/v1/txn".to_owned(), op.clone()));
        ways.push(Rpc("Txn.Apply", json!({"Ops": op})));
    }
    let deregister = json!({"Node": node, other: id});
    ways.push(Http("PUT", "/v1/catalog/deregister".to_owned(), deregister.clone()));
    ways.push(Rpc("Catalog.Deregister", deregister));
    if node != "n1" {
        return ways;
    }
    let put = |path: String, body: Value| Http("PUT", path, body);
    match kind {
        Kind::Service => {
            ways.push(put("/v1/agent/service/register".to_owned(), json!({"Name": "web", "ID": id, "Port": 81})));
            ways.push(put(format!("/v1/agent/service/maintenance/{id}?enable=true"), json!(null)));
            ways.push(put(format!("/v1/agent/service/maintenance/{id}?enable=false"), json!(null)));
            ways.push(put(format!("/v1/agent/service/deregister/{id}"), json!(null)));
        }
        Kind::Check => {
            let check = json!({"CheckID": id, "Name": "mine", "TTL": "1h"});
            let alone = json!({"ID": id, "Name": "mine", "TTL": "1h", "ServiceID": "w1"});
            ways.push(put("/v1/agent/check/register".to_owned(), alone));
            let within = json!({"Name": "web", "ID": "w1", "Check": check});
            ways.push(put("/v1/agent/service/register".to_owned(), within));
            for doing in ["pass", "warn", "fail", "deregister"] {
                ways.push(put(format!("/v1/agent/check/{doing}/{id}"), json!(null)));
            }
        }
    }
    ways
}

#[test]
fn no_interface_changes_records_without_permission() {
    let home = Home::dev().config(CONFIG);
    let world = World::new(&home);
    for node in NODES {
        for (kind, id) in OTHERS {
            ways(&world, node, kind, id).iter().for_each(|sent| world.refused(sent));
        }
        for (kind, id) in OWN {
            for way in 0..ways(&world, node, kind, id).len() {
                // The agent may write its record at the same time, which makes the index in the request outdated.
                let attempts = (0..20).map(|_| {
                    // Restore what the last request has removed.
                    world.register_own();
                    let sent = ways(&world, node, kind, id).swap_remove(way);
                    let (is_done, answer) = world.send(&sent);
                    assert!(!answer.contains("Permission denied"), "{sent:?}: {answer}");
                    is_done
                });
                assert!(attempts.into_iter().any(|is_done| is_done), "{node} {kind:?} {id}: way {way}");
            }
        }
    }
}

#[test]
fn names_and_ids_that_a_request_makes_up_give_no_permission() {
    let home = Home::dev().config(CONFIG);
    let world = World::new(&home);
    let put = |path: &str, body: Value| Http("PUT", path.to_owned(), body);
    let txn = |op: Value| [Http("PUT", "/v1/txn".to_owned(), json!([op])), Rpc("Txn.Apply", json!({"Ops": [op]}))];

    // Ids that the agent derives from others.
    world.as_root("/v1/agent/service/register", json!({"Name": "db", "ID": "x-sidecar-proxy"}));
    let sidecar = json!({"Name": "web", "ID": "x", "Port": 1, "Connect": {"SidecarService": {"Port": 2}}});
    world.refused(&put("/v1/agent/service/register", sidecar));
    world.as_root("/v1/agent/service/register", json!({"Name": "db", "ID": "a:1", "Check": {"TTL": "1h"}}));
    let numbered = json!({"Name": "web", "ID": "a", "Checks": [{"TTL": "1h"}, {"TTL": "1h"}]});
    world.refused(&put("/v1/agent/service/register", numbered));

    // Check IDs are case-insensitive, and some of them have a special meaning.
    for id in ["CD", "serfHealth", "_node_maintenance", "_service_maintenance:d1"] {
        world.refused(&put("/v1/agent/check/register", json!({"ID": id, "Name": "a", "TTL": "1h", "ServiceID": "w1"})));
        let check = json!({"Node": "outside", "CheckID": id, "Name": "a", "ServiceID": "w1", "ServiceName": "web"});
        txn(json!({"Check": {"Verb": "set", "Check": check}})).iter().for_each(|sent| world.refused(sent));
        let request = json!({"Node": "outside", "SkipNodeUpdate": true, "Check": check});
        world.refused(&put("/v1/catalog/register", request));
    }

    // To register a proxy, a token must be allowed to write its destination.
    let proxy = |name: &str| json!({name: "web", "ID": "p", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "db"}});
    world.refused(&put("/v1/agent/service/register", proxy("Name")));
    let request = json!({"Node": "outside", "SkipNodeUpdate": true, "Service": proxy("Service")});
    world.refused(&put("/v1/catalog/register", request.clone()));
    world.refused(&Rpc("Catalog.Register", request));
    let op = json!({"Service": {"Verb": "set", "Node": "outside", "Service": proxy("Service")}});
    txn(op).iter().for_each(|sent| world.refused(sent));
    let defaults = json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"});
    world.refused(&put("/v1/config", defaults));

    // Nodes, by their names and by their ids.
    for node in [
        json!({"Node": "outside", "Address": "9.9.9.9"}),
        json!({"Node": "new", "Address": "9.9.9.9", "ID": OUTSIDE_ID}),
    ] {
        world.refused(&put("/v1/catalog/register", node.clone()));
        world.refused(&Rpc("Catalog.Register", node.clone()));
        for verb in ["set", "delete"] {
            txn(json!({"Node": {"Verb": verb, "Node": node}})).iter().for_each(|sent| world.refused(sent));
        }
    }
    world.refused(&put("/v1/catalog/deregister", json!({"Node": "outside"})));

    // Sessions and prepared queries, which only RPC lets a caller name.
    let session = json!({"Node": "outside", "Name": "theirs", "Checks": []});
    let session = world.agent.put_json("/v1/session/create", &session).header("X-Consul-Token", ROOT).json();
    let theirs = &session["ID"];
    world.as_root("/v1/catalog/register", json!({"Node": "mine", "Address": "1.1.1.1"}));
    let taken = json!({"Op": "create", "Session": {"ID": theirs, "Node": "mine"}});
    world.refused(&Rpc("Session.Apply", taken));
    world.refused(&Rpc("Session.Apply", json!({"Op": "destroy", "Session": {"ID": theirs, "Node": "mine"}})));
    let ended = json!({"Session": {"Verb": "delete", "Session": {"ID": theirs, "Node": "mine"}}});
    world.refused(&Rpc("Txn.Apply", json!({"Ops": [ended]})));
    let named = |name: &str| json!({"Name": name, "Service": {"Service": "web"}});
    let query = world.agent.post("/v1/query", named("db").to_string()).header("X-Consul-Token", ROOT).json();
    for op in ["create", "update", "delete"] {
        let mut replaced = named("web");
        replaced["ID"] = query["ID"].clone();
        world.refused(&Rpc("PreparedQuery.Apply", json!({"Op": op, "Query": replaced})));
    }
    let still = |path: &str, id: &Value| {
        let id = id.as_str().expect("it has an id");
        world.read(&format!("{path}{id}")).as_array().map_or(0, Vec::len)
    };
    assert_eq!((still("/v1/session/info/", theirs), still("/v1/query/", &query["ID"])), (1, 1));
}

#[test]
fn an_alias_check_sees_what_its_token_may_read() {
    let home = Home::dev().config(CONFIG);
    let world = World::new(&home);
    let failing = json!({"CheckID": "cd", "Name": "cd", "ServiceID": "d1", "Status": "critical"});
    world.as_root("/v1/catalog/register", json!({"Node": "outside", "SkipNodeUpdate": true, "Check": failing}));
    let alias = |id: &str, service: &str| json!({"ID": id, "Name": id, "ServiceID": service, "AliasNode": "outside", "AliasService": "d1"});
    let (is_done, answer) = world.send(&Http("PUT", "/v1/agent/check/register".to_owned(), alias("theirs", "w1")));
    assert!(is_done, "{answer}");
    world.as_root("/v1/agent/check/register", alias("ours", "d1"));
    let output = |id: &str| world.read("/v1/agent/checks")[id]["Output"].as_str().unwrap_or_default().to_owned();
    wait_until("both have looked", || !output("ours").is_empty() && !output("theirs").is_empty());
    assert!(output("ours").contains("Aliased check \"cd\" failing"), "{}", output("ours"));
    assert!(!output("theirs").contains("cd"), "{}", output("theirs"));
}
