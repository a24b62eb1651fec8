//! Names everything in Consul's data that Curule does not take over.

use std::collections::BTreeMap;

use bytes::Bytes;
use state::config_entry::Entry;
use wire::log_entry::MessageType;
use wire::msgpack::RawValue;

use super::fields::Fields;

/// Fields that are not data: they belong to the request or the agent, or repeat a part of `proxy-defaults`.
const NOT_DATA: [&str; 5] = ["Token", "Datacenter", "Op", "Service.LocallyRegisteredAsSidecar", "Protocol"];

/// How often each kind of data was left out.
#[derive(Debug, Clone, Default)]
pub(super) struct Omissions(pub BTreeMap<String, u64>);

impl Omissions {
    pub(super) fn note(&mut self, what: String) {
        *self.0.entry(what).or_default() += 1;
    }

    /// Notes a whole entry or record.
    pub(super) fn note_unsupported(&mut self, kind: MessageType, body: &[u8]) {
        self.note(name(kind, body));
    }

    /// Notes the fields of an entry or record that are lost when it is decoded and encoded again.
    pub(super) fn note_fields(&mut self, kind: MessageType, body: &[u8], written: &Fields, kept: &Fields) {
        for field in written.lost_in(kept).into_iter().filter(|field| !NOT_DATA.contains(&&**field)) {
            self.note(format!("{}, field {field}", name(kind, body)));
        }
    }
}

fn name(kind: MessageType, body: &[u8]) -> String {
    config_entry_kind(kind, body).map_or_else(|| kind.to_string(), |entry| format!("{kind} {entry}"))
}

pub(super) fn config_entry_kind(kind: MessageType, body: &[u8]) -> Option<String> {
    let body = (kind == MessageType::CONFIG_ENTRY).then(|| Bytes::copy_from_slice(body))?;
    Entry::kind_of_packed(&RawValue::new(body).ok()?).ok()
}
