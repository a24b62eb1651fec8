//! Assignment and release of virtual IPs.

use std::collections::BTreeSet;

use proptest::prelude::{ProptestConfig, proptest};
use serde_json::{Value, json};

use super::{AssignManualIps, GATEWAY_TAG_PREFIX, TAG, VirtualIpGet, enabling, look_up};
use crate::{Command, ReadSet, State};

fn enabled(mut state: State) -> State {
    state.commit(enabling(&state).unwrap()).unwrap();
    state
}

fn address(state: &State, service: &str) -> Option<String> {
    state.answer(&VirtualIpGet { service_name: service.into(), ..VirtualIpGet::default() }).map(|ip| ip.to_string())
}

fn proxy(id: &str, destination: &str) -> Value {
    json!({"Kind": "connect-proxy", "Service": id, "Port": 1, "Proxy": {"DestinationServiceName": destination}})
}

#[test]
fn existing_services_get_addresses_when_assignment_starts() {
    let mut state = State::default();
    state.put_instance(&proxy("p", "web"));
    state.put_entry(&json!({"Kind": "service-resolver", "Name": "db"})).unwrap();
    assert_eq!(address(&state, "web"), None);
    let mut state = enabled(state);
    assert_eq!(address(&state, "WEB").unwrap(), "240.0.0.1");
    assert_eq!(address(&state, "db").unwrap(), "240.0.0.2");
    assert!(state.put_instance(&proxy("p", "web")).is_empty(), "the tag is there, so nothing changes");
}

#[test]
fn a_manual_address_moves_to_the_last_service_that_asked() {
    let mut state = enabled(State::default());
    for (service, addresses) in [("a", ["10.0.0.1", "10.0.0.2"]), ("b", ["10.0.0.3", "10.0.0.2"])] {
        state.put_entry(&json!({"Kind": "service-defaults", "Name": service})).unwrap();
        let request = AssignManualIps { service: service.into(), addresses: addresses.map(String::from).into() };
        state.commit(Command::ManualIps(request.into())).unwrap();
    }
    let manual = |service| look_up(&state, &mut ReadSet::default(), service).unwrap().manual_ips.join(" ");
    assert_eq!([manual("a"), manual("b")], ["10.0.0.1", "10.0.0.2 10.0.0.3"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn addresses_are_unique_tagged_and_released(steps in proptest::collection::vec((0..6, 0..3_usize, 0..2), 0..30)) {
        const NAMES: [&str; 3] = ["a", "b", "c"];
        let mut state = enabled(State::default());
        state.put_instance(&json!({"Kind": "terminating-gateway", "Service": "g", "Port": 1}));
        for (step, name, id) in steps {
            let (name, id) = (NAMES[name], format!("p{id}"));
            let gateway = json!({"Kind": "terminating-gateway", "Name": "g", "Services": [{"Name": name}]});
            match step {
                0 => drop(state.put_instance(&proxy(&id, name))),
                1 => state.delete_instance(&id),
                2 => drop(state.put_entry(&json!({"Kind": "service-defaults", "Name": name})).unwrap()),
                3 => state.delete_entry("service-defaults", name),
                4 => drop(state.put_entry(&gateway).unwrap()),
                _ => state.delete_entry("terminating-gateway", "g"),
            }
            let defaults = state.config_entry.of_kind("service-defaults");
            let mut used: BTreeSet<&str> = defaults.map(|entry| entry.name()).collect();
            for service in state.catalog.instances().map(|instance| &instance.service) {
                for (tag, tagged) in service.tagged_addresses.iter().flatten() {
                    let owner = if tag == TAG { service.mesh_destination() } else { tag.strip_prefix(GATEWAY_TAG_PREFIX) };
                    assert_eq!(address(&state, owner.unwrap()).as_ref(), Some(&tagged.address));
                    used.extend(owner);
                }
            }
            assert!(NAMES.iter().all(|name| address(&state, name).is_some() == used.contains(name)));
            assert_eq!(used.iter().map(|name| address(&state, name)).collect::<BTreeSet<_>>().len(), used.len());
        }
    }
}
