//! `snapshot diff`: which objects differ between two archives, or between one and the live state.
//!
//! Invariants: it prints names, never values or secrets. Indexes and the output of checks do not count as differences.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek as _};

use go::flags::{Flag, Kind};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use state::kv::Key;
use state::snapshot::Record;

use super::{IDENTITY, copy_body, open_archive};
use crate::client::{CLIENT, Request, SERVER};
use crate::text::printable;
use crate::{Command, CommandError, Exit, Invocation};

pub(super) const COMMAND: Command = Command {
    path: "snapshot diff",
    synopsis: "Compares a snapshot with another one, or with the servers",
    shape: "[options] FILE [LATER_FILE]",
    about: "Lists what was added (+), removed (-) and changed (~) since FILE was saved. Without a second\nfile, it compares \
            with the current state of the servers.",
    flags: &[
        &[
            IDENTITY,
            Flag::new("kv-prefix", Kind::MaybeText, "Compare only the keys that start with this."),
            Flag::new("exit-code", Kind::Bool, "Exit with 2 if anything differs."),
        ],
        CLIENT,
        SERVER,
    ],
    run: Some(run),
};

const KEY: &str = "key";
/// A restore or a health check changes these fields without any change by a user.
const IGNORED: [&str; 4] = ["CreateIndex", "ModifyIndex", "Output", "RaftIndex"];

/// A hash of each object, by its kind and name.
type Objects = BTreeMap<(&'static str, Key), [u8; 32]>;

fn hash(object: &impl Serialize) -> [u8; 32] {
    let mut tree = json!(object);
    if let Value::Object(fields) = &mut tree {
        fields.retain(|name, _| !IGNORED.contains(&name.as_str()));
    }
    Sha256::digest(tree.to_string()).into()
}

/// `None` for records that only the servers care about.
fn identify(record: Record) -> Option<(&'static str, Key, [u8; 32])> {
    let (kind, name, hash) = match record {
        Record::Kv(entry) => {
            let hash = Sha256::new().chain_update(entry.flags.to_be_bytes()).chain_update(&entry.value.0);
            return Some((KEY, entry.key.clone(), hash.finalize().into()));
        }
        Record::KvExtension(record) => {
            return match (record.renewal, record.log) {
                (Some(renewal), _) => Some(("key-ttl", renewal.key, hash(&renewal.ttl))),
                (_, Some(log)) => Some(("key-retention", log.retention.prefix.clone(), hash(&log.retention))),
                _ => None,
            };
        }
        Record::Register(node) => match (&node.service, &node.check) {
            (_, Some(check)) => ("check", format!("{}/{}", node.node, check.check_id), hash(check)),
            (Some(service), None) => ("service", format!("{}/{}", node.node, service.id), hash(service)),
            (None, None) => ("node", node.node.clone(), hash(&node)),
        },
        Record::Session(session) => ("session", session.id.clone(), hash(&session)),
        // A client that has the whole ID can run the query with its token.
        Record::PreparedQuery(query) => {
            ("query", format!("{:.8} {}", query.id, query.name).trim().to_owned(), hash(&query))
        }
        Record::ConfigEntry(entry) => ("config-entry", format!("{}/{}", entry.kind(), entry.name()), hash(&entry)),
        Record::LegacyIntention(intention) => ("intention", intention.id.clone(), hash(&intention)),
        Record::AclToken(token) => ("token", token.accessor_id.clone(), hash(&token)),
        Record::AclPolicy(policy) => ("policy", policy.name.clone(), hash(&policy)),
        Record::AclRole(role) => ("role", role.name.clone(), hash(&role)),
        Record::AclBindingRule(rule) => ("binding-rule", rule.id.clone(), hash(&rule)),
        Record::AclAuthMethod(method) => ("auth-method", method.name.clone(), hash(&method)),
        Record::CaRoot(root) => ("ca-root", root.id.clone(), hash(&root)),
        Record::CaConfig(config) => ("setting", "ca".to_owned(), hash(&config)),
        Record::Autopilot(config) => ("setting", "autopilot".to_owned(), hash(&config)),
        Record::FeatureGates(gates) => ("setting", "feature-gates".to_owned(), hash(&gates)),
        Record::Foreign(foreign) => match foreign.decoded()? {
            Record::Peering(peering) => ("peering", peering.name.clone(), hash(&peering.id)),
            _ => return None,
        },
        _ => return None,
    };
    Some((kind, name.into(), hash))
}

fn objects(archive: impl Read, prefix: Option<&str>) -> Result<Objects, String> {
    let mut objects = Objects::new();
    let is_wanted = |kind: &str, name: &Key| {
        prefix.is_none_or(|prefix| kind.starts_with(KEY) && name.starts_with(prefix.as_bytes()))
    };
    let loaded = backup::load(archive, |record| {
        if let Some((kind, name, hash)) = identify(record).filter(|(kind, name, _)| is_wanted(kind, name)) {
            objects.insert((kind, name), hash);
        }
    });
    loaded.map(|_| objects).map_err(|error| format!("Error reading snapshot: {error}"))
}

fn live(invocation: &mut Invocation<'_>) -> Result<Box<dyn Read + Send>, CommandError> {
    let request = Request::get("/v1/snapshot").with_if(invocation.stale(), "stale");
    let saved = invocation.block_on(async |client| {
        let (_, body) = client.open(request).await.map_err(|failure| failure.to_string())?;
        let mut file = tempfile::tempfile().map_err(|error| go::reason(&error))?;
        copy_body(body, &mut file, "a temporary file").await?;
        file.rewind().map(|()| file).map_err(|error| go::reason(&error))
    })?;
    Ok(Box::new(std::io::BufReader::new(saved.map_err(|error| format!("Error saving snapshot: {error}"))?)))
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(2)?;
    let prefix =
        invocation.parsed.given("kv-prefix").map(|prefix| prefix.strip_prefix('/').unwrap_or(prefix).to_owned());
    let earlier = open_archive(invocation, invocation.argument(0).ok_or("Missing FILE argument")?)?;
    let earlier = objects(earlier, prefix.as_deref())?;
    let later = match invocation.argument(1) {
        Some(path) => open_archive(invocation, path)?,
        None => live(invocation)?,
    };
    let (later, mut differs) = (objects(later, prefix.as_deref())?, false);
    for object in earlier.keys().chain(later.keys()).collect::<BTreeSet<_>>() {
        let sign = match (earlier.get(object), later.get(object)) {
            (before, after) if before == after => continue,
            (None, _) => '+',
            (_, None) => '-',
            _ => '~',
        };
        differs = true;
        invocation.io.say(format_args!("{sign} {} {}", object.0, printable(&object.1)));
    }
    Ok(if differs && invocation.parsed.bool("exit-code") { 2 } else { 0 })
}
