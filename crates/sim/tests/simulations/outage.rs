//! Without servers, each agent learns the health of the instances that it looks up, with bounded traffic.

use std::time::Duration;

use answers::outage::exchange::PACKETS_PER_SECOND;
use sim::outage::run;

#[test]
fn reports_arrive_although_packets_are_lost() {
    for (seed, loss, longest) in [(1, 0.0, Duration::from_millis(100)), (2, 0.1, Duration::from_secs(7))] {
        let figures = run(seed, 100, loss);
        assert!(figures.changes_learned > 2000 && figures.wrong == 0 && figures.delays[2] <= longest, "{figures}");
        assert!(
            figures.most_packets <= PACKETS_PER_SECOND as usize && figures.mean_bytes_per_second < 4000,
            "{figures}"
        );
    }
}

#[test]
fn agents_that_get_no_reports_are_found_wrong() {
    assert!(run(1, 30, 1.0).wrong > 0);
}
