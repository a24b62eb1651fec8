//! `/v1/internal/service-virtual-ip`.

use state::virtual_ip::AssignManualIps;

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Reply, Request, Route, decode};

/// The routes of this concept.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![Route {
        pattern: "/v1/internal/service-virtual-ip",
        methods: &["PUT"],
        guard: Guard::Executed,
        facts: Facts::PLAIN,
        handler: |api, req, caller| Box::pin(assign(api, req, caller)),
    }]
}

async fn assign(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let request: AssignManualIps = decode::strict(&decode::whole(req).await?)
        .map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?;
    Ok(Reply::json(&caller.cluster(api).run(&request, &caller.may).await?))
}
