//! Finds out whether the servers have a leader, and when a token expires.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use answers::outage::Heard;
use answers::{Input, Question, Serial};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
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

pub(super) async fn expiry(route: Route, has_acls: bool, serial: Serial, question: Arc<Question>) -> Input {
    let end = match Context::of(&question).may.secret().filter(|secret| !secret.is_empty() && has_acls) {
        Some(secret) => {
            fetch_token(&route.admitted(), secret).await.ok().and_then(|answer| Some(answer.token?.expires()))
        }
        None => Some(None),
    };

    let expires = end.map(|end| end.map_or(i64::MAX, |end| end.unix_seconds()));
    Input::Expiry { token: question.token, serial, expires }
}
