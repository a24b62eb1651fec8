//! Spreads the streams of proxies without an agent over the servers.
//!
//! A server accepts every new stream. While it has more than its share, it ends a few each second, and Consul Dataplane
//! then picks another server.

/// A server keeps a tenth more than an even share.
const SLACK_DIVISOR: usize = 10;
/// A server never ends a stream while it has no more than this.
const KEPT_MIN: usize = 10;
/// A server ends at most one in this many of its streams each second.
const PACE_DIVISOR: usize = 100;

/// How many streams a server ends in the next second. `proxies` is the number in the catalog.
#[must_use]
pub fn streams_to_end(streams: usize, proxies: usize, live_servers: usize) -> usize {
    // Several streams may name the same proxy.
    let share = proxies.max(streams).div_ceil(live_servers.max(1));
    let kept = (share + share / SLACK_DIVISOR).max(KEPT_MIN);
    streams.saturating_sub(kept).min(streams.div_ceil(PACE_DIVISOR))
}

#[cfg(test)]
mod tests {
    use super::streams_to_end;

    #[test]
    fn only_a_server_with_more_than_its_share_ends_streams() {
        let cases = [
            (3000, 3000, 3),
            (1101, 3000, 3),
            (1100, 3000, 3),
            (3000, 10, 1),
            (3000, 3000, 0),
            (10, 10, 3),
            (11, 11, 3),
        ];
        assert_eq!(
            cases.map(|(streams, proxies, servers)| streams_to_end(streams, proxies, servers)),
            [30, 1, 0, 0, 0, 0, 1]
        );
    }

    #[test]
    fn the_streams_even_out_after_a_rolling_restart() {
        let mut streams = [5000, 0, 0];
        let mut turn = 0;
        for _ in 0..180 {
            for server in 0..streams.len() {
                for _ in 0..streams_to_end(streams[server], 5000, 3) {
                    turn += 1;
                    streams[server] -= 1;
                    streams[(server + 1 + turn % 2) % 3] += 1;
                }
            }
        }
        assert!(streams.iter().all(|count| (1500..=1833).contains(count)), "{streams:?}");
    }
}
