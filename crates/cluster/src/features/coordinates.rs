//! Collects coordinate updates and writes them to the catalog in batches.
//!
//! Invariants: only the newest coordinate per node and segment is queued, and the queue holds no more than can be
//! written in one period.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer};
use parking_lot::Mutex;
use server::Server;
use state::coordinate::{Coord, Coordinate};
use state::{Command, Level};
use wire::rpc::Empty;

use crate::route::endpoint::Endpoint;
use crate::{Error, LocalServer, MethodSpec};

/// Batching settings (`coordinate.update_period` and related keys).
#[derive(Debug, Clone, Copy)]
pub struct CoordinateBatches {
    /// The interval between writes.
    pub period: Duration,
    /// Maximum number of coordinates per log entry.
    pub size: usize,
    /// Maximum number of log entries per period. Coordinates beyond that are dropped until their node reports again.
    pub count: usize,
}

impl Default for CoordinateBatches {
    fn default() -> Self {
        CoordinateBatches { period: Duration::from_secs(5), size: 128, count: 5 }
    }
}

/// Collects coordinates.
pub struct Coordinates {
    server: LocalServer,
    batches: CoordinateBatches,
    /// By node and segment. A mutex, since updates are rare and short.
    waiting: Arc<Mutex<BTreeMap<(String, String), Coordinate>>>,
}

impl Coordinates {
    /// Starts the writer task, which ends when this is dropped.
    pub(crate) fn new(server: LocalServer, batches: CoordinateBatches) -> Self {
        let waiting: Arc<Mutex<BTreeMap<(String, String), Coordinate>>> = Arc::default();
        let weak = Arc::downgrade(&waiting);
        let writer = Server::clone(&server);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(batches.period).await;
                let Some(waiting) = weak.upgrade() else { return };
                let taken: Vec<Coordinate> = std::mem::take(&mut *waiting.lock()).into_values().collect();
                for batch in taken.chunks(batches.size.max(1)).take(batches.count) {
                    if let Err(error) = writer.write(Command::CoordinateBatchUpdate(batch.to_vec()), &AllowAll).await {
                        tracing::warn!(target: "agent.server.coordinate", %error, "coordinates could not be written");
                    }
                }
            }
        });
        Coordinates { server, batches, waiting }
    }

    /// Queues a coordinate, or refuses an invalid one.
    fn update(&self, coordinate: Coordinate) -> Result<(), Error> {
        let refuse = |text: &'static str| Err(Error::Refused(state::Error::failed(text)));
        let Some(coord) = &coordinate.coord else { return refuse("invalid coordinate") };
        if coord.vec.len() != Coord::default().vec.len() {
            return refuse("incompatible coordinate");
        }
        if !coord.valid() {
            return refuse("invalid coordinate");
        }
        let mut waiting = self.waiting.lock();
        if waiting.len() < self.batches.size.saturating_mul(self.batches.count) {
            waiting.insert((coordinate.node.clone(), coordinate.segment.clone()), coordinate);
        }
        Ok(())
    }
}

/// Queues a coordinate for the leader's next batch.
impl Endpoint for Coordinate {
    const SPEC: MethodSpec = MethodSpec::write("Coordinate.Update", Level::FIRST).repeatable();
    type Part = Arc<Coordinates>;
    type Answer = Empty;

    async fn run(self, coordinates: &Arc<Coordinates>, may: &Arc<dyn Authorizer>) -> Result<Empty, Error> {
        let server = &coordinates.server;
        self.authorize(&server.state(), &**may)?;
        coordinates.update(self).map(|()| Empty {})
    }
}
