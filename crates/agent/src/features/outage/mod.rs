//! The tasks that keep discovery working while the servers are down.
//!
//! Not here: the rules, and the reads themselves (`answers`).

mod answers;
mod peers;
mod reports;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use acl::Authorizer;
use cluster::{CacheControl, Leeway, Read};
use futures_util::{StreamExt as _, stream};
use go::Case as _;
use server::{ReadMode, ReadOptions};
use state::catalog::ServiceQuery;
use state::health::HealthServiceNodes;

pub(crate) use self::answers::AnswersFile;
use crate::Agent;

/// The folder in the data directory.
const FOLDER: &str = "offline";
/// How often the listed services are read from the cache, which follows them in between.
const KEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The interval until one of them could be read.
const KEEP_RETRY: Duration = Duration::from_secs(1);
const KEEP_READS_MAX: usize = 8;

#[derive(Debug, Clone)]
pub struct OutageSettings {
    /// The services that are kept even if nothing has asked for them.
    pub services: Vec<String>,
    pub retry_join: Vec<String>,
}

impl Agent {
    /// Loads a client agent's last answers, and starts the tasks that keep them. Call it before the first read.
    pub async fn prepare_for_outages(&self, settings: OutageSettings) {
        if self.cluster().offline_answers().is_none() {
            return self.remove_outage_files().await;
        }
        self.load_answers().await;
        let agent = self.clone();
        tokio::spawn(async move {
            let (saving, keeping) = (agent.keep_answers_saved(), agent.keep_services(&settings.services));
            tokio::select! {
                _ = async { tokio::join!(saving, keeping, agent.keep_peers(&settings.retry_join)) } => {}
                () = agent.stopped() => {}
            }
        });
    }

    fn outage_file(&self, name: &str) -> Option<PathBuf> {
        Some(self.settings().data_dir.as_ref()?.join(FOLDER).join(name))
    }

    async fn keep_services(&self, services: &[String]) {
        if services.is_empty() {
            return;
        }
        loop {
            self.cluster().any_server().await;
            let reads = stream::iter(services.to_vec()).map(|name| self.keep_service(name));
            let has_all = reads.buffer_unordered(KEEP_READS_MAX).fold(true, async |all, has| all && has).await;
            let is_early = !has_all && !self.cluster().is_in_outage();
            tokio::time::sleep(if is_early { KEEP_RETRY } else { KEEP_INTERVAL }).await;
        }
    }

    /// The tokens of DNS and of requests without one.
    fn lookup_tokens(&self) -> impl Iterator<Item = Arc<dyn Authorizer>> {
        [self.dns_authorizer()].into_iter().chain(self.acting_with("").ok())
    }

    /// Reads a service with each of those tokens. Returns whether the servers have answered.
    async fn keep_service(&self, name: String) -> bool {
        let query = HealthServiceNodes(ServiceQuery { service_name: name.lower_case(), ..ServiceQuery::default() });
        let (options, control) =
            (ReadOptions { mode: ReadMode::Stale, ..ReadOptions::default() }, CacheControl::default());
        let mut is_answered = true;
        for may in self.lookup_tokens() {
            let read = Read { query: &query, options: &options, may: &may, key: None };
            let found = self.cluster().read_for_client(&read, Leeway::with_cache(Some(&control))).await;
            is_answered &= matches!(found, Ok(_) | Err(cluster::Error::Refused(_)));
        }
        is_answered
    }
}
