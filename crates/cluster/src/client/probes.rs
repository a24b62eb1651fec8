//! Finds out whether the servers have a leader, and what has become of a token.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::Secret;
use answers::outage::Heard;
use answers::{Input, Question, Serial, TokenState, digest};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use state::acl::{Expanded, Policy, Token, TokenAnswer};
use tokio::time::sleep;

use super::ClientAnswers;
use super::read::Context;
use crate::tokens::lookup::fetch_token;
use crate::{Route, Servers};

const TIMEOUT: Duration = Duration::from_millis(900);
/// The server in use has this long to name a leader before the others are probed too.
const HEAD_START: Duration = Duration::from_millis(150);

impl ClientAnswers {
    /// `members` returns the size of the gossip pool.
    pub(crate) async fn follow_servers(self: &Arc<Self>, servers: &Servers, members: impl Fn() -> usize) {
        let mut changes = servers.changes();
        changes.mark_changed();

        while changes.changed().await.is_ok() {
            self.handle(Input::Servers { servers: servers.with(<[_]>::len), members: members() });
        }
    }
}

pub(super) async fn leader(route: Route) -> Input {
    let client = &route.client;
    let list = route.servers();
    let probe = |(at, address): (usize, SocketAddr)| async move {
        let delay = if at == 0 { Duration::ZERO } else { HEAD_START };
        sleep(delay).await;
        let leader = list?.leader_at(client, address, TIMEOUT.saturating_sub(delay)).await?;
        Some((at, !leader.is_empty()))
    };

    let servers = list.map(|servers| servers.addresses(|_| true)).unwrap_or_default();
    let mut probes: FuturesUnordered<_> = servers.iter().copied().enumerate().map(probe).collect();
    let mut heard = Heard::Nothing;
    while let Some(answer) = probes.next().await {
        match answer {
            Some((at, true)) => return Input::Probed { heard: Heard::Leader, outrun: (at > 0).then(|| servers[0]) },
            Some((_, false)) => heard = Heard::NoLeader,
            None => {}
        }
    }
    Input::Probed { heard, outrun: None }
}

pub(super) async fn token(route: Route, has_acls: bool, serial: Serial, question: Arc<Question>) -> Input {
    let state = match Context::of(&question).may.secret().filter(|_| has_acls) {
        Some(secret) => read_token(&route.admitted(), secret).await,
        None => TokenState::Valid { expires: i64::MAX, rules: None },
    };
    Input::Token { token: question.token, serial, state }
}

async fn read_token(route: &Route, secret: &Secret) -> TokenState {
    match fetch_token(route, secret).await {
        Ok(TokenAnswer { token: Some(token), expanded }) => TokenState::Valid {
            expires: token.expires().map_or(i64::MAX, |end| end.unix_seconds()),
            rules: Some(hash_of_rules(&token, &expanded.unwrap_or_default())),
        },
        // The anonymous token never ends. Its first answer must not depend on this call.
        _ if secret.is_empty() => TokenState::Valid { expires: i64::MAX, rules: None },
        Ok(_) => TokenState::Gone,
        Err(error) if error.is_unknown_token() => TokenState::Gone,
        Err(_) => TokenState::Unread,
    }
}

/// It is saved with the answers. So it depends only on the rules, and not on how a server encodes a token.
fn hash_of_rules(token: &Token, expanded: &Expanded) -> u64 {
    let hash = |policy: &Arc<Policy>| digest(&[policy.rules.as_bytes(), policy.datacenters.join(",").as_bytes()]);
    let policies: BTreeSet<_> = expanded.policies.iter().map(hash).collect();
    let all = digest(&[Vec::from_iter(policies).as_flattened(), token.rules.as_bytes()]);

    u64::from_be_bytes(*all.first_chunk().expect("the hash has 32 bytes"))
}
