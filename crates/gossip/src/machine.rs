//! The interface between a state machine and its driver.
//!
//! Invariants: a machine has no side effects. It adds actions to `outputs`, in the order in which they are to be done.

use crate::io::{self, Input, Now};

/// A member that can be driven by sockets or by a simulation.
pub trait Machine {
    /// Actions for the sockets and for the layer above them.
    type Output;

    fn handle(&mut self, now: Now, input: Input, outputs: &mut Vec<Self::Output>);

    /// The latest time at which the machine must receive [`Input::Tick`].
    fn deadline(&self) -> Now;

    /// Decides who handles an output.
    fn route(output: Self::Output) -> Route<Self::Output>;
}

/// Who handles an output.
#[derive(Debug)]
pub enum Route<Above> {
    /// The driver of the sockets.
    Sockets(io::Output),
    /// The layer above them: events, files, keys.
    Above(Above),
}
