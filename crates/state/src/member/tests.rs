//! The rules for members, invitations and keys.

use ::acl::{AllowAll, Secret};
use ca::{Certificate, PrivateKey};
use serde_json::json;
use wire::duration::GoDuration;

use super::*;
use crate::acl::admit::FreshIds;
use crate::{Command, Index, Level, Limits};

mod routine;

const NOW: i64 = 1_800_000_000;
const DAY: i64 = 86_400;

fn key(number: u8) -> PrivateKey {
    let der =
        [&b"\x30\x31\x02\x01\x01\x04\x20"[..], &[number; 32], b"\xa0\x0a\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07"];
    PrivateKey::from_pem(&Secret::new(ca::to_pem("EC PRIVATE KEY", &der.concat()))).unwrap()
}

fn uuid(number: u8, purpose: u8) -> String {
    format!("{number:08x}-{purpose:04x}-4000-8000-000000000000")
}

fn ids(number: u8, purpose: u8) -> FreshIds {
    FreshIds { accessor_id: uuid(number, purpose), secret_id: Secret::new(uuid(number, purpose + 100)) }
}

fn host(number: u8, name: &str) -> Applicant {
    Applicant { node_id: uuid(number, 0), name: name.to_owned(), ..Applicant::default() }
}

fn founding(number: u8) -> Founding {
    let tokens = [ids(number, 1), ids(number, 2)];
    Founding { key: format!("key{number}"), host: host(number, "s1"), tokens, management: ids(number, 3), now: NOW }
}

fn founded() -> State {
    founded_at(Level::LATEST)
}

fn founded_at(level: Level) -> State {
    let authority = Authority::new("id".into(), "dc1".into(), key(1), Secret::new("g1"), 30 * DAY, NOW).unwrap();
    let mut state = found(State::new(Limits::default()), authority, founding(1)).unwrap();
    state.level = level;
    state
}

impl State {
    fn change(&mut self, command: MemberCommand) -> Result<(), String> {
        self.commit(Command::Member(command)).map(drop)
    }

    fn invite(&mut self, id: u8, terms: Terms) -> Invitation {
        let invitation = Invitation::new(self, terms, &[id], b"secret", NOW).unwrap();
        self.change(MemberCommand::Invite(Box::new(invitation.clone()))).unwrap();
        invitation
    }

    fn join(&mut self, invitation: &Invitation, number: u8, name: &str, now: i64) -> Result<(), String> {
        let tokens = [ids(number, 1), ids(number, 2)];
        let join = Join::new("dc1", invitation, format!("key{number}"), host(number, name), tokens, now);
        self.change(MemberCommand::Join(Box::new(join)))
    }

    fn add(&mut self, number: u8, name: &str, terms: Terms) {
        let invitation = self.invite(number, terms);
        self.join(&invitation, number, name, NOW).unwrap();
    }

    fn set_running(&mut self, name: &str, status: &str) {
        let check = json!({"Node": name, "CheckID": SERF_HEALTH, "Name": "gossip", "Status": status});
        let node = json!({"Node": name, "Address": "10.0.0.1", "Check": check});
        self.commit(Command::Register(serde_json::from_value(node).unwrap())).unwrap();
    }

    fn expel(&mut self, key: &str) {
        let members = vec![self.member(key).unwrap().clone()];
        self.change(MemberCommand::Expel(Box::new(Expulsion { members, now: NOW, ..Expulsion::default() }))).unwrap();
    }

    fn confirm(&mut self, key: &str) {
        let generation = self.authority().unwrap().generation;
        self.change(MemberCommand::Renew(Renewal { key: key.into(), generation, ..Renewal::default() })).unwrap();
    }

    fn gossip_keys(&self) -> Vec<&str> {
        self.authority().unwrap().gossip.all().map(Secret::expose).collect()
    }
}

fn group() -> Terms {
    Terms { group: "web".into(), node_prefix: "web-".into(), uses: 0, ..Terms::default() }
}

#[test]
fn an_invitation_admits_one_host_which_may_ask_again() {
    let mut state = founded();
    let invitation = state.invite(2, Terms::default());

    state.join(&invitation, 2, "c1", NOW).unwrap();
    state.join(&invitation, 2, "c1", NOW + DAY).unwrap();
    assert_eq!(state.join(&invitation, 3, "c2", NOW), Err(Refusal::Used.to_string()));

    assert!(state.acl_token(&uuid(2, 1)).is_some() && state.acl_token(&uuid(3, 1)).is_none());
    assert_eq!(state.invitation(&[2], b"guess"), Err(Refusal::UnknownInvitation));
}

