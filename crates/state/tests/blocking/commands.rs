//! Random commands of every kind. There are few names, in several spellings, so that commands meet each other's records.

use serde_json::{Value, json};
use state::acl::AclCommand;
use state::ca::{Authority, CaCommand, Config, Root};
use state::config_entry::{ConfigEntryRequest, Entry, Op};
use state::feature_gate::FeatureGateUpdate;
use state::federation_state::FederationStateRequest;
use state::peering::{BundleWrite, Named, Peering, PeeringCommand, TrustBundle};
use state::virtual_ip::AssignManualIps;
use state::{Command, Index, Level, State};
use wire::time::GoTime;

use crate::decode;

/// The first two are the same ID. All begin with the name of a node.
pub(crate) const IDS: [&str; 3] = [
    "ab000000-0000-0000-0000-00000000000a",
    "AB000000-0000-0000-0000-00000000000A",
    "ab000000-0000-0000-0000-00000000000b",
];
pub(crate) const PEERS: [&str; 2] = ["east", "west"];
const NODES: [&str; 5] = ["a", "a", "A", "ab", "n"];
const SERVICES: [&str; 5] = ["web", "web", "Web", "db", "api"];
const INSTANCES: [&str; 4] = ["i", "I", "j", "k"];
const CHECKS: [&str; 3] = ["c", "C", "d"];
const KEYS: [&str; 5] = ["a/1", "a/2", "a/b/1", "c", "c/1"];
const NAMES: [&str; 3] = ["one", "ONE", "two"];

type Generator = fn(&mut Dice, &State) -> Command;

/// Each history draws from one of these lists, so that it builds on its own records.
const THEMES: [&[Generator]; 8] = [
    &[register, register, register, deregister, transaction, coordinate, operator],
    &[key, key, key, history, tombstones],
    &[register, register, deregister, session, session, query, query, key, transaction],
    &[register, register, register, deregister, entry, entry, gateway, operator],
    &[access],
    &[import, import, import, unimport, peering, exports, register, deregister],
    &[register, register, register, register, deregister, gateway, gateway, entry],
    &[register, register, deregister, transaction],
];

/// A cluster with one server and a CA.
pub(crate) fn first_state() -> State {
    let mut state = State::default();
    for command in [Level::MESH.command(), server("2.1.0"), rotation(&state, "first", "first")] {
        state.apply(Index(state.applied().0 + 1), command);
    }
    state
}

