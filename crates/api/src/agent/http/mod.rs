//! `/v1/agent`: the state of this agent, and operations on it.

mod audit;
mod check;
mod content_hash;
mod health;
mod members;
mod observe;
mod process;
mod service;
mod shown;

use local::change::Change;

use crate::Api;
use crate::http::{Caller, Failure, Reply, Route};

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    let parts = [
        audit::routes(),
        check::routes(),
        health::routes(),
        members::routes(),
        observe::routes(),
        process::routes(),
        service::routes(),
    ];
    parts.into_iter().flatten().collect()
}

/// Answers a change of services or checks, once it is stored and the catalog has it.
async fn apply(api: &Api, caller: &Caller, change: Change) -> Result<Reply, Failure> {
    api.agent.change(change, &caller.may).await?;
    Ok(Reply::empty())
}
