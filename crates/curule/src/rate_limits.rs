//! Applies the configured rate limits and call timeouts, at the start and at each reload.

use std::time::Duration;

use cluster::Cluster;
use cluster::rpc::limits::{CallLimits, Rate, RequestLimits};
use config::Runtime;

/// The default of `cache.entry_fetch_max_burst`.
const CACHE_BURST: i64 = 2;
/// The timeout of calls if `limits.rpc_client_timeout` turns it off.
const CALL_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn apply(runtime: &Runtime, cluster: &Cluster) {
    let (limits, merged) = (&runtime.limits, &runtime.merged);
    // A negative rate is no limit.
    let rate = |key| merged.float(key).filter(|rate| *rate >= 0.0);
    let with_burst = |burst: i64| move |per_second| Rate { per_second, burst: burst as f64 };
    let cache_burst = merged.integer("cache.entry_fetch_max_burst").unwrap_or(CACHE_BURST);
    cluster.set_call_limits(CallLimits {
        // Compat: here zero is no limit, too.
        rate: limits.rpc_rate.filter(|rate| *rate > 0.0).map(with_burst(limits.rpc_max_burst.max(1))),
        cache_refresh: rate("cache.entry_fetch_rate").map(with_burst(cache_burst)),
        timeout: Some(limits.rpc_client_timeout.to_std()).filter(|span| !span.is_zero()).unwrap_or(CALL_TIME_MAX),
    });
    let Some(server) = cluster.server() else { return };
    server.set_request_limits(match merged.text("limits.request_limits.mode") {
        Some(mode @ ("permissive" | "enforcing")) => RequestLimits {
            read_rate: rate("limits.request_limits.read_rate"),
            write_rate: rate("limits.request_limits.write_rate"),
            is_enforcing: mode == "enforcing",
        },
        _ => RequestLimits::default(),
    });
}
