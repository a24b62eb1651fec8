//! The limits that can keep records from a client, and what the log says about each.

/// Why a reply is incomplete or missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Limit {
    /// The answers do not fit into the UDP packet that the client accepts.
    OfferedSize,
    /// The client accepts more over UDP than a public address gets.
    PublicClient,
    /// The answers do not fit into one message over TCP.
    MessageSize,
    /// Not all aliases were followed to all their addresses.
    Aliases,
    /// An instance has an address that is neither an IP address nor a DNS name.
    InvalidName,
    /// Too many requests wait for the servers.
    WaitingForServers,
    /// Too many requests wait for recursors.
    WaitingForRecursors,
    /// A request that the agent has forwarded came back to it.
    OwnRecursor,
}

impl Limit {
    pub(crate) fn warning(self) -> &'static str {
        match self {
            Limit::OfferedSize => {
                "a DNS reply lacks records, because the client accepts no larger packet. Raise the client's EDNS size, \
                 or set dns_config.enable_truncate"
            }
            Limit::PublicClient => {
                "a DNS reply lacks records, because a public address gets at most 4096 bytes over UDP. Ask an agent \
                 on loopback or a private network, or use TCP"
            }
            Limit::MessageSize => {
                "a DNS reply lacks records, because they do not fit into one message. Use the HTTP API"
            }
            Limit::Aliases => {
                "a DNS reply lacks addresses, because its aliases form a loop, are too many, or take too long to resolve"
            }
            Limit::InvalidName => "a DNS reply lacks an instance, because its address is not a valid host name",
            Limit::WaitingForServers => "a DNS request is dropped, because too many requests wait for the servers",
            Limit::WaitingForRecursors => "a DNS request is not resolved, because too many requests wait for recursors",
            Limit::OwnRecursor => "a DNS request is not resolved, because the agent is its own recursor",
        }
    }
}
