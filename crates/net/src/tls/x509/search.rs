//! Looks for a chain from a peer's certificate to a root, depth first. One valid chain is enough.
//!
//! Invariants: a stranger can cause at most [`ISSUERS_MAX`] checks of signatures. Names and policies are compared only
//! in chains that a root has signed. "Unknown authority" is the reason only if there is no other.

use super::{Certificate, Demand, Fault, Refusal, Roots, policies};

/// How many possible issuers are tried in all, as in Go. It also limits the depth of the recursion.
const ISSUERS_MAX: usize = 100;
/// How many pairs of a name and a constraint are compared in all. Go had this limit while it compared each pair.
const COMPARISONS_MAX: usize = 250_000;

/// The leaf comes first.
type Chain<'a> = [&'a Certificate<'a>];

struct Search<'a> {
    roots: &'a Roots,
    sent: &'a [Certificate<'a>],
    demand: Demand<'a>,
    issuers_left: usize,
    comparisons_left: usize,
}

pub(super) fn find_chain(
    roots: &Roots,
    leaf: &Certificate<'_>,
    sent: &[Certificate<'_>],
    demand: Demand<'_>,
) -> Result<(), Refusal> {
    Search { roots, sent, demand, issuers_left: ISSUERS_MAX, comparisons_left: COMPARISONS_MAX }.complete(&[leaf])
}

enum Issuer<'a> {
    Root(&'a [u8]),
    Sent(&'a Certificate<'a>),
}

impl<'a> Search<'a> {
    fn complete(&mut self, chain: &Chain<'_>) -> Result<(), Refusal> {
        let top = chain[chain.len() - 1];
        let mut reason = None;

        for issuer in self.issuers_of(top) {
            self.issuers_left = self.issuers_left.checked_sub(1).ok_or(Fault::TooCostly("signature checks"))?;
            let verdict = match issuer {
                Issuer::Root(der) => self.follow(chain, &Certificate::parse(der)?, true),
                Issuer::Sent(certificate) => self.follow(chain, certificate, false),
            };
            match verdict {
                Ok(()) => return Ok(()),
                Err(Refusal { fault: Fault::UnknownAuthority, .. }) => {}
                Err(refusal) => reason = reason.or(Some(refusal)),
            }
        }

        let reason = reason.or_else(|| self.roots.malformed.get(top.issuer.der).cloned());
        Err(reason.unwrap_or_else(|| Fault::UnknownAuthority.into()))
    }

    /// All with the right name, roots first. Key IDs only decide the order.
    fn issuers_of(&self, certificate: &Certificate<'_>) -> Vec<Issuer<'a>> {
        let name = certificate.issuer.der;
        let wanted = certificate.extensions.issuer_key_id;
        let rank = |id: &[u8]| (id != wanted, !id.is_empty() && !wanted.is_empty());

        let mut roots: Vec<_> = self.roots.named(name).iter().collect();
        roots.sort_by_key(|root| rank(&root.key_id));

        let mut sent: Vec<_> = self.sent.iter().filter(|sent| sent.subject.der == name).collect();
        sent.sort_by_key(|sent| rank(sent.extensions.key_id));

        roots.into_iter().map(|root| Issuer::Root(&root.der)).chain(sent.into_iter().map(Issuer::Sent)).collect()
    }

    fn follow(&mut self, chain: &Chain<'_>, issuer: &Certificate<'_>, is_root: bool) -> Result<(), Refusal> {
        let intermediates = chain.len() - 1;
        let is_circle = chain.iter().any(|below| identity(below) == identity(issuer));
        if is_circle || !chain[intermediates].is_signed_by(issuer, intermediates == 0)? {
            return Err(Fault::UnknownAuthority.into());
        }

        issuer.check_usable(self.demand.now).map_err(|fault| issuer.blame(fault))?;
        issuer.check_may_sign(is_root, intermediates).map_err(|fault| issuer.blame(fault))?;

        let longer = [chain, &[issuer]].concat();
        if is_root { self.check_whole(&longer) } else { self.complete(&longer) }
    }

    fn check_whole(&mut self, chain: &Chain<'_>) -> Result<(), Refusal> {
        policies::check(chain)?;
        chain[0].check_purpose(self.demand.purpose)?;

        for (at, authority) in chain.iter().enumerate().skip(1) {
            authority.check_purpose(self.demand.purpose).map_err(|fault| authority.blame(fault))?;
            self.check_names(authority, &chain[..at]).map_err(|fault| authority.blame(fault))?;
        }
        Ok(())
    }

    fn check_names(&mut self, authority: &Certificate<'_>, below: &Chain<'_>) -> Result<(), Fault> {
        let Some(constraints) = &authority.extensions.constraints else { return Ok(()) };

        for certificate in below {
            let names = &certificate.extensions.names;
            let left = self.comparisons_left.checked_sub(names.count().saturating_mul(constraints.count()));

            self.comparisons_left = left.ok_or(Fault::TooCostly("comparisons of names"))?;
            constraints.check(names)?;
        }
        Ok(())
    }
}

/// What stays the same when another authority signs a certificate.
fn identity<'a>(certificate: &Certificate<'a>) -> [&'a [u8]; 3] {
    [certificate.subject.der, certificate.key.der, certificate.extensions.names.der]
}
