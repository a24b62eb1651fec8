//! Times the methods that this server executes.
//!
//! Invariants: frequent requests look up no metric by name, unless `consul.rpc.server.call` is turned on.

use std::sync::atomic::Ordering;
use std::time::Instant;

use metrics::{Label, histogram};
use net::meter::millis;
use server::{ReadMode, ReadOptions};

use crate::{LocalServer, MethodSpec};

/// The timer of all methods. Filters block it by default, since it has many series.
pub const RPC_CALL_METRIC: &str = "consul.rpc.server.call";

/// Times a call until it is dropped. Boxed, because parked queries hold it and most have no timer.
pub(crate) struct CallTimer(Option<Box<Call>>);

struct Call {
    name: Option<&'static str>,
    /// For [`RPC_CALL_METRIC`], if it is on.
    labels: Option<Vec<Label>>,
    errored: bool,
    started: Instant,
}

impl CallTimer {
    /// A call that ends without this counts as an error.
    pub(crate) fn succeeded(self) {
        if let Some(mut call) = self.0 {
            call.errored = false;
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let took = millis(self.started.elapsed());
        if let Some(name) = self.name {
            histogram!(name).record(took);
        }
        if let Some(mut labels) = self.labels.take() {
            labels.insert(1, flag("errored", self.errored));
            histogram!(RPC_CALL_METRIC, labels).record(took);
        }
    }
}

fn flag(name: &'static str, value: bool) -> Label {
    Label::new(name, if value { "true" } else { "false" })
}

impl LocalServer {
    /// Turns [`RPC_CALL_METRIC`] on or off.
    pub fn time_all_calls(&self, on: bool) {
        self.parts.times_all_calls.store(on, Ordering::Relaxed);
    }

    /// Starts the timers of a method. `read` has the options of a query.
    #[inline]
    pub(crate) fn time_call(&self, spec: Option<&MethodSpec>, read: Option<&ReadOptions>) -> CallTimer {
        let name = spec.and_then(|spec| spec.timer);
        let times_all = self.parts.times_all_calls.load(Ordering::Relaxed);
        let labels = spec.filter(|_| times_all).map(|spec| self.call_labels(spec.name, read));
        let is_timed = name.is_some() || labels.is_some();
        CallTimer(is_timed.then(|| Box::new(Call { name, labels, errored: true, started: Instant::now() })))
    }

    fn call_labels(&self, method: &'static str, read: Option<&ReadOptions>) -> Vec<Label> {
        let mut labels = vec![
            Label::new("method", method),
            Label::new("request_type", if read.is_some() { "read" } else { "write" }),
            Label::new("rpc_type", "net/rpc"),
            flag("leader", self.is_leader()),
        ];
        if let Some(read) = read {
            labels.push(flag("allow_stale", read.mode == ReadMode::Stale));
            labels.push(flag("blocking", !read.min_index.is_zero()));
        }
        labels.push(Label::new("target_datacenter", self.config().datacenter.clone()));
        labels.push(Label::new("locality", "local"));
        labels
    }
}
