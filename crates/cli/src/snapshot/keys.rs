//! `snapshot restore -kv-prefix`: writes the keys of an archive back, like any client.
//!
//! Invariants: nothing is written before the whole archive has been verified. Keys that are equal are not written, so
//! running it again completes an interrupted run.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;

use serde_json::{Value, json};
use state::kv::{Entry, Key};
use state::snapshot::Record;

use crate::client::Request;
use crate::text::printable;
use crate::{CommandError, Exit, Invocation, kv};

/// One transaction stays below the default limits of all versions, also in base64.
const BATCH_KEYS: usize = 64;
const BATCH_BYTES: usize = 256 << 10;
const FAILED: &str = "Error restoring keys";

fn archived(archive: impl Read, prefix: &[u8]) -> Result<BTreeMap<Key, Entry>, String> {
    let mut entries = BTreeMap::<Key, Entry>::new();
    let loaded = backup::load(archive, |record| match record {
        Record::Kv(entry) if entry.key.starts_with(prefix) => {
            drop(entries.insert(entry.key.clone(), Arc::unwrap_or_clone(entry)))
        }
        Record::KvExtension(record) => {
            if let Some((entry, renewal)) =
                record.renewal.and_then(|renewal| Some((entries.get_mut(&renewal.key)?, renewal)))
            {
                entry.ttl = renewal.ttl;
            }
        }
        _ => {}
    });
    loaded.map(|_| entries).map_err(|error| format!("Error reading snapshot: {error}"))
}

pub(super) fn restore(invocation: &mut Invocation<'_>, archive: impl Read, prefix: &str) -> Exit {
    let prefix = prefix.strip_prefix('/').unwrap_or(prefix);
    let archived = archived(archive, prefix.as_bytes())?;
    if archived.is_empty() {
        return Err(format!("Error! The snapshot has no key that starts with {prefix:?}").into());
    }
    let answer = invocation.ask(kv::list(prefix), FAILED)?;
    let live: Vec<Entry> =
        if answer.missing { Vec::new() } else { answer.json().map_err(|failure| format!("{FAILED}: {failure}"))? };
    let live: BTreeMap<&Key, &Entry> = live.iter().map(|entry| (&entry.key, entry)).collect();

    let content = |entry: &Entry| (entry.value.clone(), entry.flags, entry.ttl);
    let writes: Vec<&Entry> = archived
        .values()
        .filter(|entry| live.get(&entry.key).map(|now| content(now)) != Some(content(entry)))
        .collect();
    // The listing has names as text, so a name that is not UTF-8 comes back changed.
    let known: BTreeSet<Key> = archived.keys().map(|key| key.to_string().into()).collect();
    let newer: Vec<&Key> = live.keys().copied().filter(|key| !known.contains(*key)).collect();
    let (deletes_newer, is_dry_run) = (invocation.parsed.bool("delete-newer"), invocation.parsed.bool("dry-run"));
    for entry in &writes {
        invocation.io.say(format_args!("set {}", printable(&entry.key)));
    }
    for key in &newer {
        invocation.io.say(format_args!("{} {}", if deletes_newer { "delete" } else { "keep" }, printable(key)));
    }
    let deletes = if deletes_newer { &newer[..] } else { &[] };
    let count = writes.len() + deletes.len();
    if is_dry_run {
        invocation.io.say(format_args!("Dry run. Keys that would change: {count}"));
        return Ok(0);
    }
    if writes.iter().any(|entry| !entry.ttl.is_zero()) {
        invocation.require_extensions("A key with a TTL")?;
    }
    write(invocation, &writes)?;
    for keys in deletes.chunks(BATCH_KEYS) {
        transact(
            invocation,
            keys.iter().map(|key| json!({ "KV": { "Verb": "delete", "Key": key.to_string() } })).collect(),
        )?;
    }
    invocation.io.say(format_args!("Restored the prefix {}. Keys changed: {count}", printable(prefix.as_bytes())));
    Ok(0)
}

fn write(invocation: &mut Invocation<'_>, entries: &[&Entry]) -> Result<(), CommandError> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for entry in entries {
        let (size, ttl) =
            (entry.key.len() + entry.value.0.len(), (!entry.ttl.is_zero()).then(|| entry.ttl.to_string()));
        // JSON cannot hold every name, and a URL cannot hold a name with an empty part.
        let fits_url = !entry.key.starts_with(b"/") && !entry.key.windows(2).any(|pair| pair == b"//");
        let name = str::from_utf8(&entry.key).ok().filter(|_| size <= BATCH_BYTES || !fits_url);
        let Some(name) = name else {
            if !fits_url {
                return Err(format!("{FAILED}: the HTTP API cannot name the key {:?}", entry.key).into());
            }
            let request =
                kv::write(&entry.key, entry.value.0.clone(), entry.flags).map_err(|failure| failure.to_string())?;
            invocation.ask(request.with_some("ttl", &ttl.unwrap_or_default()), FAILED)?;
            continue;
        };
        if batch.len() == BATCH_KEYS || bytes + size > BATCH_BYTES {
            transact(invocation, std::mem::take(&mut batch))?;
            bytes = 0;
        }
        let mut op =
            json!({ "Verb": "set", "Key": name, "Flags": entry.flags, "Value": wire::base64::encode(&entry.value.0) });
        if let Some(ttl) = ttl {
            op["TTL"] = ttl.into();
        }
        batch.push(json!({ "KV": op }));
        bytes += size;
    }
    transact(invocation, batch)
}

fn transact(invocation: &mut Invocation<'_>, ops: Vec<Value>) -> Result<(), CommandError> {
    if ops.is_empty() {
        return Ok(());
    }
    let request = Request::put("/v1/txn").octets(Value::Array(ops).to_string());
    invocation.ask(request, FAILED).map(drop)
}
