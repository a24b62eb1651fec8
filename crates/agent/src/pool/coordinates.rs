//! Reports this node's coordinate to the servers.

use std::time::Duration;

use state::coordinate::{Coord, Coordinate};

use crate::Agent;

/// How often this node's coordinate is sent in a small pool.
const INTERVAL_MIN: Duration = Duration::from_secs(15);
/// The updates per second of all agents in a large pool. By default, servers drop what exceeds twice this rate.
const POOL_RATE: f64 = 64.0;

impl Agent {
    /// Sends this node's coordinate to the catalog when it has moved.
    pub(crate) async fn report_coordinates(self) {
        let settings = self.settings();
        if settings.disable_coordinates {
            return;
        }
        let mut last = Coord::default();
        loop {
            let members = self.lan_view().map_or(0, |members| members.len());
            // The jitter spreads out agents that started together.
            let interval = Duration::from_secs_f64(members as f64 / POOL_RATE * rand::random_range(0.5..1.5));
            tokio::select! {
                () = tokio::time::sleep(interval.max(INTERVAL_MIN)) => {}
                () = self.stopped() => return,
            }
            let Some(coord) = self.own_coordinate(false).await.filter(|coord| *coord != last) else { continue };
            let own =
                Coordinate { node: settings.node_name.clone(), coord: Some(coord.clone()), ..Coordinate::default() };
            let sent = match self.acting() {
                Ok(may) => self.cluster().run(&own, &may).await.map(drop),
                Err(error) => Err(error),
            };
            match sent {
                Ok(()) => last = coord,
                Err(error) => tracing::warn!(%error, "the coordinate could not be sent"),
            }
        }
    }
}
