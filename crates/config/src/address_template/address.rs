//! One address of an interface, with its network and its attributes.
//!
//! Invariants: masks are contiguous; arithmetic wraps within the address family.

use std::fmt;
use std::net::IpAddr;

use super::blocks::NOT_FORWARDABLE;
use crate::host::{InterfaceAddress, InterfaceFlags};
use go::Cidr;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    pub interface: String,
    pub label: Option<String>,
    pub flags: InterfaceFlags,
    pub ip: IpAddr,
    /// The length of the network's prefix.
    pub prefix: u32,
}

impl From<&InterfaceAddress> for Address {
    fn from(entry: &InterfaceAddress) -> Address {
        Address {
            interface: entry.interface.clone(),
            label: entry.label.clone(),
            flags: entry.flags,
            ip: entry.address,
            prefix: entry.prefix_length.min(width(entry.address)),
        }
    }
}

/// How many bits the addresses of this family have.
fn width(ip: IpAddr) -> u32 {
    if ip.is_ipv4() { 32 } else { 128 }
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u128::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// `bits` as an address of the same family as `like`. Excess bits are dropped.
fn with_bits(like: IpAddr, bits: u128) -> IpAddr {
    if like.is_ipv4() { IpAddr::V4((bits as u32).into()) } else { IpAddr::V6(bits.into()) }
}

impl Address {
    /// `bits` as an address of the same family, without a prefix length.
    fn alone(&self, bits: u128) -> IpAddr {
        with_bits(self.ip, bits)
    }

    /// The mask of the host bits.
    fn host_mask(&self) -> u128 {
        let all = u128::MAX >> (128 - width(self.ip));
        all.checked_shr(self.prefix).unwrap_or(0)
    }

    fn first(&self) -> u128 {
        bits(self.ip) & !self.host_mask()
    }

    fn last(&self) -> u128 {
        bits(self.ip) | self.host_mask()
    }

    /// 1 if the network reserves its first and its last address, as IPv4 networks do unless they are too small;
    /// otherwise 0.
    fn reserved(&self) -> u128 {
        u128::from(self.ip.is_ipv4() && self.prefix < 31)
    }

    /// Whether the address with its whole network lies in a block.
    pub(super) fn is_in(&self, block: Cidr) -> bool {
        block.contains(self.ip) && self.prefix >= block.prefix_length()
    }

    pub(super) fn is_in_any(&self, blocks: &[&str]) -> bool {
        blocks.iter().filter_map(|text| Cidr::parse(text)).any(|block| self.is_in(block))
    }

    /// Whether routers forward packets for it.
    pub(super) fn is_forwardable(&self) -> bool {
        !self.is_in_any(NOT_FORWARDABLE)
    }

    /// A value by its name in templates (`attr "address"`); `None` if there is none.
    pub(super) fn attribute(&self, name: &str) -> Option<String> {
        let width = width(self.ip) as usize;
        let bits = bits(self.ip);
        Some(match name {
            "name" => self.interface.clone(),
            "flags" => self.flags.to_string(),
            "address" | "host" => self.ip.to_string(),
            "network" => self.alone(self.first()).to_string(),
            "netmask" => {
                let all = u128::MAX >> (128 - width);
                self.alone(all & !self.host_mask()).to_string()
            }
            "mask_bits" => self.prefix.to_string(),
            "first_usable" => self.alone(self.first() + self.reserved()).to_string(),
            "last_usable" => self.alone(self.last() - self.reserved()).to_string(),
            "broadcast" if self.ip.is_ipv4() => self.alone(self.last()).to_string(),
            "size" => match self.host_mask().checked_add(1) {
                Some(size) => size.to_string(),
                None => "340282366920938463463374607431768211456".to_owned(),
            },
            "binary" => format!("{bits:0width$b}"),
            "hex" => format!("{bits:0digits$x}", digits = width / 4),
            "octets" => {
                let octets: Vec<String> = match self.ip {
                    IpAddr::V4(ip) => ip.octets().iter().map(ToString::to_string).collect(),
                    IpAddr::V6(ip) => ip.octets().iter().map(ToString::to_string).collect(),
                };
                octets.join(" ")
            }
            "port" => "0".to_owned(),
            "uint32" if self.ip.is_ipv4() => bits.to_string(),
            "uint128" if self.ip.is_ipv6() => bits.to_string(),
            "string" => self.with_prefix(),
            "type" => if self.ip.is_ipv4() { "IPv4" } else { "IPv6" }.to_owned(),
            _ => return None,
        })
    }

    /// `10.0.0.5/24`; without the length if the address is the only one in its network.
    pub(super) fn with_prefix(&self) -> String {
        if self.prefix == width(self.ip) { self.ip.to_string() } else { format!("{}/{}", self.ip, self.prefix) }
    }

    /// `math`: calculates another address from this one.
    pub(super) fn moved(&self, operation: &str, value: &str) -> Result<Address, String> {
        let ip = match operation.to_lowercase().as_str() {
            "address" => {
                let by = signed(operation, value)?;
                with_bits(self.ip, bits(self.ip).wrapping_add_signed(by.into()))
            }
            // Positive numbers count from the network's first address, negative ones back from its end.
            "network" => {
                let by = signed(operation, value)?;
                let within = 0_u128.wrapping_add_signed(by.into());
                with_bits(self.ip, self.first() + (within & self.host_mask()))
            }
            "mask" => {
                let length: u32 = value
                    .parse()
                    .map_err(|_| format!("unable to convert {value:?} to int for operation {operation:?}"))?;
                let most = width(self.ip);
                if length > most {
                    return Err(format!("parameter for operation {operation:?} must be between 0 and {most}"));
                }
                let wider = Address { prefix: length, ..self.clone() };
                return Ok(Address { ip: self.alone(wider.first()), prefix: self.prefix.min(length), ..self.clone() });
            }
            _ => return Err(format!("unsupported math operation: {operation:?}")),
        };
        Ok(Address { ip, ..self.clone() })
    }

    /// For sorting, within one family.
    pub(super) fn bits(&self) -> u128 {
        bits(self.ip)
    }
}

/// A number whose sign is mandatory.
fn signed(operation: &str, value: &str) -> Result<i64, String> {
    if !value.trim_start().starts_with(['+', '-']) {
        return Err(format!("sign (+/-) is required for operation {operation:?}"));
    }
    value.parse().map_err(|_| format!("unable to convert {value:?} to int for operation {operation:?}"))
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {{{} {}}}", self.with_prefix(), self.interface, self.flags)
    }
}
