//! A server's certificate for HTTPS, from the cluster's root.
//!
//! Invariants: the server signs it with the key in its own state, so it needs no leader. Its key is never stored. It is
//! sent with all earlier roots, so an old CA file stays good.

use std::net::SocketAddr;
use std::time::Duration;

use ca::Names;
use cluster::LocalServer;
use cluster::features::member::new_key;
use net::tls::enrolled::IssuedIdentity;
use server::wall_clock;
use state::Error;
use state::member::{Authority, HttpsOffer, is_due, self_signed};
use tokio::time::sleep;

use super::renewal::LOG;
use crate::Agent;

const TICK: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(10);

/// The root and the dates of the certificate in use.
type Issued = (String, [i64; 2]);

impl Agent {
    /// Keeps a current certificate in `identity` until the agent stops. Clients are told to use `address`.
    pub fn offer_https(&self, identity: IssuedIdentity, names: Names, address: SocketAddr) {
        let (Some(membership), Some(server)) = (self.shared.membership.get(), self.cluster().server()) else { return };
        let _ = membership.https.set((address, names.clone()));

        let agent = self.clone();
        let server = server.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = keep_current(&server, &identity, &names) => {}
                () = agent.stopped() => {}
            }
        });
    }

    /// `host` is the name that the client will use in place of the address, or empty.
    pub fn https_offer(&self, host: &str) -> Result<HttpsOffer, Error> {
        let by_hand = "this cluster was set up by hand, so HTTPS uses the certificates that you configure";
        let membership = self.shared.membership.get().ok_or_else(|| Error::invalid(by_hand))?;
        let server =
            self.cluster().server().ok_or_else(|| Error::invalid("only servers offer HTTPS. Ask one of them"))?;

        let off = "this server has no HTTPS from the cluster's root. That needs `cluster { https = true }`, a restart, a free \
                   port and no certificate in `tls`";
        let (address, names) = membership.https.get().ok_or_else(|| Error::invalid(off))?;
        if !host.is_empty() && !covers(names, host) {
            let text = format!("the certificate is not valid for {host:?}. Add it to cluster.https_names, and restart");
            return Err(Error::invalid(text));
        }

        let state = server.state();
        let authority =
            state.authority().ok_or_else(|| Error::failed("this server has not caught up with a leader"))?;
        let ca_certificate = authority.anchor().map_err(|error| Error::failed(error.to_string()))?;
        Ok(HttpsOffer { address: address.to_string(), ca_certificate })
    }
}

fn covers(names: &Names, host: &str) -> bool {
    let has_name = |name: &String| name.eq_ignore_ascii_case(host);
    host.parse().map_or_else(|_| names.dns.iter().any(has_name), |ip| names.ips.contains(&ip))
}

async fn keep_current(server: &LocalServer, identity: &IssuedIdentity, names: &Names) {
    let mut issued: Option<Issued> = None;

    loop {
        let now = wall_clock().unix_seconds();
        let is_current =
            |it: &Authority| issued.as_ref().is_some_and(|(root, dates)| *root == it.root && !is_due(*dates, now));
        // A new server has no authority until it has caught up.
        let outdated = server.state().authority().filter(|authority| !is_current(authority)).cloned();

        if let Some(authority) = outdated {
            match issue(&authority, identity, names, now).await {
                Ok(dates) => issued = Some((authority.root, dates)),
                Err(error) => {
                    tracing::error!(target: LOG, %error, "failed to make the certificate for HTTPS, will retry");
                    sleep(RETRY).await;
                }
            }
        }
        sleep(TICK).await;
    }
}

async fn issue(
    authority: &Authority,
    identity: &IssuedIdentity,
    names: &Names,
    now: i64,
) -> Result<[i64; 2], ca::Error> {
    let key = new_key().await?;
    let pem = key.pem().clone();
    let certificate = authority.sign(self_signed(key)?.certificate(), names, rand::random(), now)?;

    let chain = certificate.pem() + &authority.chain.concat();
    identity.set(&chain, pem.expose()).map_err(|error| ca::Error::new(error.to_string()))?;
    Ok([certificate.not_before, certificate.not_after])
}
