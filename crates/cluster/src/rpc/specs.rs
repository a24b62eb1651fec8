//! The declarations of methods that have no request type, or that this folder calls itself.

use state::Level;

use crate::{MethodSpec, RateClass};

pub(crate) const PING: MethodSpec = status("Status.Ping").never_relayed();
pub(crate) const LEADER: MethodSpec = status("Status.Leader");
pub(crate) const PEERS: MethodSpec = status("Status.Peers");
pub(crate) const RAFT_STATS: MethodSpec = status("Status.RaftStats").never_relayed();
/// The agent answers it, from its WAN pool.
pub const LIST_DATACENTERS: MethodSpec =
    MethodSpec::read("Catalog.ListDatacenters", Level::FIRST).on_any_server().without_token();
pub(crate) const RENEW: MethodSpec = MethodSpec::write("Session.Renew", Level::FIRST).repeatable();
/// Exchanges an ACL token for a certificate.
pub const AUTO_ENCRYPT: MethodSpec = MethodSpec::write("AutoEncrypt.Sign", Level::MESH);
/// Exchanges a JWT for a certificate and a configuration. Compat: Consul counts it as a read.
pub const AUTO_CONFIG: MethodSpec =
    MethodSpec::write("AutoConfig.InitialConfiguration", Level::MESH).counted_as(RateClass::Read).without_token();
pub(crate) const TRANSFER_LEADER: MethodSpec =
    MethodSpec::write("Operator.TransferLeader", Level::FIRST).since_consul([1, 15, 0]).exempt();
pub(crate) const SUBSCRIBE: MethodSpec =
    MethodSpec::read("/subscribe.StateChangeSubscription/Subscribe", Level::FIRST).on_any_server();
/// The route of a method that Curule lacks. It may be a write.
pub(crate) const UNKNOWN_METHOD: MethodSpec = MethodSpec::write("(unknown)", Level::FIRST).without_token();

const fn status(name: &'static str) -> MethodSpec {
    MethodSpec::read(name, Level::FIRST).on_any_server().exempt().without_token().never_audited()
}
