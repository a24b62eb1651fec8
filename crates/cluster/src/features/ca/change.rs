//! Brings the authority in line with a configuration. Initialization, rotation, renewal and pruning are all this one
//! step.
//!
//! Invariants: the step stores everything in one command or nothing, and writes nothing if nothing differs.

use std::sync::Arc;

use acl::{AllowAll, Authorizer, ForwardedToken, Secret};
use ca::settings::Common;
use ca::{Certificate, Csr};
use replica::leader::WallClock;
use server::{QueryResult, ReadMode, ReadOptions, wall_clock};
use state::ca::{Authority, CaCommand, CaRoots, Config, Root, Roots};
use state::{Command, Index, Level};

use super::provider::{Keys, Provider};
use super::{Ca, SignIntermediate, refused, unix_now};
use crate::Error;

impl Ca {
    /// Applies an operator's configuration, or checks the current one. `primary` has the roots of the primary
    /// datacenter, unless that is this one.
    pub(super) async fn reconcile_ca(
        self: &Arc<Self>,
        requested: Option<Config>,
        primary: Option<&Roots>,
    ) -> Result<Common, Error> {
        // Before a provider is asked to create anything.
        self.server.require_level(Level::MESH).await?;
        let mut clock = self.changing.lock().await;
        let (stored, index) = {
            let state = self.server.state();
            (Arc::clone(state.ca()), state.ca_index())
        };
        let current = stored.config.as_ref().unwrap_or(&self.settings.initial);
        let is_requested = requested.is_some();
        let mut config = requested.map_or_else(|| Ok(current.clone()), |requested| updated(current, requested))?;
        if let Some(primary) = primary {
            config.cluster_id = primary.trust_domain.split('.').next().unwrap_or_default().to_owned();
        } else if config.cluster_id.is_empty() {
            config.cluster_id = uuid::Uuid::new_v4().to_string();
        }

        let mut provider = Provider::open(self, &config, &stored).await?;
        let root = match primary {
            Some(primary) => self.secondary_root(&mut provider, &stored, primary).await?,
            None => self.primary_root(&mut provider, &stored, &config, is_requested).await?,
        };
        let (root_id, is_new) = (root.id.clone(), stored.active_root().is_none_or(|active| active.id != root.id));
        // Compat: a rotation ignores the index that the operator has sent.
        if !is_new && !config.modify_index.is_zero() && config.modify_index != current.modify_index {
            return Err(refused("ModifyIndex did not match existing"));
        }

        clock.read(wall_clock(), server::now());
        let next = successor(&stored, config, root, &provider, &clock)?;
        if next != *stored {
            self.server.write(Command::Ca(CaCommand::replace(index, next)), &AllowAll).await?;
            provider.keep_session(self);
            let event = if is_new { "CA has a new active root" } else { "CA updated" };
            tracing::info!(target: "agent.connect.ca", root = root_id, "{event}");
        }
        Ok(provider.common)
    }

    /// The root that the primary datacenter should have.
    async fn primary_root(
        &self,
        provider: &mut Provider,
        stored: &Authority,
        config: &Config,
        is_requested: bool,
    ) -> Result<Root, Error> {
        let pem = provider.root().await.map_err(|error| error.context("error generating CA root certificate"))?;
        let certificate = Certificate::from_pem(&pem)?;
        let mut root = match stored.active_root() {
            Some(active) if active.id == certificate.fingerprint() => active.clone(),
            active => {
                let invalid = |error: ca::Error| error.context("invalid root certificate");
                certificate.check_authority(unix_now()).map_err(invalid)?;
                // A first root is exempt: its trust domain may have been chosen only now. So is one in Vault, which
                // may serve several clusters.
                if active.is_some() && matches!(provider.keys, Keys::BuiltIn(_)) {
                    certificate.check_trust_domain(&provider.id.trust_domain).map_err(invalid)?;
                }
                let mut root = Root::new(&pem, config).map_err(invalid)?;
                // Without a request, the root changes only if its key is gone: Vault has another one, or this
                // datacenter has become the primary. An expired root has no valid leaves to protect.
                let is_in_use = active.is_some_and(|active| active.not_after > wall_clock());
                if is_requested && is_in_use && !config.force_without_cross_signing {
                    root.intermediate_certs.push(self.cross_sign(stored, &certificate).await?.pem());
                }
                root
            }
        };
        if let Keys::Vault(vault) = &provider.keys {
            let vault = Arc::clone(vault);
            let sign = |csr: String| async move {
                let csr = Csr::from_pem(&csr)?;
                Ok(vault.sign_intermediate(&csr, &csr.common_names.concat()).await?)
            };
            root.set_signer(&provider.intermediate(&certificate, sign).await?);
        } else {
            root.signing_key_id = certificate.key_id();
        }
        Ok(root)
    }

