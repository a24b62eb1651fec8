//! Certificate policies (RFC 5280, 6.1). An authority can require that some policy holds along the whole chain.
//!
//! No caller asks which policy that is. So the lowest level of the standard's tree is enough, and nothing can grow
//! beyond the size of the certificates.

use std::collections::BTreeSet;

use super::der::{FIELD, INTEGER, OID, Reader, SEQUENCE};
use super::{Certificate, Fault};

const ANY: &[u8] = b"\x55\x1d\x20\x00";

type Set<'a> = BTreeSet<&'a [u8]>;

#[derive(Default)]
pub(super) struct Policies<'a> {
    listed: Set<'a>,
    /// A policy, and its name below this certificate.
    mappings: Vec<(&'a [u8], &'a [u8])>,
    countdowns: Countdowns,
}

/// How many more certificates may follow until each rule begins. `None` means never.
#[derive(Default)]
struct Countdowns {
    policy_required: Option<u64>,
    mapping_banned: Option<u64>,
    any_banned: Option<u64>,
}

/// `chain` begins with the leaf and ends with the root, whose policies do not count.
pub(super) fn check(chain: &[&Certificate<'_>]) -> Result<(), Fault> {
    let [leaf, intermediates @ .., _] = chain else { return Ok(()) };
    let mut left = Countdowns::default();
    let mut valid = Set::from([ANY]);
    let mut all_have_policies = true;

    for certificate in intermediates.iter().rev() {
        let own = &certificate.extensions.policies;
        let is_self_issued = certificate.subject.der == certificate.issuer.der;
        let may_map = left.mapping_banned != Some(0);

        all_have_policies &= !own.listed.is_empty();
        if all_have_policies && may_map && own.mappings.iter().any(|(from, to)| *from == ANY || *to == ANY) {
            return Err(Fault::Policies);
        }

        valid = own.narrow(valid, is_self_issued || left.any_banned != Some(0));
        valid = own.rename(valid, may_map);
        left = left.after(u64::from(!is_self_issued), &own.countdowns);
    }

    let own = &leaf.extensions.policies;
    let is_required = left.after(1, &own.countdowns).policy_required == Some(0);
    if is_required && own.narrow(valid, left.any_banned != Some(0)).is_empty() {
        return Err(Fault::Policies);
    }
    Ok(())
}

impl<'a> Policies<'a> {
    pub(super) fn read_list(&mut self, mut value: Reader<'a>) -> Option<()> {
        let listed = value.enter(SEQUENCE)?.each(|item| item.enter(SEQUENCE)?.long_oid())?;
        listed.into_iter().all(|policy| self.listed.insert(policy)).then_some(())
    }

    pub(super) fn read_mappings(&mut self, mut value: Reader<'a>) -> Option<()> {
        self.mappings = value.enter(SEQUENCE)?.each(|item| {
            let mut pair = item.enter(SEQUENCE)?;
            pair.content(OID).zip(pair.content(OID))
        })?;
        Some(())
    }

    /// Like Go, this ignores negative numbers.
    pub(super) fn read_constraints(&mut self, mut value: Reader<'_>) -> Option<()> {
        let mut fields = value.enter(SEQUENCE)?;

        if fields.is_at(FIELD) {
            self.countdowns.policy_required = fields.number(FIELD)?.try_into().ok();
        }
        if fields.is_at(FIELD + 1) {
            self.countdowns.mapping_banned = fields.number(FIELD + 1)?.try_into().ok();
        }
        Some(())
    }

    pub(super) fn read_inhibit_any(&mut self, mut value: Reader<'_>) -> Option<()> {
        self.countdowns.any_banned = value.number(INTEGER)?.try_into().ok();
        Some(())
    }

    /// The policies that hold both above and in this certificate.
    fn narrow(&self, mut above: Set<'a>, may_use_any: bool) -> Set<'a> {
        let holds = |policy: &&[u8]| *policy != ANY && (above.contains(policy) || above.contains(ANY));
        let shared: Set<'a> = self.listed.iter().copied().filter(holds).collect();

        if may_use_any && self.listed.contains(ANY) {
            above.extend(shared);
            return above;
        }
        shared
    }

    /// The policies by their names below this certificate. Where mapping is banned, a mapped policy ends.
    fn rename(&self, mut valid: Set<'a>, may_map: bool) -> Set<'a> {
        let used = self.mappings.iter().filter(|(from, _)| may_map && (valid.contains(from) || valid.contains(ANY)));
        let renamed: Vec<_> = used.map(|(_, to)| *to).collect();

        for (from, _) in &self.mappings {
            valid.remove(from);
        }
        valid.extend(renamed);
        valid
    }
}

impl Countdowns {
    /// A certificate can only shorten a countdown.
    fn after(&self, steps: u64, own: &Countdowns) -> Countdowns {
        let next = |left: Option<u64>, own| left.map(|left| left.saturating_sub(steps)).into_iter().chain(own).min();
        Countdowns {
            policy_required: next(self.policy_required, own.policy_required),
            mapping_banned: next(self.mapping_banned, own.mapping_banned),
            any_banned: next(self.any_banned, own.any_banned),
        }
    }
}
