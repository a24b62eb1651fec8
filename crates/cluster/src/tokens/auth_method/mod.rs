//! Verifies logins: turns a bearer token into an identity, for each type of auth method.
//!
//! Which ACL token the identity gets is decided by `state::acl::admit::login`. The steps are:
//! - to write a method: `admit::auth_method`, then [`Verifier::check`];
//! - to write a binding rule: [`binding_rule`], which knows the fields of the rule's method;
//! - to log in: [`Verifier::verify`], then `admit::login` with the [`Identity`].
//!
//! Invariants:
//! - There is no identity unless the token has passed all rules of its method.
//! - Only the hosts that the method names, or those of AWS, are contacted: no redirect is followed, no file or socket of
//!   this machine is opened, and every answer is bounded in size and time.
//! - Error messages are those of Consul 1.22.

mod aws_iam;
mod claims;
mod identity;
mod introduction;
mod issuer;
mod jwt;
mod key;
mod kubernetes;
mod oidc;
mod outside;
mod signed;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::SystemTime;

use acl::Secret;
use go::quote;
use serde::de::DeserializeOwned;
use serde_json::Value;
use state::acl::{AuthMethod, BindingRule, admit};
use state::{Error, State};

pub use self::identity::Identity;
pub use self::introduction::Introductions;
use self::issuer::Issuers;
pub use self::oidc::OIDC_KEYS;
pub(crate) use self::oidc::flow::Binding;
use self::oidc::flow::Flow;
use self::outside::OutboundRequests;

/// The type of the methods whose logins need a browser.
pub(crate) const OIDC: &str = "oidc";

/// Verifies logins. Clones share the cached keys of issuers.
#[derive(Clone, Default)]
pub struct Verifier {
    outside: OutboundRequests,
    issuers: Issuers,
}

/// A method's parsed configuration.
enum Method {
    AwsIam(aws_iam::Method),
    Jwt(jwt::Method),
    Kubernetes(kubernetes::Method),
    Oidc(oidc::Method),
}

/// Like [`Verifier::check`], but contacts nobody.
pub fn check_offline(method: &AuthMethod) -> Result<(), String> {
    match Method::read(method)? {
        Method::Jwt(method) => method.check_key_sizes(),
        Method::AwsIam(_) | Method::Kubernetes(_) | Method::Oidc(_) => Ok(()),
    }
}

impl Verifier {
    /// Refuses a method whose configuration is invalid. Also contacts the issuers that it names, to check that they
    /// work.
    pub async fn check(&self, method: &AuthMethod) -> Result<(), Error> {
        let checked = match Method::read(method) {
            Ok(Method::Jwt(method)) => method.check(&self.outside, &self.issuers).await,
            Ok(Method::Oidc(method)) => method.check(&self.outside, &self.issuers).await,
            Ok(Method::AwsIam(_) | Method::Kubernetes(_)) => Ok(()),
            Err(reason) => Err(reason),
        };
        checked.map_err(|reason| Error::failed(format!("Invalid Auth Method: {reason}")))
    }

    /// Verifies a token by the method's rules, and returns the identity of its bearer.
    pub async fn verify(&self, method: &AuthMethod, bearer: &Secret) -> Result<Identity, Error> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let verified = match Method::stored(method)? {
            Method::AwsIam(method) => method.verify(&self.outside, bearer.expose()).await,
            Method::Jwt(method) => method.verify(&self.outside, &self.issuers, bearer.expose(), now).await,
            Method::Kubernetes(method) => method.verify(&self.outside, bearer.expose()).await,
            // An ID token alone does not show that this login has asked for it.
            Method::Oidc(_) => Err("an oidc auth method takes no bearer token; use `login -type=oidc`".to_owned()),
        };
        verified.map_err(Error::failed)
    }

    /// The URL at which the user logs in.
    pub(crate) async fn begin_oidc(&self, method: &AuthMethod, flow: &Flow) -> Result<String, String> {
        oidc::Method::read(method)?.begin(&self.outside, &self.issuers, flow).await
    }

    /// Exchanges an authorization code for the user's identity.
    pub(crate) async fn finish_oidc(
        &self,
        method: &AuthMethod,
        flow: &Flow,
        code: &Secret,
    ) -> Result<(Identity, String), String> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        oidc::Method::read(method)?.finish(&self.outside, &self.issuers, (flow, code), now).await
    }
}

/// A binding rule as it will be stored, with `fresh_id` if it is new. Calls `admit::binding_rule` with the fields and
/// variables of the rule's method.
pub fn binding_rule(state: &State, rule: BindingRule, fresh_id: &str) -> Result<BindingRule, Error> {
    let named = match rule.auth_method.as_str() {
        "" => state.acl_binding_rule(&rule.id).and_then(|known| state.acl_auth_method(&known.auth_method)),
        name => state.acl_auth_method(name),
    };
    let Some(method) = named else {
        // `admit` refuses an unknown method, but may report another error first.
        return admit::binding_rule(state, rule, fresh_id, &[], |_| Ok(()));
    };
    let blank = Method::stored(&method)?.blank();
    let variables: Vec<&str> = blank.values.keys().map(String::as_str).collect();
    admit::binding_rule(state, rule, fresh_id, &variables, |selector| blank.check_selector(selector))
}

/// Calls `admit::token_name_format` with the variables of the method.
pub(crate) fn token_name_format(method: &mut AuthMethod) -> Result<(), Error> {
    let blank = Method::stored(method)?.blank();
    admit::token_name_format(method, &blank.values)
}

impl Method {
    fn read(method: &AuthMethod) -> Result<Method, String> {
        match method.r#type.as_str() {
            "aws-iam" => aws_iam::Method::read(method).map(Method::AwsIam),
            "jwt" => jwt::Method::read(method).map(Method::Jwt),
            "kubernetes" => kubernetes::Method::read(method).map(Method::Kubernetes),
            OIDC => oidc::Method::read(method).map(Method::Oidc),
            other => Err(format!("auth methods of type {} are not supported yet", quote(other))),
        }
    }

    /// Parses a stored method. This can fail if it was written by a server that supports more types.
    fn stored(method: &AuthMethod) -> Result<Method, Error> {
        Method::read(method).map_err(|reason| {
            let name = quote(&method.name);
            Error::failed(format!("auth method validator for {name} could not be initialized: {reason}"))
        })
    }

    /// An identity with all possible variables, but no values.
    fn blank(&self) -> Identity {
        match self {
            Method::AwsIam(method) => method.identity(aws_iam::Entity::default()),
            Method::Jwt(method) => method.identity(BTreeMap::new(), BTreeMap::new()),
            Method::Oidc(method) => method.tokens.identity(BTreeMap::new(), BTreeMap::new()),
            Method::Kubernetes(_) => kubernetes::identity("", "", ""),
        }
    }
}

/// Decodes the configuration. Compat: types are converted loosely, but unknown keys are refused.
fn written<T: DeserializeOwned>(method: &AuthMethod) -> Result<T, String> {
    let tree = Value::Object(method.config.clone().unwrap_or_default());
    wire::weak::decode_plain(&tree).map_err(|reason| format!("error decoding config: {reason}"))
}
