//! The services and checks of one agent.

pub mod check;
