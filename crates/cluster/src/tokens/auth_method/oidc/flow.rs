//! One OIDC login between its two requests.
//!
//! The servers keep nothing for it. Its `state` parameter has its facts and a MAC, and the nonce and the PKCE verifier are
//! derived from that text with a replicated key. So any leader can finish a login, and beginning one costs no memory.
//! Discovery, keys and claims are those of the `jwt` method. The `openidconnect` crate would implement them again.
//!
//! Invariants: a state is valid only for its auth method, its client's nonce and a few minutes.

use std::collections::BTreeMap;

use acl::Secret;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};

/// How long a user may take at the provider.
const LIFETIME_SECONDS: i64 = 10 * 60;
/// The state travels in URLs.
const STATE_BYTES_MAX: usize = 2048;

/// A random number, the time at which the login ends, the redirect URI and the metadata.
#[derive(Serialize, Deserialize)]
struct Facts(u64, i64, String, BTreeMap<String, String>);

/// What a state is bound to.
pub(crate) struct Binding<'a> {
    /// Known only to the servers.
    pub key: &'a str,
    pub method: &'a str,
    /// Known only to the client that began the login.
    pub client_nonce: &'a str,
}

pub(crate) struct Flow {
    facts: Facts,
    state: String,
    key: hmac::Key,
}

impl Binding<'_> {
    fn key(&self) -> hmac::Key {
        let root = hmac::Key::new(hmac::HMAC_SHA256, self.key.as_bytes());
        // The name of a method has no line break.
        let derived = hmac::sign(&root, format!("{}\n{}", self.method, self.client_nonce).as_bytes());
        hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref())
    }

    /// `now` is in seconds since 1970.
    pub(crate) fn begin(
        &self,
        uri: String,
        meta: BTreeMap<String, String>,
        now: i64,
        random: u64,
    ) -> Result<Flow, String> {
        let (facts, key) = (Facts(random, now + LIFETIME_SECONDS, uri, meta), self.key());
        let text = BASE64.encode(serde_json::to_vec(&facts).map_err(|error| error.to_string())?);
        let state = format!("{text}.{}", BASE64.encode(hmac::sign(&key, text.as_bytes())));
        if state.len() > STATE_BYTES_MAX {
            return Err("the redirect URI and the metadata are too long".to_owned());
        }
        Ok(Flow { facts, state, key })
    }

    pub(crate) fn resume(&self, state: &str, now: i64) -> Result<Flow, String> {
        let key = self.key();
        let verified = || {
            let (text, mac) = state.split_once('.').filter(|_| state.len() <= STATE_BYTES_MAX)?;
            hmac::verify(&key, text.as_bytes(), &BASE64.decode(mac).ok()?).ok()?;
            serde_json::from_slice::<Facts>(&BASE64.decode(text).ok()?).ok()
        };
        match verified() {
            Some(facts) if now <= facts.1 => Ok(Flow { facts, state: state.to_owned(), key }),
            Some(_) => Err("it has taken too long; begin again".to_owned()),
            None => Err("its state is not that of a login with this auth method and client nonce".to_owned()),
        }
    }
}

impl Flow {
    pub(crate) fn state(&self) -> &str {
        &self.state
    }

    pub(crate) fn redirect_uri(&self) -> &str {
        &self.facts.2
    }

    pub(crate) fn meta(&self) -> &BTreeMap<String, String> {
        &self.facts.3
    }

    /// The text of a state has no space, so these values differ from every MAC of one.
    fn derived(&self, purpose: &str) -> String {
        BASE64.encode(hmac::sign(&self.key, format!("{purpose} {}", self.state).as_bytes()))
    }

    pub(crate) fn nonce(&self) -> String {
        self.derived("nonce")
    }

    pub(crate) fn verifier(&self) -> Secret {
        Secret::new(self.derived("verifier"))
    }

    pub(crate) fn challenge(&self) -> String {
        BASE64.encode(digest(&SHA256, self.verifier().expose().as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::{Binding, LIFETIME_SECONDS};

    const BINDING: Binding<'_> = Binding { key: "key", method: "sso", client_nonce: "mine" };

    #[test]
    fn a_state_resumes_only_its_own_login_and_only_in_time() {
        let begin =
            |random| BINDING.begin("https://a/".to_owned(), [("a".into(), "b".into())].into(), 0, random).unwrap();
        let (flow, other) = (begin(1), begin(2));
        let resumed = BINDING.resume(flow.state(), LIFETIME_SECONDS).unwrap();
        assert_eq!(
            (resumed.nonce(), resumed.challenge(), resumed.meta()),
            (flow.nonce(), flow.challenge(), flow.meta())
        );
        assert!(other.nonce() != flow.nonce() && other.challenge() != flow.challenge());

        assert!(BINDING.resume(flow.state(), LIFETIME_SECONDS + 1).is_err());
        for wrong in [
            Binding { key: "k", ..BINDING },
            Binding { method: "m", ..BINDING },
            Binding { client_nonce: "", ..BINDING },
        ] {
            assert!(wrong.resume(flow.state(), 0).is_err());
        }
        let (text, mac) = (other.state().split_once('.').unwrap().0, flow.state().split_once('.').unwrap().1);
        assert!(BINDING.resume(&format!("{text}.{mac}"), 0).is_err());
    }
}
