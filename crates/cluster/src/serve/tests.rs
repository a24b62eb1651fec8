//! Round trips of queries and commands over RPC, and the permissions that methods need.

mod older_peers;

use std::collections::BTreeSet;
use std::time::Duration;

use acl::{AllowAll, DefaultPolicy, Secret};
use bytes::Bytes;
use server::{Config, ReadMode, ReadOptions};
use state::catalog::{CatalogListNodes, CatalogListServices, NodesQuery};
use state::kv::{Entry, KeyQuery, KvGet, KvsRequest, Octets, Op};
use state::{Command, Index, Outcome, Query};

use super::{Dispatcher, Method, Methods};
use crate::rpc::envelope::{Meta, Options, pack_query};
use crate::rpc::limits::{Exceeded, RequestLimits};
use crate::rpc::tests::{round_trip, unpack};
use crate::rpc::{Fields, RpcQuery, commands, reuse};
use crate::tests::{config, start_with_features};
use crate::{Error, HandledBy, MethodSpec, RateClass};

#[test]
fn query_round_trips_with_its_options() {
    let query = KvGet(KeyQuery { key: "a/b".into() });
    let options =
        ReadOptions { min_index: Index(5), wait: Duration::from_secs(9), mode: ReadMode::Consistent, max_stale: None };
    let args = pack_query(&query, Options::of("dc1", &options, &AllowAll)).unwrap();
    let seen: Options = wire::msgpack::from_slice(&args).unwrap();
    assert_eq!((seen.min_query_index, seen.mode(), &*seen.datacenter), (5, ReadMode::Consistent, "dc1"));
    assert_eq!(seen.max_query_time, 9_000_000_000);
    let again: KvGet = wire::msgpack::from_slice(&args).unwrap();
    assert_eq!(again.0, query.0);
    // Consul's own bytes: a map with sorted names, text as raw.
    assert!(args.windows(4).any(|window| window == b"\xa3Key"));
}

#[test]
fn responses_round_trip_with_their_metadata() {
    let entry =
        Entry { key: "a".into(), value: Octets::copied(&[0xff, 0]), modify_index: Index(7), ..Entry::default() };
    let query = KvGet(KeyQuery { key: "a".into() });
    let back = round_trip(&query, Some(entry.clone().into()));
    assert_eq!(back.answer.as_deref(), Some(&entry));
    assert_eq!((back.meta.index, back.meta.known_leader, back.meta.filtered), (Index(7), true, true));
    assert_eq!(back.meta.last_contact, Duration::from_millis(3));
    assert_eq!(round_trip(&query, None).answer, None);
    assert_eq!(round_trip(&CatalogListNodes(NodesQuery::default()), Vec::new()).answer, Vec::new());
}

#[test]
fn names_of_services_keep_their_tags() {
    let query = CatalogListServices::default();
    let services = Fields::of("Services", &std::collections::BTreeMap::from([("web", vec!["a", "b"]), ("db", vec![])]));
    let tags = query.unpack(&services.unwrap()).unwrap();
    assert_eq!(tags["web"], BTreeSet::from(["a".into(), "b".into()]));
    assert!(tags["db"].is_empty());
}

#[test]
fn commands_and_outcomes_round_trip() {
    let dir_ent = Entry { key: "a".into(), value: Octets::copied(b"v"), ..Entry::default() };
    for (op, outcome) in
        [(Op::Set, Outcome::Done), (Op::Cas, Outcome::Decided(false)), (Op::Lock, Outcome::Decided(true))]
    {
        let command = Command::Kvs(KvsRequest { op, dir_ent: dir_ent.clone(), ..KvsRequest::default() });
        let method = commands::spec_of(&command).unwrap();
        let args = commands::with_caller(commands::pack(&command).unwrap(), "dc1", None, None).unwrap();
        let Command::Kvs(again) = unpack(method.name, &args) else { panic!("another command") };
        assert_eq!((again.op, &again.dir_ent), (op, &dir_ent));
        let body = commands::pack_outcome("", method, outcome.clone()).unwrap();
        assert_eq!(commands::unpack_outcome(&command, &body.into()).unwrap(), outcome);
    }
}

#[test]
fn a_method_is_found_by_its_name_only() {
    let methods = Methods::new(Vec::new());
    let unknown = |name| methods.find(name).map(|method| method.spec).unwrap_err().to_string();
    assert_eq!(methods.find(KvGet::METHOD).map(|method| method.spec.handled_by), Ok(HandledBy::AnyServerIfStale));
    assert_eq!(unknown("KVS.Zork"), "rpc: can't find method KVS.Zork");
    assert_eq!(unknown("Zork.Get"), "rpc: can't find service Zork.Get");
    assert_eq!(unknown("zork"), "rpc: service/method request ill-formed: zork");
}

