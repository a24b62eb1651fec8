//! Reads a Consul datacenter over HTTP. Records stay JSON, so that fields which Curule lacks can be seen.
//!
//! Invariants: only GET requests are sent. Every failed or filtered read is listed in [`Survey::unread`].

use std::collections::BTreeSet;
use std::time::Duration;

use cli::client::{Client, Failure, Path, Request};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::permissions;
use crate::export::{Release, values_at};

const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);
/// Serf's number for a member that has left.
const LEFT: u64 = 3;
/// Compat: Consul has no status code for a feature that is switched off, only these responses.
const SWITCHED_OFF: [&str; 3] = ["ACL support disabled", "Connect must be enabled", "peering must be enabled"];

#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The agent that was asked.
    pub(super) agent: Value,
    pub(super) members: Vec<Value>,
    pub(super) wan_members: Vec<Value>,
    pub(super) datacenters: Vec<String>,
    pub(super) config_entries: Vec<Value>,
    pub(super) peerings: Vec<Value>,
    /// The catalog's sidecars and gateways.
    pub(super) proxies: Vec<Value>,
    pub(super) sessions: Vec<Value>,
    pub(super) locks: Vec<Lock>,
    pub(super) auth_methods: Vec<Value>,
    pub(super) policies: Vec<Value>,
    pub(super) queries: Vec<Value>,
    pub(super) ca: Value,
    pub(super) unread: BTreeSet<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Lock {
    pub(super) key: String,
    pub(super) session: String,
}

/// The text of a value; empty if it has none.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn is_server(member: &Value) -> bool {
    member["Tags"]["role"] == "consul"
}

pub(super) fn release(member: &Value) -> Option<Release> {
    Release::parse(text(&member["Tags"]["build"]))
}

/// Fails only if the agent does not respond.
pub(super) async fn read(client: Client, reads_keys: bool) -> Result<Survey, Failure> {
    let mut reader = Reader { client, unread: BTreeSet::new() };
    let agent: Value = reader.get("The agent", Request::get("/v1/agent/self")).await?;
    reader.check_token(text(&agent["Config"]["Datacenter"])).await?;
    let members = reader.members(Request::get("/v1/agent/members")).await?;
    // A mixed cluster can use only what its oldest server knows.
    let servers = members.iter().filter(|member| is_server(member)).filter_map(release).min();
    if servers.is_none() {
        reader.unread.insert("The servers: none is visible, so config entries and peerings were not read".to_owned());
    }
    let mut survey = Survey {
        agent,
        members,
        wan_members: reader.members(Request::get("/v1/agent/members").with("wan", "1")).await?,
        datacenters: reader.get("Datacenters", Request::get("/v1/catalog/datacenters")).await?,
        proxies: reader.proxies().await?,
        sessions: reader.get("Sessions", Request::get("/v1/session/list")).await?,
        auth_methods: reader.each("Auth methods", "/v1/acl/auth-methods", ("/v1/acl/auth-method/", "Name")).await?,
        policies: reader.each("Policies", "/v1/acl/policies", ("/v1/acl/policy/", "ID")).await?,
        queries: reader.get("Prepared queries", Request::get("/v1/query")).await?,
        ca: reader.get("The CA configuration", Request::get("/v1/connect/ca/configuration")).await?,
        ..Survey::default()
    };
    // Consul computes bound gateways from the other entries.
    for kind in servers.into_iter().flat_map(Release::config_kinds).filter(|kind| *kind != "bound-api-gateway") {
        let request = Request::get(Path::to("/v1/config/", kind));
        survey.config_entries.extend(reader.get::<Vec<Value>>(&format!("Config entries ({kind})"), request).await?);
    }
    if servers >= Some(Release(1, 13)) {
        // A server without this route has no peerings. A client agent without it says nothing about its servers.
        let request = Request::get("/v1/peerings");
        let request = if survey.agent["Config"]["Server"] == true { request.or_missing() } else { request };
        survey.peerings = reader.get("Peerings", request).await?;
    }
    if reads_keys && !survey.sessions.is_empty() {
        survey.locks = reader.get("Locked keys", Request::get("/v1/kv/").with("recurse", "").or_missing()).await?;
        survey.locks.retain(|lock| !lock.session.is_empty());
    }
    Ok(Survey { unread: reader.unread, ..survey })
}

