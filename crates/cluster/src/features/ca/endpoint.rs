//! The `ConnectCA` RPC methods.

use std::sync::Arc;

use acl::{AllowAll, Authorizer, Need, Resource};
use ca::{Certificate, Csr};
use serde::{Deserialize, Serialize};
use server::ReadMode;
use state::ca::admit::{self, Scope};
use state::ca::{Authority, CaCommand, Config, IssuedCert, LeafRequest, Root};
use state::{Command, Index, Level};
use wire::msgpack;

use super::provider::{Keys, Provider};
use super::{Ca, refused, unix_now};
use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::{Error, LocalServer, MethodSpec};

/// Enough for a key and a long chain of certificates.
const CONFIG_BYTES_MAX: usize = 128 << 10;

/// Reads the configuration. This needs `operator:write`, because it may contain a key or a Vault token.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ConfigurationGet {}

impl Endpoint for ConfigurationGet {
    const SPEC: MethodSpec = MethodSpec::read("ConnectCA.ConfigurationGet", Level::MESH);
    type Part = Arc<Ca>;
    type Answer = Config;

    async fn run(self, ca: &Arc<Ca>, may: &Arc<dyn Authorizer>) -> Result<Config, Error> {
        let server = &ca.server;
        admit_operator(ca, &**may).await?;
        server.prove(ReadMode::Default).await?;
        Ok(ca.ca_config())
    }
}

/// Replaces the configuration. If the new one has another root, this rotates the root.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigurationSet {
    pub config: Config,
}

impl Endpoint for ConfigurationSet {
    const SPEC: MethodSpec = MethodSpec::write("ConnectCA.ConfigurationSet", Level::MESH).with_later_fields(&[
        ([1, 11, 0], &["Config.Config.RootCertTTL", "Config.Config.AuthMethod", "Config.Config.Namespace"]),
        ([1, 13, 0], &["Config.Config.RootPKINamespace", "Config.Config.IntermediatePKINamespace"]),
    ]);
    type Part = Arc<Ca>;
    type Answer = ();

    fn object(&self) -> Option<Object> {
        Some(Object::set("setting", "ca"))
    }

    async fn run(self, ca: &Arc<Ca>, may: &Arc<dyn Authorizer>) -> Result<(), Error> {
        admit_operator(ca, &**may).await?;
        if !msgpack::to_vec(&self.config).is_ok_and(|bytes| bytes.len() <= CONFIG_BYTES_MAX) {
            return Err(refused(format!("the CA configuration is larger than {CONFIG_BYTES_MAX} bytes")));
        }
        let primary = ca.primary_roots(Index(0)).await?.map(|roots| roots.answer);
        let changed = Box::pin(ca.reconcile_ca(Some(self.config), primary.as_ref())).await;
        // The interval of the checks may have changed, or a failed change may have left another issuer in Vault.
        ca.check_now();
        changed.map(drop)
    }
}

/// Signs a leaf certificate.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sign {
    #[serde(rename = "CSR")]
    pub csr: String,
}

impl Endpoint for Sign {
    const SPEC: MethodSpec = MethodSpec::write("ConnectCA.Sign", Level::MESH).repeatable();
    type Part = Arc<Ca>;
    type Answer = IssuedCert;

    async fn run(self, ca: &Arc<Ca>, may: &Arc<dyn Authorizer>) -> Result<IssuedCert, Error> {
        let server = &ca.server;
        ca.await_root().await?;
        let mut csr = Csr::from_pem(&self.csr)?;
        let authority = Arc::clone(server.state().ca());
        let (config, root) = initialized(&authority)?;
        let scope = Scope {
            trust_domain: &ca::trust_domain(&config.cluster_id),
            datacenter: &server.config().datacenter,
            domain: &ca.settings.domain,
        };
        let id = admit::leaf(&csr, scope, &**may)?;
        let requested = std::mem::replace(&mut csr.names.uris, vec![id.to_string()]);
        Certificate::from_pem(&root.root_cert)?
            .check_authority(unix_now())
            .map_err(|error| error.context("root expired"))?;

        let provider = Provider::open(ca, config, &authority).await?;
        let permit = ca.limiter.admit(&provider.common).await?;
        let leaf = provider.sign_leaf(&csr).await.inspect_err(|_| {
            // After a jump of the clock, the next regular check may be ten minutes away.
            if root.signer().is_ok_and(|signer| signer.check_authority(unix_now()).is_err()) {
                ca.check_now();
            }
        })?;
        drop(permit);
        // Vault parses the request itself, and its operators can change its issuer.
        if matches!(provider.keys, Keys::Vault(_)) && (leaf.uris != requested || !leaf.is_issued_by(&root.signer()?)) {
            ca.check_now();
            return Err(refused("Vault returned a certificate with an unexpected issuer or identity"));
        }
        // This also keeps a deposed leader from handing out certificates.
        server.write(Command::Ca(CaCommand::Leaf(LeafRequest {})), &AllowAll).await?;
        Ok(IssuedCert::new(&leaf, id.subject, root, server.state().applied()))
    }
}

/// Signs the intermediate certificate of a secondary datacenter.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SignIntermediate {
    #[serde(rename = "CSR")]
    pub csr: String,
}

impl Endpoint for SignIntermediate {
    const SPEC: MethodSpec = MethodSpec::write("ConnectCA.SignIntermediate", Level::MESH);
    type Part = Arc<Ca>;
    type Answer = String;

    fn belongs_to_primary(&self, _server: &LocalServer, _may: &dyn Authorizer) -> bool {
        true
    }

    async fn run(self, ca: &Arc<Ca>, may: &Arc<dyn Authorizer>) -> Result<String, Error> {
        let server = &ca.server;
        admit_operator(ca, &**may).await?;
        server.prove(ReadMode::Default).await?;
        let (csr, authority) = (Csr::from_pem(&self.csr)?, Arc::clone(server.state().ca()));
        let provider = Provider::open(ca, initialized(&authority)?.0, &authority).await?;
        admit::intermediate(&csr, &provider.id.trust_domain)?;
        Ok(provider.sign_intermediate(&csr).await?.pem())
    }
}

async fn admit_operator(ca: &Ca, may: &dyn Authorizer) -> Result<(), Error> {
    ca.server.require_connect()?;
    may.require(Need::write(Resource::Operator)).map_err(state::Error::from)?;
    ca.await_root().await
}

fn initialized(authority: &Authority) -> Result<(&Config, &Root), Error> {
    let both = authority.config.as_ref().zip(authority.active_root());
    both.ok_or_else(|| refused("CA is uninitialized and unable to sign certificates yet: no root certificate"))
}
