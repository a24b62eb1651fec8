//! When certificates are renewed. `dice` is a random number from 0 to 1, so that agents do not all ask at once.

use std::time::Duration;

use cluster::Backoff;
use wire::time::GoTime;

/// Even certificates that are about to expire with their issuer are not renewed more often than this.
const RENEWAL_MIN: Duration = Duration::from_secs(1);
pub(crate) const RETRY: Backoff = Backoff::millis(500, 15_000);
/// The time for each certificate in the datacenter after a rotation: half of the default signing rate is used.
const SPREAD_EACH: Duration = Duration::from_millis(40);
const SPREAD_MAX: Duration = Duration::from_secs(30);

/// When 60 to 80 % of the time from receiving a certificate to its expiry has passed. The rest is left for outages of the
/// servers.
pub(super) fn renewal(received: GoTime, expiry: GoTime, dice: f64) -> GoTime {
    received.plus(expiry.since(&received).to_std().mul_f64(0.6 + 0.2 * dice).max(RENEWAL_MIN).into())
}

/// The delay after receiving a certificate that is not valid yet.
pub(super) fn after_early(dice: f64) -> Duration {
    Duration::from_secs(15) + SPREAD_MAX.mul_f64(dice)
}

/// The delay after a rotation, in a datacenter with about this many certificates.
pub(super) fn after_rotation(certificates: usize, dice: f64) -> Duration {
    let spread = SPREAD_EACH.saturating_mul(u32::try_from(certificates).unwrap_or(u32::MAX));
    spread.clamp(RENEWAL_MIN, SPREAD_MAX).mul_f64(dice)
}

#[cfg(test)]
mod tests {
    use super::{GoTime, after_rotation, renewal};

    #[test]
    fn renewals_are_spread_and_leave_a_fifth_of_the_lifetime() {
        let at = |expiry, dice| renewal(GoTime::from_unix(0, 0), GoTime::from_unix(expiry, 0), dice).unix_seconds();
        assert_eq!([at(1000, 0.0), at(1000, 1.0), at(-5, 0.0)], [600, 800, 1]);
        assert_eq!([1, 250, usize::MAX].map(|count| after_rotation(count, 1.0).as_secs()), [1, 10, 30]);
    }
}
