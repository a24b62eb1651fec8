//! `/v1/operator/cluster`. Consul has no such routes.

use std::collections::BTreeMap;

use agent::trust::member::{OWN_TOKEN_TAG, UNSAVED_TAG};
use cluster::features::member::{ClusterStatus, Expel, Invite, Permit, Retire, Revoke, Rotate};
use go::Case as _;
use serde::de::DeserializeOwned;

use crate::Api;
use crate::http::{Caller, Facts, Failure, Guard, Reply, Request, Route, decode};

const INVITATION: &str = "/v1/operator/cluster/invitation/";
const STRICT: Facts = Facts::PLAIN.writing_only_with(&[]);

/// The routes of this concept.
#[must_use]
pub fn routes() -> Vec<Route> {
    vec![
        Route {
            pattern: "/v1/operator/cluster",
            methods: &["GET"],
            guard: Guard::Executed,
            facts: Facts::PLAIN,
            handler: |api, _, caller| Box::pin(status(api, caller)),
        },
        Route {
            pattern: "/v1/operator/cluster/invite",
            methods: &["POST"],
            guard: Guard::Executed,
            facts: STRICT,
            handler: |api, req, caller| Box::pin(invite(api, req, caller)),
        },
        Route {
            pattern: INVITATION,
            methods: &["DELETE"],
            guard: Guard::Executed,
            facts: STRICT,
            handler: |api, req, caller| Box::pin(revoke(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/cluster/expel",
            methods: &["POST"],
            guard: Guard::Executed,
            facts: STRICT,
            handler: |api, req, caller| Box::pin(expel(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/cluster/retire",
            methods: &["POST"],
            guard: Guard::Executed,
            facts: STRICT,
            handler: |api, req, caller| Box::pin(retire(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/cluster/permissions",
            methods: &["POST"],
            guard: Guard::Executed,
            facts: STRICT,
            handler: |api, req, caller| Box::pin(permit(api, req, caller)),
        },
        Route {
            pattern: "/v1/operator/cluster/https",
            methods: &["GET"],
            guard: Guard::Open("each TLS handshake shows the same"),
            facts: Facts::AGENT,
            handler: |api, req, _| {
                Box::pin(async { Ok(Reply::json(&api.agent.https_offer(req.param("host").unwrap_or_default())?)) })
            },
        },
        Route {
            pattern: "/v1/operator/cluster/rotate",
            methods: &["POST"],
            guard: Guard::Executed,
            facts: STRICT,
            handler: |api, _, caller| Box::pin(rotate(api, caller)),
        },
    ]
}

async fn status(api: &Api, caller: &Caller) -> Result<Reply, Failure> {
    let mut status = caller.cluster(api).run(&ClusterStatus {}, &caller.may).await?;

    if let Some(gossiped) = api.agent.members(false).filter(|_| caller.elsewhere.is_none()) {
        let alive = gossiped.iter().filter(|it| it.is_alive());
        let alive: BTreeMap<_, _> = alive.map(|it| (it.name.lower_case(), it)).collect();

        for member in &mut status.members {
            match alive.get(&member.node.lower_case()) {
                Some(gossiped) => {
                    member.unsaved = gossiped.tags.contains_key(UNSAVED_TAG);
                    member.own_default_token = gossiped.tags.contains_key(OWN_TOKEN_TAG);
                }
                None => member.unconfirmed = std::mem::take(&mut member.running),
            }
        }
    }
    Ok(Reply::json(&status))
}

async fn invite(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let request = Invite { terms: body(req).await? };
    Ok(Reply::json(&caller.cluster(api).run(&request, &caller.may).await?))
}

async fn revoke(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    caller.cluster(api).run(&Revoke { id: req.rest(INVITATION).to_owned() }, &caller.may).await?;
    Ok(Reply::json(&true))
}

async fn expel(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let request: Expel = body(req).await?;

    // This agent's pool says nothing about another datacenter.
    let members = api.agent.members(false).filter(|_| caller.elsewhere.is_none()).unwrap_or_default();
    let gossiped = members.into_iter().find(|member| member.name.eq_ignore_ascii_case(&request.node));
    let gossiped_id = gossiped.and_then(|mut member| member.tags.remove("id")).unwrap_or_default();

    let mut expelled = caller.cluster(api).run(&Expel { gossiped_id, ..request }, &caller.may).await?;
    expelled.own_agent = caller.elsewhere.is_none() && expelled.nodes.contains(&api.settings.node_name);
    Ok(Reply::json(&expelled))
}

async fn retire(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let request: Retire = body(req).await?;

    let mut retired = caller.cluster(api).run(&request, &caller.may).await?;
    retired.own_agent = caller.elsewhere.is_none() && retired.nodes.contains(&api.settings.node_name);
    Ok(Reply::json(&retired))
}

async fn permit(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let request: Permit = body(req).await?;
    Ok(Reply::json(&caller.cluster(api).run(&request, &caller.may).await?))
}

async fn rotate(api: &Api, caller: &Caller) -> Result<Reply, Failure> {
    caller.cluster(api).run(&Rotate {}, &caller.may).await?;
    Ok(Reply::json(&true))
}

async fn body<T: DeserializeOwned>(req: &mut Request) -> Result<T, Failure> {
    decode::strict(&decode::whole(req).await?)
        .map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))
}
