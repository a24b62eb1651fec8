//! Service names in parameters and arguments: `[[<partition>/]<namespace>/]<name>`, or `peer:<peer>/[<namespace>/]<name>`.

use super::{Connection, Intention};

const PEER: &str = "peer:";

#[derive(Debug, Clone, Copy, Default)]
pub struct ServiceName<'a> {
    pub peer: &'a str,
    pub partition: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
}

impl<'a> ServiceName<'a> {
    /// A service of this cluster.
    pub fn local(text: &'a str) -> Result<Self, &'static str> {
        if text.starts_with(PEER) { Err("cannot specify a peer here") } else { ServiceName::any(text) }
    }

    /// A service of this cluster or of a peer.
    pub fn any(text: &'a str) -> Result<Self, &'static str> {
        let parts: Vec<&str> = text.splitn(4, '/').collect();
        let empty = ServiceName::default();
        Ok(match (parts[0].strip_prefix(PEER), &parts[..]) {
            (Some(_), [_]) => return Err("need to specify the service name as well"),
            (Some(peer), [_, name]) => ServiceName { peer, name, ..empty },
            (Some(peer), [_, namespace, name]) => ServiceName { peer, namespace, name, ..empty },
            (None, [name]) => ServiceName { name, ..empty },
            (None, [namespace, name]) => ServiceName { namespace, name, ..empty },
            (None, [partition, namespace, name]) => ServiceName { partition, namespace, name, ..empty },
            _ => return Err("input can contain at most two '/'"),
        })
    }

    pub fn connection_to(self, destination: Self) -> Connection {
        Connection {
            source_peer: self.peer.into(),
            source_type: "consul".into(),
            source_partition: self.partition.into(),
            source_ns: self.namespace.into(),
            source_name: self.name.into(),
            destination_partition: destination.partition.into(),
            destination_ns: destination.namespace.into(),
            destination_name: destination.name.into(),
        }
    }
}

/// An intention for this connection, with the other fields of `rest`.
pub fn intention_for(connection: Connection, rest: Intention) -> Intention {
    Intention {
        id: String::new(),
        source_partition: connection.source_partition,
        source_ns: connection.source_ns,
        source_name: connection.source_name,
        destination_partition: connection.destination_partition,
        destination_ns: connection.destination_ns,
        destination_name: connection.destination_name,
        ..rest
    }
}
