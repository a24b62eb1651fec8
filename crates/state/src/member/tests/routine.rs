//! Changes of permissions, retirements and groups that come and go.

use ::acl::DefaultPolicy;
use serde_json::json;
use wire::time::GoTime;

use super::{NOW, founded, founded_at, group, host, ids, uuid};
use crate::acl::{AclCommand, Policy, PolicyBatchDelete, PolicyBatchSet, resolve};
use crate::member::{
    Expulsion, Invitation, Join, MemberCommand, Obstacle, PermissionChange, Permissions, Refusal, Terms,
};
use crate::{Command, Index, Level, ReadSet, State};

fn services(names: &[&str]) -> Permissions {
    Permissions { services: names.iter().map(ToString::to_string).collect(), ..Permissions::default() }
}

fn policy(name: &str) -> Permissions {
    Permissions { policies: vec![name.to_owned()], ..Permissions::default() }
}

fn for_web(terms: Terms) -> Terms {
    Terms { services: vec!["web".into()], ..terms }
}

fn registration(number: u8, node: &str, service: &str) -> Command {
    let service = json!({"Service": service, "ID": service});
    let node =
        json!({"ID": uuid(number, 0), "Node": node, "Address": "10.0.0.1", "Service": service, "SkipNodeUpdate": true});
    Command::Register(serde_json::from_value(node).unwrap())
}

impl State {
    fn permit(&mut self, node: &str, group: &str, add: Permissions, remove: Permissions) -> Result<(), String> {
        let change = PermissionChange::new(self, node, group, add, remove).map_err(|error| error.to_string())?;
        self.change(MemberCommand::Permit(Box::new(change)))
    }

    fn harm_of_removing(&self, remove: Permissions) -> Vec<String> {
        PermissionChange::new(self, "c1", "", Permissions::default(), remove).unwrap().harm(self).unwrap()
    }

    fn permissions(&self, key: &str) -> Permissions {
        self.permissions_of(self.member(key).unwrap())
    }

    fn retire(&mut self, key: &str) {
        let members = vec![self.member(key).unwrap().clone()];
        self.change(MemberCommand::Retire(Box::new(Expulsion { members, now: NOW, ..Expulsion::default() }))).unwrap();
    }
}

#[test]
fn a_change_of_a_group_reaches_its_members_and_later_hosts_only() {
    let mut state = founded();
    let id = state.invite(2, for_web(group())).id;
    let current = |state: &State| Invitation::clone(&state.member.invitations[&id]);
    state.join(&current(&state), 2, "web-1", NOW).unwrap();
    state.add(3, "other", for_web(Terms::default()));

    state.permit("", "web", services(&["api"]), Permissions::default()).unwrap();
    state.join(&current(&state), 4, "web-2", NOW).unwrap();
    let both = services(&["web", "api"]);
    assert_eq!(["key2", "key4", "key3"].map(|key| state.permissions(key)), [both.clone(), both, services(&["web"])]);
    assert!(state.acl_token_by_secret(&uuid(2, 102)).is_some(), "the secret stays");

    let generation = state.authority().unwrap().generation;
    state.permit("", "web", services(&["api"]), services(&["absent"])).unwrap();
    assert_eq!(state.authority().unwrap().generation, generation, "a repeat wakes no member");
}

