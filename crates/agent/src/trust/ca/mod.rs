//! The agent's side of the certificate authority: it follows the roots, and keeps leaf certificates fresh.
//!
//! Invariants: private keys are generated here and never sent to a server. Nothing runs until it is first needed.

mod leaves;
mod renewal;
mod roots;
pub(crate) mod schedule;

use std::sync::{Arc, OnceLock};

use cluster::Error;
use state::ca::Roots;
use tokio::sync::watch;

pub use self::leaves::{LeafRequest, LeafSubject};
pub(crate) use self::renewal::new_request;

/// A value that is kept up to date while a receiver exists. It is `None` until the first attempt has ended, and an
/// error only while there is no usable value.
pub type Watched<T> = watch::Receiver<Latest<T>>;
type Latest<T> = Option<Result<Arc<T>, Error>>;

#[derive(Default)]
pub(crate) struct Certificates {
    roots: OnceLock<Watched<Roots>>,
    leaves: leaves::Leaves,
}

/// The current value, if there is a usable one.
pub(crate) fn current<T>(watched: &mut Watched<T>) -> Option<Arc<T>> {
    watched.borrow_and_update().clone()?.ok()
}

/// Publishes a value unless it is the current one.
fn publish<T: PartialEq>(sender: &watch::Sender<Latest<T>>, value: Result<Arc<T>, Error>) {
    sender.send_if_modified(|latest| latest.replace(value.clone()) != Some(value));
}
