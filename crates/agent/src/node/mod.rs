//! What this agent has before it meets another one: its settings, its tokens and its files.

pub mod audit;
pub mod file_names;
pub mod persist;
pub(crate) mod settings;
pub(crate) mod tokens;
