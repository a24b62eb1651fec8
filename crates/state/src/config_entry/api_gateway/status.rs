//! The status of gateways and routes, in the terms of the Kubernetes Gateway API.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wire::time::GoTime;

/// Names a config entry, or with `section_name` one listener of a gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Reference {
    pub kind: String,
    pub name: String,
    pub section_name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Status {
    pub conditions: Option<Vec<Condition>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Condition {
    pub r#type: String,
    /// `True` or `False`.
    pub status: String,
    pub reason: String,
    pub message: String,
    /// Empty if the condition is about the whole entry.
    pub resource: Reference,
    pub last_transition_time: Option<GoTime>,
}

impl Reference {
    pub(super) fn new(kind: &str, name: &str, section: &str) -> Self {
        Reference { kind: kind.into(), name: name.into(), section_name: section.into() }
    }
}

impl Condition {
    pub(super) fn new(r#type: &str, holds: bool, reason: &str, message: &str) -> Self {
        let status = if holds { "True" } else { "False" }.into();
        Condition {
            r#type: r#type.into(),
            status,
            reason: reason.into(),
            message: message.into(),
            ..Condition::default()
        }
    }

    pub(super) fn about(self, resource: &Reference) -> Self {
        Condition { resource: resource.clone(), ..self }
    }

    fn without_time(&self) -> (&str, &Reference, &str, &str, &str) {
        (&self.r#type, &self.resource, &self.status, &self.reason, &self.message)
    }
}

impl Status {
    /// A status with these conditions. Those that have not changed keep their time.
    pub(super) fn updated(&self, mut conditions: Vec<Condition>, now: GoTime) -> Status {
        let times: BTreeMap<_, _> =
            self.conditions.iter().flatten().map(|old| (old.without_time(), old.last_transition_time)).collect();
        for new in &mut conditions {
            let time = times.get(&new.without_time()).copied();
            new.last_transition_time = time.unwrap_or(Some(now));
        }
        Status { conditions: Some(conditions) }
    }
}