/// A random number generator with a fixed seed: xorshift64*.
pub(crate) struct Dice {
    bits: u64,
    theme: &'static [Generator],
}

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Dice { bits: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1, theme: THEMES[seed as usize % THEMES.len()] }
    }

    pub(crate) fn command(&mut self, state: &State) -> Command {
        let theme = if self.below(10) == 0 { self.pick(&THEMES) } else { self.theme };
        let mut command = self.pick(theme)(self, state);
        command.set_author(state, || GoTime::from_unix(state.applied().0.cast_signed(), 0), None);
        command
    }

    fn below(&mut self, bound: usize) -> usize {
        self.bits ^= self.bits >> 12;
        self.bits ^= self.bits << 25;
        self.bits ^= self.bits >> 27;
        (self.bits.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as usize % bound
    }

    fn pick<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())].clone()
    }

    fn service(&mut self) -> Value {
        let (name, upstream) = (self.pick(&SERVICES), self.pick(&SERVICES));
        let proxy = json!({"DestinationServiceName": name, "Mode": self.pick(&["", "transparent"]),
            "Upstreams": [{"DestinationName": upstream, "LocalBindPort": 1}]});
        let mut service = match self.below(9) {
            0 | 1 => json!({"Service": "proxy", "Kind": "connect-proxy", "Proxy": proxy}),
            2 => json!({"Service": name, "Connect": {"Native": true}}),
            3 => json!({"Service": "exit", "Kind": self.pick(&["terminating-gateway", "terminating-gateway", ""])}),
            4 => json!({"Service": "entry", "Kind": "ingress-gateway"}),
            _ => json!({"Service": name, "Tags": [self.pick(&["v1", "v2"])], "Address": self.pick(&["", "10.1.0.1"])}),
        };
        (service["ID"], service["Port"]) = (self.pick(&INSTANCES).into(), 80.into());
        service
    }

    fn check(&mut self, node: &str, service: &str) -> Value {
        let (id, status) = (self.pick(&CHECKS), self.pick(&["passing", "passing", "critical"]));
        json!({"Node": node, "CheckID": id, "Status": status, "ServiceID": self.pick(&["", service, service])})
    }

    fn registration(&mut self) -> Value {
        let (node, service) = (self.pick(&NODES), self.service());
        let mut request = json!({"Node": node, "Address": "10.0.0.1", "ID": self.pick(&["", "", IDS[0], IDS[2]]),
            "NodeMeta": {"zone": self.pick(&["1", "2"])}, "SkipNodeUpdate": self.below(2) == 0});
        if self.below(3) == 0 {
            request["Check"] = self.check(node, service["ID"].as_str().expect("it has an ID"));
        }
        if self.below(4) > 0 {
            request["Service"] = service;
        }
        request
    }

    fn removal(&mut self, peer: &str) -> Command {
        let (service, check) = (self.pick(&INSTANCES), self.pick(&CHECKS));
        let (service, check) = self.pick(&[("", ""), (service, ""), (service, ""), ("", check)]);
        let request = json!({"Node": self.pick(&NODES), "ServiceID": service, "CheckID": check, "PeerName": peer});
        Command::Deregister(decode(request))
    }

    fn key_operation(&mut self) -> (&'static str, Value) {
        let verb = self.pick(&["set", "set", "set", "lock", "unlock", "delete", "delete-tree"]);
        let key = if verb == "delete-tree" { self.pick(&["", "a", "a/b/", "c/"]) } else { self.pick(&KEYS) };
        (verb, json!({"Key": key, "Flags": self.below(2), "Session": self.pick(&IDS)}))
    }

    fn write(&mut self, entry: &Value) -> Command {
        let op = self.pick(&[Op::Upsert, Op::Upsert, Op::Upsert, Op::Delete]);
        Command::ConfigEntry(ConfigEntryRequest::new(op, Entry::from_tree(entry).expect("the entry is well-formed")))
    }
}

fn register(dice: &mut Dice, _: &State) -> Command {
    Command::Register(decode(dice.registration()))
}

fn deregister(dice: &mut Dice, _: &State) -> Command {
    dice.removal("")
}

fn transaction(dice: &mut Dice, _: &State) -> Command {
    let operations = (0..2).map(|_| {
        let (verb, node, id) = (dice.pick(&["set", "set", "delete"]), dice.pick(&NODES), dice.pick(&IDS));
        match dice.below(5) {
            0 => json!({"Node": {"Verb": verb, "Node": {"Node": node, "ID": id, "Address": "10.0.0.2"}}}),
            1 => json!({"Service": {"Verb": verb, "Node": node, "Service": dice.service()}}),
            2 => json!({"Check": {"Verb": verb, "Check": dice.check(node, "i")}}),
            3 => json!({"Session": {"Verb": "delete", "Session": {"ID": id}}}),
            _ => {
                let (verb, entry) = dice.key_operation();
                json!({"KV": {"Verb": verb, "DirEnt": entry}})
            }
        }
    });
    Command::Txn(decode(json!({"Ops": operations.collect::<Vec<_>>()})))
}

fn coordinate(dice: &mut Dice, _: &State) -> Command {
    let coord = json!({"Vec": vec![dice.below(2); 8]});
    Command::CoordinateBatchUpdate(decode(json!([{"Node": dice.pick(&NODES), "Coord": coord}])))
}

fn key(dice: &mut Dice, _: &State) -> Command {
    let (verb, entry) = dice.key_operation();
    Command::Kvs(decode(json!({"Op": verb, "DirEnt": entry})))
}

