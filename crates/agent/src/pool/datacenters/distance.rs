//! Sorts datacenters by the median round-trip time from this server to their servers.

use std::collections::BTreeMap;

use state::coordinate::Coord;

/// The datacenters of these servers, nearest first. The local datacenter is always included and comes first.
/// Datacenters with equal or unknown distances are sorted by name.
pub(super) fn nearest_first<'c>(
    own: &str,
    from: Option<&Coord>,
    servers: impl IntoIterator<Item = (String, Option<&'c Coord>)>,
) -> Vec<String> {
    let mut round_trips: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for (datacenter, at) in servers {
        let known = from.zip(at).and_then(|(from, at)| from.distance_ns(at));
        round_trips.entry(datacenter).or_default().push(known.unwrap_or(i64::MAX));
    }
    round_trips.insert(own.to_owned(), vec![i64::MIN]);
    let median = |mut round_trips: Vec<i64>| {
        round_trips.sort_unstable();
        round_trips[round_trips.len() / 2]
    };
    let mut datacenters: Vec<_> = round_trips.into_iter().map(|(name, trips)| (median(trips), name)).collect();
    datacenters.sort();
    datacenters.into_iter().map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use state::coordinate::Coord;

    use super::nearest_first;

    fn at(seconds: f64) -> Coord {
        let mut coord = Coord { height: 0.0, ..Coord::default() };
        coord.vec[0] = seconds;
        coord
    }

    #[test]
    fn the_median_of_the_servers_counts() {
        let servers: Vec<(String, Option<Coord>)> = [
            ("own", Some(9.0)),
            ("far", Some(0.0)),
            ("far", Some(3.0)),
            ("far", Some(3.0)),
            ("near", Some(1.0)),
            ("near", Some(1.0)),
            ("near", Some(8.0)),
            ("unknown", None),
            ("also unknown", None),
        ]
        .map(|(name, seconds)| (name.to_owned(), seconds.map(at)))
        .into();
        let given = || servers.iter().map(|(name, coord)| (name.clone(), coord.as_ref()));
        assert_eq!(nearest_first("own", Some(&at(0.0)), given()), ["own", "near", "far", "also unknown", "unknown"]);
        assert_eq!(nearest_first("own", None, given()), ["own", "also unknown", "far", "near", "unknown"]);
        assert_eq!(nearest_first("own", None, []), ["own"]);
    }
}
