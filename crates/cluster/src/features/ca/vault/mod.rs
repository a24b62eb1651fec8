//! The Vault provider. One PKI mount has the root, another the intermediate that signs leaves. No key leaves Vault.
//!
//! Invariants: mounts and issuers are created if they are missing, and never removed.

mod client;
mod login;
mod session;

use std::sync::Arc;

use ca::settings::{self, Common, VAULT};
use ca::{Certificate, Csr, Error, SpiffeId, authority_name};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;
use wire::duration::GoDuration;

use self::session::{Mount, Session};
use super::{CaSettings, unix_now};

/// The role that signs leaves.
const ROLE: &str = "leaf-cert";
/// How far Vault's clock may be ahead of ours.
const CLOCK_SKEW_SECONDS: i64 = 60;

pub(super) struct Vault {
    settings: settings::Vault,
    common: Common,
    session: Arc<Session>,
    root: Mount,
    intermediate: Mount,
    /// Changed by the leader's checks, and read for each leaf.
    signer: Mutex<Signer>,
    _renewal: AbortOnDropHandle<()>,
}

/// What a session knows about the intermediate.
#[derive(Default)]
struct Signer {
    not_after: Option<i64>,
    /// This session has issued the intermediate. A new intermediate would not last longer.
    is_own: bool,
}

impl Vault {
    /// Logs in. `local` is the CA configuration in this server's own files.
    pub(super) async fn connect(settings: settings::Vault, common: Common, local: &CaSettings) -> Result<Self, Error> {
        let session = Arc::new(Session::new(&settings, local)?);
        let lease = session.authenticate().await?;
        Ok(Vault {
            root: session.mount(&settings.root_namespace, &settings.root_path),
            intermediate: session.mount(&settings.intermediate_namespace, &settings.intermediate_path),
            _renewal: AbortOnDropHandle::new(tokio::spawn(Arc::clone(&session).keep_token_valid(lease))),
            signer: Mutex::default(),
            settings,
            common,
            session,
        })
    }

    pub(super) fn is_for(&self, settings: &settings::Vault, common: &Common) -> bool {
        self.settings == *settings && self.common == *common
    }

    /// The root, followed by the external authorities above it.
    pub(super) async fn root(&self, id: &SpiffeId) -> Result<String, Error> {
        let root = match self.issuer(&self.root, self.common.root_ttl).await? {
            Some(root) => root,
            None => {
                let mut request = self.new_authority(id, true)?;
                request["ttl"] = self.common.root_ttl.to_string().into();
                self.issue(&self.root, "root/generate/internal", request).await?
            }
        };
        let chain = self.session.read(&self.root, "ca_chain").await?.unwrap_or_default();
        let above = Certificate::chain_from_pem(&chain)?.into_iter().filter(|other| *other != root);
        Ok(std::iter::once(root.pem()).chain(above.map(|other| other.pem())).collect())
    }

    /// Prepares the intermediate mount for signing leaves, and returns its certificate.
    pub(super) async fn intermediate(&self) -> Result<Option<Certificate>, Error> {
        let issuer = self.issuer(&self.intermediate, self.common.intermediate_ttl).await?;
        let role = json!({
            "allow_any_name": true,
            "allowed_uri_sans": "spiffe://*",
            "key_type": "any",
            "max_ttl": self.common.leaf_ttl.to_string(),
            "no_store": true,
            "require_cn": false,
        });
        self.session.write(&self.intermediate, &format!("roles/{ROLE}"), &role).await?;
        self.signer.lock().not_after = issuer.as_ref().map(|issuer| issuer.not_after);
        Ok(issuer)
    }

    /// Whether the intermediate ends before a new leaf would, and a new one may last longer.
    pub(super) fn is_too_short(&self, intermediate: &Certificate) -> bool {
        let left = GoDuration::from_secs(intermediate.not_after.saturating_sub(unix_now()));
        left < self.common.leaf_ttl && !self.signer.lock().is_own
    }

    /// Generates a key in Vault. Returns its signing request and its ID, which Vault before 1.11 leaves empty.
    pub(super) async fn request_intermediate(&self, id: &SpiffeId) -> Result<(String, String), Error> {
        let request = self.new_authority(id, false)?;
        let data = self.session.write(&self.intermediate, "intermediate/generate/internal", &request).await?;
        Ok((text(&data, "csr")?.to_owned(), data["key_id"].as_str().unwrap_or_default().to_owned()))
    }