fn history(dice: &mut Dice, state: &State) -> Command {
    let verb = dice.pick(&["set-retention", "set-retention", "rollback", "purge", "upkeep", "delete-retention"]);
    Command::KeyHistory(decode(json!({"Op": verb, "Key": dice.pick(&["a/", "a/", "c"]), "Recurse": true,
        "Limits": {"MaxVersions": dice.pick(&[2, 20])}, "To": state.applied().0 - 3})))
}

fn tombstones(dice: &mut Dice, state: &State) -> Command {
    Command::Tombstone(decode(
        json!({"Op": "reap", "ReapIndex": state.applied().0.saturating_sub(dice.pick(&[0, 30]))}),
    ))
}

fn session(dice: &mut Dice, _: &State) -> Command {
    let checks = vec![dice.pick(&CHECKS); dice.below(2)];
    let session = json!({"ID": dice.pick(&IDS), "Node": dice.pick(&NODES), "NodeChecks": checks,
        "Behavior": dice.pick(&["release", "delete"])});
    Command::Session(decode(json!({"Op": dice.pick(&["create", "create", "destroy"]), "Session": session})))
}

fn query(dice: &mut Dice, _: &State) -> Command {
    let query = json!({"ID": dice.pick(&IDS), "Name": dice.pick(&["q", "Q", "r"]), "Session": dice.pick(&["", IDS[1]]),
        "Service": {"Service": dice.pick(&SERVICES), "OnlyPassing": dice.below(2) == 0}});
    Command::PreparedQuery(decode(json!({"Op": dice.pick(&["create", "update", "delete"]), "Query": query})))
}

fn entry(dice: &mut Dice, _: &State) -> Command {
    let (name, other, protocol) = (dice.pick(&SERVICES), dice.pick(&SERVICES), dice.pick(&["http", "http", "tcp"]));
    let entry = match dice.below(7) {
        0 => json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol}),
        1 => json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol,
            "Destination": {"Addresses": ["10.2.0.1"], "Port": 80}}),
        2 => json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": protocol}}),
        3 => json!({"Kind": "service-resolver", "Name": name, "Redirect": {"Service": other}}),
        _ => json!({"Kind": "service-intentions", "Name": dice.pick(&[name, "web", "*"]),
            "Sources": [{"Name": dice.pick(&[other, "db", "*"]), "Action": dice.pick(&["allow", "deny"])}]}),
    };
    dice.write(&entry)
}

fn gateway(dice: &mut Dice, _: &State) -> Command {
    let services = json!([{"Name": dice.pick(&["*", "*", "web", "db"])}]);
    let listeners = json!([{"Port": 80, "Protocol": dice.pick(&["http", "http", "tcp"]), "Services": services}]);
    let entry = dice.pick(&[
        json!({"Kind": "terminating-gateway", "Name": "exit", "Services": services}),
        json!({"Kind": "ingress-gateway", "Name": "entry", "Listeners": listeners}),
    ]);
    dice.write(&entry)
}

fn access(dice: &mut Dice, _: &State) -> Command {
    let (id, name, description) = (dice.pick(&IDS), dice.pick(&NAMES), dice.pick(&["x", "y"]));
    let [policies, roles] = [(); 2].map(|()| vec![json!({"ID": dice.pick(&IDS)}); dice.below(2)]);
    let record = json!([{"ID": id, "Name": name, "Description": description, "Policies": policies}]);
    Command::Acl(match dice.below(16) {
        0..3 => AclCommand::PolicySet(decode(json!({"Policies": record}))),
        3..6 => AclCommand::RoleSet(decode(json!({"Roles": record}))),
        6..9 => AclCommand::TokenSet(decode(json!({"Tokens": [{"AccessorID": id, "SecretID": id.to_lowercase(),
            "Description": description, "Policies": policies, "Roles": roles}]}))),
        9 => AclCommand::AuthMethodSet(decode(json!({"AuthMethods": [{"Name": name, "Type": "jwt"}]}))),
        10 => AclCommand::BindingRuleSet(decode(json!({"BindingRules": [{"ID": id, "AuthMethod": name}]}))),
        11 => AclCommand::PolicyDelete(decode(json!({"PolicyIDs": [id]}))),
        12 => AclCommand::RoleDelete(decode(json!({"RoleIDs": [id]}))),
        13 => AclCommand::TokenDelete(decode(json!({"TokenIDs": [id]}))),
        14 => AclCommand::AuthMethodDelete(decode(json!({"AuthMethodNames": [name]}))),
        _ => AclCommand::BindingRuleDelete(decode(json!({"BindingRuleIDs": [id]}))),
    })
}

