//! Pings of nodes without an agent: passing when an ICMP echo request is answered.

use std::fmt::Display;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

use local::check::Obstacle;
use net::dial::{self, DialCause};
use net::networks::Networks;
use tokio::time::{Instant, timeout_at};

use super::{Verdict, obstacle};

#[derive(Clone, Debug)]
pub struct Ping {
    pub host: String,
    pub timeout: Duration,
    pub networks: Networks,
}

impl Ping {
    pub async fn run(&self) -> Verdict {
        let deadline = Instant::now() + self.timeout;
        let socket = match self.address(deadline).await.map(net::ping::Ping::open) {
            Ok(Ok(socket)) => socket,
            Ok(Err(error)) if error.kind() == ErrorKind::PermissionDenied => {
                return self
                    .failure("the agent's group is not in net.ipv4.ping_group_range", Some(Obstacle::Forbidden));
            }
            Ok(Err(error)) => return self.failure(&error, obstacle::of_system(&error).or(Some(Obstacle::NoRoute))),
            Err(cause) => return self.failure(&cause, obstacle::of_cause(&cause)),
        };

        match timeout_at(deadline, socket.until_reply(rand::random())).await {
            Ok(Ok(())) => Verdict::passing(format!("ping {}: the node answers", self.host)),
            Ok(Err(error)) => self.failure(&error, obstacle::of_system(&error)),
            Err(_) => self.failure("no answer", None),
        }
    }

    async fn address(&self, deadline: Instant) -> Result<IpAddr, DialCause> {
        let all = dial::lookup(&self.host, Some(deadline)).await?;
        let allowed = all.into_iter().filter(|address| self.networks.allows(*address));
        allowed.min_by_key(IpAddr::is_ipv6).ok_or(DialCause::OutsideNetworks)
    }

    fn failure(&self, cause: impl Display, obstacle: Option<Obstacle>) -> Verdict {
        Verdict::failed(format!("ping {}: {cause}", self.host), obstacle)
    }
}
