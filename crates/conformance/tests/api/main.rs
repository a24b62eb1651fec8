//! What an agent answers, with one file for each page of the API. Curule and Consul must both pass.

mod acl;
mod agent;
mod agent_check;
mod agent_service;
mod bad_input;
mod blocking;
mod catalog;
mod checks;
mod common;
mod config;
mod coordinate;
mod dns;
mod event;
mod health;
mod http_framing;
mod intention;
mod kv;
mod multi_port;
mod operator;
mod pool;
mod query;
mod session;
mod snapshot;
mod status;
mod traffic;
mod txn;