#[test]
fn each_refusal_has_its_reason() {
    let mut state = founded();
    state.add(2, "web-1", group());
    let named = state.invite(3, Terms { node: "db".into(), ..Terms::default() });
    let of_group = state.invite(4, group());
    let for_anyone = state.invite(6, Terms::default());
    let revoked = state.invite(5, Terms::default());
    state.change(MemberCommand::Revoke(revoked.id.clone())).unwrap();

    for (invitation, name, now, refusal) in [
        (&named, "db", NOW + 3600, Refusal::Expired(NOW + 3600)),
        (&named, "other", NOW, Refusal::OtherName("db".into())),
        (&of_group, "db", NOW, Refusal::OtherPrefix("web-".into())),
        (&for_anyone, "WEB-1", NOW, Refusal::NameInUse("web-1".into())),
        (&of_group, "web-\" {} acl = \"write", NOW, Refusal::BadName),
        (&revoked, "db", NOW, Refusal::Revoked),
    ] {
        assert_eq!(state.join(invitation, 9, name, now), Err(refusal.to_string()));
    }
    assert_eq!(state.members().count(), 2);
}

#[test]
fn only_a_member_that_is_off_and_meant_is_replaced() {
    let mut state = founded();
    state.add(2, "web-1", group());
    state.add(3, "web-db", Terms::default());
    let replacing = state.invite(4, Terms { replace: true, ..group() });

    state.set_running("web-1", "passing");
    assert_eq!(state.join(&replacing, 5, "web-1", NOW), Err(Refusal::StillRunning("web-1".into()).to_string()));
    assert_eq!(state.join(&replacing, 5, "web-db", NOW), Err(Refusal::NameInUse("web-db".into()).to_string()));

    state.set_running("web-1", "critical");
    state.join(&replacing, 5, "web-1", NOW).unwrap();
    assert_eq!(state.refusal_of("key2"), Refusal::Expelled);
}

#[test]
fn an_invitation_that_replaces_a_member_changes_its_permissions() {
    let mut state = founded();
    state.add(2, "c1", Terms { services: vec!["web".into()], ..Terms::default() });
    state.set_running("c1", "passing");
    let again =
        state.invite(3, Terms { node: "c1".into(), replace: true, services: vec!["api".into()], ..Terms::default() });

    let join = Join::new("dc1", &again, "key2".into(), host(2, "c1"), [ids(3, 1), ids(3, 2)], NOW);
    state.change(MemberCommand::Join(Box::new(join))).unwrap();
    let token = state.acl_token(&state.member("key2").unwrap().default_token).unwrap();
    assert_eq!(token.service_identities[0].service_name, "api");
    assert!(state.acl_token(&uuid(2, 2)).is_none() && state.node_by_name("c1").is_some());
}

#[test]
fn a_group_needs_a_new_invitation_after_a_server_was_expelled() {
    let mut state = founded();
    state.add(2, "web-1", group());
    state.expel("key1");
    assert_eq!(state.groups_ending(NOW), [("web".to_owned(), NOW)]);

    state.invite(3, group());
    assert_eq!(state.groups_ending(NOW), []);
}

#[test]
fn an_expelled_server_loses_all_and_voids_the_invitations() {
    let mut state = founded();
    state.add(2, "s2", Terms { server: true, ..Terms::default() });
    state.set_running("s2", "passing");
    let open = state.invite(3, Terms::default());

    state.expel("key2");
    assert!(state.node_by_name("s2").is_none() && state.acl_token(&uuid(2, 1)).is_none());
    assert_eq!(state.join(&open, 3, "c1", NOW), Err(Refusal::Revoked.to_string()));

    let later = state.invite(4, Terms::default());
    assert_eq!(state.join(&later, 2, "again", NOW), Err(Refusal::Expelled.to_string()));
}

#[test]
fn a_rotation_waits_for_the_running_members_for_ten_minutes() {
    let mut state = founded();
    let mut duties = Duties::default();
    let seconds = std::time::Duration::from_secs;
    state.add(2, "on", Terms::default());
    state.add(3, "off", Terms::default());
    state.set_running("on", "passing");
    state.change(MemberCommand::Rotate(Box::new(NewKeys { gossip: Secret::new("g2"), root: None }))).unwrap();

    assert_eq!(state.gossip_keys(), ["g1", "g2"]);
    assert_eq!(duties.next(&state, seconds(5), NOW), None);
    state.confirm("key2");
    let Some(Duty::Advance { generation }) = duties.next(&state, seconds(6), NOW) else { panic!("it waits") };

    // The second one is out of date.
    state.change(MemberCommand::Advance(generation)).unwrap();
    state.change(MemberCommand::Advance(generation)).unwrap();
    assert_eq!(state.gossip_keys(), ["g2", "g1"]);

    assert_eq!(duties.next(&state, seconds(10), NOW), None);
    assert_eq!(duties.next(&state, seconds(609), NOW), None);
    assert_eq!(duties.next(&state, seconds(610), NOW), Some(Duty::Advance { generation: generation + 1 }));
}

