//! Converts config entries, intentions and the keys of the CA for one release of Consul.
//!
//! Invariants: an intention that the release cannot express denies all traffic of its source.

use ca::settings::{Provider, Settings};
use state::ca::ProviderState;
use state::config_entry::service_intentions::{Permission, Source};
use state::config_entry::{Body, Entry, ServiceIntentions};
use state::intention::Intention;
use state::snapshot::Record;

use super::convert::{Conversion, INTENTION_ENTRIES, PEERING, derived_id};
use super::release::Release;
use cluster::rpc::versions::unknown_in_entry;

const JWT: Release = Release(1, 16);
/// The first release with `Contains` and `IgnoreCase` in the headers of intentions.
const LOOSE_HEADERS: Release = Release(1, 21);
/// From this release on, the ID of the CA's key includes the type of the key.
const TYPED_KEY_IDS: Release = Release(1, 11);

impl Conversion<'_> {
    pub(super) fn config_entry(&mut self, mut entry: Box<Entry>) -> Vec<Record> {
        if let Body::ServiceIntentions(intentions) = &mut entry.body {
            self.restrict(intentions);
            let sources = intentions.sources.clone().unwrap_or_default();
            if self.release < INTENTION_ENTRIES {
                self.report.converted.insert("service-intentions: each source is an intention with an ID".to_owned());
                return sources.into_iter().map(|source| legacy_intention(&entry, source)).collect();
            }
        }
        let (kind, name) = (entry.kind(), entry.name());
        if !self.release.config_kinds().any(|known| known == kind) {
            self.lose(format!("{kind} {name:?}"));
            return Vec::new();
        }
        let encoded = wire::msgpack::to_vec(&entry).expect("stored entries can be encoded");
        for field in unknown_in_entry(self.release.version(), kind, &encoded) {
            self.lose(format!("{kind} {name:?}: the field {field}"));
        }
        vec![Record::ConfigEntry(entry)]
    }

    fn restrict(&mut self, intentions: &mut ServiceIntentions) {
        let ServiceIntentions { name, sources, jwt } = intentions;
        let sources = sources.get_or_insert_default();
        let release = self.release;
        // Without its peer, the source would name a local service.
        for source in sources.extract_if(.., |source| release < PEERING && !source.peer.is_empty()) {
            self.lose(format!("intention {:?} of the peer {:?} => {name:?}", source.name, source.peer));
        }
        let loses_jwt = jwt.take_if(|_| release < JWT).is_some();
        if loses_jwt && !sources.iter().any(|source| source.name == "*" && source.peer.is_empty()) {
            let precedence = if name == "*" { 5 } else { 8 };
            sources.push(Source { name: "*".into(), r#type: "consul".into(), precedence, ..Source::default() });
        }
        for source in sources {
            if loses_jwt || source.permissions.iter().any(|permission| release < first_release(permission)) {
                self.lose(format!("intention {:?} => {name:?}: its HTTP or JWT rules; it denies instead", source.name));
                source.permissions.clear();
                "deny".clone_into(&mut source.action);
            }
        }
    }

    /// Gives the current key its older ID. Consul would otherwise generate a key that fits no root.
    pub(super) fn ca_key(&self, mut key: Box<ProviderState>) -> Vec<Record> {
        let config = self.ca_config.as_ref().filter(|_| self.release < TYPED_KEY_IDS);
        for is_primary in [true, false] {
            let settings = config.and_then(|config| Settings::parse(&config.provider, &config.config, is_primary).ok());
            let Some(Settings { common, provider: Provider::BuiltIn(built_in) }) = settings else { continue };
            let [current, older, _] = built_in.state_ids(&common, is_primary);
            if key.id == current {
                key.id = older;
            } else if key.id == older && self.ca_key_ids.contains(&current) {
                return Vec::new();
            }
        }
        vec![Record::CaProviderState(key)]
    }
}

fn first_release(permission: &Permission) -> Release {
    let mut headers = permission.http.iter().flat_map(|http| &http.header);
    if headers.any(|header| header.ignore_case || !header.contains.is_empty()) {
        LOOSE_HEADERS
    } else if permission.jwt.is_some() {
        JWT
    } else {
        INTENTION_ENTRIES
    }
}

fn legacy_intention(entry: &Entry, source: Source) -> Record {
    let has_id = !source.legacy_id.is_empty();
    Record::LegacyIntention(Box::new(Intention {
        id: if has_id { source.legacy_id } else { derived_id(&[entry.name(), &source.name]) },
        meta: if has_id { source.legacy_meta } else { entry.meta.clone().unwrap_or_default() },
        created_at: source.legacy_create_time.unwrap_or_default(),
        updated_at: source.legacy_update_time.unwrap_or_default(),
        description: source.description,
        source_ns: "default".into(),
        source_name: source.name,
        source_type: source.r#type,
        destination_ns: "default".into(),
        destination_name: entry.name().into(),
        action: source.action,
        precedence: source.precedence,
        create_index: entry.create_index,
        modify_index: entry.modify_index,
        ..Intention::default()
    }))
}
