//! Metrics about the queries and commands that this server executes.

use metrics::{Counter, Histogram, counter, histogram};
use state::Command;

pub(crate) struct RequestMeter {
    pub queries: Counter,
    pub consistent_read: Histogram,
    pub commit: Histogram,
    register: Histogram,
    deregister: Histogram,
    kv: Histogram,
    session: Histogram,
    txn: Histogram,
}

impl Default for RequestMeter {
    fn default() -> Self {
        RequestMeter {
            queries: counter!("consul.rpc.query"),
            consistent_read: histogram!("consul.rpc.consistentRead"),
            commit: histogram!("consul.raft.commitTime"),
            register: histogram!("consul.catalog.register"),
            deregister: histogram!("consul.catalog.deregister"),
            kv: histogram!("consul.kvs.apply"),
            session: histogram!("consul.session.apply"),
            txn: histogram!("consul.txn.apply"),
        }
    }
}

impl RequestMeter {
    /// The timer of a frequent command.
    pub(crate) fn timer(&self, command: &Command) -> Option<&Histogram> {
        match command {
            Command::Register(_) => Some(&self.register),
            Command::Deregister(_) => Some(&self.deregister),
            Command::Kvs(_) => Some(&self.kv),
            Command::Session(_) => Some(&self.session),
            Command::Txn(_) => Some(&self.txn),
            _ => None,
        }
    }
}
