//! Loads the data directories and archives of earlier formats, and passes the agent to each format's checks.

use conformance::Agent;

use crate::harness::{Home, unpack};

/// Starts a server on the directory twice. The first one is killed, so the second one replays what it has written.
pub(crate) fn open_directory(tarball: &str, mut check: impl FnMut(&Agent)) {
    let home = Home::durable().flag("-node=old");
    unpack(tarball, &home.data_dir());
    for _ in 0..2 {
        let agent = home.start();
        check(&agent);
        agent.crash();
    }
}

pub(crate) fn restore_archive(archive: &'static [u8], check: fn(&Agent)) {
    let home = Home::dev();
    let agent = home.start();
    agent.put("/v1/snapshot", archive).expect(200, "");
    check(&agent);
}
