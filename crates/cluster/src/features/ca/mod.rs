//! The certificate authority of a running server. Only the leader signs certificates and changes the authority.
//!
//! Invariants: the replicated state is the only record of the authority, so a new leader signs at once. Signing never
//! waits for a change of the authority.
//!
//! `change` computes the next authority, `upkeep` decides when, `provider` has the keys, `endpoint` the RPC methods.
//! This is not a task in `replica::leader`, because it generates keys and waits for Vault and for other datacenters.

mod built_in;
mod change;
mod endpoint;
mod keys;
mod limit;
mod provider;
mod upkeep;
mod vault;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer};
use parking_lot::Mutex;
use replica::leader::WallClock;
use server::{QueryResult, ReadOptions};
use state::ca::{CaRoots, Config, Roots};
use state::{Level, ReadSet};
use tokio::sync::Notify;

pub use self::endpoint::{ConfigurationGet, ConfigurationSet, Sign, SignIntermediate};
pub use self::keys::generate_key;
use crate::{Error, LocalServer};

/// How long a request waits for the first root of a new cluster.
const FIRST_ROOT_WAIT: Duration = Duration::from_secs(3);
/// A certificate that begins more than this many seconds from now was signed with a wrong clock, or ours is wrong.
const EARLY_MAX: i64 = 60;

/// Whether a certificate is not valid yet, and waiting will not help soon. It should then be replaced.
#[must_use]
pub fn begins_later(not_before: i64) -> bool {
    not_before > unix_now() + EARLY_MAX
}

/// The authority's part of a server's configuration.
#[derive(Default)]
pub struct CaSettings {
    /// Used only while the state has no configuration.
    pub initial: Config,
    /// The DNS domain, which is part of the name in servers' certificates.
    pub domain: String,
    /// The directories from which credentials for Vault may be read (`token_dirs`). Empty for the default ones.
    pub token_dirs: Vec<PathBuf>,
}

/// What a server keeps about the authority outside the replicated state.
pub struct Ca {
    server: LocalServer,
    settings: CaSettings,
    /// Held from reading the authority until its replacement is stored. Each change reads the clock in it.
    changing: tokio::sync::Mutex<WallClock>,
    /// Makes the leader check the authority now.
    check: Notify,
    /// The session of the stored configuration, if that uses Vault.
    vault: Mutex<Option<Arc<vault::Vault>>>,
    limiter: limit::Limiter,
}

impl Ca {
    pub(crate) fn new(server: LocalServer, settings: CaSettings) -> Self {
        Ca {
            server,
            settings,
            changing: Default::default(),
            check: Notify::new(),
            vault: Mutex::default(),
            limiter: Default::default(),
        }
    }

    pub(crate) fn check_now(&self) {
        self.check.notify_one();
    }

    /// Ends the session with Vault.
    pub(crate) fn forget_session(&self) {
        self.vault.lock().take();
    }
}

impl Ca {
    /// Fails if the service mesh is off. In a new cluster, waits briefly for the first root.
    pub async fn await_root(&self) -> Result<(), Error> {
        self.server.require_connect()?;
        if self.server.is_leader() {
            self.server.require_level(Level::MESH).await?;
        }
        let (state, mut seen) = (self.server.state(), ReadSet::default());
        if state.trust_domain(&mut seen).is_none() {
            let registration = self.server.watch(&seen, &state);
            drop(state);
            // If the root does not come, the request itself reports that.
            let _ = tokio::time::timeout(FIRST_ROOT_WAIT, registration.touched()).await;
        }
        Ok(())
    }

    /// The roots in this server's state. They are public, so no token is looked up.
    pub(crate) async fn ca_roots(&self, options: &ReadOptions) -> Result<QueryResult<Roots>, Error> {
        self.await_root().await?;
        let may: Arc<dyn Authorizer> = Arc::new(AllowAll);
        self.server.read(&CaRoots {}, options, &may).await
    }

    /// The stored configuration, or else the one that the authority will begin with.
    fn ca_config(&self) -> Config {
        self.server.state().ca().config.clone().unwrap_or_else(|| self.settings.initial.clone())
    }
}

impl From<ca::Error> for Error {
    fn from(error: ca::Error) -> Self {
        Error::Refused(error.into())
    }
}

fn refused(text: impl Into<String>) -> Error {
    Error::Refused(state::Error::failed(text.into()))
}

fn unix_now() -> i64 {
    server::wall_clock().unix_seconds()
}
