//! Turns the data directory of a stopped server, or an archive, into one for a given version of Consul.
//!
//! One server exports its state as the only voter. The others export theirs as a placeholder, which the leader replaces.
//! An empty server could start a cluster of its own, or tell proxies that there are no intentions.
//! Not here: the files (`disk`).

mod access;
pub(crate) mod command;
mod convert;
mod mesh;
mod registrations;
mod release;
mod stopped;

use std::io::{self, Write};
use std::path::Path;

use replica::{StoreError, codec};
use state::{Limits, State};
use wire::archive::{self, SnapshotMeta};

use self::convert::Conversion;
pub(crate) use self::convert::Report;
pub(crate) use self::release::{Release, values_at};
pub(crate) use self::stopped::StoppedServer;
use server::now_millis;

/// Consul finds no stored term and starts to count again. A snapshot must not be ahead of its first election.
const TERM: u64 = 1;
/// Lower than any index in the leader's log, so that the leader sends its own snapshot.
const PLACEHOLDER_INDEX: u64 = 1;

/// A state in the form that one release of Consul reads.
pub(crate) struct Exported {
    pub report: Report,
    index: u64,
    body: Vec<u8>,
}

impl Exported {
    pub(crate) fn new(state: &State, release: Release) -> Result<Self, String> {
        let mut conversion = Conversion::new(state, release);
        let records =
            conversion.marker().into_iter().chain(state.records().flat_map(|record| conversion.convert(record)));
        let mut body = Vec::new();
        codec::write_records(state, records, &mut body).map_err(|error| error.to_string())?;
        Ok(Exported { report: conversion.report, index: state.applied().0.max(PLACEHOLDER_INDEX + 1), body })
    }

    pub(crate) fn of_archive(archive: &[u8], release: Release) -> Result<Self, String> {
        let (state, index) = replica::restore::read(archive, Limits::default())?;
        Ok(Exported { index: index.0, ..Exported::new(&state, release)? })
    }

    pub(crate) fn write_archive(&self, out: &mut dyn Write) -> io::Result<()> {
        let meta = meta(self.index, Vec::new()).with_size(self.body.len() as u64);
        let written = archive::write(out, &meta, &self.body[..], now_millis() / 1000);
        written.map(drop).map_err(|error| io::Error::other(error.to_string()))
    }

    /// Creates the data directory of the server that starts the cluster.
    pub(crate) fn write_first(&self, server: &StoppedServer, node_id: &str, target: &Path) -> Result<(), String> {
        let own = server.peers.iter().find(|peer| peer.id.eq_ignore_ascii_case(node_id));
        let own = own.ok_or_else(|| format!("the node {node_id} is not one of the servers; it may have left"))?;
        let voter = archive::Server { suffrage: 0, id: own.id.clone(), address: own.address.clone() };
        self.write_dir(server, meta(self.index, vec![voter]), target).map_err(|error| error.to_string())?;
        // Consul rejoins through one member, and its leader removes every node that it has not heard of. Another server
        // that has just started knows no client agents, so they would lose their locks.
        disk::forget_members(target, &server.peer_names()).map_err(|error| error.to_string())
    }

    /// Creates the data directory of a server that waits for the first one.
    pub(crate) fn write_joining(&self, server: &StoppedServer, target: &Path) -> Result<(), String> {
        let peers = server.peers.iter().cloned();
        let non_voters = peers.map(|peer| archive::Server { suffrage: 1, id: peer.id, address: peer.address });
        self.write_dir(server, meta(PLACEHOLDER_INDEX, non_voters.collect()), target).map_err(|error| error.to_string())
    }

    fn write_dir(&self, server: &StoppedServer, meta: SnapshotMeta, target: &Path) -> Result<(), StoreError> {
        disk::copy_without_raft(&server.data_dir, target, None, |dir| {
            disk::write_consul_snapshot(dir, meta, &self.body)
        })
    }
}

fn meta(index: u64, servers: Vec<archive::Server>) -> SnapshotMeta {
    SnapshotMeta::new(index, TERM, now_millis(), archive::Configuration { servers }, 1)
}
