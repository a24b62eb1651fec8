//! Services of this agent: list, show, register, deregister, maintenance.

use std::collections::BTreeMap;
use std::net::IpAddr;

use acl::{Need, Resource};
use cluster::features::deregistration::DeregisterAnywhere;
use http::header::HeaderName;
use local::Local;
use local::change::Change;
use local::mistakes::{self, Instance, MistakeKind};
use local::service::ServiceDefinition;
use wire::duration::GoDuration;

use super::apply;
use super::shown::AgentService;
use crate::Api;
use crate::http::{Caller, Facts, Failure, Filtering, Guard, Load, Reply, Request, Route, asked_datacenter, decode};

const CONTENT_HASH: HeaderName = HeaderName::from_static("x-consul-contenthash");

pub(super) fn routes() -> Vec<Route> {
    let rows = Guard::Handler("service:read on each row");
    let one = Guard::Handler("service:write on the service");
    vec![
        Route {
            pattern: "/v1/agent/services",
            methods: &["GET"],
            guard: rows,
            facts: Facts::AGENT,
            handler: |api, req, caller| Box::pin(list(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/service/",
            methods: &["GET"],
            guard: Guard::Handler("service:read on the service"),
            facts: Facts::AGENT,
            handler: |api, req, caller| Box::pin(show(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/service/register",
            methods: &["PUT"],
            guard: one,
            facts: Facts::AGENT.with_body(Load::Registration),
            handler: |api, req, caller| Box::pin(register(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/service/deregister/",
            methods: &["PUT"],
            guard: one,
            facts: Facts::AGENT.with_any_id().adding_params(&["anywhere", "node"]).for_owner(),
            handler: |api, req, caller| Box::pin(deregister(api, req, caller)),
        },
        Route {
            pattern: "/v1/agent/service/maintenance/",
            methods: &["PUT"],
            guard: one,
            facts: Facts::AGENT.for_owner(),
            handler: |api, req, caller| Box::pin(maintenance(api, req, caller)),
        },
    ]
}

async fn list(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let filter = Filtering::of(req, state::catalog::node_service_shape())?;
    let mut services: Vec<_> = api.agent.local().services().map(|own| own.service.clone()).collect();
    let known = services.len();
    services.retain(|service| caller.may.allows(Need::read(Resource::Service(&service.service))));
    let shown: BTreeMap<&str, AgentService<'_>> = services
        .iter()
        .filter(|service| filter.keeps(&***service))
        .map(|service| (service.id.as_str(), AgentService::new(service, &api.settings.datacenter)))
        .collect();
    Ok(Reply::json(&shown).filtered(services.len() < known, &*caller.may))
}

/// Returns a service. Blocks while its content hash equals `?hash`.
async fn show(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let id = req.rest("/v1/agent/service/").to_owned();
    let known = req.filled("hash").map(str::to_owned);
    let wait = match req.wait() {
        None => None,
        Some(text) => Some(GoDuration::parse(text).map_err(|_| Failure::bad_request("Invalid wait time"))?.to_std()),
    };
    let options = server::ReadOptions::blocking(state::Index(1), wait, server::ReadMode::Stale, &mut rand::rng());
    let deadline = tokio::time::Instant::now() + options.wait;
    let mut versions = api.agent.versions();
    loop {
        versions.borrow_and_update();
        let service = api.agent.local().service(&id).map(|own| own.service.clone());
        let Some(service) = service else {
            return Err(Failure::not_found(format!("unknown service ID: {id}")));
        };
        caller.may.require(Need::read(Resource::Service(&service.service)))?;
        let mut shown = AgentService::new(&service, &api.settings.datacenter);
        let hash = content_hash(&shown);
        let timed_out =
            known.as_ref() == Some(&hash) && tokio::time::timeout_at(deadline, versions.changed()).await.is_err();
        if known.as_ref() == Some(&hash) && !timed_out {
            continue;
        }
        shown.content_hash = Some(hash.clone());
        return Ok(Reply::json(&shown).with_header(CONTENT_HASH, &hash));
    }
}

/// Opaque to clients: equal content gives an equal hash.
fn content_hash(shown: &AgentService<'_>) -> String {
    super::content_hash::of_service(&serde_json::json!(shown))
}

async fn register(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let replace_checks = matches!(req.param("replace-existing-checks"), Some("" | "true"));
    let body = decode::whole(req).await?;
    let definition: ServiceDefinition =
        decode::strict(&body).map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))?;
    definition.validate()?;
    let supported = api.agent.cluster().require_support_for(definition.node_service());
    // One warning is enough: a single request must not fill the log.
    let warning = definition.port_warnings().next();
    let id = definition.node_service().id;
    let is_new = api.agent.local().service(&id).is_none();
    // Compat: a token in the definition is only used in configuration files.
    let token = caller.token.clone();
    let change = Change::RegisterService { definition: Box::new(definition), token, replace_checks };
    if let Err(error) = supported {
        change.authorize(&api.agent.local(), &*caller.may)?;
        return Err(error.into());
    }
    let reply = apply(api, caller, change).await?;
    if let Some(warning) = warning {
        tracing::warn!(target: "agent", "{warning}");
    }
    if let Some(client) = req.remote.filter(|_| is_new) {
        warn_of_remote_registration(&api.agent.local(), &id, client.ip());
    }
    Ok(reply)
}

/// The owner of the services logs all other mistakes. It does not know the client's address.
fn warn_of_remote_registration(local: &Local, id: &str, client: IpAddr) {
    let mut instance = Instance::registered(local, id, local.checks_of(id));
    instance.registered_from = Some(client);

    if let Some(mistake) = mistakes::find(&instance).iter().find(|it| it.kind == MistakeKind::RemoteRegistration) {
        tracing::warn!(target: "agent", service = %id, "{}", mistake.text);
    }
}

async fn deregister(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let id = req.rest("/v1/agent/service/deregister/").to_owned();
    let is_here = api.agent.local().service(&id).is_some();
    let node = req.param("node").unwrap_or_default().to_owned();
    let may_be_this_node = node.is_empty() || node.eq_ignore_ascii_case(&api.agent.settings().node_name);
    // A Curule extension: `?anywhere` removes the service at its own agent.
    if req.switch("anywhere")? {
        let elsewhere = asked_datacenter(req).filter(|asked| *asked != api.settings.datacenter);
        let elsewhere = elsewhere.map(|datacenter| api.resolve_for(datacenter, &caller.token));
        if elsewhere.is_some() || !(is_here && may_be_this_node) {
            let caller = elsewhere.as_ref().unwrap_or(caller);
            let asking_agent = api.agent.settings().node_name.clone();
            let request = DeregisterAnywhere { service_id: id, node, asking_agent };
            caller.cluster(api).run(&request, &caller.may).await?;
            return Ok(Reply::empty());
        }
    } else if !may_be_this_node {
        return Err(Failure::bad_request("?node needs ?anywhere. Nothing was changed"));
    }
    match api.agent.change(Change::DeregisterService { id: id.clone(), order: None }, &caller.may).await {
        Err(cluster::Error::Refused(state::Error::NotFound(text))) => {
            Err(not_here(&text, &api.agent.other_owners(&id, &caller.may).await))
        }
        result => Ok(result.map(|()| Reply::empty())?),
    }
}

/// Compat: the text begins like Consul's, because clients match it.
fn not_here(text: &str, owners: &[String]) -> Failure {
    let advice = "Deregister it there, or add ?anywhere (-anywhere on the command line).";
    Failure::not_found(match owners {
        [] => text.to_owned(),
        [node] => format!("{text} The node {node:?} has this ID. {advice}"),
        nodes => format!("{text} Several nodes have this ID, among them {nodes:?}. {advice}"),
    })
}

async fn maintenance(api: &Api, req: &mut Request, caller: &Caller) -> Result<Reply, Failure> {
    let id = req.rest("/v1/agent/service/maintenance/").to_owned();
    if id.is_empty() {
        return Err(Failure::bad_request("Missing service ID"));
    }
    apply(api, caller, super::process::maintenance_change(req, caller, Some(id))?).await
}
