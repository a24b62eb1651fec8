//! A run depends only on its seed.

use sim::cluster::plan::{Plan, Planted};
use sim::cluster::{founding, upkeep, world};

#[test]
fn a_seed_replays_exactly() {
    let plan = Plan { seconds: 8, ..Plan::of_seed(4) };
    let one = world::run(plan);
    assert_eq!(one, world::run(plan));
    assert_ne!(one.trace, world::run(Plan { seed: 5, ..plan }).trace);
    assert_eq!(founding::run(4, Planted::Nothing), founding::run(4, Planted::Nothing));
    assert_eq!(upkeep::run(4, Planted::Nothing), upkeep::run(4, Planted::Nothing));
}
