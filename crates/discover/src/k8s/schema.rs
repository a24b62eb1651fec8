//! The types of the values that we read from a kubeconfig.
//!
//! Compat: Go refuses a file with a value of the wrong type. We go on without the value, so that the file keeps working.
//!
//! Invariants: a message quotes nothing of the file, which holds secrets.

use serde_json::Value;

use Type::{Flag, List, Map, Section, Text};

/// The messages go into one line of the log.
const FAULTS_MAX: usize = 20;

#[derive(Clone, Copy)]
enum Type {
    Flag,
    Text,
    List(&'static Type),
    /// The user chooses its keys.
    Map(&'static Type),
    Section(&'static [(&'static str, Type)]),
}

const FILE: Type = Section(&[
    ("current-context", Text),
    ("contexts", List(&Section(&[("name", Text), ("context", CONTEXT)]))),
    ("clusters", List(&Section(&[("name", Text), ("cluster", CLUSTER)]))),
    ("users", List(&Section(&[("name", Text), ("user", USER)]))),
]);

const CONTEXT: Type = Section(&[("cluster", Text), ("user", Text)]);

const CLUSTER: Type = Section(&[
    ("certificate-authority", Text),
    ("certificate-authority-data", Text),
    ("extensions", List(&Section(&[("name", Text)]))),
    ("insecure-skip-tls-verify", Flag),
    ("proxy-url", Text),
    ("server", Text),
    ("tls-server-name", Text),
]);

const USER: Type = Section(&[
    ("client-certificate", Text),
    ("client-certificate-data", Text),
    ("client-key", Text),
    ("client-key-data", Text),
    ("token", Text),
    ("tokenFile", Text),
    ("username", Text),
    ("password", Text),
    ("as", Text),
    ("as-uid", Text),
    ("as-groups", List(&Text)),
    ("as-user-extra", Map(&List(&Text))),
    ("auth-provider", Section(&[("name", Text), ("config", Section(&[("id-token", Text)]))])),
    ("exec", PLUGIN),
]);

const PLUGIN: Type = Section(&[
    ("apiVersion", Text),
    ("command", Text),
    ("args", List(&Text)),
    ("env", List(&Section(&[("name", Text), ("value", Text)]))),
    ("provideClusterInfo", Flag),
]);

/// Returns a message for each of the first values that have the wrong type.
pub(super) fn faults(file: &Value) -> Vec<String> {
    let mut faults = Vec::new();
    FILE.check(file, "", &mut faults);
    faults
}

/// Whether a key with this name has a boolean value.
pub(super) fn is_flag(key: &str) -> bool {
    FILE.has_flag(key)
}

impl Type {
    fn check(self, value: &Value, path: &str, faults: &mut Vec<String>) {
        if faults.len() == FAULTS_MAX {
            return;
        }

        match (self, value) {
            (_, Value::Null) | (Flag, Value::Bool(_)) | (Text, Value::String(_)) => {}
            (List(wanted), Value::Array(items)) => {
                for (at, item) in items.iter().enumerate() {
                    wanted.check(item, &format!("{path}[{at}]"), faults);
                }
            }
            (Map(wanted), Value::Object(entries)) => {
                for entry in entries.values() {
                    wanted.check(entry, &format!("{path}.*"), faults);
                }
            }
            (Section(keys), Value::Object(_)) => {
                for (key, wanted) in keys {
                    wanted.check(&value[key], &format!("{path}.{key}"), faults);
                }
            }
            _ => {
                faults.push(format!("{} must be {}", path.strip_prefix('.').unwrap_or("the file"), self.description()))
            }
        }
    }

    fn has_flag(self, key: &str) -> bool {
        match self {
            Flag | Text => false,
            List(inner) | Map(inner) => inner.has_flag(key),
            Section(keys) => keys.iter().any(|(name, inner)| match inner {
                Flag => *name == key,
                _ => inner.has_flag(key),
            }),
        }
    }

    fn description(self) -> &'static str {
        match self {
            Flag => "true or false, without quotes",
            Text => "text",
            List(_) => "a list",
            Map(_) | Section(_) => "a map",
        }
    }
}
