//! Asks the agent for the services and keys that complete an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use go::flags::{self, Parsed};
use state::timeline::VanishedService;

use crate::client::{Client, Path, Request, Settings};
use crate::{Environment, catalog, commands};

/// The shell waits for the answer.
const WAIT: Duration = Duration::from_secs(2);
/// A folder with only one subfolder is entered, so that the shell does not end the word. This limits the depth.
const FOLDERS_MAX: usize = 8;

#[derive(Clone, Copy)]
enum Subject {
    Services,
    /// Also those that have vanished.
    Timelines,
    Keys,
}

/// A request for the names that may follow a command.
pub struct Names {
    subject: Subject,
    /// The flags that were typed so far, such as the address and the token.
    parsed: Parsed,
    start: String,
}

impl Names {
    /// `None` unless the next argument is a service or a key.
    #[must_use]
    pub fn of(path: &str, arguments: &[String], start: &str) -> Option<Names> {
        let (subject, count) = match path {
            "catalog explain" => (Subject::Services, 1),
            "catalog history" => (Subject::Timelines, 1),
            "intention check" | "intention create" | "intention delete" | "intention get" => (Subject::Services, 2),
            "kv delete" | "kv diff" | "kv export" | "kv get" | "kv history" | "kv purge" | "kv put" | "kv rollback" => {
                (Subject::Keys, 1)
            }
            _ => return None,
        };
        let parsed = flags::parse(commands::find(&[], path)?.flags(), arguments).ok()?;
        (parsed.arguments.len() < count).then(|| Names { subject, parsed, start: start.to_owned() })
    }

    /// Empty if the agent does not answer. The shell inserts a name as it is, so those that need quotes are left out.
    #[must_use]
    pub fn look_up(&self, environment: &Environment) -> Vec<String> {
        let ask = || {
            let client = Client::new(Settings::of(&self.parsed, environment).ok()?).ok()?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
            runtime.block_on(async { tokio::time::timeout(WAIT, self.ask(&client)).await.ok()? })
        };
        let is_plain = |name: &String| name.chars().all(|c| go::is_alphanumeric(c) || "-_./@+,".contains(c));
        ask().unwrap_or_default().into_iter().filter(is_plain).collect()
    }

    async fn ask(&self, client: &Client) -> Option<Vec<String>> {
        if matches!(self.subject, Subject::Keys) {
            return self.keys(client).await;
        }

        let services: BTreeMap<String, Vec<String>> =
            client.ask(Request::get("/v1/catalog/services")).await.ok()?.json().ok()?;
        let mut names: Vec<String> = services.into_keys().collect();
        if matches!(self.subject, Subject::Timelines)
            && let Ok(answer) = client.ask(catalog::history::request("")).await
        {
            names.extend(answer.json::<Vec<VanishedService>>().into_iter().flatten().map(|service| service.name));
        }
        Some(names)
    }

    async fn keys(&self, client: &Client) -> Option<Vec<String>> {
        let mut keys = vec![self.start.clone()];
        for _ in 0..FOLDERS_MAX {
            let request = Request::get(Path::to_parts("/v1/kv/", &keys[0])).with("keys", "").with("separator", "/");
            let found: Vec<String> = client.ask(request).await.ok()?.json().ok()?;

            let is_one_folder = matches!(&found[..], [only] if only.ends_with('/') && *only != keys[0]);
            keys = found;
            if !is_one_folder {
                break;
            }
        }
        Some(keys)
    }
}
