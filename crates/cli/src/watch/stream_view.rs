//! Rebuilds the data of an ordinary watch from events, so that the same handlers work with `-stream`.

use std::collections::{BTreeMap, BTreeSet};

use go::Case as _;
use serde_json::Value;
use state::health::PASSING;

use super::{Reply, Subject, view};

pub(super) struct StreamView {
    subject: Subject,
    /// Sorted as in the responses of ordinary reads.
    records: BTreeMap<String, Value>,
    /// The last result of `changed`.
    last: Option<String>,
}

impl StreamView {
    pub(super) fn new(subject: Subject) -> Self {
        StreamView { subject, records: BTreeMap::new(), last: None }
    }

    /// Applies an event and returns whether it concerns this watch. If a record no longer has the wanted tags or
    /// status, its event becomes a deletion.
    pub(super) fn apply(&mut self, event: &mut Value) -> bool {
        if event["Event"] == "reset" {
            self.records.clear();
        }
        let identity = match (event["Key"].as_str(), event["Node"].as_str()) {
            (Some(key), _) => format!("{key}\0{}", text(&event["KeyBase64"])),
            (None, Some(node)) => format!("{node}\0{}", text(&event["ID"])).lower_case(),
            (None, None) => return true,
        };
        if event["Op"] == "put" && self.wants(&event["Record"]) {
            self.records.insert(identity, event["Record"].clone());
            return true;
        }
        if let Value::Object(fields) = event {
            fields.insert("Op".to_owned(), "delete".into());
            fields.remove("Record");
        }
        self.records.remove(&identity).is_some()
    }

    fn wants(&self, record: &Value) -> bool {
        match &self.subject {
            Subject::Service { tags, passing_only, .. } => {
                let has = |tag: &String| tags_of(record).any(|own| own.caseless() == tag.caseless());
                let passes = elements(&record["Checks"]).all(|check| check["Status"] == PASSING);
                tags.iter().all(has) && (passes || !passing_only)
            }
            Subject::Checks { state, .. } => {
                matches!(state.as_str(), "" | "any") || text(&record["Status"]).eq_ignore_ascii_case(state)
            }
            _ => true,
        }
    }

    /// The input of a handler, unless it is the same as last time.
    pub(super) fn changed(&mut self) -> Result<Option<String>, String> {
        let body = match self.subject {
            Subject::Services { .. } => self.tags_by_service().to_string(),
            _ => format!("[{}]", self.records.values().map(Value::to_string).collect::<Vec<_>>().join(",")),
        };
        let missing =
            self.records.is_empty() && matches!(self.subject, Subject::Key { .. } | Subject::KeyPrefix { .. });
        let json =
            view::shaped(&self.subject, None, &Reply { missing, index: 0, hash: "", body: body.as_bytes() })?.json;
        Ok((self.last.as_ref() != Some(&json)).then(|| self.last.insert(json).clone()))
    }

    fn tags_by_service(&self) -> Value {
        let mut services: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for record in self.records.values() {
            services.entry(text(&record["Service"]["Service"])).or_default().extend(tags_of(record));
        }
        serde_json::json!(services)
    }
}

fn tags_of(record: &Value) -> impl Iterator<Item = &str> {
    elements(&record["Service"]["Tags"]).map(text)
}

fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
