//! The RPC encoding of config entries. The kind comes before the entry, because a reader needs it to decode the entry,
//! and both are in one byte string.
//!
//! Invariants: inside this byte string, arguments and answers are maps of fields as in other methods.

use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use state::config_entry::{ConfigEntryGet, ConfigEntryList, ConfigEntryListAll, Entry};
use state::intention::Dialect;
use wire::msgpack::{self, Decoder, Error, RawValue};

use super::Recipient;
use super::envelope::{Fields, RpcQuery};
use super::versions::Version;

type Packed = Result<Vec<u8>, Error>;

/// A sequence of encoded values wrapped in a byte string.
#[derive(Default)]
struct Wrapping(Vec<u8>);

impl Wrapping {
    fn with<T: Serialize + ?Sized>(mut self, value: &T) -> Result<Self, Error> {
        msgpack::write_to(&mut self.0, value)?;
        Ok(self)
    }

    fn close(self) -> Packed {
        msgpack::to_vec(&Bytes::from(self.0))
    }
}

/// Decodes arguments that are in a byte string after their kind; `None` for other arguments.
pub(crate) fn unwrapped(args: &[u8]) -> Option<(String, Fields)> {
    let inner: Bytes = msgpack::from_slice(args).ok()?;
    let mut decoder = Decoder::new(&inner);
    Some((decoder.decode().ok()?, decoder.decode().ok()?))
}

/// The fields of a call's arguments, with or without a byte string around them.
pub(crate) fn fields_of(args: &[u8]) -> Result<Fields, Error> {
    match unwrapped(args) {
        Some((_, fields)) => Ok(fields),
        None => Fields::decode(args),
    }
}

/// Arguments with these fields added or replaced.
pub(crate) fn with_fields(args: &[u8], fields: Fields) -> Packed {
    match unwrapped(args) {
        Some((kind, inner)) => Wrapping::default().with(&kind)?.with(&inner.and(fields))?.close(),
        None => Fields::decode(args)?.and(fields).encode(),
    }
}

fn entry(kind: &str, packed: &RawValue) -> Result<Arc<Entry>, Error> {
    let entry = Entry::from_packed(kind, packed.as_bytes())?;
    entry.map(Arc::new).ok_or_else(|| Error::Message(state::config_entry::unknown_kind(kind)))
}

fn packed(entries: &[Arc<Entry>]) -> Result<Vec<RawValue>, Error> {
    entries.iter().map(|entry| entry.packed()).collect()
}

/// The kind, the entry, then the metadata; an empty kind and no entry if there is none.
impl RpcQuery for ConfigEntryGet {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, Error> {
        let Some(entry) = answer else { return Fields::of("Kind", "") };
        Ok(Fields::of("Kind", entry.kind())?.and(Fields::of("Entry", &entry.packed()?)?))
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, Error> {
        let kind: String = fields.get("Kind")?;
        if kind.is_empty() { Ok(None) } else { entry(&kind, &fields.get("Entry")?).map(Some) }
    }

    fn seal(&self, mut fields: Fields) -> Packed {
        let kind: String = fields.take("Kind")?;
        let entry: RawValue = fields.take("Entry")?;
        let begun = Wrapping::default().with(&kind)?;
        let begun = if kind.is_empty() { begun } else { begun.with(&entry)? };
        begun.with(&fields)?.close()
    }

    fn open(&self, body: &[u8]) -> Result<Fields, Error> {
        let inner: Bytes = msgpack::from_slice(body)?;
        let mut decoder = Decoder::new(&inner);
        let kind: String = decoder.decode()?;
        let entry: RawValue = if kind.is_empty() { RawValue::default() } else { decoder.decode()? };
        let facts: Fields = decoder.decode()?;
        Ok(facts.and(Fields::of("Kind", &kind)?).and(Fields::of("Entry", &entry)?))
    }
}

/// The number of entries, their kind, then all fields as a map.
impl RpcQuery for ConfigEntryList {
    fn pack(&self, answer: Self::Answer) -> Result<Fields, Error> {
        Ok(Fields::of("Kind", &self.kind)?.and(Fields::of("Entries", &packed(&answer)?)?))
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, Error> {
        let (kind, entries): (String, Vec<RawValue>) = (fields.get("Kind")?, fields.get("Entries")?);
        entries
            .iter()
            .map(|packed| if kind.is_empty() { entry(&own_kind(packed)?, packed) } else { entry(&kind, packed) })
            .collect()
    }

    fn seal(&self, fields: Fields) -> Packed {
        let entries: Vec<RawValue> = fields.get("Entries")?;
        Wrapping::default().with(&entries.len())?.with(&self.kind)?.with(&fields)?.close()
    }

    fn open(&self, body: &[u8]) -> Result<Fields, Error> {
        let inner: Bytes = msgpack::from_slice(body)?;
        let mut decoder = Decoder::new(&inner);
        let (_count, _kind): (u64, String) = (decoder.decode()?, decoder.decode()?);
        decoder.decode()
    }
}

/// Each entry contains its own kind. An entry that is a byte string is a `proxy-defaults`.
fn own_kind(packed: &RawValue) -> Result<String, Error> {
    Fields::decode(packed.as_bytes()).map_or_else(|_| Ok("proxy-defaults".to_owned()), |fields| fields.get("Kind"))
}

/// The number of entries, each entry after its kind, then the metadata.
impl RpcQuery for ConfigEntryListAll {
    fn pack_for(&self, mut answer: Self::Answer, call: &Recipient<'_>) -> Result<Fields, Error> {
        // Consul 1.7 fails on a list with gateways. Its request looks like that of 1.8, which needs them.
        let federates_with =
            |minor| call.versions.federates_with(Version::new(1, minor, 0)..Version::new(1, minor + 1, 0));
        if self.kinds.is_empty() && federates_with(7) && !federates_with(8) {
            answer.retain(|entry| !matches!(entry.kind(), "ingress-gateway" | "terminating-gateway"));
        }
        let knows = |kind: &str| self.kinds.iter().any(|known| known == kind);
        if !knows("file-system-certificate") {
            let dialect = if knows("jwt-provider") { Dialect::Jwt } else { Dialect::Http };
            answer = answer.into_iter().filter_map(|entry| dialect.entry(entry)).collect();
        }
        self.pack(answer)
    }

