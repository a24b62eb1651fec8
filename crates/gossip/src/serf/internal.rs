//! Internal queries, which Serf answers itself instead of delivering them as events: pings, conflicts about a name, and
//! changes of the keyring.

use bytes::Bytes;

use super::event::{IncomingQueryId, QueryEvent};
use super::key::{KeyOperation, truncated};
use super::message::{ConflictMember, KeyResponse, Message};
use super::pool::Pool;
use super::{KeyringChange, Output};
use crate::io::{Level, Now};
use crate::keyring::{Key, Keyring, KeyringError};

/// The name prefix of internal queries.
pub(super) const PREFIX: &str = "_serf_";
pub(super) const PING: &str = "_serf_ping";
pub(super) const CONFLICT: &str = "_serf_conflict";

/// The fewest bytes that a key takes in a list of keys: 16 bytes in base64 and a length.
const LISTED_KEY_MIN: usize = 25;

/// How many changes of the keyring may wait to be written to the file.
const KEPT_WAITING_MAX: usize = 64;

impl Pool {
    /// Answers a query whose name begins with [`PREFIX`].
    pub(super) fn answer_internal(&mut self, now: Now, query: &QueryEvent) {
        if query.name == PING {
            // The acknowledgement, if one is wanted, is all that a ping needs.
            return;
        }
        if query.name == CONFLICT {
            self.vote(now, query);
            return;
        }
        match KeyOperation::named(&query.name) {
            Some(KeyOperation::List) => self.list_keys(now, query.asked),
            Some(operation) => self.change_keyring(now, query, operation),
            None => self.complain(now, Level::Warn, || {
                let name = query.name.strip_prefix(PREFIX).unwrap_or_default();
                format!("serf: Unhandled internal query '{name}'")
            }),
        }
    }

    /// Answers which member has a name, unless it is our name.
    fn vote(&mut self, now: Now, query: &QueryEvent) {
        let name = String::from_utf8_lossy(&query.payload);
        if name == self.config.name {
            return;
        }
        self.log(Level::Debug, format!("serf: Got conflict resolution query for '{name}'"));
        let member = self.roster.get(&name).map(ConflictMember::from);
        self.answer(now, query.asked, Message::ConflictResponse(member).encode(), "conflict query");
    }

    fn change_keyring(&mut self, now: Now, query: &QueryEvent, operation: KeyOperation) {
        let key = match Message::decode(&query.payload) {
            Ok(Message::KeyRequest(request)) => request.key,
            other => {
                let error = other.err().map(|error| error.to_string()).unwrap_or_default();
                self.complain(now, Level::Error, || format!("serf: Failed to decode key request: {error}"));
                self.answer_key(now, query.asked, KeyResponse::default());
                return;
            }
        };
        let refused = |message: String| KeyResponse { message, ..KeyResponse::default() };
        let Some(keyring) = &mut self.keyring else {
            let why = "No keyring to modify (encryption not enabled)";
            self.log(Level::Error, format!("serf: {why}"));
            self.answer_key(now, query.asked, refused(why.to_owned()));
            return;
        };
        let (heard, done, failed) = match operation {
            KeyOperation::Install => ("install-key", install(keyring, &key), "install key"),
            KeyOperation::Use => ("use-key", make_primary(keyring, &key), "change primary key"),
            KeyOperation::Remove => ("remove-key", remove(keyring, &key), "remove key"),
            KeyOperation::List => return,
        };
        let changed = keyring.clone();
        self.log(Level::Info, format!("serf: Received {heard} query"));
        match done {
            Ok(()) => {
                let change = KeyringChange(self.next_id());
                if self.unpersisted.len() >= KEPT_WAITING_MAX {
                    // The oldest change gets no response, so the member that asked sees that it was not confirmed here.
                    self.unpersisted.pop_first();
                }
                self.unpersisted.insert(change, query.asked);
                self.out.push(Output::KeyringChanged { change, keyring: changed });
            }
            Err(why) => {
                self.log(Level::Error, format!("serf: Failed to {failed}: {why}"));
                self.answer_key(now, query.asked, refused(why.to_string()));
            }
        }
    }

    /// Answers the query for a changed keyring after it was written to its file, or could not be.
    pub(super) fn keyring_persisted(&mut self, now: Now, change: KeyringChange, result: Result<(), String>) {
        let Some(asked) = self.unpersisted.remove(&change) else {
            return;
        };
        let response = match result {
            Ok(()) => KeyResponse { result: true, ..KeyResponse::default() },
            Err(message) => {
                self.log(Level::Error, format!("serf: Failed to write keyring file: {message}"));
                KeyResponse { message, ..KeyResponse::default() }
            }
        };
        self.answer_key(now, asked, response);
    }

    fn list_keys(&mut self, now: Now, asked: IncomingQueryId) {
        let Some(keyring) = &self.keyring else {
            let why = "Keyring is empty (encryption not enabled)";
            self.log(Level::Error, format!("serf: {why}"));
            self.answer_key(now, asked, KeyResponse { message: why.to_owned(), ..KeyResponse::default() });
            return;
        };
        let keys: Vec<String> = keyring.keys().iter().map(Key::to_base64).collect();
        let primary_key = keyring.primary().to_base64();
        self.log(Level::Info, "serf: Received list-keys query".to_owned());
        let limit = self.config.query_response_size_limit;
        let all = keys.len();
        let mut response = KeyResponse { result: true, keys, primary_key, message: String::new() };
        // Compat: try all keys first, then the most that could fit, then one less each time.
        let mut fit = all.min(limit / LISTED_KEY_MIN);
        loop {
            let payload = Message::KeyResponse(response.clone()).encode();
            if self.answer_length(asked, payload) <= limit {
                break;
            }
            response.keys.truncate(fit);
            response.message = truncated(fit, all);
            match fit.checked_sub(1) {
                Some(fewer) => fit = fewer,
                None => {
                    self.log(Level::Error, "serf: Failed to truncate response so that it fits into message".to_owned());
                    return;
                }
            }
        }
        if !response.message.is_empty() {
            self.log(Level::Warn, format!("serf: {}", response.message));
        }
        self.answer_key(now, asked, response);
    }

    fn answer_key(&mut self, now: Now, asked: IncomingQueryId, response: KeyResponse) {
        self.answer(now, asked, Message::KeyResponse(response).encode(), "key query");
    }

    fn answer(&mut self, now: Now, asked: IncomingQueryId, payload: Bytes, what: &str) {
        if let Err(error) = self.respond(now, asked, payload) {
            self.complain(now, Level::Error, || format!("serf: Failed to respond to {what}: {error}"));
        }
    }
}

fn install(keyring: &mut Keyring, key: &[u8]) -> Result<(), KeyringError> {
    keyring.install(Key::new(key)?)
}

/// Compat: an invalid key is reported as an unknown one.
fn make_primary(keyring: &mut Keyring, key: &[u8]) -> Result<(), KeyringError> {
    keyring.use_key(&Key::new(key).map_err(|_| KeyringError::Unknown)?)
}

fn remove(keyring: &mut Keyring, key: &[u8]) -> Result<(), KeyringError> {
    match Key::new(key) {
        Ok(key) => keyring.remove(&key),
        // Compat: removing an unknown key succeeds.
        Err(_) => Ok(()),
    }
}
