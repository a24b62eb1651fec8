//! The two methods that an agent may call before it has a certificate. `agent::enrollment` answers them.
//!
//! Invariants: such a caller reaches no other method and no other datacenter.

use bytes::Bytes;

use super::Dispatcher;
use super::dispatch::options_of;

/// Exchanges an ACL token for a certificate.
pub const AUTO_ENCRYPT: &str = "AutoEncrypt.Sign";
/// Exchanges a JWT for a certificate and a configuration.
pub const AUTO_CONFIG: &str = "AutoConfig.InitialConfiguration";

impl Dispatcher {
    pub(super) async fn answer_enrollment(self, method: String, args: Bytes) -> Result<Vec<u8>, String> {
        if method != AUTO_ENCRYPT && method != AUTO_CONFIG {
            return Err(format!("rpc: can't find service {method}"));
        }
        let (theirs, ours) = (options_of(&args).datacenter, &*self.far.datacenter);
        if !theirs.is_empty() && theirs != ours {
            return Err(format!(
                "mismatched datacenter (client_dc='{theirs}' server_dc='{ours}'); check client has same datacenter set \
                 as servers"
            ));
        }
        self.answer(&method, args).await
    }
}
