//! Feature gates: switches for experimental features of Consul, which hold for a whole datacenter.
//!
//! Invariants: only the settings are stored. Whether a gate is effective is derived from them and from the versions of
//! the servers in the catalog. Nothing is stored before a gate is set, so that archives still restore into Consul 1.22,
//! which refuses the record.
//!
//! Not here: the gated features. Curule has none of them; Consul's client agents read the gates and act on them.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{Authorizer, Need, Resource};
use serde::{Deserialize, Serialize};

use crate::catalog::{CatalogServiceNodes, ServiceQuery};
use crate::{Apply, Error, Found, Index, Outcome, Query, ReadSet, State, Topic};

/// Name, owner and description of each gate. All are off by default.
const GATES: [(&str, &str, &str); 4] = [
    ("api-gateway-upstream-routing", "proxycfg", "Compose API Gateway HTTPRoutes with upstream routing policy"),
    ("consul-ai", "camp", "Enable Consul AI Features"),
    ("localized-dns", "proxycfg", "Add inline virtual DNS and egress recursor DNS listeners to connect-proxy sidecars"),
    ("peering-multiport-upstreams", "xds", "Enable multiport peering upstream expansion for proxycfg/xDS"),
];
/// Major and minor number of the first version with feature gates.
const MIN_VERSION: (u64, u64) = (2, 1);
/// The policy index before a policy is stored. Zero would turn check-and-set off.
const FIRST_INDEX: Index = Index(1);

/// The error while a server is too old to store the first policy.
pub const UNINITIALIZED: &str = "feature gate policy is not initialized: not all servers run version 2.1.0 or later";

/// The gates that were set (`structs.FeatureGatePolicy`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Policy {
    pub settings: BTreeMap<String, Setting>,
    pub create_index: Index,
    pub modify_index: Index,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Setting {
    pub enabled: bool,
    /// `bootstrap` or `operator`.
    pub source: String,
}

/// The table, which is also its snapshot record (`structs.FeatureGateSnapshot`). Consul's record has a derived status as
/// well; its leader computes that again if it is missing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Table {
    policy: Option<Arc<Policy>>,
}

impl Table {
    pub(crate) fn record(&self) -> Option<Table> {
        self.policy.is_some().then(|| self.clone())
    }
}

impl State {
    /// `None` before any gate was set.
    #[must_use]
    pub fn feature_gate_policy(&self) -> Option<&Policy> {
        self.feature_gate.policy.as_deref()
    }
}

#[must_use]
pub fn is_known(name: &str) -> bool {
    GATES.iter().any(|(known, ..)| *known == name)
}

/// Log message type 45: replaces the policy unless it has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FeatureGateUpdate {
    /// `None` in entries of Consul's log that only change the derived status.
    policy: Option<Policy>,
    /// Zero if no policy is stored.
    expected_policy_index: Index,
}

impl FeatureGateUpdate {
    /// Changes these gates in the policy of `state`.
    pub fn new(state: &State, source: &str, changes: impl IntoIterator<Item = (String, bool)>) -> Self {
        let mut policy = state.feature_gate_policy().cloned().unwrap_or_default();
        for (name, enabled) in changes {
            policy.settings.insert(name, Setting { enabled, source: source.to_owned() });
        }
        FeatureGateUpdate { expected_policy_index: policy.modify_index, policy: Some(policy) }
    }

    pub(crate) fn authorize(&self, may: &dyn Authorizer) -> Result<(), Error> {
        Ok(may.require(Need::write(Resource::Operator))?)
    }
}

/// Answers [`Outcome::Decided`].
pub(crate) fn apply(state: &mut State, apply: &mut Apply, update: FeatureGateUpdate) -> Outcome {
    let stored = state.feature_gate_policy();
    if stored.map_or(Index(0), |stored| stored.modify_index) != update.expected_policy_index {
        return Outcome::Decided(false);
    }
    if let Some(Policy { settings, .. }) = update.policy
        && stored.is_none_or(|stored| stored.settings != settings)
    {
        let create_index = stored.map_or(apply.index, |stored| stored.create_index);
        state.feature_gate.policy = Some(Arc::new(Policy { settings, create_index, modify_index: apply.index }));
        apply.touch(Topic::FeatureGates);
    }
    Outcome::Decided(true)
}

