//! Compares views with the query, after random writes.

use acl::AllowAll;
use answers::chunks::{Chunked, Positions};
use rand::prelude::*;
use serde_json::{Value, from_value, json};
use state::health::{HealthServiceNodes, Rows};
use state::watch::{Commit, History};
use state::{Command, Index, ReadSet, State};
use wire::msgpack;

use super::{BYTES_MAX, View, Views};
use crate::rpc::envelope::RpcQuery as _;

struct World {
    state: State,
    history: History,
}

impl World {
    fn with_instances(count: usize) -> Self {
        let mut world = World { state: State::default(), history: History::default() };
        (0..count).for_each(|id| world.apply(register(instance(id, "web", "passing"))));
        world
    }

    fn apply(&mut self, mut command: Command) {
        if command.prepare(&self.state).is_ok() {
            let index = Index(self.state.applied().0 + 1);
            let applied = self.state.apply(index, command);
            self.history.push(Commit { index, changes: self.state.changes(&applied).into() }, 1 << 20);
        }
    }

    fn view(&self, query: &HealthServiceNodes) -> (Rows, View) {
        let rows = query.by_rows(&self.state, 0).unwrap();
        let view = View::new(&rows, &self.state, &self.history).unwrap();
        (rows, view)
    }
}

fn instance(id: usize, name: &str, status: &str) -> Value {
    let service = json!({"ID": format!("s{id}"), "Service": name, "Tags": [status]});
    let check = json!({"CheckID": format!("c{id}"), "ServiceID": service["ID"], "Status": status});
    json!({"Node": format!("n{}", id % 12), "Address": "10.0.0.1", "Service": service, "Check": check})
}

fn register(request: Value) -> Command {
    Command::Register(from_value(request).unwrap())
}

fn random_write(rng: &mut StdRng) -> Command {
    let id = rng.random_range(0..40);
    let node = format!("{}{}", ["n", "N"].choose(rng).unwrap(), id % 12);
    let status = ["passing", "passing", "critical"].choose(rng).unwrap();
    let remove = |request| Command::Deregister(from_value(request).unwrap());

    match rng.random_range(0..12) {
        0 => remove(json!({"Node": node})),
        1 => remove(json!({"Node": node, "ServiceID": format!("s{id}")})),
        2 => remove(json!({"Node": node, "CheckID": format!("c{id}")})),
        3 => register(json!({"Node": node, "Address": "10.0.0.2", "NodeMeta": {"rack": "1"}})),
        4 => register(json!({"Node": node, "SkipNodeUpdate": true, "Check": {"CheckID": "node", "Status": status}})),
        5 => register(json!({"Node": node, "SkipNodeUpdate": true, "Check": {"CheckID": format!("c{id}")}})),
        _ => register(instance(id, ["web", "web", "Web", "db"].choose(rng).unwrap(), status)),
    }
}

fn whole(view: &View) -> Chunked {
    Chunked::join(&view.versions.pieces(&Positions::of(&[])), None).unwrap()
}

#[test]
fn a_patched_response_is_that_of_the_query() {
    let mut rng = StdRng::seed_from_u64(1);
    let mut patches = 0;

    for query in [
        json!({"ServiceName": "web"}),
        json!({"ServiceName": "WEB", "HealthFilterType": 2}),
        json!({"ServiceName": "web", "TagFilter": true, "ServiceTags": ["passing"]}),
        json!({"ServiceName": "web", "NodeMetaFilters": {"rack": "1"}}),
    ] {
        let query: HealthServiceNodes = from_value(query).unwrap();
        let mut world = World::with_instances(30);
        let (rows, mut view) = world.view(&query);
        let mut held = whole(&view);

        for step in 0..400 {
            world.apply(random_write(&mut rng));
            if rng.random_bool(0.1) {
                world.history = History::starting_at(world.state.applied());
            }
            view = view.updated(&rows, &world.state, &world.history).unwrap();
            if rng.random_bool(0.5) {
                continue;
            }

            let patch = view.versions.patch(&[held.digest]).inspect(|_| patches += 1);
            held = patch.map_or_else(|| whole(&view), |patch| held.edited(&patch.edits).unwrap());

            let found = state::execute(&query, &world.state, &mut ReadSet::default(), &AllowAll).unwrap();
            assert_eq!((view.index, view.versions.digest()), (found.index, held.digest));
            assert!(held.bytes == query.pack(found.answer).unwrap().encode().unwrap(), "step {step} of {query:?}");
        }
    }
    assert!(patches > 200, "{patches}");
}

#[test]
fn a_flap_costs_one_row_and_old_versions_are_dropped() {
    let mut world = World::with_instances(500);
    let (rows, mut view) = world.view(&from_value(json!({"ServiceName": "web"})).unwrap());
    let first = view.versions.digest();

    for status in ["critical", "passing"].repeat(200) {
        let before = view.versions.digest();
        world.apply(register(instance(77, "web", status)));
        view = view.updated(&rows, &world.state, &world.history).unwrap();

        let sent = msgpack::to_vec(&view.versions.patch(&[before]).unwrap()).unwrap();
        assert!(sent.len() < 2 * view.versions.bytes() / 500);
    }
    assert!(view.versions.patch(&[first]).is_none());
}

#[test]
fn the_views_are_limited_in_bytes() {
    let mut slots = Views::default().0.into_inner();
    for query in 0..10 {
        slots.by_query.put(vec![query], Default::default());
        slots.set_size(&[query], BYTES_MAX / 3);
    }
    assert_eq!(Vec::from_iter(slots.by_query.iter().map(|(query, _)| query[0])), [9, 8, 7]);
}
