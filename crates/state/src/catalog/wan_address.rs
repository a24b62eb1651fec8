//! Translates node and service addresses to their tagged WAN addresses for other datacenters (`translate_wan_addrs`).

use std::sync::Arc;

use super::{CheckServiceNode, Node, NodeService, ServiceNode};

/// How the translated result will be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WanAddress {
    /// For display: only the main address changes.
    Shown,
    /// For selection by address family, as in DNS: the tagged addresses change too.
    Chosen,
}

const FAMILIES: [(&str, &str); 2] = [("lan_ipv6", "wan_ipv6"), ("lan_ipv4", "wan_ipv4")];
const WAN: &str = "wan";

impl WanAddress {
    pub fn of_node(self, node: &mut Arc<Node>) {
        let Some(mut tagged) = node.tagged_addresses.clone() else { return };
        let mut address = tagged.get(WAN).cloned().unwrap_or_else(|| node.address.clone());
        for (lan, wan) in FAMILIES {
            if let Some(wan) = tagged.get(wan).cloned() {
                tagged.insert(lan.to_owned(), wan);
            }
        }
        // Compat: a family-specific address takes precedence over the generic one, and IPv6 over IPv4.
        if let (WanAddress::Shown, Some(first)) = (self, FAMILIES.iter().find_map(|(lan, _)| tagged.get(*lan))) {
            address.clone_from(first);
        }
        let node = Arc::make_mut(node);
        node.address = address;
        if self == WanAddress::Chosen {
            node.tagged_addresses = Some(tagged);
        }
    }

    pub fn of_service(self, service: &mut Arc<NodeService>) {
        let Some(mut tagged) = service.tagged_addresses.clone() else { return };
        let general = tagged.get(WAN).cloned();
        let port = general.as_ref().map_or(service.port, |wan| wan.port);
        let mut address = general.map_or_else(|| service.address.clone(), |wan| wan.address);
        for (lan, wan) in FAMILIES {
            if let Some(wan) = tagged.get(wan).cloned() {
                tagged.insert(lan.to_owned(), wan);
            }
        }
        if let (WanAddress::Shown, Some(first)) = (self, FAMILIES.iter().find_map(|(lan, _)| tagged.get(*lan))) {
            address.clone_from(&first.address);
        }
        let service = Arc::make_mut(service);
        (service.address, service.port) = (address, port);
        if self == WanAddress::Chosen {
            service.tagged_addresses = Some(tagged);
        }
    }

    pub fn of_instances(self, instances: &mut [CheckServiceNode]) {
        for instance in instances {
            self.of_node(&mut instance.node);
            self.of_service(&mut instance.service);
        }
    }

    pub fn of_rows(self, rows: &mut [ServiceNode]) {
        for row in rows {
            let (mut node, mut service) = (Arc::clone(row.node()), Arc::clone(row.service()));
            self.of_node(&mut node);
            self.of_service(&mut service);
            *row = row.with(node, service);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::WanAddress;
    use crate::catalog::{Node, NodeService, ServiceAddress};

    #[test]
    fn nodes_are_reached_at_their_wan_address() {
        let node = |tags: &[(&str, &str)]| {
            let tagged = tags.iter().map(|(tag, address)| ((*tag).to_owned(), (*address).to_owned())).collect();
            Arc::new(Node { address: "10.0.0.1".into(), tagged_addresses: Some(tagged), ..Node::default() })
        };
        for (tags, shown, chosen) in [
            (&[][..], "10.0.0.1", None),
            (&[("wan", "1.1.1.1")], "1.1.1.1", None),
            (&[("lan_ipv4", "10.0.0.1"), ("wan", "1.1.1.1"), ("wan_ipv4", "1.1.1.1")], "1.1.1.1", Some("1.1.1.1")),
            (&[("lan_ipv4", "10.0.0.1"), ("wan", "1.1.1.1")], "10.0.0.1", Some("10.0.0.1")),
        ] {
            let mut moved = node(tags);
            WanAddress::Shown.of_node(&mut moved);
            assert_eq!((moved.address.as_str(), &moved.tagged_addresses), (shown, &node(tags).tagged_addresses));
            let mut moved = node(tags);
            WanAddress::Chosen.of_node(&mut moved);
            assert_eq!(moved.tagged_addresses.as_ref().unwrap().get("lan_ipv4").map(String::as_str), chosen);
        }
    }

    #[test]
    fn service_ports_are_translated_too() {
        let wan = ServiceAddress { address: "1.1.1.1".into(), port: 8080 };
        let tagged = Some([("wan".to_owned(), wan)].into());
        let mut service = Arc::new(NodeService { port: 80, tagged_addresses: tagged, ..NodeService::default() });
        WanAddress::Shown.of_service(&mut service);
        assert_eq!((service.address.as_str(), service.port), ("1.1.1.1", 8080));
    }
}
