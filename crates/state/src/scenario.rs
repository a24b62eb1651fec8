//! Builds states for tests from JSON.

use acl::AllowAll;
use serde_json::{Value, json};

use crate::config_entry::{ConfigEntryRequest, Entry, Op};
use crate::{Command, Index, Outcome, Query, ReadSet, State, Touched, execute};

impl State {
    pub(crate) fn commit(&mut self, mut command: Command) -> Result<Touched, String> {
        command.prepare(self).map_err(|error| error.to_string())?;
        let applied = self.apply(Index(self.applied().0 + 1), command);
        if let Outcome::Failed(error) = applied.outcome { Err(error.to_string()) } else { Ok(applied.touched) }
    }

    pub(crate) fn put_entry(&mut self, entry: &Value) -> Result<Touched, String> {
        self.commit(Command::ConfigEntry(ConfigEntryRequest::new(Op::Upsert, Entry::from_tree(entry)?)))
    }

    pub(crate) fn delete_entry(&mut self, kind: &str, name: &str) {
        self.commit(Command::ConfigEntry(ConfigEntryRequest::new(Op::Delete, Entry::named(kind, name).unwrap())))
            .unwrap();
    }

    pub(crate) fn put_instance(&mut self, service: &Value) -> Touched {
        let request = json!({"Node": "n", "Address": "10.0.0.1", "Service": service});
        self.commit(Command::Register(serde_json::from_value(request).unwrap())).unwrap()
    }

    pub(crate) fn delete_instance(&mut self, id: &str) {
        self.commit(Command::Deregister(serde_json::from_value(json!({"Node": "n", "ServiceID": id})).unwrap()))
            .unwrap();
    }

    pub(crate) fn answer<Q: Query>(&self, query: &Q) -> Q::Answer {
        execute(query, self, &mut ReadSet::default(), &AllowAll).unwrap().answer
    }
}