    pub(super) async fn install_intermediate(&self, signed: &Certificate, key_id: &str) -> Result<(), Error> {
        let request = json!({"certificate": signed.pem()});
        let data = self.session.write(&self.intermediate, "intermediate/set-signed", &request).await?;
        // Since Vault 1.11 a mount has several issuers, and keeps signing with its default.
        if let Some((issuer, _)) = data["mapping"].as_object().into_iter().flatten().find(|(_, key)| *key == key_id) {
            self.session.write(&self.intermediate, "config/issuers", &json!({"default": issuer})).await?;
        }
        *self.signer.lock() = Signer { not_after: Some(signed.not_after), is_own: true };
        self.allow_long_leaves().await;
        Ok(())
    }

    /// Raises the mount's `max_lease_ttl`, because Vault shortens every leaf to that limit. If an operator manages the
    /// mounts, our token may lack the permission. So a failure is only logged.
    async fn allow_long_leaves(&self) {
        let mounts = self.session.mount(&self.intermediate.namespace, "sys/mounts");
        let config = json!({"max_lease_ttl": self.common.intermediate_ttl.to_string()});
        if let Err(error) = self.session.write(&mounts, &format!("{}/tune", self.intermediate.path), &config).await {
            tracing::info!(target: "agent.connect.ca.vault", %error, "the intermediate's mount keeps its max_lease_ttl");
        }
    }

    /// Deletes a key that got no certificate, so that retries do not fill the mount.
    pub(super) async fn discard_key(&self, key_id: &str) {
        if !key_id.is_empty()
            && let Err(error) = self.session.delete(&self.intermediate, &format!("key/{key_id}")).await
        {
            tracing::warn!(target: "agent.connect.ca.vault", %error, "failed to delete an unused key");
        }
    }

    pub(super) async fn sign_leaf(&self, csr: &Csr) -> Result<Certificate, Error> {
        // Vault refuses a leaf that would outlive its issuer.
        let left = self.signer.lock().not_after.map(|end| end - unix_now() - CLOCK_SKEW_SECONDS);
        let left = left.filter(|left| *left > 0).map(GoDuration::from_secs);
        let ttl = left.map_or(self.common.leaf_ttl, |left| left.min(self.common.leaf_ttl));
        let request = json!({"csr": csr.pem(), "ttl": ttl.to_string()});
        self.issue(&self.intermediate, &format!("sign/{ROLE}"), request).await
    }

    pub(super) async fn sign_intermediate(&self, csr: &Csr, name: &str) -> Result<Certificate, Error> {
        let ttl = self.common.intermediate_ttl.to_string();
        let request = json!({
            "csr": csr.pem(),
            "common_name": name,
            "exclude_cn_from_sans": true,
            "uri_sans": csr.names.uris.join(","),
            "max_path_length": 0,
            "ttl": ttl,
        });
        self.issue(&self.root, "root/sign-intermediate", request).await
    }

    pub(super) async fn cross_sign(&self, root: &Certificate) -> Result<Certificate, Error> {
        self.issue(&self.root, "root/sign-self-issued", json!({"certificate": root.pem()})).await
    }

    /// The certificate of a mount. A missing mount is created, for certificates of up to this lifetime.
    async fn issuer(&self, mount: &Mount, ttl: GoDuration) -> Result<Option<Certificate>, Error> {
        match self.session.read(mount, "ca/pem").await? {
            Some(pem) if pem.trim().is_empty() => Ok(None),
            Some(pem) => Certificate::from_pem(&pem).map(Some),
            None => {
                let config = json!({"max_lease_ttl": ttl.to_string()});
                let request = json!({"type": "pki", "description": "CA of the service mesh", "config": config});
                let mounts = self.session.mount(&mount.namespace, "sys/mounts");
                self.session.write(&mounts, &mount.path, &request).await.map(|_| None)
            }
        }
    }

    async fn issue(&self, mount: &Mount, path: &str, request: Value) -> Result<Certificate, Error> {
        Certificate::from_pem(text(&self.session.write(mount, path, &request).await?, "certificate")?)
    }

    fn new_authority(&self, id: &SpiffeId, is_root: bool) -> Result<Value, Error> {
        let (key_type, key_bits) = self.common.key_kind()?.type_and_bits();
        let name = authority_name(VAULT, is_root, rand::random(), &id.trust_domain);
        Ok(json!({"common_name": name, "uri_sans": id.to_string(), "key_type": key_type, "key_bits": key_bits}))
    }
}

fn text<'a>(object: &'a Value, field: &str) -> Result<&'a str, Error> {
    let text = object[field].as_str().filter(|text| !text.is_empty());
    text.ok_or_else(|| Error::new(format!("the response from Vault has no {field:?}")))
}
