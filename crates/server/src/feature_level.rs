//! Refuses requests that need a higher feature level than the cluster has, and names the servers to upgrade.

use std::time::{Duration, Instant};

use replica::leader::ServerReport;
use state::Level;

use crate::{Error, Server};

/// A new cluster reaches its level once all servers have answered the first leader. Requests wait this long for that.
const WAIT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Server {
    /// Fails unless the cluster has this level. The level never falls, so a success stays true.
    pub async fn require_level(&self, needed: Level) -> Result<(), Error> {
        let deadline = Instant::now() + WAIT;
        while self.state().level() < needed {
            let mut behind = self.servers_report().await?.servers;
            behind.retain(|server| server.curule.max_feature_level < Some(needed));
            if behind.iter().any(|server| server.curule.max_feature_level.is_some()) || Instant::now() > deadline {
                return Err(refusal(needed, self.state().level(), &behind));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn refusal(needed: Level, current: Level, behind: &[ServerReport]) -> Error {
    let mut servers: Vec<String> = behind.iter().map(describe).collect();
    servers.sort();
    let advice = match servers.join(", ").as_str() {
        "" => "The level is about to rise; try again".to_owned(),
        servers => format!("Upgrade these servers, or raise their max_feature_level: {servers}"),
    };
    let text = format!("this request needs feature level {needed}, and the cluster is at level {current}. {advice}");
    state::Error::failed(text).into()
}

fn describe(server: &ServerReport) -> String {
    let name = if server.name.is_empty() { &server.address } else { &server.name };
    match server.curule.max_feature_level {
        Some(level) => format!("{name} (level {level})"),
        None => format!("{name} (not responding)"),
    }
}
