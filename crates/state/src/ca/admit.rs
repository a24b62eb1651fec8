//! Which signing requests are granted.
//!
//! Invariants: a leaf has exactly one SPIFFE ID, for this datacenter, and the token may write what the ID names. No
//! leaf is valid for the DNS name of this datacenter's servers, and only theirs have the name that peers expect.

use ::ca::{Csr, SpiffeId, Subject};
use acl::{Authorizer, Need, Resource};

use crate::Error;

/// Where a request is signed.
#[derive(Debug, Clone, Copy)]
pub struct Scope<'a> {
    pub trust_domain: &'a str,
    pub datacenter: &'a str,
    /// The DNS domain, usually `consul`.
    pub domain: &'a str,
}

/// The identity that a request for a leaf asks for.
pub fn identity(csr: &Csr) -> Result<SpiffeId, Error> {
    match &csr.names.uris[..] {
        [uri] => Ok(SpiffeId::parse(uri)?),
        uris => Err(Error::failed(format!("CSR SAN contains an invalid number of URIs: {}", uris.len()))),
    }
}

/// Checks a request for a leaf. Returns the SPIFFE ID that the certificate gets.
pub fn leaf(csr: &Csr, scope: Scope<'_>, may: &dyn Authorizer) -> Result<SpiffeId, Error> {
    let id = identity(csr)?;
    let (resource, datacenter) = match &id.subject {
        Subject::Service { partition, namespace, .. } if partition != "default" || namespace != "default" => {
            return Err(Error::failed("SPIFFE ID in CSR must be in the default partition and namespace"));
        }
        Subject::Service { name, .. } if name.contains('/') => {
            return Err(Error::failed(format!("SPIFFE ID is not in the expected format: {id}")));
        }
        Subject::Service { datacenter, name, .. } => (Resource::Service(name), datacenter),
        Subject::Agent { datacenter, node } => (Resource::Node(node), datacenter),
        Subject::MeshGateway { datacenter } => (Resource::Mesh, datacenter),
        Subject::Server { datacenter } => (Resource::Acl, datacenter),
        Subject::Authority => {
            return Err(Error::failed("SPIFFE ID in CSR must be a service, mesh-gateway, or agent ID"));
        }
    };
    may.require(Need::write(resource))?;
    if datacenter != scope.datacenter {
        return Err(foreign("datacenter", datacenter, scope.datacenter));
    }
    // An agent asks for its first certificate before it can know the trust domain.
    if !matches!(id.subject, Subject::Agent { .. }) && id.trust_domain != scope.trust_domain {
        return Err(foreign("trust domain", &id.trust_domain, scope.trust_domain));
    }
    // Proxies compare IDs as text, so another spelling would escape an intention that denies.
    if csr.names.uris != [id.to_string()] {
        return Err(Error::failed(format!("SPIFFE ID in CSR must be written as {id}")));
    }
    if let Some(name) = csr.names.dns.iter().chain(&csr.common_names).find(|name| names_servers(name, scope)) {
        return Err(Error::failed(format!("the name {} in the CSR is reserved for servers", go::quote(name))));
    }
    let for_peers = format!(".peering.{}", scope.trust_domain);
    let is_for_peers = |name: &&String| name.trim_end_matches('.').to_ascii_lowercase().ends_with(&for_peers);
    if let Some(name) = csr.names.dns.iter().chain(&csr.common_names).find(is_for_peers)
        && !matches!(id.subject, Subject::Server { .. })
    {
        return Err(Error::failed(format!("the name {} in the CSR is reserved for servers", go::quote(name))));
    }
    Ok(SpiffeId::new(scope.trust_domain, id.subject))
}

/// Checks a secondary datacenter's request for an intermediate.
pub fn intermediate(csr: &Csr, trust_domain: &str) -> Result<(), Error> {
    let own = SpiffeId::new(trust_domain, Subject::Authority).to_string();
    match &csr.names.uris[..] {
        // Compat: some providers cannot put a URI into a request.
        [] => Ok(()),
        [uri] if uri.eq_ignore_ascii_case(&own) => Ok(()),
        [uri] => Err(Error::failed(format!("incoming CSR domain {uri:?} is not valid for our domain {own:?}"))),
        uris => Err(Error::failed(format!("incoming CSR has unexpected number of URIs: {}", uris.len()))),
    }
}

fn foreign(what: &str, theirs: &str, ours: &str) -> Error {
    Error::failed(format!("SPIFFE ID in CSR from a different {what}: {theirs}, we are {ours}"))
}

/// Consul's client agents with `auto_encrypt` would accept a leaf with such a name as a server's certificate.
fn names_servers(name: &str, scope: Scope<'_>) -> bool {
    let suffix = format!(".{}.{}", scope.datacenter, scope.domain.trim_matches('.')).to_ascii_lowercase();
    matches!(name.trim_end_matches('.').to_ascii_lowercase().strip_suffix(&suffix), Some("server" | "*"))
}
