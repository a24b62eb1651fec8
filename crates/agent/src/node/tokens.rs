//! The tokens that an agent uses for its own requests (`acl.tokens`, `/v1/agent/token/<name>`).
//!
//! Invariants: requests for a service use the service's token. If it has none, they use the agent's default token,
//! never one with more permissions. Tokens set over the API are stored in `acl-tokens.json` in the data directory if
//! the configuration says so, in Consul's format, and take precedence over the configured ones. If they are not stored,
//! the configured ones take precedence at a reload. A slow disk delays only the request that sets a token.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use acl::{Authorizer, DefaultPolicy, ForwardedToken, Grants, Named, Rules, Secret, TokenAuthorizer};
use cluster::Error;
use net::blocking::DATA_DIRECTORY;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Notify};

use crate::Agent;
use crate::node::persist::write_private;

/// The purpose of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnToken {
    /// For requests and registrations without a token.
    Default,
    /// For the agent's own registration; falls back to the default token.
    Agent,
    /// Lets an operator use this agent while no server can be reached.
    AgentRecovery,
    Replication,
    /// For services and checks in configuration files that have no token.
    ConfigFileRegistration,
    /// For DNS queries; falls back to the default token.
    Dns,
}

impl OwnToken {
    const ALL: [OwnToken; 6] = [
        OwnToken::Default,
        OwnToken::Agent,
        OwnToken::AgentRecovery,
        OwnToken::Replication,
        OwnToken::ConfigFileRegistration,
        OwnToken::Dns,
    ];

    /// Parses a current or legacy API name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "default" | "acl_token" => OwnToken::Default,
            "agent" | "acl_agent_token" => OwnToken::Agent,
            "agent_recovery" | "agent_master" | "acl_agent_master_token" => OwnToken::AgentRecovery,
            "replication" | "acl_replication_token" => OwnToken::Replication,
            "config_file_service_registration" => OwnToken::ConfigFileRegistration,
            "dns" | "dns_token" => OwnToken::Dns,
            _ => return None,
        })
    }
}

/// The agent's tokens by purpose. Also the format of the file, which has only those set over the API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnTokens {
    #[serde(with = "acl::secret::exposed", skip_serializing_if = "Secret::is_empty")]
    pub replication: Secret,
    #[serde(with = "acl::secret::exposed", skip_serializing_if = "Secret::is_empty", alias = "agent_master")]
    pub agent_recovery: Secret,
    #[serde(with = "acl::secret::exposed", skip_serializing_if = "Secret::is_empty")]
    pub default: Secret,
    #[serde(with = "acl::secret::exposed", skip_serializing_if = "Secret::is_empty")]
    pub agent: Secret,
    #[serde(
        rename = "config_file_service_registration",
        with = "acl::secret::exposed",
        skip_serializing_if = "Secret::is_empty"
    )]
    pub config_file_registration: Secret,
    #[serde(with = "acl::secret::exposed", skip_serializing_if = "Secret::is_empty")]
    pub dns: Secret,
}

impl OwnTokens {
    fn slot(&mut self, which: OwnToken) -> &mut Secret {
        match which {
            OwnToken::Default => &mut self.default,
            OwnToken::Agent => &mut self.agent,
            OwnToken::AgentRecovery => &mut self.agent_recovery,
            OwnToken::Replication => &mut self.replication,
            OwnToken::ConfigFileRegistration => &mut self.config_file_registration,
            OwnToken::Dns => &mut self.dns,
        }
    }

    /// The tokens with their configuration keys.
    fn by_name(&self) -> [(&'static str, &Secret); 6] {
        [
            ("default", &self.default),
            ("agent", &self.agent),
            ("agent_recovery", &self.agent_recovery),
            ("replication", &self.replication),
            ("config_file_service_registration", &self.config_file_registration),
            ("dns", &self.dns),
        ]
    }

    /// These tokens; missing ones are taken from `other`.
    fn or(self, other: OwnTokens) -> OwnTokens {
        let first = |own: Secret, other: Secret| if own.is_empty() { other } else { own };
        OwnTokens {
            replication: first(self.replication, other.replication),
            agent_recovery: first(self.agent_recovery, other.agent_recovery),
            default: first(self.default, other.default),
            agent: first(self.agent, other.agent),
            config_file_registration: first(self.config_file_registration, other.config_file_registration),
            dns: first(self.dns, other.dns),
        }
    }

    /// The token for the agent's own requests.
    #[must_use]
    pub fn for_agent(&self) -> &Secret {
        if self.agent.is_empty() { &self.default } else { &self.agent }
    }

    /// The token for DNS queries.
    #[must_use]
    pub fn for_dns(&self) -> &Secret {
        if self.dns.is_empty() { &self.default } else { &self.dns }
    }
}

/// The current tokens, and where they are stored.
pub(crate) struct Tokens {
    /// `None` if tokens are not stored.
    file: Option<PathBuf>,
    /// A lock, since they may be changed while the agent runs.
    now: Arc<RwLock<TokenSets>>,
    /// The version that the file has. Only the holder of this lock writes the file.
    stored: Arc<Mutex<u64>>,
    changed: Notify,
}

/// The token that stands in for one of the configuration.
pub(crate) struct Successor {
    pub configured: Secret,
    pub current: Secret,
}

#[derive(Default)]
struct TokenSets {
    configured: OwnTokens,
    /// Configured tokens that a managed cluster has replaced.
    successors: Vec<Successor>,
    /// Set over the API.
    given: OwnTokens,
    /// Counts the tokens that were set over the API.
    version: u64,
    /// The tokens in use: `given`, completed with `configured`.
    valid: OwnTokens,
}

impl TokenSets {
    fn recompute(&mut self) {
        let mut configured = self.configured.clone();
        for token in [&mut configured.default, &mut configured.agent] {
            if let Some(successor) = self.successors.iter().find(|successor| successor.configured == *token) {
                token.clone_from(&successor.current);
            }
        }

        self.valid = self.given.clone().or(configured);
    }

