//! The declaration of a method: everything that its route needs to know about it.

use state::Level;

use super::versions::{Addition, Version};

/// Which server may answer a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandledBy {
    Leader,
    AnyServer,
    /// The leader, unless the caller allows stale responses.
    AnyServerIfStale,
}

/// Which datacenter answers a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The one that the caller has named.
    Asked,
    Primary,
    /// The primary, unless tokens are replicated from it.
    TokenStore,
}

/// The limit of `limits.request_limits` that a method counts against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RateClass {
    Read,
    Write,
    /// Operators and autopilot must be able to inspect and repair an overloaded cluster.
    Exempt,
}

/// What evaluating a query may cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cost {
    /// It reads one key, one node or one service, so it may share a call with other queries.
    Low,
    /// It may scan a whole table, even for a small answer.
    High,
}

/// What the arguments of a method hold, as far as its route cares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arguments {
    Fields,
    /// The value of a key. It is not decoded, so a large one costs little.
    Value,
    /// These two may have checks whose fields need a higher feature level than the method.
    Registration,
    Transaction,
    /// A config entry, whose fields may need a higher feature level than the method.
    ConfigEntry,
    ConfigEntryToDelete,
    KindOfConfigEntry,
}

/// What the audit log records of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audited {
    /// Servers need the method to keep their cluster, so it works without the log.
    Never,
    Names,
    /// Also the name of a key. In other methods, that field may have a gossip key.
    NamesAndKey,
}

/// Where the responses to a query are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caching {
    /// Set if client agents reuse them (`reuse`).
    pub reuse: Option<Cost>,
    /// Many agents watch it and its answer may be large, so a server encodes that once for all of them.
    pub is_shared: bool,
    /// Whether an agent's cache follows it with a blocking query. Otherwise the cache fetches it when it is too old.
    pub is_followed: bool,
    /// Whether DNS uses the agent's cache for it.
    pub is_cached_for_dns: bool,
    /// Whether connections are allowed by it. The cache then follows it as a proxy does: it never goes back or freezes.
    pub decides_access: bool,
}

/// How a method is routed, limited, retried, cached and recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MethodSpec {
    pub name: &'static str,
    /// The first level whose servers have the method. It is not sent to a datacenter with a server that advertises a
    /// lower one.
    pub level: Level,
    /// Whether it is sent there anyway, because one new server can answer it. The old ones refuse it.
    pub is_sent_to_older_servers: bool,
    /// The first version of Consul with the method, if we support older ones.
    pub first_version: Option<Version>,
    /// The fields that Consul has added since. An older server would ignore them, so such a call is not sent to it.
    pub later_fields: &'static [Addition],
    /// If no version of Consul has the method: its feature, as an error names it.
    pub own_feature: Option<&'static str>,
    pub arguments: Arguments,
    pub audited: Audited,
    pub caching: Caching,
    pub handled_by: HandledBy,
    pub owner: Owner,
    pub rate_class: RateClass,
    /// Whether executing it twice does no harm.
    pub is_repeatable: bool,
    /// Whether one command carries it out, so that it can have an identity and be repeated.
    pub has_receipt: bool,
    /// If false, an unknown token is no error, and the method gets no permissions.
    pub resolves_token: bool,
    /// Whether Consul answers it while a migration has not taken over.
    pub is_relayed: bool,
    /// The metric that times it.
    pub timer: Option<&'static str>,
}

impl MethodSpec {
    /// A method that changes something, on the leader.
    #[must_use]
    pub const fn write(name: &'static str, level: Level) -> Self {
        MethodSpec {
            name,
            level,
            is_sent_to_older_servers: false,
            first_version: None,
            later_fields: &[],
            own_feature: None,
            arguments: Arguments::Fields,
            audited: Audited::Names,
            caching: Caching {
                reuse: None,
                is_shared: false,
                is_followed: true,
                is_cached_for_dns: false,
                decides_access: false,
            },
            handled_by: HandledBy::Leader,
            owner: Owner::Asked,
            rate_class: RateClass::Write,
            is_repeatable: false,
            has_receipt: false,
            resolves_token: true,
            is_relayed: true,
            timer: None,
        }
    }

