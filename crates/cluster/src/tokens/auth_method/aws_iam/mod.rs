//! Auth methods of type `aws-iam`: AWS tells us which IAM role or user has signed the bearer token.
//!
//! Invariants: an identity is built only from the answers of AWS, never from the token.

mod relay;

use std::collections::BTreeMap;

use discover::aws::SignedRequest;
use discover::aws::login::Principal;
use go::quote;
use net::http_client::{Scheme, Url};
use roxmltree::{Document, Node};
use serde::Deserialize;
use state::acl::AuthMethod;

use self::relay::{Api, Relay};
use super::identity::{Claims, Fields, Identity};
use super::outside::OutboundRequests;

/// The configuration.
#[derive(Default, Deserialize)]
#[serde(default, rename = "Config!")]
pub(super) struct Method {
    #[serde(rename = "BoundIAMPrincipalARNs")]
    bound_arns: Vec<String>,
    #[serde(rename = "EnableIAMEntityDetails")]
    has_details: bool,
    #[serde(rename = "IAMEntityTags")]
    tags: Vec<String>,
    #[serde(rename = "ServerIDHeaderValue")]
    server_id: String,
    #[serde(rename = "MaxRetries")]
    retries: i64,
    #[serde(rename = "IAMEndpoint")]
    iam_endpoint: String,
    #[serde(rename = "STSEndpoint")]
    sts_endpoint: String,
    #[serde(rename = "AllowedSTSHeaderValues")]
    allowed_headers: Vec<String>,
}

/// What AWS has said about a role or user.
#[derive(Default)]
pub(super) struct Entity {
    arn: String,
    /// `Role` or `User`.
    kind: &'static str,
    name: String,
    id: String,
    account: String,
    path: String,
    tags: BTreeMap<String, String>,
}

impl Method {
    pub(super) fn read(method: &AuthMethod) -> Result<Method, String> {
        let method: Method = super::written(method)?;
        if method.bound_arns.is_empty() {
            return Err("BoundIAMPrincipalARNs is required and must have at least 1 entry".to_owned());
        }
        method.bound_arns.iter().try_for_each(|arn| method.check_bound_arn(arn))?;
        if !method.has_details && !method.tags.is_empty() {
            return Err("Must set EnableIAMEntityDetails=true to use IAMUserTags".to_owned());
        }
        let is_http = |url: Url| matches!(url.scheme, Scheme::Http | Scheme::Https) && !url.host().is_empty();
        for (key, url) in [("STSEndpoint", &method.sts_endpoint), ("IAMEndpoint", &method.iam_endpoint)] {
            if !url.is_empty() && !Url::parse(url).is_ok_and(is_http) {
                return Err(format!("{key} is invalid: url is invalid: {}", quote(url)));
            }
        }
        Ok(method)
    }

    fn check_bound_arn(&self, arn: &str) -> Result<(), String> {
        match (arn.split_once('*'), &arn.splitn(6, ':').collect::<Vec<_>>()[..]) {
            (Some(_), _) if !self.has_details => {
                Err("Must set EnableIAMEntityDetails=true to use wildcards in BoundIAMPrincipalARNs".to_owned())
            }
            (Some((_, rest)), _) if !rest.is_empty() => {
                Err("Only one wildcard is allowed at the end of the bound IAM principal ARN".to_owned())
            }
            (_, ["arn", _, "iam" | "sts", _, _, _]) => Ok(()),
            _ => Err(format!("Invalid principal ARN: {}", quote(arn))),
        }
    }

