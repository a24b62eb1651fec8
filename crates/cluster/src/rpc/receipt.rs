//! The identity of a write, as it travels between agents. Consul and older releases ignore it.

use bytes::Bytes;
use prost::Message as _;
use state::receipt::WriteId;

use crate::Error;

/// More than the longest valid one.
const BYTES_MAX: usize = 2048;

/// The field `WriteIdentity` of a call.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Identity {
    /// The only datacenter that may execute the write. The index in `id` is one of its log.
    #[prost(string, tag = 1)]
    pub datacenter: String,
    #[prost(message, required, tag = 2)]
    pub id: WriteId,
}

impl Identity {
    pub(crate) fn pack(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    pub(crate) fn unpack(bytes: &[u8]) -> Result<Self, Error> {
        if bytes.len() > BYTES_MAX {
            return Err(Error::other(format!("the identity of the write has more than {BYTES_MAX} bytes")));
        }
        Identity::decode(bytes)
            .map_err(|error| Error::other(format!("cannot decode the identity of the write: {error}")))
    }
}
