//! SPIFFE IDs: the URIs that name services, agents and the authority in certificates.
//!
//! Invariants: parsing a formatted ID gives the same ID, whatever characters its names contain.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::Error;

/// The only partition and the only namespace.
const DEFAULT: &str = "default";
/// What Go escapes in the path of a URL, and the slash.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// An identity in a trust domain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpiffeId {
    pub trust_domain: String,
    pub subject: Subject,
}

/// What a SPIFFE ID names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    Service {
        partition: String,
        namespace: String,
        datacenter: String,
        name: String,
    },
    /// A client agent.
    Agent {
        datacenter: String,
        node: String,
    },
    Server {
        datacenter: String,
    },
    MeshGateway {
        datacenter: String,
    },
    /// The certificate authority itself.
    Authority,
}

/// The trust domain of a cluster.
#[must_use]
pub fn trust_domain(cluster_id: &str) -> String {
    format!("{}.consul", cluster_id.to_ascii_lowercase())
}

impl SpiffeId {
    #[must_use]
    pub fn new(trust_domain: &str, subject: Subject) -> Self {
        SpiffeId { trust_domain: trust_domain.to_owned(), subject }
    }

    #[must_use]
    pub fn service(trust_domain: &str, datacenter: &str, name: &str) -> Self {
        SpiffeId::new(trust_domain, service([DEFAULT, DEFAULT, datacenter, name]))
    }

    pub fn parse(uri: &str) -> Result<Self, Error> {
        let (_, rest) = uri
            .split_once("://")
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("spiffe"))
            .ok_or_else(|| Error::new("SPIFFE ID must have 'spiffe' scheme"))?;
        let malformed = || Error(format!("SPIFFE ID is not in the expected format: {uri}"));
        let mut parts = rest.split('/');
        let host = parts.next().unwrap_or_default();
        let decoded: Result<Vec<_>, _> = parts.map(|part| percent_decode_str(part).decode_utf8()).collect();
        let decoded = decoded.map_err(|_| malformed())?;
        let path: Vec<&str> = decoded.iter().map(AsRef::as_ref).collect();
        if path.contains(&"") || rest.contains(['?', '#']) {
            return Err(malformed());
        }
        let subject = match path[..] {
            ["ns", namespace, "dc", datacenter, "svc", name] => service([DEFAULT, namespace, datacenter, name]),
            ["ap", partition, "ns", namespace, "dc", datacenter, "svc", name] => {
                service([partition, namespace, datacenter, name])
            }
            ["agent", "client", "dc", datacenter, "id", node] => {
                Subject::Agent { datacenter: datacenter.to_owned(), node: node.to_owned() }
            }
            ["agent", "server", "dc", datacenter] => Subject::Server { datacenter: datacenter.to_owned() },
            ["gateway", "mesh", "dc", datacenter] => Subject::MeshGateway { datacenter: datacenter.to_owned() },
            [] if host.contains('.') => Subject::Authority,
            _ => return Err(malformed()),
        };
        Ok(SpiffeId::new(host, subject))
    }
}

fn service(parts: [&str; 4]) -> Subject {
    let [partition, namespace, datacenter, name] = parts.map(str::to_owned);
    Subject::Service { partition, namespace, datacenter, name }
}

impl fmt::Display for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path: &[&str] = match &self.subject {
            Subject::Service { partition, namespace, datacenter, name } if partition == DEFAULT => {
                &["ns", namespace, "dc", datacenter, "svc", name]
            }
            Subject::Service { partition, namespace, datacenter, name } => {
                &["ap", partition, "ns", namespace, "dc", datacenter, "svc", name]
            }
            Subject::Agent { datacenter, node } => &["agent", "client", "dc", datacenter, "id", node],
            Subject::Server { datacenter } => &["agent", "server", "dc", datacenter],
            Subject::MeshGateway { datacenter } => &["gateway", "mesh", "dc", datacenter],
            Subject::Authority => &[],
        };
        write!(f, "spiffe://{}", self.trust_domain)?;
        path.iter().try_for_each(|part| write!(f, "/{}", utf8_percent_encode(part, ESCAPED)))
    }
}
