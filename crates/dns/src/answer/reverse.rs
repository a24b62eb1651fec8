//! Reverse lookups: from an address to a name (`in-addr.arpa`, `ip6.arpa`).

use bytes::Bytes;
use domain::base::Name;
use domain::base::iana::{Rcode, Rtype};
use rand::Rng;
use state::catalog::{CatalogListNodes, CatalogServiceNodes, NodesQuery, ServiceQuery};

use super::address::ip;
use super::source::{Fetched, LookupError};
use super::{Answerer, Handled, Outcome, Subject, Zone, fail_recursion};
use crate::labels;
use crate::message::Reply;
use crate::name::{self, Starts};
use crate::record::{Content, Record};

/// Whether a name is below `arpa`.
pub(super) fn covers(name: &Name<Bytes>) -> bool {
    let wire = name.as_slice();
    Starts::of(wire).of_last(1).is_some_and(|start| wire[start..].eq_ignore_ascii_case(b"\x04arpa\0"))
}

impl<R: Rng> Answerer<'_, R> {
    /// Compat: the type of the question does not matter, and the reply is not shortened.
    pub(super) fn reverse(self, octets: &mut Vec<u8>) -> Handled {
        let question = &self.request.question;
        let settings = self.settings();
        let compress = !settings.disable_compression;
        let mut reply = Reply::new(Rcode::NOERROR);
        reply.authoritative = true;
        reply.recursion_available = !settings.recursors.is_empty();
        // Reverse names are in none of our zones, so the SOA record is that of the main zone.
        let labels = Starts::of(settings.domain.as_slice()).len();
        let zone = Zone { name: settings.domain.clone(), labels, canonical: settings.domain.clone() };
        if question.rtype == Rtype::SOA {
            reply.authority.extend(self.soa(&zone));
        }
        let mut outcome = Outcome::Reply;
        match self.name_of_address() {
            Ok(Some(target)) => {
                reply.answer.push(Record { owner: question.name.clone(), ttl_s: 0, content: Content::Ptr(target) });
            }
            Err(LookupError::Others) => return Handled::new(Outcome::Fetch, Subject::Reverse),
            // If the catalog has no name for the address, upstream resolvers may have one.
            _ if reply.recursion_available => {
                fail_recursion(self.request, compress, octets);
                return Handled::new(Outcome::Recurse, Subject::Reverse);
            }
            Err(LookupError::Failed(_)) => (reply.rcode, reply.authoritative) = (Rcode::SERVFAIL, false),
            Ok(None) => {
                reply.rcode = Rcode::NXDOMAIN;
                reply.authority.extend(self.soa(&zone));
            }
        }
        reply.is_stale = self.context.fetched.is_some_and(Fetched::is_stale);
        reply.write(self.request, compress, octets);
        if octets.is_empty() {
            outcome = Outcome::Ignore;
        }
        Handled::new(outcome, Subject::Reverse)
    }

    /// The first node with the address, else the first service.
    fn name_of_address(&self) -> Result<Option<Name<Bytes>>, LookupError> {
        let Some(wanted) = labels::reverse(&self.request.question.name) else { return Ok(None) };
        let (context, domain) = (self.context, &self.settings().domain);
        let nodes = CatalogListNodes(NodesQuery::default());
        let nodes = context.ask(&nodes)?.answer;
        if let Some(node) = nodes.iter().find(|node| ip(&node.address) == Some(wanted)) {
            return Ok(name::below(&[&node.node, "node", &node.datacenter], domain));
        }
        let address = wanted.to_string();
        let services = ServiceQuery { service_address: address.clone(), ..ServiceQuery::default() };
        let services = context.ask(&CatalogServiceNodes(services))?;
        let row = services.answer.iter().find(|row| row.service().address == address);
        Ok(row.and_then(|row| name::below(&[&row.service().service, "service", &row.node().datacenter], domain)))
    }
}
