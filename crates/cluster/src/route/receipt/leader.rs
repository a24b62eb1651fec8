//! The leader's side: looks for a write's receipt, and proposes the write with its identity.
//!
//! Invariants: the lookup precedes everything that could refuse the write, even the check of its token. A repeat first
//! puts a barrier into the log. Otherwise it could be refused, and a delayed earlier attempt be applied afterwards.

use std::sync::Arc;

use acl::{Authorizer, ForwardedToken, Secret};
use futures_util::future::BoxFuture;
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use state::receipt::{Recalled, Skip, WriteId};
use state::{Command, Index, Outcome, prepared_query};
use wire::msgpack;

use crate::route::calling::decode;
use crate::rpc::Stamp;
use crate::rpc::audit::{self, Object};
use crate::rpc::receipt::Identity;
use crate::{Error, LocalServer, MethodSpec};

tokio::task_local! {
    /// The named write that this server executes. As an argument, it would have to pass through every endpoint.
    pub(crate) static CURRENT: Option<Box<Lookup>>;
}

/// What the table says about a write.
pub(crate) enum Lookup {
    New(WriteId),
    Applied(Recalled),
}

/// The result of the lookup if the write has an identity, and its permissions.
type Admitted = (Option<Box<Lookup>>, Arc<dyn Authorizer>);

fn current<T>(read: impl FnOnce(&Lookup) -> Option<T>) -> Option<T> {
    CURRENT.try_with(|lookup| read(lookup.as_deref()?)).ok().flatten()
}

pub(crate) fn is_named() -> bool {
    current(|_| Some(())).is_some()
}

/// The result of the current write, if it has been applied before.
pub(crate) fn recalled() -> Option<Recalled> {
    current(|lookup| if let Lookup::Applied(recalled) = lookup { Some(recalled.clone()) } else { None })
}

impl LocalServer {
    pub(crate) fn receipt_index(&self) -> Option<Index> {
        let state = self.state();
        state.keeps_receipts().then(|| state.applied())
    }

    /// Looks for the receipt of a write, and then resolves its token.
    pub(crate) fn look_up<'a>(
        &'a self,
        identity: &Identity,
        spec: &MethodSpec,
        may: &'a Arc<dyn Authorizer>,
    ) -> BoxFuture<'a, Result<Admitted, Error>> {
        let caller = caller_hash(identity.id.caller, spec, may.secret());
        let id = WriteId { caller, note: Vec::new(), ..identity.id.clone() };

        Box::pin(async move {
            let Some(recalled) = self.find_receipt(&id).await? else {
                return Ok((Some(Box::new(Lookup::New(id))), self.decide(may).await?));
            };

            // The write may have deleted its own token. The permissions only filter the results of a transaction.
            let may = self.decide(may).await.unwrap_or_else(|_| Arc::new(ForwardedToken::refusing(Secret::default())));
            Ok((Some(Box::new(Lookup::Applied(recalled))), may))
        })
    }

    async fn find_receipt(&self, id: &WriteId) -> Result<Option<Recalled>, Error> {
        if !self.state().keeps_receipts() {
            return Err(Error::OutdatedIdentity);
        }

        let admitted = match self.state().admit_write(id) {
            Err(Skip::Applied) => Err(Skip::Applied),
            _ if id.attempt == 0 => Ok(()),
            _ => self.bar_earlier_attempts(id).await?,
        };
        match admitted {
            Ok(()) => Ok(None),
            Err(Skip::Outdated) => Err(Error::OutdatedIdentity),
            Err(Skip::Applied) => match self.state().recall_write(id) {
                Some(Recalled { outcome: Outcome::Failed(error), .. }) => Err(error.into()),
                Some(recalled) => Ok(Some(recalled)),
                None => Err(Error::other("rpc error making call: the write was executed, but its result is lost")),
            },
        }
    }

    /// Like [`LocalServer::write`], for the one command that carries out a request. A repeat gets the outcome and the
    /// `note`: see [`crate::route::endpoint::Endpoint::recall`].
    pub(crate) fn commit<'a>(
        &'a self,
        command: Command,
        note: &(impl Serialize + ?Sized),
        may: &'a dyn Authorizer,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        self.propose(command, with_note(msgpack::to_vec(note).expect("a response can be encoded")), may)
    }

    /// Executes a request that is a plain command.
    pub(crate) async fn execute(
        &self,
        command: Command,
        stamp: Option<Stamp>,
        may: &dyn Authorizer,
    ) -> Result<Outcome, Error> {
        if let Some(Recalled { mut outcome, note }) = recalled() {
            audit::report(|| Object::of_command(&command));
            if let Outcome::Txn(response) = &mut outcome {
                response.redact(may);
            }
            return if note.is_empty() { Ok(outcome) } else { decode(&note).map(Outcome::Created) };
        }

        // An identity tells exactly which writes were given up. The stamp still refuses older writes that have none.
        let overtaken = self.check_stamp(stamp);
        if !is_named() {
            overtaken?;
        }

        match &command {
            Command::PreparedQuery(request) if request.op == prepared_query::CREATE => {
                let id = request.query.id.clone();
                self.commit(command, &id, may).await.map(|_| Outcome::Created(id))
            }
            _ => self.propose(command, with_note(Vec::new()), may).await,
        }
    }
}

fn with_note(note: Vec<u8>) -> Option<WriteId> {
    current(|lookup| if let Lookup::New(id) = lookup { Some(WriteId { note, ..id.clone() }) } else { None })
}

fn caller_hash(nonce: u64, spec: &MethodSpec, token: Option<&Secret>) -> u64 {
    let mut hash = Sha256::new();
    for part in [&nonce.to_be_bytes(), spec.name.as_bytes(), b"\0", token.map_or("", Secret::expose).as_bytes()] {
        hash.update(part);
    }
    u64::from_be_bytes(*hash.finalize().first_chunk().expect("the hash has 32 bytes"))
}