    async fn cross_sign(&self, stored: &Authority, root: &Certificate) -> Result<Certificate, Error> {
        let signed = async { Ok(Provider::open(self, &self.ca_config(), stored).await?.cross_sign(root).await?) };
        signed.await.map_err(|error: Error| {
            refused(format!(
                "{error}. You can try again with ForceWithoutCrossSigning, but connections may fail until every proxy \
                 has the new root"
            ))
        })
    }

    /// The active root of the primary datacenter, with an intermediate for this one.
    async fn secondary_root(
        self: &Arc<Self>,
        provider: &mut Provider,
        stored: &Authority,
        primary: &Roots,
    ) -> Result<Root, Error> {
        let theirs = primary.active().ok_or_else(|| refused("primary datacenter does not have an active root CA"))?;
        let mut root = stored.active_root().filter(|ours| ours.id == theirs.id).unwrap_or(theirs).clone();
        let may: Arc<dyn Authorizer> = Arc::new(ForwardedToken::granting(self.server.replication_token()));
        let sign = |csr| async move {
            let pem = self.server.run(SignIntermediate { csr }, self, &may).await;
            let pem =
                pem.map_err(|error| refused(format!("the primary datacenter did not sign our intermediate: {error}")))?;
            Ok(Certificate::from_pem(&pem)?)
        };
        let intermediate = provider.intermediate(&Certificate::from_pem(&root.root_cert)?, sign).await?;
        root.set_signer(&intermediate);
        Ok(root)
    }

    /// The roots of the primary datacenter, once their index is above `known`. `None` in the primary datacenter.
    pub(super) async fn primary_roots(&self, known: Index) -> Result<Option<QueryResult<Roots>>, Error> {
        let Some(primary) = self.server.remote_primary() else { return Ok(None) };
        // A stale answer could bring back a root that was just replaced.
        let options = ReadOptions::blocking(known, None, ReadMode::Consistent, &mut rand::rng());
        let roots = self.server.read_all(primary, &CaRoots {}, &options, Secret::default(), "roots are missing");
        roots.await.map(Some).map_err(|error| refused(format!("failed to get CA roots from primary DC: {error}")))
    }
}

/// The configuration after an operator's request.
fn updated(current: &Config, requested: Config) -> Result<Config, Error> {
    if !requested.state.is_empty() && requested.state != current.state {
        return Err(Error::CaStateReadOnly);
    }
    let is_same_provider = requested.provider == current.provider;
    if is_same_provider && requested.config == current.config {
        return Ok(current.clone());
    }
    let state = if is_same_provider { current.state.clone() } else { Default::default() };
    Ok(Config { cluster_id: current.cluster_id.clone(), state, ..requested })
}

/// The authority with this configuration and active root. Keys of earlier roots are dropped.
fn successor(
    stored: &Authority,
    mut config: Config,
    root: Root,
    provider: &Provider,
    clock: &WallClock,
) -> Result<Authority, Error> {
    let mut next = Authority { roots: stored.roots.clone(), ..Authority::default() };
    if let Keys::BuiltIn(own) = &provider.keys {
        next.keys.insert(own.state.id.clone(), own.state.clone());
        config.state.extend(own.settings.reported_state.clone());
    }
    next.config = Some(config);
    next.activate(root, clock.now)?;
    next.prune(provider.common.leaf_ttl, clock.steady);
    Ok(next)
}