/// A gate with its state (`structs.FeatureGateInfo`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FeatureGate {
    pub name: String,
    pub stage: String,
    pub min_version: String,
    pub default_enabled: bool,
    pub before_minimum_version: String,
    pub description: String,
    pub owner: String,
    pub desired_enabled: bool,
    pub effective_enabled: bool,
    /// All servers run `min_version` or later.
    pub eligible: bool,
    pub source: String,
    pub reason: String,
    pub policy_index: Index,
    pub status_index: Index,
}

/// `structs.FeatureGateQueryResponse`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FeatureGates {
    pub features: Vec<FeatureGate>,
    /// No policy is stored, and a server is too old to store one.
    pub uninitialized: bool,
}

/// Reads one gate, or all if the name is empty.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FeatureGateGet {
    pub name: String,
    /// Set by Consul's client agents, whose tokens usually lack `operator:read`.
    pub node: String,
}

impl Query for FeatureGateGet {
    const METHOD: &'static str = "Operator.FeatureGateGet";
    type Answer = FeatureGates;

    fn authorize(&self, _state: &State, may: &dyn Authorizer) -> Result<(), Error> {
        let of_agent = [Need::read(Resource::Agent(&self.node)), Need::write(Resource::Node(&self.node))];
        if !self.node.is_empty() && of_agent.into_iter().any(|need| may.allows(need)) {
            return Ok(());
        }
        Ok(may.require(Need::read(Resource::Operator))?)
    }

    fn run(&self, state: &State, seen: &mut ReadSet) -> Result<Found<FeatureGates>, Error> {
        if !self.name.is_empty() && !is_known(&self.name) {
            return Err(Error::failed(format!("unknown feature gate {}", go::quote(&self.name))));
        }
        seen.note(Topic::FeatureGates);
        let (policy, servers) = (state.feature_gate_policy(), servers_are_eligible(state, seen)?);
        let policy_index = policy.map_or(FIRST_INDEX, |policy| policy.modify_index);
        let status_index = policy_index.max(servers.index);
        let uninitialized = policy.is_none() && !servers.answer;
        let wanted =
            GATES.into_iter().filter(|(name, ..)| !uninitialized && (self.name.is_empty() || self.name == *name));
        let features = wanted.map(|(name, owner, description)| FeatureGate {
            name: name.to_owned(),
            owner: owner.to_owned(),
            description: description.to_owned(),
            policy_index,
            status_index,
            ..resolved(policy.and_then(|policy| policy.settings.get(name)), servers.answer)
        });
        Ok(Found::new(status_index, FeatureGates { features: features.collect(), uninitialized }))
    }

    fn redact(&self, _answer: &mut FeatureGates, _may: &dyn Authorizer) -> bool {
        false
    }
}

/// The fields of a gate that follow from its setting.
fn resolved(setting: Option<&Setting>, eligible: bool) -> FeatureGate {
    let desired_enabled = setting.is_some_and(|setting| setting.enabled);
    let reason = match setting {
        _ if !eligible => "below-minimum-version".to_owned(),
        None => "default-disabled".to_owned(),
        Some(Setting { source, enabled: true }) => format!("{source}-enabled"),
        Some(Setting { source, enabled: false }) => format!("{source}-disabled"),
    };
    FeatureGate {
        stage: "experimental".to_owned(),
        min_version: format!("{}.{}.0", MIN_VERSION.0, MIN_VERSION.1),
        before_minimum_version: "disabled".to_owned(),
        desired_enabled,
        effective_enabled: desired_enabled && eligible,
        eligible,
        source: setting.map_or("registry-default", |setting| &setting.source).to_owned(),
        reason,
        ..FeatureGate::default()
    }
}

/// Whether no server in the catalog is older than feature gates. Such a server would skip their log entries.
pub fn servers_are_eligible(state: &State, seen: &mut ReadSet) -> Result<Found<bool>, Error> {
    let query = CatalogServiceNodes(ServiceQuery { service_name: "consul".to_owned(), ..ServiceQuery::default() });
    let servers = query.run(state, seen)?;
    let mut versions = servers.answer.iter().filter_map(|server| {
        let mut numbers = server.service().meta.as_ref()?.get("version")?.split('.').map(str::parse::<u64>);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    });
    Ok(Found::new(servers.index, versions.all(|version| version >= MIN_VERSION)))
}
