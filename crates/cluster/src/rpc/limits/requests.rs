//! Limits on the reads and writes that a server accepts, from all sources together (`limits.request_limits`).

use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::{Bucket, Exceeded, Rate};
use crate::{Error, MethodSpec, RateClass};

/// A burst may use up the allowance of this many seconds.
const BURST_SECONDS: f64 = 10.0;

/// Rates are per second; `None` is no limit.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestLimits {
    pub read_rate: Option<f64>,
    pub write_rate: Option<f64>,
    /// If false, requests over a limit are only counted and logged.
    pub is_enforcing: bool,
}

#[derive(Debug, Default)]
pub struct RequestLimiter {
    limits: ArcSwap<RequestLimits>,
    reads: Mutex<Bucket>,
    writes: Mutex<Bucket>,
}

impl RequestLimiter {
    pub(crate) fn limits_reads(&self) -> bool {
        self.limits.load().read_rate.is_some()
    }

    pub(crate) fn configure(&self, limits: RequestLimits) {
        self.limits.store(Arc::new(limits));
    }

    /// Counts a request for an RPC method, or refuses it.
    pub(crate) fn admit(&self, spec: &MethodSpec, is_leader: impl Fn() -> bool) -> Result<(), Error> {
        let method = spec.name;
        let RequestLimits { read_rate, write_rate, is_enforcing } = **self.limits.load();
        if read_rate.or(write_rate).is_none() || spec.rate_class == RateClass::Exempt {
            return Ok(());
        }
        let is_write = spec.rate_class == RateClass::Write;
        let (rate, bucket, limit_type) =
            if is_write { (write_rate, &self.writes, "global/write") } else { (read_rate, &self.reads, "global/read") };
        let rate = rate.map(|per_second| Rate { per_second, burst: (per_second * BURST_SECONDS).ceil() });
        if rate.is_none_or(|rate| bucket.lock().take(rate, Instant::now()).is_ok()) {
            return Ok(());
        }
        let mode = if is_enforcing { "enforcing" } else { "permissive" };
        metrics::counter!("consul.rpc.rate_limit.exceeded", "limit_type" => limit_type, "op" => method, "mode" => mode)
            .increment(1);
        tracing::debug!(
            target: "agent.server.rpc-rate-limit",
            rpc = method,
            limit_type,
            limit_enforced = is_enforcing,
            "RPC exceeded allowed rate limit"
        );
        if !is_enforcing {
            return Ok(());
        }
        Err(Error::RateLimited(if is_write && is_leader() { Exceeded::Leader } else { Exceeded::Server }))
    }
}
