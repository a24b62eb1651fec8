//! The networks that a connection may go to, if a caller has chosen its address.

use std::net::IpAddr;
use std::sync::Arc;

use go::Cidr;

/// The default allows all addresses.
#[derive(Debug, Clone, Default)]
pub struct Networks(Option<Arc<[Cidr]>>);

impl Networks {
    #[must_use]
    pub fn only(networks: &[Cidr]) -> Self {
        Networks(Some(networks.into()))
    }

    /// If so, Unix sockets and proxies are not used either.
    #[must_use]
    pub fn is_restricted(&self) -> bool {
        self.0.is_some()
    }

    #[must_use]
    pub fn allows(&self, address: IpAddr) -> bool {
        // The system takes an unspecified address for its own.
        let is_specified = !address.to_canonical().is_unspecified();
        self.0.as_ref().is_none_or(|all| is_specified && all.iter().any(|network| network.contains(address)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_spellings_of_an_address_count_as_that_address() {
        let networks = Networks::only(&["0.0.0.0/2", "::/0"].map(|text| Cidr::parse(text).unwrap()));
        let addresses = ["10.0.0.1", "::ffff:10.0.0.1", "::1", "127.0.0.1", "::ffff:127.0.0.1", "0.0.0.0", "::"];
        let allowed = addresses.map(|address| networks.allows(address.parse().unwrap()));
        assert_eq!(allowed, [true, true, true, false, false, false, false]);
    }
}
