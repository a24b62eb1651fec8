//! What decoding Consul's data loses: fields that we do not know, and the difference between empty and missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use state::Command;
use state::catalog::{NodeService, RegisterRequest};
use state::consul::EmptyFields;
use state::health::HealthCheck;
use state::peering::PeeringCommand;
use wire::log_entry::MessageType;
use wire::msgpack::{self, RawValue};
use wire::time::GoTime;

use crate::number_of;

/// The structs in a proxy's settings. Curule encodes an unset one as an empty map, which Consul does not notice.
const STRUCTS: [&str; 4] = ["AccessLogs", "Expose", "MeshGateway", "TransparentProxy"];

/// The paths of the fields in a msgpack value, such as `.Checks.0.Name`.
#[derive(Debug, Default)]
pub(super) struct Fields {
    /// Those that do not have their zero value.
    set: BTreeSet<String>,
    /// Lists and maps without elements.
    empty: BTreeSet<String>,
}

impl Fields {
    /// The fields of a command or a snapshot record.
    pub(super) fn of(kind: MessageType, body: &[u8]) -> Result<Fields, msgpack::Error> {
        let mut fields = Fields::default();
        fields.collect(String::new(), &unwrapped(kind, body)?)?;
        Ok(fields)
    }

    /// The decoder has limited the depth.
    fn collect(&mut self, path: String, value: &RawValue) -> Result<(), msgpack::Error> {
        let children: BTreeMap<String, RawValue> = match children(value)? {
            Some(Children::Fields(fields)) => fields,
            Some(Children::Items(items)) => (0_u64..).map(|at| at.to_string()).zip(items).collect(),
            None => {
                self.set.extend((!is_zero(value)).then_some(path));
                return Ok(());
            }
        };
        if children.is_empty() {
            self.empty.insert(path.clone());
        }
        children.iter().try_for_each(|(name, child)| self.collect(format!("{path}.{name}"), child))
    }

    /// The fields that are set here but not in `kept`, without their positions in lists.
    pub(super) fn lost_in(&self, kept: &Fields) -> BTreeSet<String> {
        let is_name = |part: &&str| !part.bytes().all(|byte| byte.is_ascii_digit());
        self.set
            .difference(&kept.set)
            .map(|path| path.split('.').filter(is_name).collect::<Vec<_>>().join("."))
            .collect()
    }

    /// Notes the empty fields of the services and checks in the command that these fields were decoded to.
    pub(super) fn mark_empty(&self, command: &mut Command) {
        match command {
            Command::Register(request) => self.mark_registration(request),
            Command::Peering(PeeringCommand::Import(request)) => self.mark_registration(request),
            Command::Txn(request) => {
                for (at, op) in request.ops.iter_mut().enumerate() {
                    op.service
                        .iter_mut()
                        .for_each(|op| self.mark_service(&format!(".Ops.{at}.Service.Service"), &mut op.service));
                    op.check
                        .iter_mut()
                        .for_each(|op| self.mark_check(&format!(".Ops.{at}.Check.Check"), &mut op.check));
                }
            }
            _ => {}
        }
    }

    pub(super) fn mark_registration(&self, request: &mut RegisterRequest) {
        request.service.iter_mut().for_each(|service| self.mark_service(".Service", Arc::make_mut(service)));
        request.check.iter_mut().for_each(|check| self.mark_check(".Check", check));
        for (at, check) in request.checks.iter_mut().enumerate() {
            self.mark_check(&format!(".Checks.{at}"), check);
        }
    }

    fn mark_service(&self, path: &str, service: &mut NodeService) {
        service.empty_fields = EmptyFields {
            tags: self.empty.contains(&format!("{path}.Tags")),
            tagged_addresses: self.empty.contains(&format!("{path}.TaggedAddresses")),
            others: self.hash_empty_below(&format!("{path}.Proxy.")),
        };
    }

    fn mark_check(&self, path: &str, check: &mut HealthCheck) {
        let tags = self.empty.contains(&format!("{path}.ServiceTags"));
        check.empty_fields = EmptyFields {
            tags,
            tagged_addresses: false,
            others: self.hash_empty_below(&format!("{path}.Definition.")),
        };
    }

    fn hash_empty_below(&self, prefix: &str) -> u32 {
        let below = self.empty.range(prefix.to_owned()..).map_while(|path| path.strip_prefix(prefix));
        let is_struct = |path: &str| STRUCTS.contains(&path.rsplit('.').next().unwrap_or(path));
        below.filter(|path| !is_struct(path)).fold(0, |hash, path| hash ^ number_of(path) as u32)
    }
}

pub(super) enum Children {
    Fields(BTreeMap<String, RawValue>),
    Items(Vec<RawValue>),
}

/// `None` unless the value is a map or a list.
pub(super) fn children(value: &RawValue) -> Result<Option<Children>, msgpack::Error> {
    Ok(match value.as_bytes() {
        [0x80..=0x8f | 0xde | 0xdf, ..] => Some(Children::Fields(value.decode()?)),
        [0x90..=0x9f | 0xdc | 0xdd, ..] => Some(Children::Items(value.decode()?)),
        _ => None,
    })
}

/// The value that has the fields of a command or a snapshot record.
pub(super) fn unwrapped(kind: MessageType, body: &[u8]) -> Result<RawValue, msgpack::Error> {
    if kind == MessageType::CONFIG_ENTRY { config_entry(body) } else { msgpack::from_slice(body) }
}

pub(super) fn is_zero(value: &RawValue) -> bool {
    match value.as_bytes() {
        // Zero, an empty string, nil and false.
        [0x00 | 0xa0 | 0xc0 | 0xc2] => true,
        // Other numbers.
        [0xca..=0xd3, digits @ ..] => digits.iter().all(|byte| *byte == 0),
        _ => value.decode::<GoTime>().is_ok_and(|time| time.is_zero()),
    }
}

/// Unwraps a config entry. Its request follows its kind in a byte string, and the entry may be in a second one.
fn config_entry(body: &[u8]) -> Result<RawValue, msgpack::Error> {
    let wrapped: Bytes = msgpack::from_slice(body)?;
    let mut decoder = msgpack::Decoder::new(&wrapped);
    let (_kind, mut request): (String, BTreeMap<String, RawValue>) = (decoder.decode()?, decoder.decode()?);
    let entry = request.remove("Entry").unwrap_or_default();
    entry.decode().map_or(Ok(entry), RawValue::new)
}