    fn pack(&self, answer: Self::Answer) -> Result<Fields, Error> {
        let kinds: Vec<&str> = answer.iter().map(|entry| entry.kind()).collect();
        Ok(Fields::of("Kinds", &kinds)?.and(Fields::of("Entries", &packed(&answer)?)?))
    }

    fn unpack(&self, fields: &Fields) -> Result<Self::Answer, Error> {
        let (kinds, entries): (Vec<String>, Vec<RawValue>) = (fields.get("Kinds")?, fields.get("Entries")?);
        kinds.iter().zip(&entries).map(|(kind, packed)| entry(kind, packed)).collect()
    }

    fn seal(&self, mut fields: Fields) -> Packed {
        let (kinds, entries): (Vec<String>, Vec<RawValue>) = (fields.take("Kinds")?, fields.take("Entries")?);
        let mut wrapping = Wrapping::default().with(&entries.len())?;
        for (kind, entry) in kinds.iter().zip(&entries) {
            wrapping = wrapping.with(kind)?.with(entry)?;
        }
        wrapping.with(&fields)?.close()
    }

    fn open(&self, body: &[u8]) -> Result<Fields, Error> {
        let inner: Bytes = msgpack::from_slice(body)?;
        let mut decoder = Decoder::new(&inner);
        let count: u64 = decoder.decode()?;
        let (mut kinds, mut entries): (Vec<String>, Vec<RawValue>) = (Vec::new(), Vec::new());
        for _ in 0..count {
            kinds.push(decoder.decode()?);
            entries.push(decoder.decode()?);
        }
        let facts: Fields = decoder.decode()?;
        Ok(facts.and(Fields::of("Kinds", &kinds)?).and(Fields::of("Entries", &entries)?))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use acl::Secret;
    use server::QueryResult;
    use state::config_entry::{
        ConfigEntryGet, ConfigEntryList, ConfigEntryListAll, ConfigEntryRequest, Entry, Op as ConfigOp,
    };
    use state::{Command, Index};

    use super::fields_of;
    use crate::rpc::commands;
    use crate::rpc::envelope::{Options, pack_answer};
    use crate::rpc::tests::{meta, round_trip, unpack};

    fn entries() -> Vec<Arc<Entry>> {
        let texts = [
            r#"{"Kind": "proxy-defaults", "Name": "global", "Config": {"a": {"b": [1.5, "c"]}}}"#,
            r#"{"Kind": "service-defaults", "Name": "web", "Protocol": "http"}"#,
        ];
        texts.iter().map(|text| Arc::new(Entry::from_tree(&serde_json::from_str(text).unwrap()).unwrap())).collect()
    }

    #[test]
    fn config_entries_are_wrapped_in_byte_strings() {
        for entry in entries() {
            let get = ConfigEntryGet { kind: entry.kind().into(), name: entry.name().into() };
            assert_eq!(round_trip(&get, Some(Arc::clone(&entry))).answer, Some(Arc::clone(&entry)));
            let list = ConfigEntryList { kind: entry.kind().into() };
            let back = round_trip(&list, vec![Arc::clone(&entry)]);
            assert_eq!((back.answer, back.meta.index), (vec![entry], Index(7)));
        }
        assert_eq!(round_trip(&ConfigEntryGet::default(), None).answer, None);
        assert_eq!(round_trip(&ConfigEntryList::default(), entries()).answer, entries());
        assert_eq!(round_trip(&ConfigEntryListAll::default(), entries()).answer, entries());
        let answer = QueryResult { answer: entries(), meta: meta() };
        let body = pack_answer(&ConfigEntryListAll::default(), answer, "dc1").unwrap();
        // In a byte string: the number 2, the kind of the first entry, and that entry in its own string.
        assert_eq!((body[0], &body[3..5], &body[5..19]), (0xda, &b"\x02\xae"[..], &b"proxy-defaults"[..]));
        assert_eq!(body[19] & 0xc0, 0xc0, "raw of 16 bits, or fixraw");
    }

    #[test]
    fn caller_fields_go_inside_a_wrapped_request() {
        let entry = Box::new((*entries()[1]).clone());
        let request = ConfigEntryRequest { op: ConfigOp::Upsert, datacenter: String::new(), entry };
        let args = commands::pack(&Command::ConfigEntry(request.clone())).unwrap();
        let args = commands::with_caller(args, "dc2", Some(&Secret::new("secret")), None).unwrap();
        let options: Options = fields_of(&args).unwrap().read().unwrap();
        assert_eq!((&*options.datacenter, options.token.expose()), ("dc2", "secret"));
        let again = unpack("ConfigEntry.Apply", &args);
        assert_eq!(again, Command::ConfigEntry(ConfigEntryRequest { datacenter: "dc2".into(), ..request }));
    }
}
