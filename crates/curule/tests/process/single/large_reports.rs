//! Registrations and check updates may be as large as other bodies.

use conformance::json;

use crate::harness::Home;

#[test]
fn a_long_report_of_a_failure_is_accepted() {
    let home = Home::dev();
    let (agent, long) = (home.start(), "x".repeat(1 << 20));
    let check = json!({"Name": "job", "TTL": "1h", "Status": "passing", "Notes": long});
    agent.put_json("/v1/agent/service/register", &json!({"Name": "web", "Check": check})).status(200);
    agent.put_json("/v1/agent/check/register", &check).status(200);
    agent.put_json("/v1/agent/check/update/job", &json!({"Status": "critical", "Output": long})).chunked().status(200);
    assert_eq!(agent.get("/v1/agent/checks").json()["job"]["Status"], "critical");
}
