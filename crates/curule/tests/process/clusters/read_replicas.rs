//! A read replica has all data, and never a vote.

use serde_json::json;

use crate::fixture::{leading, server};
use crate::harness::wait_until;

#[test]
fn it_neither_founds_nor_keeps_a_cluster() {
    let (_home, replica) = server("replica", "read_replica = true", &["-bootstrap-expect=2"], &[]);
    let mut voters = Vec::from(["a", "b"].map(|node| server(node, "", &["-bootstrap-expect=2"], &[&replica])));
    leading(&voters);
    wait_until("the replica takes writes", || replica.put("/v1/kv/a", "1").send().code == 200);
    // This one joins later, so its promotion shows that the replica has had the time for one.
    voters.push(server("c", "", &[], &[&replica]));
    let state = || replica.get("/v1/operator/autopilot/state").json();
    wait_until("the third server votes", || state()["Voters"][2].is_string());
    let (state, id) = (state(), replica.get("/v1/agent/self").json()["Config"]["NodeID"].take());
    let own = &state["Servers"][id.as_str().unwrap()];
    assert_eq!((&own["Status"], &own["NodeType"]), (&json!("non-voter"), &json!("read-replica")));
    assert_eq!((&state["ReadReplicas"], state["Voters"].as_array().unwrap().len()), (&json!([id]), 3));
    assert_eq!(replica.get("/v1/catalog/node/replica").json()["Services"]["consul"]["Meta"]["read_replica"], "true");

    voters.into_iter().for_each(|(_home, voter)| voter.crash());
    replica.get("/v1/kv/a?stale&raw").expect(200, "1");
    wait_until("there is no leader", || replica.get("/v1/status/leader").json() == "");
}
