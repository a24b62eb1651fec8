//! Finds the values of a kubeconfig that are ignored because they have the wrong type.
//!
//! Compat: Go refuses such a file. We go on without the value, so that the file keeps working.
//!
//! Invariants: a message quotes nothing of the file, which holds secrets.

use serde_json::Value;

use Type::{Flag, Text, Texts, TextsByKey, Variables};

#[derive(Clone, Copy)]
enum Type {
    Flag,
    Text,
    Texts,
    TextsByKey,
    Variables,
}

const CLUSTER: &[(&str, Type)] = &[
    ("certificate-authority", Text),
    ("certificate-authority-data", Text),
    ("insecure-skip-tls-verify", Flag),
    ("proxy-url", Text),
    ("server", Text),
    ("tls-server-name", Text),
];

const USER: &[(&str, Type)] = &[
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
    ("as-groups", Texts),
    ("as-user-extra", TextsByKey),
    ("auth-provider.name", Text),
    ("auth-provider.config.id-token", Text),
    ("exec.apiVersion", Text),
    ("exec.command", Text),
    ("exec.args", Texts),
    ("exec.env", Variables),
    ("exec.provideClusterInfo", Flag),
];

/// Returns one message for each key of this cluster and user that has the wrong type.
pub(super) fn faults(cluster: &Value, user: &Value) -> Vec<String> {
    let mut faults = Vec::new();
    for (name, entry, keys) in [("cluster", cluster, CLUSTER), ("user", user, USER)] {
        for (path, wanted) in keys {
            let value = path.split('.').fold(entry, |section, key| &section[key]);
            if !wanted.admits(value) {
                faults.push(format!("{name}.{path} must be {}", wanted.description()));
            }
        }
    }
    faults
}

impl Type {
    fn admits(self, value: &Value) -> bool {
        match (self, value) {
            (_, Value::Null) | (Flag, Value::Bool(_)) | (Text, Value::String(_)) => true,
            (Texts, Value::Array(items)) => items.iter().all(|item| Text.admits(item)),
            (TextsByKey, Value::Object(lists)) => lists.values().all(|list| Texts.admits(list)),
            (Variables, Value::Array(items)) => {
                items.iter().all(|item| item.is_object() && Text.admits(&item["name"]) && Text.admits(&item["value"]))
            }
            _ => false,
        }
    }

    fn description(self) -> &'static str {
        match self {
            Flag => "true or false, without quotes",
            Text => "text",
            Texts => "a list of texts",
            TextsByKey => "a map of lists of texts",
            Variables => "a list of names and values that are text",
        }
    }
}