    /// Verifies a token and returns the identity of its bearer.
    pub(super) async fn verify(&self, outside: &OutboundRequests, bearer: &str) -> Result<Identity, String> {
        let sts = Relay::check(self, Api::Sts, SignedRequest::from_token(bearer)?)?;
        let iam = self.has_details.then(|| Relay::check(self, Api::Iam, sts.request.entity_request()?)).transpose()?;
        let peer = outside.trusting("")?;
        let mut entity = Entity::of_caller(&sts.send(&peer, self.retries).await?)?;
        if let Some(iam) = iam {
            entity.add_details(&iam.send(&peer, self.retries).await?)?;
        }
        let matches = |bound: &String| {
            bound.strip_suffix('*').map_or(*bound == entity.arn, |start| entity.arn.starts_with(start))
        };
        if !self.bound_arns.iter().any(matches) {
            return Err(format!("IAM principal {} is not trusted", entity.arn));
        }
        Ok(self.identity(entity))
    }

    /// Binding rules see only the tags that the method lists. A listed tag that the entity lacks is empty.
    pub(super) fn identity(&self, entity: Entity) -> Identity {
        let tags = self.tags.iter().map(|key| (key.clone(), entity.tags.get(key).cloned().unwrap_or_default()));
        let tags: BTreeMap<String, String> = tags.collect();
        let fields = [("entity_name", entity.name), ("entity_id", entity.id), ("account_id", entity.account)];
        let fields = fields.into_iter().chain(self.has_details.then_some(("entity_path", entity.path)));
        let mut values: BTreeMap<String, String> = fields.map(|(name, value)| (name.to_owned(), value)).collect();
        values.extend(tags.iter().map(|(key, value)| (format!("entity_tags.{key}"), value.clone())));
        Identity { values, fields: Fields::IamEntity { tags: Claims(tags) } }
    }
}

impl Entity {
    /// Reads the answer to `GetCallerIdentity`.
    fn of_caller(answer: &str) -> Result<Entity, String> {
        let answer = Document::parse(answer.trim()).map_err(|_| "error parsing STS response")?;
        let caller = result(&answer, "GetCallerIdentity")?;
        let principal = Principal::parse(text(caller, "Arn")?)?;
        Ok(Entity {
            arn: principal.arn(),
            kind: principal.kind,
            name: principal.name.to_owned(),
            // For a role, the name of the session follows.
            id: text(caller, "UserId")?.split(':').next().unwrap_or_default().to_owned(),
            account: text(caller, "Account")?.to_owned(),
            ..Entity::default()
        })
    }

    /// Reads the answer to `GetRole` or `GetUser`.
    fn add_details(&mut self, answer: &str) -> Result<(), String> {
        let answer = Document::parse(answer.trim()).map_err(|_| "error parsing IAM response")?;
        let details = child(result(&answer, &format!("Get{}", self.kind))?, self.kind)?;
        // The bearer chooses which entity is described, and could name a more privileged one.
        if self.id.is_empty() || text(details, &format!("{}Id", self.kind))? != self.id {
            return Err("unique id mismatch in login token".to_owned());
        }
        (self.arn, self.path) = (text(details, "Arn")?.to_owned(), text(details, "Path")?.to_owned());
        for tag in child(details, "Tags").iter().flat_map(Node::children).filter(Node::is_element) {
            self.tags.insert(text(tag, "Key")?.to_owned(), text(tag, "Value")?.to_owned());
        }
        Ok(())
    }
}

/// The result of an action. It counts only at the top of the document, where a bearer cannot have put it.
fn result<'a>(answer: &'a Document<'a>, action: &str) -> Result<Node<'a, 'a>, String> {
    child(child(answer.root(), &format!("{action}Response"))?, &format!("{action}Result"))
}

fn child<'a>(parent: Node<'a, 'a>, name: &str) -> Result<Node<'a, 'a>, String> {
    match parent.children().filter(|node| node.tag_name().name() == name).collect::<Vec<_>>()[..] {
        [only] => Ok(only),
        _ => Err(format!("error parsing AWS response: expected exactly one {name}")),
    }
}

fn text<'a>(parent: Node<'a, 'a>, name: &str) -> Result<&'a str, String> {
    Ok(child(parent, name)?.text().unwrap_or_default())
}
