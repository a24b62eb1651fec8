//! Checks a command, proposes it, and waits for its outcome.

use std::sync::Arc;
use std::time::Instant;

use acl::Authorizer;
use futures_util::future::BoxFuture;
use net::meter::millis;
use replica::codec;
use state::kv::history::Stamp;
use state::receipt::{Skip, WriteId};
use state::timeline::accessor_of;
use state::txn::{TxnRead, TxnResponse};
use state::{Command, Outcome, ReadSet};
use tokio::sync::oneshot;

use crate::{Error, Locks, Request, Server, Write, wall_clock};

impl Server {
    /// Authorizes, validates, replicates and applies a command. Returns its outcome once it is durable.
    ///
    /// The command is proposed by this call, so that the future does not have to hold it.
    pub fn write<'a>(&'a self, command: Command, may: &'a dyn Authorizer) -> BoxFuture<'a, Result<Outcome, Error>> {
        self.write_once(command, None, may)
    }

    /// Like [`Server::write`]. With an identity, the outcome may be [`Outcome::Skipped`]. The state must keep receipts then.
    pub fn write_once<'a>(
        &'a self,
        command: Command,
        id: Option<WriteId>,
        may: &'a dyn Authorizer,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        self.propose(command, id, may).unwrap_or_else(|error| Box::pin(std::future::ready(Err(error))))
    }

    /// Makes all servers refuse the earlier attempts of this write, unless one has been applied.
    pub async fn bar_earlier_attempts(&self, id: &WriteId) -> Result<Result<(), Skip>, Error> {
        Ok(match self.append(codec::with_id(id, &[])).await? {
            Outcome::Skipped(skip) => Err(skip),
            _ => Ok(()),
        })
    }

    /// Checks a command and queues it for the replica. The future waits for the outcome.
    fn propose<'a>(
        &'a self,
        mut command: Command,
        id: Option<WriteId>,
        may: &'a dyn Authorizer,
    ) -> Result<BoxFuture<'a, Result<Outcome, Error>>, Error> {
        let state = self.state();
        command.authorize(&state, may)?;
        command.prepare(&state)?;
        // Authorize again: preparing the command may have changed which resources it affects.
        command.authorize(&state, may)?;
        if let Command::Txn(request) = &command {
            // Transactions report errors per operation.
            let refusals = request.refusals(&state, may);
            if !refusals.is_empty() {
                return Ok(Box::pin(std::future::ready(Ok(Outcome::Txn(TxnResponse::failed(refusals))))));
            }
        }
        self.refuse_growth(&command, &state)?;
        let accessor = accessor_of(may);
        command.stamp(&state, || Stamp {
            time: wall_clock(),
            accessor: accessor.map(Arc::from),
            subject: may.subject().map(Arc::from),
        });
        command.set_author(&state, wall_clock, accessor);
        let level = state.level();
        drop(state);
        if let Command::Txn(request) = &command
            && request.is_read_only()
        {
            // Read-only transactions need no permission, so they must not be able to grow the log.
            let read = TxnRead { ops: request.ops.clone() };
            return Ok(Box::pin(async move {
                self.confirm().await?;
                let found = state::execute(&read, &self.state(), &mut ReadSet::default(), may)?;
                Ok(Outcome::Txn(found.answer))
            }));
        }
        if command.level() > level {
            return Ok(Box::pin(async move {
                self.require_level(command.level()).await?;
                self.propose(command, id, may)?.await
            }));
        }
        let started = Instant::now();
        let mut data = codec::encode(&command).map_err(unfit)?;
        // Log entries must stay readable forever, so check that this one decodes.
        codec::decode(&data).map_err(unfit)?;
        if let Some(id) = &id {
            data = codec::with_id(id, &data);
        }

        let (answer, outcome) = oneshot::channel();
        let meter = &self.shared.meters.requests;
        let (locks, timer) = (Locks::of(&command), meter.timer(&command));
        self.inbox.send(Request::Write(Write { data, locks, answer }))?;
        Ok(Box::pin(async move {
            let outcome = self.await_answer(outcome).await??;
            let took = millis(started.elapsed());
            meter.commit.record(took);
            if let Some(timer) = timer {
                timer.record(took);
            }
            match outcome {
                Outcome::Failed(error) => Err(Error::Refused(error)),
                Outcome::Txn(mut response) => {
                    response.redact(may);
                    Ok(Outcome::Txn(response))
                }
                outcome => Ok(outcome),
            }
        }))
    }
}

fn unfit(error: codec::Error) -> Error {
    Error::Refused(state::Error::failed(format!("the request cannot be stored: {error}")))
}
