//! The answers of queries about intentions, discovery chains, virtual IPs, peers and federation states on the wire.

use state::ca::{CaRoots, Roots};
use state::catalog::WanAddress;
use state::discovery_chain::DiscoveryChainGet;
use state::federation_state::{FederatedGateways, FederationStateGet, FederationStateList};
use state::intention::{
    Dialect, Intention, IntentionCheck, IntentionDestinations, IntentionGet, IntentionList, IntentionMatch,
    IntentionUpstreams, NOT_FOUND, intention_shape,
};
use state::peering::{ExportsByPeer, ImportedServices, PeeringList, PeeringRead, TrustBundleRead, TrustBundles};
use state::virtual_ip::VirtualIpGet;
use state::{Error, Query};
use wire::msgpack;

use super::Recipient;
use super::envelope::{Fields, RpcQuery};
use super::queries::{one_field, retain};

one_field!(ImportedServices, "Services");
one_field!(ExportsByPeer, "Services");
one_field!(FederationStateGet, "State");
one_field!(FederationStateList, "States");
one_field!(FederatedGateways, "DatacenterNodes");
one_field!(IntentionUpstreams, "Services");
one_field!(IntentionDestinations, "Services");

/// Queries whose answer has the fields of the response.
macro_rules! all_fields {
    ($($query:ty),*) => {$(
        impl RpcQuery for $query {
            fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
                Fields::all(&answer)
            }

            fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
                fields.read()
            }
        }
    )*};
}

all_fields!(PeeringRead, PeeringList, TrustBundleRead, TrustBundles);

impl RpcQuery for DiscoveryChainGet {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::of("Chain", &answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        fields.get("Chain")
    }
}

impl RpcQuery for IntentionList {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Ok(Fields::of("Intentions", &answer)?.and(Fields::of("DataOrigin", "config")?))
    }

    fn pack_for(&self, answer: Self::Answer, call: &Recipient<'_>) -> Result<Fields, msgpack::Error> {
        let args = call.fields()?;
        // A new secondary datacenter of Consul enforces no intentions until the primary's table of 1.8 is empty.
        if args.get("Legacy")? {
            return Fields::of("DataOrigin", "legacy");
        }
        // Before 1.9, the request is the general one for lists.
        self.pack(if args.has("NodeMetaFilters") { Dialect::Connections.list(answer) } else { answer })
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        fields.get("Intentions")
    }

    fn filter(&self, answer: &mut Self::Answer, expression: &str) -> Result<(), Error> {
        retain(answer, expression, intention_shape())
    }
}

/// Compat: a service without intentions has nil, which agents show as `null`.
impl RpcQuery for IntentionMatch {
    fn pack_arguments(&self) -> Result<Vec<u8>, msgpack::Error> {
        msgpack::to_vec(&self.clone().with_namespaces())
    }

    fn pack_for(&self, answer: Self::Answer, call: &Recipient<'_>) -> Result<Fields, msgpack::Error> {
        let args = call.fields()?;
        // Only Consul sends this field here.
        let dialect = if !args.has("IntentionID") {
            return self.pack(answer);
        } else if !args.has("Exact") {
            Dialect::Connections
        } else if args.get::<Fields>("Match")?.has("WithSamenessGroups") {
            Dialect::Jwt
        } else {
            Dialect::Http
        };
        self.pack(answer.into_iter().map(|list| dialect.list(list)).collect())
    }

    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        let lists = answer.iter().map(|list| Some(list).filter(|list| !list.is_empty()));
        Fields::of("Matches", &lists.collect::<Vec<_>>())
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        fields.get("Matches")
    }
}

/// A list of one.
impl RpcQuery for IntentionGet {
    fn pack(&self, answer: Intention) -> Result<Fields, msgpack::Error> {
        Fields::of("Intentions", &[answer][..])
    }

    fn unpack(&self, fields: &Fields) -> Result<Intention, msgpack::Error> {
        fields.get::<Vec<Intention>>("Intentions")?.pop().ok_or_else(|| msgpack::Error::Message(NOT_FOUND.into()))
    }
}

impl RpcQuery for IntentionCheck {
    fn pack_arguments(&self) -> Result<Vec<u8>, msgpack::Error> {
        msgpack::to_vec(&IntentionCheck { check: self.check.clone().with_namespaces() })
    }

    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::all(&answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        fields.read()
    }
}

/// A bare string without metadata; empty if there is no address.
impl RpcQuery for VirtualIpGet {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, msgpack::Error> {
        Fields::of("Address", &answer.map(|address| address.to_string()).unwrap_or_default())
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, msgpack::Error> {
        Ok(fields.get::<String>("Address")?.parse().ok())
    }

    fn seal(&self, fields: Fields) -> Result<Vec<u8>, msgpack::Error> {
        msgpack::to_vec(&fields.get::<String>("Address")?)
    }

    fn open(&self, body: &[u8]) -> Result<Fields, msgpack::Error> {
        Fields::of("Address", &msgpack::from_slice::<String>(body)?)
    }
}

impl RpcQuery for CaRoots {
    fn pack(&self, answer: Roots) -> Result<Fields, msgpack::Error> {
        Fields::all(&answer)
    }

    fn unpack(&self, fields: &Fields) -> Result<Roots, msgpack::Error> {
        fields.read()
    }
}
