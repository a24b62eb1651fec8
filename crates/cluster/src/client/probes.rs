//! Finds out whether the servers have a leader, and what has become of a token.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::Secret;
use answers::outage::Heard;
use answers::{Input, Question, Serial, TokenState};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use state::acl::TokenAnswer;
use tokio::time::sleep;

use super::ClientAnswers;
use super::read::Context;
use crate::tokens::lookup::{TokenCache, fetch_token};
use crate::{Error, Route, Servers};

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

pub(super) async fn token(route: Route, tokens: TokenCache, serial: Serial, question: Arc<Question>) -> Input {
    let state = match Context::of(&question).may.secret().filter(|_| tokens.enabled()) {
        Some(secret) => read_token(&route.admitted(), &tokens, secret).await,
        None => TokenState::Valid { expires: i64::MAX, rules: None },
    };
    Input::Token { token: question.token, serial, state }
}

async fn read_token(route: &Route, tokens: &TokenCache, secret: &Secret) -> TokenState {
    match &fetch_token(route, secret).await {
        Ok(answer @ TokenAnswer { token: Some(token), .. }) => TokenState::Valid {
            expires: token.expires().map_or(i64::MAX, |end| end.unix_seconds()),
            rules: tokens.discovery_rules(answer),
        },
        // The anonymous token never ends. Its first answer must not depend on this call.
        _ if secret.is_empty() => TokenState::Valid { expires: i64::MAX, rules: None },
        // Consul's servers report the token as a missing record.
        Ok(_) | Err(Error::Refused(state::Error::NotFound(_))) => TokenState::Gone,
        Err(error) if error.is_unknown_token() => TokenState::Gone,
        Err(_) => TokenState::Unread,
    }
}