#[test]
fn a_wrong_change_of_permissions_names_its_fault() {
    let mut state = founded();
    state.add(2, "c1", for_web(Terms::default()));
    let many = Permissions { services: (0..32).map(|number| format!("s{number}")).collect(), ..Permissions::default() };

    for (node, add, remove, reason) in [
        ("c2", services(&["api"]), services(&[]), "no member"),
        ("c1", policy("typo"), services(&[]), "no policy"),
        ("c1", services(&[]), policy("typo"), "no policy"),
        ("c1", services(&["consul"]), services(&[]), "belongs to the servers"),
        ("c1", services(&["api"]), services(&["api"]), "both added and removed"),
        ("c1", many, services(&[]), "at most 32"),
    ] {
        let error = state.permit(node, "", add, remove).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    assert_eq!(state.permissions("key2"), services(&["web"]));
}

#[test]
fn a_removal_names_the_services_and_locks_that_need_the_permission() {
    let mut state = founded();
    let services_rules = ["db", "old", "consul"].map(|name| format!(r#"service "{name}" {{ policy = "write" }} "#));
    let rules = services_rules.concat() + r#"key "a" { policy = "write" }"#;
    let policies = vec![Policy { id: uuid(9, 9), name: "data".into(), rules, ..Policy::default() }];
    state.commit(Command::Acl(AclCommand::PolicySet(PolicyBatchSet { policies }))).unwrap();

    let names = ["web", "idle", "old"];
    state.add(
        2,
        "c1",
        Terms { services: services(&names).services, policies: vec!["data".into()], ..Terms::default() },
    );
    for name in ["web", "db", "old", "consul"] {
        state.commit(registration(2, "c1", name)).unwrap();
    }

    assert_eq!(state.harm_of_removing(services(&names)), [r#"c1 runs the service "web""#]);
    assert_eq!(state.harm_of_removing(policy("data")), [r#"c1 runs the service "db""#]);

    let session = json!({"Op": "create", "Session": {"ID": uuid(8, 8), "Node": "c1", "NodeChecks": []}});
    let lock = json!({"Op": "lock", "DirEnt": {"Key": "a", "Session": uuid(8, 8)}});
    state.commit(Command::Session(serde_json::from_value(session).unwrap())).unwrap();
    state.commit(Command::Kvs(serde_json::from_value(lock).unwrap())).unwrap();
    assert_eq!(state.harm_of_removing(policy("data"))[0], r#"c1 holds the lock "a""#);
}

#[test]
fn an_invitation_shows_the_policies_that_its_next_host_gets() {
    let mut state = founded();
    let set = |state: &mut State, number, name: &str| {
        let policies = vec![Policy { id: uuid(9, number), name: name.into(), ..Policy::default() }];
        state.commit(Command::Acl(AclCommand::PolicySet(PolicyBatchSet { policies }))).unwrap();
    };
    set(&mut state, 1, "data");
    let invitation = state.invite(2, Terms { policies: vec!["data".into()], ..group() });

    set(&mut state, 1, "keys");
    assert_eq!(invitation.status(&state).permissions, Some(policy("keys")));

    let policy_ids = vec![uuid(9, 1)];
    state.commit(Command::Acl(AclCommand::PolicyDelete(PolicyBatchDelete { policy_ids }))).unwrap();
    set(&mut state, 2, "data");
    assert_eq!(invitation.status(&state).permissions, Some(Permissions::default()));
}

#[test]
fn a_default_token_registers_only_on_its_own_node() {
    let mut state = founded();
    state.add(2, "c1", for_web(Terms::default()));
    state.commit(registration(2, "c1", "db")).unwrap();
    state.commit(registration(3, "c2", "db")).unwrap();

    let resolved = resolve(&state, &uuid(2, 102), "dc1", GoTime::default(), &mut ReadSet::default()).unwrap();
    let may = resolved.authorizer(DefaultPolicy::Deny);
    let is_allowed = |(number, node)| registration(number, node, "web").authorize(&state, &may).is_ok();
    assert_eq!([(2, "c1"), (3, "c2")].map(is_allowed), [true, false]);
}

#[test]
fn a_retired_server_is_barred_and_the_invitations_stay() {
    let mut state = founded();
    state.add(2, "s2", Terms { server: true, ..Terms::default() });
    let open = state.invite(3, group());

    state.retire("key2");
    assert_eq!(state.refusal_of("key2"), Refusal::Expelled);
    state.join(&open, 3, "web-1", NOW).unwrap();
}

#[test]
fn names_and_node_ids_are_used_again_only_from_level_13_on() {
    for (level, is_admitted) in [(Level::RECEIPTS, false), (Level::TIMELINE, true)] {
        let mut state = founded_at(level);
        let invitation = state.invite(2, group());
        state.join(&invitation, 2, "web-1", NOW).unwrap();
        state.set_running("web-1", "critical");
        assert_eq!(state.join(&invitation, 3, "web-1", NOW).is_ok(), is_admitted);

        state.add(4, "fixed", Terms::default());
        state.expel("key4");
        let later = state.invite(5, Terms::default());
        let again = Join::new("dc1", &later, "key5".into(), host(4, "fixed"), [ids(5, 1), ids(5, 2)], NOW);
        assert_eq!(state.change(MemberCommand::Join(Box::new(again))).is_ok(), is_admitted);
        assert_eq!(state.expelled_members().any(|gone| gone.node_id == uuid(4, 0)), !is_admitted);
    }
}

#[test]
fn a_restore_brings_no_expelled_host_back_from_level_13_on() {
    for (level, is_back) in [(Level::RECEIPTS, true), (Level::TIMELINE, false)] {
        let mut state = founded_at(level);
        for (number, name) in [(2, "gone"), (3, "kept")] {
            state.add(number, name, Terms::default());
            state.commit(registration(number, name, "web")).unwrap();
        }
        let mut archive = state.clone();
        state.expel("key2");

        archive.restored_at(Index(100), level);
        archive.keep_members_of(&state);
        assert_eq!(["gone", "kept"].map(|node| archive.service_on(node, "web").is_some()), [is_back, true]);
    }
}

#[test]
fn a_group_that_cannot_grow_is_found_also_without_members() {
    let obstacles = |state: &State| Vec::from_iter(state.groups_stalled(NOW).into_iter().map(|(_, obstacle)| obstacle));
    let mut state = founded();
    let limited = state.invite(2, Terms { uses: 2, ..group() });
    state.join(&limited, 2, "web-1", NOW).unwrap();
    assert_eq!(obstacles(&state), []);
    state.join(&limited, 3, "web-2", NOW).unwrap();
    assert_eq!(obstacles(&state), [Obstacle::UsedUp]);

    let mut state = founded();
    let invitation = Invitation::new(&state, group(), &[2], b"secret", NOW).unwrap();
    let stranded = Invitation { servers: vec!["10.0.0.9:8300".into()], ..invitation };
    state.change(MemberCommand::Invite(Box::new(stranded))).unwrap();
    assert_eq!(obstacles(&state), [Obstacle::NoServer]);
    state.invite(3, group());
    assert_eq!(obstacles(&state), []);

    state.expel("key1");
    assert_eq!(state.groups_ending(NOW), [("web".to_owned(), NOW)]);
}
