//! `/v1/operator/migration`: the status of a live migration, and the commands that move it on.

use cluster::features::migration::{Action, MigrationOptions, MigrationRequest};

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Reply, Request, Route, asked_datacenter};

const GUARD: Guard = Guard::Bearer("the server checks acl:write and operator:write, also while Consul has no leader");
const WRITES: Facts = Facts::PLAIN.writing_only_with(&[
    ("PUT", "allow-untested-version"),
    ("PUT", "accept-differing-answers"),
    ("PUT", "keep-consul-state"),
    ("PUT", "accept-losses"),
    ("PUT", "end-feed-now"),
]);

/// The routes of this module.
#[must_use]
pub fn routes() -> Vec<Route> {
    macro_rules! action {
        ($pattern:literal, $action:ident) => {
            Route {
                pattern: $pattern,
                methods: &["PUT"],
                guard: GUARD,
                facts: WRITES,
                handler: |api, req, caller| Box::pin(migrate(api, req, caller, Some(Action::$action))),
            }
        };
    }
    vec![
        Route {
            pattern: "/v1/operator/migration",
            methods: &["GET"],
            guard: GUARD,
            facts: Facts::PLAIN,
            handler: |api, req, caller| Box::pin(migrate(api, req, caller, None)),
        },
        action!("/v1/operator/migration/follow", Follow),
        action!("/v1/operator/migration/compare", Compare),
        action!("/v1/operator/migration/reload", Reload),
        action!("/v1/operator/migration/take-over", TakeOver),
        action!("/v1/operator/migration/roll-back", RollBack),
        action!("/v1/operator/migration/finish", Finish),
    ]
}

async fn migrate(api: &Api, req: &mut Request, caller: &Caller, action: Option<Action>) -> Result<Reply, Failure> {
    let is_here = asked_datacenter(req).is_none_or(|datacenter| datacenter == api.cluster.datacenter());
    let Some(features) = api.cluster.features().filter(|_| is_here) else {
        return Err(Failure::bad_request(
            "Send this request to one of Curule's servers in the datacenter that migrates",
        ));
    };
    let is_set = |name| match req.param(name) {
        None | Some("false") => Ok(false),
        Some("" | "true") => Ok(true),
        Some(other) => Err(Failure::bad_request(format!("Invalid value for {name}: {other:?}"))),
    };
    let options = MigrationOptions {
        allow_untested_version: is_set("allow-untested-version")?,
        accept_differing_answers: is_set("accept-differing-answers")?,
        keep_consul_state: is_set("keep-consul-state")?,
        accept_losses: is_set("accept-losses")?,
        end_feed_now: is_set("end-feed-now")?,
    };
    let request = MigrationRequest { action, options, is_forwarded: false };
    Ok(Reply::json(&features.migration.migrate(request, &api.secret(&caller.token)).await?))
}
