//! The interfaces of labelled addresses on Linux.
//!
//! `getifaddrs` gives the label of an IPv4 address, such as `eth0:1` or `vip`, as the name of its interface. Only
//! netlink has the real one. `netlink-packet-route` needs a newer core than `netlink-packet-sock-diag` accepts, so this
//! file reads the three fields itself.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::io;
use std::net::IpAddr;

use netlink_packet_core::{DecodeError, NetlinkDeserializable, NetlinkHeader, NetlinkSerializable, NlasIterator};
use nix::libc::{AF_INET, IFA_LABEL, IFA_LOCAL, NETLINK_ROUTE, RTM_GETADDR};
use nix::net::if_::if_indextoname;

use super::InterfaceAddress;
use crate::netlink::Netlink;

/// The size of `struct ifaddrmsg`. It begins with the family, and ends with the interface's index.
const HEADER_BYTES: usize = 8;

/// Gives each labelled address the name of its interface. Like `getifaddrs`, it needs netlink.
pub(super) fn separate(addresses: &mut [InterfaceAddress]) {
    let Ok(indexes) = interface_indexes() else { return };

    for entry in addresses {
        if let Some(index) = indexes.get(&(entry.interface.clone(), entry.address))
            && let Ok(Ok(interface)) = if_indextoname(*index).map(CString::into_string)
            && interface != entry.interface
        {
            entry.label = Some(std::mem::replace(&mut entry.interface, interface));
        }
    }
}

/// By label and IPv4 address. The default label is the interface's name.
fn interface_indexes() -> io::Result<BTreeMap<(String, IpAddr), u32>> {
    let mut indexes = BTreeMap::new();
    Netlink::open(NETLINK_ROUTE)?.dump(ListIpv4, |row: Address| {
        indexes.extend(row.label.zip(row.ip).map(|key| (key, row.index)));
    })?;
    Ok(indexes)
}

struct ListIpv4;

impl NetlinkSerializable for ListIpv4 {
    fn message_type(&self) -> u16 {
        RTM_GETADDR
    }

    fn buffer_len(&self) -> usize {
        HEADER_BYTES
    }

    fn serialize(&self, buffer: &mut [u8]) {
        buffer[0] = AF_INET as u8;
    }
}

struct Address {
    index: u32,
    label: Option<String>,
    ip: Option<IpAddr>,
}

impl NetlinkDeserializable for Address {
    type Error = DecodeError;

    fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> Result<Self, DecodeError> {
        let (&[_, _, _, _, index @ ..], attributes) =
            payload.split_first_chunk::<HEADER_BYTES>().ok_or("an address is cut off")?;

        let mut address = Address { index: u32::from_ne_bytes(index), label: None, ip: None };
        for attribute in NlasIterator::new(attributes) {
            let attribute = attribute?;
            match attribute.kind() {
                IFA_LOCAL => address.ip = <[u8; 4]>::try_from(attribute.value()).ok().map(IpAddr::from),
                IFA_LABEL => {
                    let label = CStr::from_bytes_until_nul(attribute.value()).ok();
                    address.label = label.map(|label| label.to_string_lossy().into_owned());
                }
                _ => {}
            }
        }
        Ok(address)
    }
}
