//! `ServerDiscoveryService`: the list of live servers, for programs that talk to servers without an agent.

use std::sync::Arc;

use acl::{AllowAll, Authorizer, Secret};
use futures_util::{StreamExt as _, TryFutureExt as _, stream};
use net::grpc::{Messages, Method, Port};
use prost::Message;
use server::{ReadMode, ReadOptions};
use state::catalog::{CheckServiceNode, SERF_HEALTH, ServiceQuery};
use state::health::{HealthServiceNodes, PASSING};
use state::{Index, Level};
use tonic::{Request, Status};

use super::with;
use crate::route::follow::Follow;
use crate::rpc::grpc::token;
use crate::{Backoff, Error, LocalServer, MethodSpec};

const WATCH: MethodSpec =
    MethodSpec::read("/hashicorp.consul.serverdiscovery.ServerDiscoveryService/WatchServers", Level::FIRST)
        .on_any_server();
const BACKOFF: Backoff = Backoff::millis(100, 5000);
/// The token is checked at least this often, and before each list.
const WAIT: std::time::Duration = std::time::Duration::from_secs(60);

pub(super) fn method(server: &LocalServer) -> Method {
    Method::server_streaming(WATCH.name, Port::Public, with(server, watch_servers))
}

#[derive(Clone, PartialEq, Message)]
struct WatchServersRequest {
    #[prost(bool, tag = "1")]
    wan: bool,
}

#[derive(Clone, PartialEq, Message)]
struct ServerList {
    #[prost(message, repeated, tag = "1")]
    servers: Vec<Server>,
}

#[derive(Clone, PartialEq, Message)]
struct Server {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    address: String,
    #[prost(string, tag = "3")]
    version: String,
}

/// Sends the whole list, and again after each change.
fn watch_servers(server: LocalServer, request: Request<WatchServersRequest>) -> Messages<ServerList> {
    let opened = async move {
        server.admit_grpc(&WATCH, &request)?;
        let (token, wan) = (token(&request), request.get_ref().wan);
        server.require_token(&token).await?;
        let watch = ServersWatch { server, token, wan, follow: Follow::new(BACKOFF), sent: ServerList::default() };
        Ok(stream::try_unfold(watch, async |mut watch| Ok(Some((watch.next().await?, watch)))))
    };
    opened.try_flatten_stream().boxed()
}

struct ServersWatch {
    server: LocalServer,
    token: Secret,
    wan: bool,
    follow: Follow,
    sent: ServerList,
}

impl ServersWatch {
    /// Waits for a list that the client does not have. An empty one would make it forget all servers.
    async fn next(&mut self) -> Result<ServerList, Status> {
        loop {
            let read = |known| read_servers(&self.server, known);
            let rows = self.follow.next(read).await.map_err(|failure| failure.error)?;
            self.server.require_token(&self.token).await?;
            let list = ServerList { servers: rows.iter().filter_map(|row| listed(row, self.wan)).collect() };
            if !list.servers.is_empty() && list != self.sent {
                self.sent.clone_from(&list);
                return Ok(list);
            }
        }
    }
}

async fn read_servers(server: &LocalServer, known: Index) -> Result<(Index, Vec<CheckServiceNode>), Error> {
    let query = HealthServiceNodes(ServiceQuery { service_name: "consul".to_owned(), ..ServiceQuery::default() });
    let options = ReadOptions::blocking(known, Some(WAIT), ReadMode::Stale, &mut rand::rng());
    let may: Arc<dyn Authorizer> = Arc::new(AllowAll);
    server.read(&query, &options, &may).await.map(|found| (found.meta.index, found.answer))
}

/// `None` unless gossip shows the server as alive. Its other checks do not count.
fn listed(row: &CheckServiceNode, wan: bool) -> Option<Server> {
    let is_alive = row.checks.iter().any(|check| check.check_id == SERF_HEALTH && check.status == PASSING);
    let tagged = row.node.tagged_addresses.as_ref().and_then(|tagged| tagged.get("wan")).filter(|_| wan);
    let version = row.service.meta.as_ref().and_then(|meta| meta.get("version")).cloned().unwrap_or_default();
    (is_alive && row.service.id == "consul").then(|| Server {
        id: row.node.id.clone(),
        address: tagged.unwrap_or(&row.node.address).clone(),
        version,
    })
}
