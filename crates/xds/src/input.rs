//! The data of the cluster that a proxy's configuration depends on.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::Secret;
use state::catalog::{CheckServiceNode, GatewayService};
use state::config_entry::{Entry, ServiceConfig};
use state::discovery_chain::{Chain, DiscoveryChainGet, Overrides};
use state::intention::Intention;
use state::peering::TrustBundle;
use state::{ReadSet, State};

/// Names one thing that can be watched.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Input {
    Roots,
    Leaf {
        service: String,
        dns_names: Vec<String>,
    },
    /// The central defaults for a proxy with these settings.
    Defaults {
        service: String,
        mode: String,
        gateway_mode: String,
        /// Peer and name.
        upstreams: Vec<(String, String)>,
    },
    Entry {
        kind: &'static str,
        name: String,
    },
    /// The intentions that match a destination, by precedence.
    Intentions {
        service: String,
    },
    /// The services that intentions let this one connect to.
    AllowedUpstreams {
        service: String,
    },
    /// The same for destinations outside the catalog.
    AllowedDestinations {
        service: String,
    },
    /// A discovery chain, with the overrides of an upstream.
    Chain {
        service: String,
        datacenter: String,
        protocol: String,
        gateway_mode: String,
        connect_timeout_ms: i64,
    },
    /// The proxies, native instances and terminating gateways that accept mesh traffic for a service.
    MeshInstances {
        service: String,
        datacenter: String,
    },
    /// The instances of a service itself, in this datacenter.
    Instances {
        service: String,
    },
    MeshGateways {
        datacenter: String,
    },
    /// The terminating gateways in front of a service.
    TerminatingGateways {
        service: String,
    },
    PreparedQuery {
        name: String,
        datacenter: String,
    },
    GatewayServices {
        gateway: String,
    },
    /// The names of all services in this datacenter.
    Services,
    Datacenters,
    /// The certificate of a mesh gateway.
    GatewayLeaf,
    /// The roots of the peers that a service is exported to.
    TrustBundles {
        service: String,
    },
    /// The roots of one peer.
    TrustBundle {
        peer: String,
    },
    /// The mesh gateways of a peer, in the role of proxies of one of its services.
    PeerInstances {
        service: String,
        peer: String,
    },
    /// Pairs of a peer and one of its services in the mesh.
    Imports,
    /// Pairs of a peer and a service that is exported to it.
    Exports,
    /// Pairs of a server name and an address, for the peers that this cluster dials.
    PeerServers,
    /// The mesh gateways that the datacenters have reported to the primary.
    FederatedGateways,
    /// For gRPC clients: the discovery chain of a service.
    ProxylessChain {
        service: String,
    },
    /// For gRPC clients: the instances of a service, or those that accept its mesh traffic.
    ProxylessInstances {
        service: String,
        datacenter: String,
        is_mesh: bool,
    },
}

impl Input {
    /// Whether an older value could admit traffic that is denied now.
    #[must_use]
    pub fn decides_access(&self) -> bool {
        match self {
            Input::Defaults { .. }
            | Input::Entry { .. }
            | Input::Intentions { .. }
            | Input::AllowedDestinations { .. }
            | Input::GatewayServices { .. }
            | Input::TrustBundles { .. }
            | Input::TrustBundle { .. }
            | Input::Exports => true,
            // The agent keeps certificates and roots itself.
            Input::Roots
            | Input::Leaf { .. }
            | Input::GatewayLeaf
            | Input::AllowedUpstreams { .. }
            | Input::Chain { .. }
            | Input::MeshInstances { .. }
            | Input::Instances { .. }
            | Input::MeshGateways { .. }
            | Input::TerminatingGateways { .. }
            | Input::PreparedQuery { .. }
            | Input::Services
            | Input::Datacenters
            | Input::PeerInstances { .. }
            | Input::Imports
            | Input::PeerServers
            | Input::ProxylessChain { .. }
            | Input::ProxylessInstances { .. }
            | Input::FederatedGateways => false,
        }
    }

    /// Whether it is read as DNS would read it: a client agent also has it without servers.
    #[must_use]
    pub fn is_discovery(&self) -> bool {
        matches!(self, Input::ProxylessChain { .. } | Input::ProxylessInstances { .. })
    }
}

/// The value of an input.
#[derive(Debug, PartialEq)]
pub enum Content {
    Roots { trust_domain: String, pem: String },
    Leaf { certificate: String, key: Secret },
    Defaults(Box<ServiceConfig>),
    Entry(Option<Arc<Entry>>),
    Intentions(Vec<Intention>),
    Chain(Box<Chain>),
    Instances(Vec<CheckServiceNode>),
    GatewayServices(Vec<GatewayService>),
    Names(Vec<String>),
    Pairs(Vec<(String, String)>),
    TrustBundles(Vec<TrustBundle>),
    ByDatacenter(BTreeMap<String, Vec<CheckServiceNode>>),
}

impl Content {
    /// The chain of a service without any config entries.
    #[must_use]
    pub fn default_chain(service: &str, datacenter: &str) -> Option<Content> {
        let query = DiscoveryChainGet::new(service, datacenter, Overrides::default());
        let chain = query.compile(&State::default(), &mut ReadSet::default(), "").ok()?;
        Some(Content::Chain(Box::new(chain)))
    }
}

/// The state of a watched input.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Reading {
    /// The first attempt has not ended.
    #[default]
    Pending,
    /// No attempt has succeeded so far.
    Failed,
    /// The proxy's token may not read it.
    Denied,
    /// The stored config entries do not make a discovery chain. Other services must not wait for it.
    Broken,
    Known(Arc<Content>),
    /// The last known value of another datacenter that cannot be read now, or of discovery without a leader.
    Stale(Arc<Content>),
}

/// The inputs that are watched for a proxy. One that is missing counts as pending.
pub type Readings = BTreeMap<Input, Reading>;
