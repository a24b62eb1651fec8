//! What a route declares beside its permission. Most of it is what Consul happens to do on that route.

/// The datacenter that answers a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Datacenter {
    /// The one that `?dc` names.
    Asked,
    /// The route is about this agent or about all datacenters. Compat: it ignores `?dc`.
    Ignored,
    /// Compat: servers forward writes to the primary datacenter, whatever `?dc` says.
    AskedForReads,
}

/// What a route does with namespaces and partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tenancy {
    Refused,
    /// Compat: nodes have partitions but no namespaces.
    NamespaceIgnored,
    Ignored,
}

/// What the body of a request holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    Fields,
    /// The value of a key, which is not decoded.
    Value,
    /// A service, which may have many checks. Each of them is validated.
    Registration,
    /// Fields that are decoded before the request can be authorized, so the body has a lower limit.
    BeforeToken,
}

/// The parameters that the writes of a route honour, beside those of every request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteParams {
    /// Consul has the route, and ignores what it does not know. These are the parameters that Curule adds.
    Added(&'static [&'static str]),
    /// Only Curule has the route. These are all of them, with the method that takes each.
    Only(&'static [(&'static str, &'static str)]),
}

/// How the pipeline treats a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Facts {
    pub(super) datacenter: Datacenter,
    pub(super) tenancy: Tenancy,
    pub(super) body: Load,
    pub(super) write_params: WriteParams,
    /// It works while an enforced audit log fails, so that the failure can be seen.
    pub(super) is_monitoring: bool,
    /// The token that has registered a check may report it without servers. A long wait would let the TTL run out.
    pub(super) is_heartbeat: bool,
    /// In a managed cluster, the owner of the data directory may use it.
    pub(super) is_for_owner: bool,
    /// It fails while ACLs are disabled.
    pub(super) needs_acls: bool,
    /// `discovery_max_stale` applies.
    pub(super) is_discovery: bool,
    /// It reports its effective consistency mode.
    pub(super) shows_mode: bool,
    /// It sets the leader headers even if the read has failed.
    pub(super) has_error_meta: bool,
    /// It supports `?cached`. Other routes ignore that.
    pub(super) is_cached: bool,
    /// Its parameters are regular expressions.
    pub(super) has_patterns: bool,
    /// It changes nothing, whatever its method is.
    pub(super) only_reads: bool,
    /// Its path may have unprintable characters, so that everything that can be registered can be removed.
    pub(super) takes_any_id: bool,
    /// Its name in the counters `consul.client.api.*`.
    pub(super) counter: Option<&'static str>,
}

impl Facts {
    pub const PLAIN: Facts = Facts {
        datacenter: Datacenter::Asked,
        tenancy: Tenancy::Refused,
        body: Load::Fields,
        write_params: WriteParams::Added(&[]),
        is_monitoring: false,
        is_heartbeat: false,
        is_for_owner: false,
        needs_acls: false,
        is_discovery: false,
        shows_mode: false,
        has_error_meta: false,
        is_cached: false,
        has_patterns: false,
        only_reads: false,
        takes_any_id: false,
        counter: None,
    };
    pub const AGENT: Facts = Facts { datacenter: Datacenter::Ignored, ..Facts::PLAIN };
    pub const HEARTBEAT: Facts = Facts { is_heartbeat: true, ..Facts::AGENT };
    pub const ACL: Facts = Facts::PLAIN.needing_acls();
    pub const DISCOVERY: Facts = Facts::PLAIN.for_discovery();

    #[must_use]
    pub const fn written_in_primary(self) -> Self {
        Facts { datacenter: Datacenter::AskedForReads, ..self }
    }

    #[must_use]
    pub const fn ignoring_tenancy(self) -> Self {
        Facts { tenancy: Tenancy::Ignored, ..self }
    }

    #[must_use]
    pub const fn ignoring_namespace(self) -> Self {
        Facts { tenancy: Tenancy::NamespaceIgnored, ..self }
    }

    #[must_use]
    pub const fn with_body(self, body: Load) -> Self {
        Facts { body, ..self }
    }

    #[must_use]
    pub const fn adding_params(self, names: &'static [&'static str]) -> Self {
        Facts { write_params: WriteParams::Added(names), ..self }
    }

    #[must_use]
    pub const fn writing_only_with(self, methods_and_names: &'static [(&'static str, &'static str)]) -> Self {
        Facts { write_params: WriteParams::Only(methods_and_names), ..self }
    }

    #[must_use]
    pub const fn for_monitoring(self) -> Self {
        Facts { is_monitoring: true, ..self }
    }

    #[must_use]
    pub const fn for_owner(self) -> Self {
        Facts { is_for_owner: true, ..self }
    }

    #[must_use]
    pub const fn needing_acls(self) -> Self {
        Facts { needs_acls: true, ..self }
    }

    #[must_use]
    pub const fn for_discovery(self) -> Self {
        Facts { is_discovery: true, shows_mode: true, ..self }
    }

    #[must_use]
    pub const fn showing_mode(self) -> Self {
        Facts { shows_mode: true, ..self }
    }

    #[must_use]
    pub const fn with_error_meta(self) -> Self {
        Facts { has_error_meta: true, ..self }
    }

    #[must_use]
    pub const fn cached(self) -> Self {
        Facts { is_cached: true, ..self }
    }

    #[must_use]
    pub const fn with_patterns(self) -> Self {
        Facts { has_patterns: true, ..self }
    }

    #[must_use]
    pub const fn only_reading(self) -> Self {
        Facts { only_reads: true, ..self }
    }

    #[must_use]
    pub const fn with_any_id(self) -> Self {
        Facts { takes_any_id: true, ..self }
    }

    #[must_use]
    pub const fn counted_as(self, name: &'static str) -> Self {
        Facts { counter: Some(name), ..self }
    }
}