#[test]
#[should_panic(expected = "two RPC methods are called KVS.Get")]
fn a_name_has_one_method() {
    let _ = Methods::new(vec![Method::new(&<KvGet as crate::rpc::DeclaredQuery>::SPEC, |_| async { Ok(()) })]);
}

/// In Consul, the class of each method happens to follow from its name.
#[test]
fn methods_count_against_the_same_rate_limit_as_in_consul() {
    let writes = "Apply Delete Deregister Establish ExchangeSecret GenerateToken Heartbeat Login Logout Register Renew Set Sign SignIntermediate Update";
    for MethodSpec { name, rate_class, .. } in Methods::new(Vec::new()).specs() {
        let expected = match name.split('.').next() {
            Some("Operator" | "Status") => RateClass::Exempt,
            _ if *name == "Cluster.Status" => RateClass::Read,
            Some("Cluster") => RateClass::Exempt,
            _ if *name == "PeeringService.SignServer" => RateClass::Exempt,
            // An agent whose calls were refused would count as dead.
            _ if *name == "Catalog.FetchExternalChecks" => RateClass::Exempt,
            // The write that follows is counted.
            _ if *name == "Curule.ReceiptIndex" => RateClass::Exempt,
            // The follower that asks has counted it.
            _ if *name == "Curule.LeaderIndex" => RateClass::Exempt,
            // Its reads are counted one by one.
            _ if *name == reuse::SPEC.name => RateClass::Exempt,
            _ if writes.split(' ').any(|verb| name.ends_with(verb)) => RateClass::Write,
            _ => RateClass::Read,
        };
        assert_eq!(*rate_class, expected, "{name}");
    }
}

#[tokio::test]
async fn a_catch_up_counts_as_a_read_unless_watchers_share_it() {
    let server = &start_with_features(config()).server;
    server.set_request_limits(RequestLimits { read_rate: Some(0.0001), write_rate: None, is_enforcing: true });

    assert_eq!(server.catch_up_with_leader(ReadMode::Default).await, Ok(()));
    assert_eq!(server.catch_up_with_leader(ReadMode::Default).await, Err(Error::RateLimited(Exceeded::Server)));
    assert_eq!(server.catch_up_since(tokio::time::Instant::now()).await, Ok(()));
}

#[test]
fn empty_body_decodes_to_default_metadata() {
    let meta: Meta = Fields::default().read().unwrap();
    assert_eq!(meta.facts(ReadMode::Default).index, Index(1), "index zero is never told");
}

/// Every object in the state contains this text.
const MARK: &str = "zqx";

type CallResult = Result<Vec<u8>, wire::rpc::Fault>;

/// A server with ACLs enabled and one object of each type.
async fn guarded() -> Dispatcher {
    let config = Config { acls: Some(DefaultPolicy::Deny), ..config() };
    let features = start_with_features(config);
    let server = &features.server;
    server.settle_acls(&Secret::new("root")).await.unwrap();
    let dispatcher = Dispatcher { features, methods: Methods::new(Vec::new()), grpc: Default::default() };
    for (method, args) in WRITES {
        dispatcher.answer(method, with(args, "root")).await.unwrap_or_else(|error| panic!("{method}: {error:?}"));
    }
    dispatcher
}

