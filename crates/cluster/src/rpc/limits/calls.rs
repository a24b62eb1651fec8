//! Limits on the calls that an agent makes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::{Bucket, Exceeded, Rate};
use crate::Error;

#[derive(Debug, Clone, Copy)]
pub struct CallLimits {
    /// `limits.rpc_rate` and `limits.rpc_max_burst`.
    pub rate: Option<Rate>,
    /// How often one entry of the agent's cache is refreshed (`cache`).
    pub cache_refresh: Option<Rate>,
    /// `limits.rpc_client_timeout`. A blocking query gets this in addition to its wait.
    pub timeout: Duration,
}

impl Default for CallLimits {
    fn default() -> Self {
        CallLimits { rate: None, cache_refresh: None, timeout: Duration::from_secs(60) }
    }
}

#[derive(Debug, Default)]
pub struct CallLimiter {
    limits: ArcSwap<CallLimits>,
    bucket: Mutex<Bucket>,
}

impl CallLimiter {
    pub fn configure(&self, limits: CallLimits) {
        self.limits.store(Arc::new(limits));
    }

    #[must_use]
    pub fn limits(&self) -> CallLimits {
        **self.limits.load()
    }

    /// Counts a call, or refuses it.
    pub fn admit(&self) -> Result<(), Error> {
        let Some(rate) = self.limits().rate else { return Ok(()) };
        if self.bucket.lock().take(rate, Instant::now()).is_ok() {
            return Ok(());
        }
        metrics::counter!("consul.client.rpc.exceeded").increment(1);
        Err(Error::RateLimited(Exceeded::Agent))
    }
}