struct Reader {
    client: Client,
    unread: BTreeSet<String>,
}

impl Reader {
    /// Returns an empty value if the feature is switched off or the read is refused.
    async fn get<T: DeserializeOwned + Default>(&mut self, subject: &str, request: Request) -> Result<T, Failure> {
        let asked = tokio::time::timeout(REQUEST_TIME_MAX, self.client.ask(request)).await;
        let answer = match asked.map_err(|_| Failure::Transport("the agent did not respond in time".to_owned()))? {
            Ok(answer) => answer,
            Err(failure @ (Failure::Transport(_) | Failure::Untrusted(_))) => return Err(failure),
            Err(Failure::Status { body, .. }) if SWITCHED_OFF.iter().any(|text| body.contains(text)) => {
                return Ok(T::default());
            }
            Err(failure) => {
                self.unread.insert(format!("{subject}: {failure}"));
                return Ok(T::default());
            }
        };
        if answer.headers.get("x-consul-results-filtered-by-acls").is_some_and(|value| value == "true") {
            self.unread.insert(format!("{subject}: ACLs hide some results from this token"));
        }
        let decoded = if answer.missing { Ok(None) } else { serde_json::from_slice::<Option<T>>(&answer.body) };
        if decoded.is_err() {
            // The decoder's error could quote a secret.
            self.unread.insert(format!("{subject}: the response has an unexpected form"));
        }
        Ok(decoded.ok().flatten().unwrap_or_default())
    }

    /// Lists objects, and reads each whole one at the route that takes this field. One that is gone by then is left out.
    async fn each(
        &mut self,
        subject: &str,
        list: &'static str,
        (route, field): (&'static str, &str),
    ) -> Result<Vec<Value>, Failure> {
        let mut whole = Vec::new();
        for stub in self.get::<Vec<Value>>(subject, Request::get(list)).await? {
            whole.push(self.get(subject, Request::get(Path::to(route, text(&stub[field]))).or_missing()).await?);
        }
        whole.retain(Value::is_object);
        Ok(whole)
    }

    async fn members(&mut self, request: Request) -> Result<Vec<Value>, Failure> {
        let members: Vec<Value> = self.get("Members", request).await?;
        Ok(members.into_iter().filter(|member| member["Status"] != LEFT).collect())
    }

    async fn proxies(&mut self) -> Result<Vec<Value>, Failure> {
        let services: Map<String, Value> = self.get("Services", Request::get("/v1/catalog/services")).await?;
        let mut proxies = Vec::new();
        for name in services.keys() {
            let request = Request::get(Path::to("/v1/catalog/service/", name));
            let instances: Vec<Value> = self.get("Service instances", request).await?;
            proxies.extend(instances.into_iter().filter(|instance| !text(&instance["ServiceKind"]).is_empty()));
        }
        Ok(proxies)
    }

    /// Older versions filter results without saying so. Only the token's rules show whether they are complete.
    async fn check_token(&mut self, datacenter: &str) -> Result<(), Failure> {
        const SUBJECT: &str = "The permissions of the token";
        let token: Value = self.get(SUBJECT, Request::get("/v1/acl/token/self")).await?;
        if token.is_null() {
            return Ok(());
        }
        let mut holders = vec![token.clone()];
        for id in values_at(&token, "Roles.ID") {
            holders.push(self.get(SUBJECT, Request::get(Path::to("/v1/acl/role/", text(id)))).await?);
        }
        let mut policies = Vec::new();
        for id in holders.iter().flat_map(|holder| values_at(holder, "Policies.ID")) {
            policies.push(self.get(SUBJECT, Request::get(Path::to("/v1/acl/policy/", text(id)))).await?);
        }
        if !permissions::read_everything(&policies, datacenter) {
            self.unread.insert(
                "The token may not read everything, so lists may be incomplete. Use a management token".to_owned(),
            );
        }
        Ok(())
    }
}
