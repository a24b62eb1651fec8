//! Warns if resolvers keep an instance for longer than its program drains.

use std::time::Duration;

use go::Case as _;
use serde_json::Value;
use wire::duration::GoDuration;

use super::{Complain, calls};
use crate::client::Client;

/// It says nothing if the agent is away, or if the token may not read its configuration.
pub(super) async fn warn(client: &Client, names: &[String], drain: Duration, complain: Complain<'_>) {
    let Ok(agent) = calls::agent(client).await else { return };

    for name in names {
        if let Some(ttl) = ttl_of(name, &agent["DebugConfig"]["DNSServiceTTL"]).filter(|ttl| ttl.to_std() > drain) {
            complain(format!(
                "Warning: DNS clients keep service {} for {ttl} (dns_config.service_ttl), but -drain is {}. Their \
                 requests will fail when the program stops",
                go::quote(name),
                GoDuration::from(drain),
            ));
        }
    }
}

/// As in DNS, the exact name counts first, and then the longest prefix that ends in `*`.
fn ttl_of(name: &str, ttls: &Value) -> Option<GoDuration> {
    let name = name.lower_case();
    let ttls = ttls.as_object()?;

    let is_prefix = |pattern: &str| pattern.strip_suffix('*').is_some_and(|prefix| name.starts_with(prefix));
    let by_prefix = ttls.iter().filter(|(pattern, _)| is_prefix(pattern)).max_by_key(|(pattern, _)| pattern.len());

    let ttl = ttls.get(&name).or(by_prefix.map(|(_, ttl)| ttl))?;
    GoDuration::parse(ttl.as_str()?).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::ttl_of;

    #[test]
    fn the_most_specific_entry_counts() {
        let ttls = json!({ "*": "1s", "web*": "2s", "web": "3s" });
        let ttl = |name| ttl_of(name, &ttls).unwrap().to_string();

        assert_eq!(["db", "web-api", "Web"].map(ttl), ["1s", "2s", "3s"]);
        assert!(ttl_of("db", &json!({ "web*": "2s" })).is_none());
    }
}