#[tokio::test]
async fn a_call_cannot_decode_to_much_more_than_its_size() {
    let dispatcher = guarded().await;
    let nils = vec!["null"; 100_000].join(",");
    for (method, args) in [
        ("Catalog.Register", format!(r#"{{"Checks": [{nils}]}}"#)),
        ("Txn.Apply", format!(r#"{{"Ops": [{nils}]}}"#)),
        ("Txn.Read", format!(r#"{{"Ops": [{nils}]}}"#)),
        ("Intention.Apply", format!(r#"{{"Intention": {{"Permissions": [{nils},{nils}]}}}}"#)),
    ] {
        let error = dispatcher.answer(method, with(&args, "")).await.unwrap_err().text;
        assert!(error.contains("too many values"), "{method}: {error}");
    }
}

/// Arguments for every method that writes.
const WRITES: &[(&str, &str)] = &[
    (
        "Catalog.Register",
        r#"{"Node": "zqx", "Address": "1.2.3.4", "Service": {"ID": "zqx", "Service": "zqx"},
        "Check": {"Node": "zqx", "CheckID": "zqx", "Name": "zqx", "Status": "passing", "ServiceID": "zqx"}}"#,
    ),
    ("Session.Apply", r#"{"Op": "create", "Session": {"Node": "zqx", "Name": "zqx"}}"#),
    ("KVS.Apply", r#"{"Op": "set", "DirEnt": {"Key": "zqx"}}"#),
    ("Txn.Apply", r#"{"Ops": [{"KV": {"Verb": "set", "DirEnt": {"Key": "zqx/t"}}}]}"#),
    ("PreparedQuery.Apply", r#"{"Op": "create", "Query": {"Name": "zqx", "Service": {"Service": "zqx"}}}"#),
    ("ACL.PolicySet", r#"{"Policy": {"Name": "zqx"}}"#),
    ("ACL.RoleSet", r#"{"Role": {"Name": "zqx"}}"#),
    ("ACL.TokenSet", r#"{"Create": true, "ACLToken": {"Description": "zqx"}}"#),
    ("ACL.Apply", r#"{"Op": "set", "ACL": {"ID": "zqx", "Name": "zqx", "Type": "client"}}"#),
    ("Operator.AutopilotSetConfiguration", r#"{"Config": {"CleanupDeadServers": true}}"#),
];

/// Arguments with a token beside them.
fn with(args: &str, token: &str) -> Bytes {
    let mut args: serde_json::Value = serde_json::from_str(args).unwrap();
    args["Token"] = token.into();
    wire::msgpack::to_vec(&args).unwrap().into()
}

#[tokio::test]
async fn every_method_enforces_acls() {
    let dispatcher = guarded().await;
    let before = dispatcher.features.server.state().applied();
    for (method, args) in WRITES {
        for (token, refusal) in [("", "Permission denied"), ("nobody's", "ACL not found")] {
            let refused = match dispatcher.answer(method, with(args, token)).await {
                // A transaction answers with its errors.
                Ok(body) => String::from_utf8_lossy(&body).into_owned(),
                Err(error) => error.text,
            };
            assert!(refused.contains(refusal), "{method}: {refused}");
        }
    }
    // Transactions and writes that only read.
    for (method, args) in [
        ("KVS.Apply", r#"{"Op": "get", "DirEnt": {"Key": "zqx"}}"#),
        ("Txn.Apply", r#"{"Ops": [{"KV": {"Verb": "get", "DirEnt": {"Key": "zqx"}}}]}"#),
        ("Txn.Apply", r#"{"Ops": []}"#),
    ] {
        let answer = dispatcher.answer(method, with(args, "")).await;
        let told = answer.as_ref().is_ok_and(|body| String::from_utf8_lossy(body).contains(MARK));
        assert!(!told, "{method} {args} tells everybody");
    }
    assert_eq!(dispatcher.features.server.state().applied(), before, "nothing was written");

    // Every method finds an object with these arguments.
    let (session, query) = (dispatcher.features.server.state().sessions().next().unwrap().id.clone(), "zqx");
    let asked = format!(
        r#"{{"Key": "zqx", "ServiceName": "zqx", "Node": "zqx", "NodeName": "zqx", "State": "any", "Prefix": "",
            "SessionID": "{session}", "QueryIDOrName": "{query}", "PolicyName": "zqx", "RoleName": "zqx",
            "TokenID": "zqx", "TokenIDType": "secret", "IncludeLocal": true, "IncludeGlobal": true}}"#
    );
    let mut telling = 0;
    // Roots are public. Reads that share a call have their own tokens, which the process tests compare.
    let queries = dispatcher.methods.specs().filter(|spec| spec.handled_by == HandledBy::AnyServerIfStale);
    for method in queries.map(|spec| spec.name).filter(|method| !["ConnectCA.Roots", reuse::SPEC.name].contains(method))
    {
        let holds_mark = |answer: &CallResult| {
            answer.as_ref().is_ok_and(|body| body.windows(MARK.len()).any(|window| window == MARK.as_bytes()))
        };
        // Two methods may return the marked text without a permission. A client that knows a token's secret may read
        // that token. A client that executes a query gets the name of its service, but no addresses.
        let repeats = ["ACL.TokenRead", "PreparedQuery.Execute"].contains(&method);
        let nobody = dispatcher.answer(method, with(&asked, "")).await;
        assert!(repeats || !holds_mark(&nobody), "{method} tells everybody");
        let wrong = dispatcher.answer(method, with(&asked, "nobody's")).await;
        assert!(wrong.as_ref().is_err_and(|error| error.text.starts_with("ACL not found")), "{method}: {wrong:?}");
        telling += usize::from(holds_mark(&dispatcher.answer(method, with(&asked, "root")).await));
    }
    assert!(telling >= 20, "only {telling} methods find anything: the test asks nothing");
}