    /// The names of configured tokens that are not used, because others were set over the API.
    fn overridden(&self) -> Vec<&'static str> {
        let (given, configured) = (self.given.by_name(), self.configured.by_name());
        let pairs = given.into_iter().zip(configured);
        let differ = pairs
            .filter(|((_, given), (_, configured))| !given.is_empty() && !configured.is_empty() && given != configured);
        differ.map(|((name, _), _)| name).collect()
    }

    fn warn_of_overridden(&self) {
        for name in self.overridden() {
            tracing::warn!(
                target: "agent",
                "{name:?} token present in both the configuration and persisted token store, using the persisted token"
            );
        }
    }
}

/// The stored tokens, if any.
#[expect(clippy::disallowed_methods, reason = "runs at start-up")]
fn read(file: &Path) -> Result<OwnTokens, String> {
    let shown = file.display();
    match std::fs::read(file) {
        Ok(kept) => wire::json::from_slice(&kept, wire::json::Options::LENIENT)
            .map_err(|error| format!("failed to decode tokens file {shown}: {error}")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(OwnTokens::default()),
        Err(error) => Err(format!("failed reading tokens file {shown}: {error}")),
    }
}

impl Tokens {
    /// The token for the agent's own requests.
    pub(crate) fn for_agent(&self) -> Secret {
        self.now.read().valid.for_agent().clone()
    }

    pub(crate) fn new(configured: OwnTokens, file: Option<PathBuf>) -> Self {
        let given = file.as_deref().map_or_else(|| Ok(OwnTokens::default()), read);
        let given = given.unwrap_or_else(|error| {
            tracing::warn!(target: "agent", error, "unable to load persisted tokens");
            OwnTokens::default()
        });
        let mut now = TokenSets { configured, given, ..TokenSets::default() };
        now.recompute();
        now.warn_of_overridden();
        Tokens { file, now: Arc::new(RwLock::new(now)), stored: Arc::default(), changed: Notify::new() }
    }

    fn set(&self, which: OwnToken, token: Secret) {
        let mut now = self.now.write();
        // Compat: a token set over the API, even an empty one, replaces the configured one until the next reload.
        *now.configured.slot(which) = Secret::default();
        *now.given.slot(which) = token;
        now.version += 1;
        now.recompute();
    }

    /// Returns when the file has every token that was set before the call.
    async fn store(&self) -> io::Result<()> {
        let Some(file) = self.file.clone() else { return Ok(()) };
        let (now, stored) = (Arc::clone(&self.now), Arc::clone(&self.stored));
        // A task, so that the token is stored even if the caller hangs up.
        let task = tokio::spawn(async move {
            let mut stored = stored.lock().await;
            let (given, version) = {
                let now = now.read();
                (now.given.clone(), now.version)
            };
            if *stored < version {
                let bytes = wire::json::to_vec(&given).map_err(io::Error::other)?;
                #[expect(clippy::disallowed_methods, reason = "runs in a lane")]
                DATA_DIRECTORY.run(move || write_private(&file, &bytes)).await?;
                *stored = version;
            }
            Ok(())
        });
        task.await?
    }

    /// Returns whether a token in use has changed.
    fn reconfigure(&self, mut configured: OwnTokens) -> bool {
        let mut now = self.now.write();
        if self.file.is_none() {
            for which in OwnToken::ALL.into_iter().filter(|which| !configured.slot(*which).is_empty()) {
                *now.given.slot(which) = Secret::default();
            }
        }
        let before = now.valid.clone();
        now.configured = configured;
        now.recompute();
        now.warn_of_overridden();
        now.valid != before
    }
}

/// The permissions of the recovery token. Compat: only these, so that it cannot replace a normal token.
fn recovery(node: &str, secret: &Secret) -> TokenAuthorizer {
    let rules = format!("agent {} {{ policy = \"write\" }} node_prefix \"\" {{ policy = \"read\" }}", go::quote(node));
    let rules = Rules::parse(&rules).unwrap_or_default();
    let named = Named { name: "agent recovery token".into(), rules: Arc::new(rules) };
    let grants = Grants::compile(&[named], DefaultPolicy::Deny);
    let accessor = format!("agent-recovery:{node}");
    TokenAuthorizer::new(secret.clone(), Some(accessor.into()), Arc::new(grants))
}

impl Agent {
    /// Gives access to the current tokens.
    pub fn with_own_tokens<T>(&self, look: impl FnOnce(&OwnTokens) -> T) -> T {
        look(&self.shared.tokens.now.read().valid)
    }

    /// Sets one of the agent's own tokens, and stores it if configured.
    pub async fn set_own_token(&self, which: OwnToken, token: Secret) -> Result<(), String> {
        if token.is_placeholder() {
            return Err("Invalid token: this is the placeholder for a redacted secret".to_owned());
        }
        // The token is in use even if it cannot be stored.
        self.shared.tokens.set(which, token);
        self.share_own_tokens();
        // Writes that were denied may be allowed now.
        self.compare_soon();
        self.shared.tokens.store().await.map_err(|error| format!("Failed to persist tokens - {error}"))
    }

    /// Adopts the tokens of a reloaded configuration.
    pub fn reconfigure_own_tokens(&self, configured: OwnTokens) {
        if self.shared.tokens.reconfigure(configured) {
            self.share_own_tokens();
            self.compare_soon();
        }
    }

    /// Adopts the tokens that a managed cluster has granted. This needs no reload, which a bad file would prevent.
    pub(crate) fn use_successors(&self, successors: Vec<Successor>) {
        let mut now = self.shared.tokens.now.write();
        now.successors = successors;
        now.recompute();
        drop(now);

        self.share_own_tokens();
        self.compare_soon();
    }

    /// Returns when the default token is no longer this one.
    pub async fn default_token_replaced(&self, token: &Secret) {
        loop {
            let changed = self.shared.tokens.changed.notified();
            if self.with_own_tokens(|own| own.default != *token) {
                return;
            }
            changed.await;
        }
    }

    /// Announces a change, and passes the recovery token and the replication token to the server in this process.
    pub(crate) fn share_own_tokens(&self) {
        self.shared.tokens.changed.notify_waiters();
        let Some(server) = self.cluster().server() else { return };
        let secret = self.with_own_tokens(|own| own.agent_recovery.clone());
        let is_one = !secret.is_empty() && !secret.is_placeholder();
        server.set_recovery_token(is_one.then(|| recovery(&self.settings().node_name, &secret)));
        server.set_replication_token(self.with_own_tokens(|own| own.replication.clone()));
    }

    /// The permissions of a token for requests to this agent. Only this agent knows its recovery token.
    pub async fn authorizer(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        if self.is_recovery_token(token) {
            return Ok(Arc::new(recovery(&self.settings().node_name, token)));
        }
        self.cluster().authorizer(token).await
    }

    /// Like `patient_authorizer`, but a client agent applies the down policy as soon as gossip has given up its servers.
    pub async fn prompt_authorizer(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        if self.cluster().servers().is_none() || self.is_recovery_token(token) {
            return self.patient_authorizer(token).await;
        }
        self.cluster().clone().prompt().authorizer(token).await
    }

    /// Like `authorizer`, for a request that no other server can answer. It may wait until this server has its data.
    pub async fn patient_authorizer(&self, token: &Secret) -> Result<Arc<dyn Authorizer>, Error> {
        let Some(server) = self.cluster().server().filter(|_| !self.is_recovery_token(token)) else {
            return self.authorizer(token).await;
        };

        let may_lack_it = || self.cluster().answering_server().is_some_and(|server| !server.has_caught_up());
        match server.resolve_after_start(token).await {
            Err(error) if error.is_unknown_token() && may_lack_it() => {
                // Compat: clients recognize an unknown token by the last words.
                let text = "this server has not caught up with a leader, so it may lack the token; \
                            use its recovery token (acl.tokens.agent_recovery): ACL not found";
                Err(Error::Refused(acl::Denied::unknown_token_as(text.to_owned()).into()))
            }
            resolved => resolved,
        }
    }

    /// Whether this is the agent's `acl.tokens.agent_recovery`.
    #[must_use]
    pub fn is_recovery_token(&self, token: &Secret) -> bool {
        // With ACLs off every token may do everything, this one too.
        let counts = self.cluster().acls_enabled() && !token.is_empty() && !token.is_placeholder();
        counts && self.with_own_tokens(|own| own.agent_recovery == *token)
    }

    /// The permissions for DNS queries. A token that this server does not know is undecided, so that lookups fail.
    #[must_use]
    pub fn dns_authorizer(&self) -> Arc<dyn Authorizer> {
        let token = self.with_own_tokens(|own| own.for_dns().clone());
        self.cluster().with_own_token(&token).unwrap_or_else(|_| Arc::new(ForwardedToken::undecided(token)))
    }

    /// The authorizer for the agent's own requests.
    pub(crate) fn acting(&self) -> Result<Arc<dyn Authorizer>, Error> {
        let token = self.with_own_tokens(|own| own.for_agent().clone());
        self.cluster().with_own_token(&token)
    }

    /// The authorizer for a service or check that was registered with `token`.
    pub(crate) fn acting_with(&self, token: &str) -> Result<Arc<dyn Authorizer>, Error> {
        let token = if token.is_empty() { self.with_own_tokens(|own| own.default.clone()) } else { Secret::new(token) };
        self.cluster().with_own_token(&token)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use acl::Secret;
    use futures_util::FutureExt;

    use super::{OwnToken, OwnTokens, Tokens};

    #[test]
    fn the_default_token_is_the_fallback() {
        let mut own = OwnTokens { default: Secret::new("default"), ..OwnTokens::default() };
        assert_eq!((own.for_agent().expose(), own.for_dns().expose()), ("default", "default"));
        own.agent = Secret::new("agent");
        own.agent_recovery = Secret::new("recovery");
        assert_eq!((own.for_agent().expose(), own.for_dns().expose()), ("agent", "default"));
    }

    #[tokio::test]
    async fn api_tokens_are_persisted_in_a_private_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("acl-tokens.json");
        let configured = OwnTokens { default: Secret::new("written"), agent: Secret::new("a"), ..OwnTokens::default() };
        let tokens = Tokens::new(configured.clone(), Some(file.clone()));
        tokens.set(OwnToken::Default, Secret::new("given"));
        tokens.store().await.unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "{\"default\":\"given\"}");
        assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        let again = Tokens::new(configured, Some(file));
        let valid = again.now.read().valid.clone();
        assert_eq!((valid.default.expose(), valid.agent.expose()), ("given", "a"));
        assert_eq!(again.now.read().overridden(), ["default"]);
    }

    #[test]
    fn a_reload_replaces_api_tokens_unless_they_are_stored() {
        let dir = tempfile::tempdir().unwrap();
        for (file, expected) in [(None, "reloaded"), (Some(dir.path().join("acl-tokens.json")), "given")] {
            for which in OwnToken::ALL {
                let tokens = Tokens::new(OwnTokens::default(), file.clone());
                tokens.set(which, Secret::new("given"));
                let mut configured = OwnTokens::default();
                assert!(!tokens.reconfigure(configured.clone()), "the configuration names no token");
                *configured.slot(which) = Secret::new("reloaded");
                assert_eq!(tokens.reconfigure(configured), file.is_none());
                assert_eq!(tokens.now.write().valid.slot(which).expose(), expected, "{which:?}");
            }
        }
    }

    /// Opening a named pipe blocks, like a disk that hangs.
    #[tokio::test]
    async fn a_hanging_disk_delays_no_reader_and_the_last_token_is_stored() {
        let dir = tempfile::tempdir().unwrap();
        let (file, pipe) = (dir.path().join("acl-tokens.json"), dir.path().join("acl-tokens.tmp"));
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let tokens = Tokens::new(OwnTokens::default(), Some(file.clone()));
        for secret in ["first", "second", "last"] {
            tokens.set(OwnToken::Agent, Secret::new(secret));
            assert!(tokens.store().now_or_never().is_none(), "the caller hangs up");
            tokio::task::yield_now().await;
            assert_eq!(tokens.for_agent().expose(), secret);
        }
        // The first write goes into the pipe, and fails. The others find a disk that works.
        let moved = dir.path().join("pipe");
        std::fs::hard_link(&pipe, &moved).unwrap();
        std::fs::remove_file(&pipe).unwrap();
        let _reader = std::fs::File::options().read(true).write(true).open(&moved).unwrap();
        tokens.store().await.unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "{\"agent\":\"last\"}");
    }

    #[test]
    fn tokens_are_found_by_all_their_names() {
        assert_eq!(OwnToken::named("acl_agent_master_token"), OwnToken::named("agent_recovery"));
        assert_eq!(OwnToken::named("zork"), None);
    }
}
