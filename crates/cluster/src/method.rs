//! The declaration of a method: everything that its route needs to know about it.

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

/// How a method is routed, limited and retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MethodSpec {
    pub name: &'static str,
    pub handled_by: HandledBy,
    pub owner: Owner,
    pub rate_class: RateClass,
    /// Whether executing it twice does no harm. Other methods are sent again only if no server has executed them.
    pub is_repeatable: bool,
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
    pub const fn write(name: &'static str) -> Self {
        MethodSpec {
            name,
            handled_by: HandledBy::Leader,
            owner: Owner::Asked,
            rate_class: RateClass::Write,
            is_repeatable: false,
            resolves_token: true,
            is_relayed: true,
            timer: None,
        }
    }

    /// A method that only reads, on the leader.
    #[must_use]
    pub const fn read(name: &'static str) -> Self {
        MethodSpec::write(name).repeatable().counted_as(RateClass::Read)
    }

    /// A method that only reads, in the consistency mode that the caller chooses.
    #[must_use]
    pub const fn query(name: &'static str) -> Self {
        MethodSpec { handled_by: HandledBy::AnyServerIfStale, ..MethodSpec::read(name) }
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

    pub(crate) fn needs_leader(&self, mode: server::ReadMode) -> bool {
        match self.handled_by {
            HandledBy::Leader => true,
            HandledBy::AnyServer => false,
            HandledBy::AnyServerIfStale => mode != server::ReadMode::Stale,
        }
    }
}