fn import(dice: &mut Dice, _: &State) -> Command {
    let mut request = dice.registration();
    request["PeerName"] = dice.pick(&[PEERS[0], PEERS[0], PEERS[1]]).into();
    Command::Peering(PeeringCommand::Import(decode(request)))
}

fn unimport(dice: &mut Dice, _: &State) -> Command {
    let peer = dice.pick(&PEERS);
    dice.removal(peer)
}

fn peering(dice: &mut Dice, state: &State) -> Command {
    let name = dice.pick(&PEERS).to_owned();
    if let Some(cleanup) = state.peering_cleanup().next() {
        return cleanup;
    }
    Command::Peering(match dice.below(8) {
        0 => PeeringCommand::Terminate(Named { name }),
        1 => PeeringCommand::Delete(Named { name }),
        2..5 => {
            let (trust_domain, root_pems) = (dice.pick(&NAMES).into(), vec![dice.pick(&["x", "y"]).into()]);
            let bundle = TrustBundle { peer_name: name, trust_domain, root_pems, ..TrustBundle::default() };
            PeeringCommand::Bundle(BundleWrite { bundle })
        }
        _ => {
            let phase = state::peering::Phase::Active.into();
            return PeeringCommand::write(Peering { id: name.clone(), name, phase, ..Peering::default() }, None);
        }
    })
}

fn exports(dice: &mut Dice, _: &State) -> Command {
    let services = json!([{"Name": dice.pick(&["*", "web", "db"]), "Consumers": [{"Peer": dice.pick(&PEERS)}]}]);
    dice.write(&json!({"Kind": "exported-services", "Name": "default", "Services": services}))
}

fn operator(dice: &mut Dice, state: &State) -> Command {
    match dice.below(7) {
        0 => Command::Autopilot(decode(json!({"Config": {"MinQuorum": dice.below(2)}}))),
        1 => Command::FeatureGate(FeatureGateUpdate::new(state, "test", [("consul-ai".into(), dice.below(2) == 0)])),
        2 => server(dice.pick(&["1.22.0", "2.1.0"])),
        3 => rotation(state, dice.pick(&NAMES), dice.pick(&["first", "second"])),
        4 => {
            let (service, address) = (dice.pick(&SERVICES).into(), dice.pick(&["10.3.0.1", "10.3.0.2"]).into());
            Command::ManualIps(AssignManualIps { service, addresses: vec![address] }.into())
        }
        5 => Command::FederationState(FederationStateRequest::delete("dc2")),
        _ => {
            let gateway = json!({"Node": {"Node": dice.pick(&NODES)}, "Service": {"Service": "gateway"}});
            let federated = decode(json!({"Datacenter": "dc2", "MeshGateways": [gateway]}));
            Command::FederationState(FederationStateRequest::upsert(federated))
        }
    }
}

fn server(version: &str) -> Command {
    let service = json!({"ID": "consul", "Service": "consul", "Meta": {"version": version}});
    Command::Register(decode(json!({"Node": "server", "Address": "10.0.0.9", "Service": service})))
}

fn rotation(state: &State, root: &str, cluster: &str) -> Command {
    let mut next = Authority::clone(state.ca());
    next.config = Some(Config { cluster_id: cluster.to_owned(), ..Config::default() });
    next.activate(Root { id: root.to_owned(), ..Root::default() }, GoTime::from_unix(0, 0)).expect("there is room");
    Command::Ca(CaCommand::replace(state.ca_index(), next))
}
