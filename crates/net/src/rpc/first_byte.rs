//! The first byte of an RPC connection, which selects its protocol. With TLS, a second such byte follows the handshake.
//!
//! Not here: TLS without the byte [`TLS`] before it, which only mesh gateways bring (`gateways.rs`).

/// TLS follows, and in it another first byte.
pub(super) const TLS: u8 = 3;

/// The kinds of connections that are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstByte {
    /// A single sequence of net/rpc calls.
    Calls,
    /// Raft messages between servers.
    Raft,
    /// A multiplexed session whose streams carry net/rpc calls.
    Session,
    /// One snapshot, saved or restored.
    Snapshot,
    /// gRPC over HTTP/2.
    Grpc,
}

impl FirstByte {
    pub fn byte(self) -> u8 {
        match self {
            FirstByte::Calls => 0,
            FirstByte::Raft => 1,
            FirstByte::Session => 4,
            FirstByte::Snapshot => 5,
            FirstByte::Grpc => 8,
        }
    }

    /// `None` for a byte that is not supported.
    pub fn of(byte: u8) -> Option<FirstByte> {
        [FirstByte::Calls, FirstByte::Raft, FirstByte::Session, FirstByte::Snapshot, FirstByte::Grpc]
            .into_iter()
            .find(|kind| kind.byte() == byte)
    }
}
