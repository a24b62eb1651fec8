//! The scenarios that need Consul 1.16.3.

mod migration;

use super::Program::{Consul1_16, Curule};
use super::{clients, datacenters};

#[test]
fn servers_of_1_16() {
    clients::check(Consul1_16, Curule);
}

#[test]
fn clients_of_1_16() {
    clients::check(Curule, Consul1_16);
}

#[test]
fn primary_of_1_16() {
    datacenters::check(Consul1_16, Curule);
}

#[test]
fn secondary_of_1_16() {
    datacenters::check(Curule, Consul1_16);
}

#[test]
fn mirror_of_1_16() {
    datacenters::check_mirror(Consul1_16);
}

#[test]
fn tokens_stay_in_1_16() {
    datacenters::check_without_token_replication(Consul1_16, Consul1_16);
}
