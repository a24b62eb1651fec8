//! An entry as a snapshot record. A snapshot may have millions, so this form is made to be encoded and decoded quickly.

use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};
use wire::duration::GoDuration;

use super::{Entry, Octets};
use crate::Index;

/// Has the same msgpack bytes as an [`Entry`] without a TTL, which is in a record of its own. The fields are already in
/// alphabetical order, and their defaults cost nothing.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EntryRecord<'a> {
    create_index: Index,
    flags: u64,
    #[serde(serialize_with = "bytes")]
    key: &'a [u8],
    lock_index: u64,
    modify_index: Index,
    #[serde(serialize_with = "bytes", skip_serializing_if = "<[u8]>::is_empty")]
    session: &'a [u8],
    #[serde(serialize_with = "bytes_or_nil")]
    value: &'a [u8],
}

impl<'a> From<&'a Entry> for EntryRecord<'a> {
    fn from(entry: &'a Entry) -> Self {
        let Entry { lock_index, ref key, flags, ref value, ref session, ttl: _, create_index, modify_index } = *entry;
        EntryRecord { create_index, flags, key, lock_index, modify_index, session: session.as_bytes(), value: &value.0 }
    }
}

impl EntryRecord<'_> {
    /// `no_session` is an empty string to share. Threads would contend for the one of `Arc::default`.
    #[must_use]
    pub fn into_entry(self, no_session: &Arc<str>) -> Entry {
        let EntryRecord { create_index, flags, key, lock_index, modify_index, session, value } = self;
        let session = if session.is_empty() { Arc::clone(no_session) } else { String::from_utf8_lossy(session).into() };
        let (key, value, ttl) = (key.into(), Octets::copied(value), GoDuration::ZERO);
        Entry { lock_index, key, flags, value, session, ttl, create_index, modify_index }
    }
}

fn bytes<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

fn bytes_or_nil<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    if bytes.is_empty() { serializer.serialize_none() } else { serializer.serialize_bytes(bytes) }
}

#[cfg(test)]
mod tests {
    use wire::msgpack::{Decoder, to_vec};

    use super::{Arc, Entry, EntryRecord, Index, Octets};

    #[test]
    fn a_record_has_the_bytes_of_its_entry() {
        let (key, value, create_index, modify_index) = (b"k\xff"[..].into(), Octets::copied(b"v"), Index(3), Index(4));
        let full = Entry {
            lock_index: 1,
            key,
            flags: 2,
            value,
            session: "s".into(),
            create_index,
            modify_index,
            ..Entry::default()
        };
        for entry in [Entry::default(), full] {
            let bytes = to_vec(&entry).unwrap();
            assert_eq!(to_vec(&EntryRecord::from(&entry)).unwrap(), bytes);
            assert_eq!(Decoder::new(&bytes).decode::<EntryRecord<'_>>().unwrap().into_entry(&Arc::default()), entry);
        }
    }
}