    /// A write that takes effect once, however often it is sent. It must propose its command with `LocalServer::commit`.
    #[must_use]
    pub const fn once(name: &'static str, level: Level) -> Self {
        MethodSpec { has_receipt: true, ..MethodSpec::write(name, level) }
    }

    /// Whether it writes something other than a key.
    pub(crate) fn may_change_discovery(&self) -> bool {
        (self.rate_class == RateClass::Write || !self.is_repeatable) && self.arguments != Arguments::Value
    }

    /// A method that only reads, on the leader.
    #[must_use]
    pub const fn read(name: &'static str, level: Level) -> Self {
        MethodSpec::write(name, level).repeatable().counted_as(RateClass::Read)
    }

    /// A method that only reads, in the consistency mode that the caller chooses.
    #[must_use]
    pub const fn query(name: &'static str, level: Level) -> Self {
        MethodSpec { handled_by: HandledBy::AnyServerIfStale, ..MethodSpec::read(name, level) }
    }

    #[must_use]
    pub const fn on_any_server(self) -> Self {
        MethodSpec { handled_by: HandledBy::AnyServer, ..self }
    }

    #[must_use]
    pub const fn owned_by(self, owner: Owner) -> Self {
        MethodSpec { owner, ..self }
    }

    #[must_use]
    pub const fn counted_as(self, rate_class: RateClass) -> Self {
        MethodSpec { rate_class, ..self }
    }

    #[must_use]
    pub const fn exempt(self) -> Self {
        self.counted_as(RateClass::Exempt)
    }

    #[must_use]
    pub const fn repeatable(self) -> Self {
        MethodSpec { is_repeatable: true, ..self }
    }

    #[must_use]
    pub const fn without_token(self) -> Self {
        MethodSpec { resolves_token: false, ..self }
    }

    #[must_use]
    pub const fn never_relayed(self) -> Self {
        MethodSpec { is_relayed: false, ..self }
    }

    #[must_use]
    pub const fn timed(self, metric: &'static str) -> Self {
        MethodSpec { timer: Some(metric), ..self }
    }

    #[must_use]
    pub const fn only_in_curule(self, feature: &'static str) -> Self {
        MethodSpec { own_feature: Some(feature), ..self }
    }

    #[must_use]
    pub const fn sent_to_older_servers(self) -> Self {
        MethodSpec { is_sent_to_older_servers: true, ..self }
    }

    #[must_use]
    pub const fn since_consul(self, version: [i64; 3]) -> Self {
        MethodSpec { first_version: Some(Version(version)), ..self }
    }

    #[must_use]
    pub const fn with_later_fields(self, later_fields: &'static [Addition]) -> Self {
        MethodSpec { later_fields, ..self }
    }

    #[must_use]
    pub const fn taking(self, arguments: Arguments) -> Self {
        MethodSpec { arguments, ..self }
    }

    #[must_use]
    pub const fn never_audited(self) -> Self {
        MethodSpec { audited: Audited::Never, ..self }
    }

    #[must_use]
    pub const fn naming_key(self) -> Self {
        MethodSpec { audited: Audited::NamesAndKey, ..self }
    }

    #[must_use]
    pub const fn reused(self, cost: Cost) -> Self {
        MethodSpec { caching: Caching { reuse: Some(cost), ..self.caching }, ..self }
    }

    #[must_use]
    pub const fn shared(self) -> Self {
        MethodSpec { caching: Caching { is_shared: true, ..self.caching }, ..self }
    }

    #[must_use]
    pub const fn not_followed(self) -> Self {
        MethodSpec { caching: Caching { is_followed: false, ..self.caching }, ..self }
    }

    #[must_use]
    pub const fn cached_for_dns(self) -> Self {
        MethodSpec { caching: Caching { is_cached_for_dns: true, ..self.caching }, ..self }
    }

    #[must_use]
    pub const fn deciding_access(self) -> Self {
        MethodSpec { caching: Caching { decides_access: true, ..self.caching }, ..self }
    }

    pub(crate) fn needs_leader(&self, mode: server::ReadMode) -> bool {
        match self.handled_by {
            HandledBy::Leader => true,
            HandledBy::AnyServer => false,
            HandledBy::AnyServerIfStale => mode != server::ReadMode::Stale,
        }
    }
}
