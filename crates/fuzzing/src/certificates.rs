//! The certificate that a stranger shows in a TLS handshake.

use net::tls::x509::{Demand, Purpose, Roots};

/// The start of 2030, when the seeds are valid.
const NOW: i64 = 1_893_456_000;

/// A certificate cannot vouch for itself. If it is trusted, asking for a name never makes it more acceptable.
pub fn x509_certificates(der: &[u8]) {
    let named = Demand { purpose: Purpose::Server, host: Some("web.corp.test"), now: NOW };
    let unnamed = Demand { host: None, ..named };

    let refusal = Roots::default().verify(der, &[der], named).expect_err("nothing is trusted");
    assert!(!refusal.to_string().contains('\n'), "a stranger can add a line to the log");

    let roots = Roots::new(&[der]);
    assert!(roots.verify(der, &[der], named).is_err() || roots.verify(der, &[der], unnamed).is_ok());
}
