//! `/v1/status`.

use std::collections::BTreeMap;

use cluster::route::index::ChangeTimesOf;
use http::StatusCode;
use wire::time::GoTime;

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Reply, Request, Route, read_options};

/// Maximum number of indexes per request.
const CHANGES_MAX: usize = 256;

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    let guard = Guard::Open("the leader is public in Consul");
    vec![
        Route {
            pattern: "/v1/status/leader",
            methods: &["GET"],
            guard,
            facts: Facts::PLAIN.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(leader(api, req, caller)),
        },
        Route {
            pattern: "/v1/status/peers",
            methods: &["GET"],
            guard,
            facts: Facts::PLAIN.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(peers(api, req, caller)),
        },
        Route {
            pattern: "/v1/status/ready",
            methods: &["GET"],
            guard: Guard::Open("load balancers have no token, and the reasons name nothing"),
            facts: Facts::PLAIN.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(ready(api, req, caller)),
        },
        Route {
            pattern: "/v1/status/changes",
            methods: &["GET"],
            guard: Guard::Open("an index says nothing about what was changed"),
            facts: Facts::PLAIN.ignoring_tenancy(),
            handler: |api, req, caller| Box::pin(changes(api, req, caller)),
        },
    ]
}

async fn leader(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    read_options(api, req)?;
    Ok(Reply::json(&caller.cluster(api).leader_address().await?))
}

/// Whether this agent can serve requests; with `?stale`, whether it can serve stale reads. A Curule extension.
async fn ready(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    if caller.elsewhere.is_some() {
        return Err(Failure::bad_request("readiness is about this agent, so ?dc cannot name another datacenter"));
    }

    Ok(match api.agent.readiness(req.switch("stale")?).await {
        Ok(()) => Reply::text("ready\n"),
        // Not a failure, which would be logged for each probe.
        Err(reason) => Reply::text(format!("{reason}\n")).with_status(StatusCode::SERVICE_UNAVAILABLE),
    })
}

/// `?of=<index>`, repeatable: the time of the change at each index, if known. A Curule extension.
async fn changes(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let texts: Vec<&str> = req.params("of").take(CHANGES_MAX).collect();
    let indexes = texts.iter().map(|text| go::parse_decimal(text)).collect::<Result<Vec<u64>, _>>();
    let indexes = indexes.map_err(|_| Failure::bad_request("?of must be an index"))?;
    let times = caller.cluster(api).run(&ChangeTimesOf { indexes: indexes.clone() }, &caller.may).await?;
    let known = indexes.into_iter().zip(times).filter(|(_, time)| *time > 0);
    let shown: BTreeMap<u64, GoTime> = known.map(|(index, time)| (index, GoTime::from_unix(time, 0))).collect();
    Ok(Reply::json(&shown))
}

async fn peers(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    read_options(api, req)?;
    Ok(Reply::json(&caller.cluster(api).peer_addresses().await?))
}