#[test]
fn no_wall_clock_forgets_a_member_or_hurries_a_new_root() {
    let mut state = founded();
    let mut duties = Duties::default();
    let hours = |count: u64| std::time::Duration::from_secs(3600 * count);
    let far = NOW + 6 * 365 * DAY;
    state.add(2, "web-1", Terms { forget_after: GoDuration(DAY * 1_000_000_000), ..group() });

    assert_eq!(duties.next(&state, hours(0), far), None);
    assert_eq!(duties.next(&state, hours(1), NOW), None);
    assert_eq!(duties.next(&state, hours(2), far), None);
    assert_eq!(duties.next(&state, hours(3), far), Some(Duty::Rotate));
    assert_eq!(duties.next(&state, hours(24), NOW), Some(Duty::Forget { key: "key2".into() }));
}

#[test]
fn a_restore_keeps_the_members_and_their_tokens() {
    let mut state = founded();
    state.add(2, "gone", Terms::default());
    let mut archive = state.clone();
    state.expel("key2");
    state.add(3, "later", Terms::default());

    archive.restored_at(Index(100), state.level());
    archive.keep_members_of(&state);
    assert_eq!(archive.member_status(&AllowAll, NOW), state.member_status(&AllowAll, NOW));
    assert!(archive.acl_token(&uuid(2, 2)).is_none() && archive.acl_token_by_secret(&uuid(3, 102)).is_some());
}

#[test]
fn founding_from_a_backup_drops_its_servers_and_invitations() {
    let mut backup = founded();
    backup.add(2, "c1", Terms::default());
    backup.invite(3, Terms::default());
    let authority = backup.authority().unwrap().clone();

    let status = found(backup, authority, founding(7)).unwrap().member_status(&AllowAll, NOW);
    let ids = |members: &[MemberStatus]| Vec::from_iter(members.iter().map(|member| member.id.clone()));
    assert_eq!(ids(&status.members), [uuid(7, 0), uuid(2, 0)]);
    assert_eq!(ids(&status.expelled), [uuid(1, 0)]);
    assert!(status.invitations.is_empty());
}

#[test]
fn a_certificate_is_kept_until_it_is_due_or_the_root_has_changed() {
    let mut state = founded();
    let certify = |state: &State, shown: &Certificate, now| {
        state.authority().unwrap().certify(state.member("key1").unwrap(), shown.clone(), 5, now).unwrap()
    };
    let first = certify(&state, self_signed(key(2)).unwrap().certificate(), NOW);

    assert_eq!(first.not_after, NOW + 30 * DAY);
    assert_eq!(
        [14, 15, -1].map(|days| is_due([first.not_before, first.not_after], NOW + days * DAY)),
        [false, true, true]
    );
    assert_eq!(certify(&state, &first, NOW + DAY), first);
    assert_eq!(certify(&state, &first, NOW + 14 * DAY).not_after, NOW + 44 * DAY);

    let keys =
        NewKeys { gossip: Secret::new("g2"), root: Some(state.authority().unwrap().next_root(key(3), NOW).unwrap()) };
    state.change(MemberCommand::Rotate(Box::new(keys.clone()))).unwrap();
    assert_ne!(certify(&state, &first, NOW + DAY), first);
    assert!(state.change(MemberCommand::Rotate(Box::new(keys))).is_err(), "it follows a root that is gone");
}

#[test]
fn overdue_renewals_and_ending_invitations_are_shown() {
    let mut state = founded();
    state.add(2, "web-1", Terms { ttl: GoDuration(100 * DAY * 1_000_000_000), ..group() });
    state.set_running("web-1", "passing");
    let overdue =
        |days| state.member_status(&AllowAll, NOW + days * DAY).members.iter().filter(|it| it.renewal_overdue).count();

    assert_eq!([overdue(22), overdue(23)], [0, 1]);
    assert_eq!(state.groups_ending(NOW + 89 * DAY), []);
    assert_eq!(state.groups_ending(NOW + 91 * DAY), [("web".to_owned(), NOW + 100 * DAY)]);
}

#[test]
fn an_invitation_survives_pasting_but_no_typo() {
    let ticket = Ticket::read(&[&[7; 71][..], b"\0\x03dc1\0\0\0\x01a"].concat()).unwrap();
    let word = ticket.encode();
    let wrapped = format!("\u{feff}\"{}\r\n  {}\"\n", &word[..40], word[40..].to_uppercase());
    let utf16: Vec<u8> = wrapped.encode_utf16().flat_map(u16::to_le_bytes).collect();

    assert_eq!(Ticket::decode(wrapped.as_bytes()).as_ref(), Ok(&ticket));
    assert_eq!(Ticket::decode(&utf16), Ok(ticket));
    assert_eq!(Ticket::decode(b"hello"), Err(TicketError::NoInvitation));
    assert_eq!(Ticket::decode(b"curule2abc"), Err(TicketError::NewerVersion));

    for at in "curule1".len()..word.len() {
        let mut typed = word.clone().into_bytes();
        typed[at] = if typed[at] == b'x' { b'y' } else { b'x' };
        assert_eq!(Ticket::decode(&typed), Err(TicketError::Damaged), "at {at}");
    }
}
