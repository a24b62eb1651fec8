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

use crate::http::Route;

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
