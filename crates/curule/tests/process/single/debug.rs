//! `/debug/pprof` and the `debug` command.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use crate::harness::{Home, WAIT_TIMEOUT, wait_until};
use crate::single::commands::run;

#[test]
fn a_cpu_profile_names_the_functions_that_ran() {
    let home = Home::dev().flag("-log-level=info");
    let agent = home.start();
    wait_until("a sample hits a request", || {
        std::thread::scope(|scope| {
            // The first profile reads all symbols of a large debug build.
            let request = agent.get("/debug/pprof/profile?seconds=1").patience(3 * WAIT_TIMEOUT);
            let profile = scope.spawn(|| request.status(200).gunzip());
            while !profile.is_finished() {
                agent.get("/v1/agent/self").status(200);
            }
            String::from_utf8_lossy(&profile.join().expect("it succeeds")).contains("api::http::")
        })
    });
}

#[test]
fn a_cpu_profile_needs_no_writable_tmp() {
    let home = Home::dev().under(&["env", "TMPDIR=/proc"]);
    let agent = home.start();
    agent.get("/debug/pprof/profile?seconds=0.1&debug=1").patience(3 * WAIT_TIMEOUT).status(200).contains("CPU time");

    // The profiler never deletes its file.
    let descriptors = fs::read_dir(format!("/proc/{}/fd", agent.pid)).expect("it runs");
    let mut files = descriptors.flatten().filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
    fs::remove_file(files.find(|file| file.starts_with("/dev/shm")).expect("it is open")).expect("it exists");
}

#[test]
fn profiles_describe_the_process_and_show_no_secrets() {
    let key = "MTIzNDU2Nzg5MDEyMzQ1Ng==";
    let home = Home::dev().flag("-encrypt").flag(key).flag(format!("-hcl=encrypt={key:?}"));
    let agent = home.start();
    let get = |name: &str| agent.get(format!("/debug/pprof/{name}"));
    get("cmdline").status(200).contains("\0-dev\0-encrypt\0hidden\0-hcl=hidden");
    get("heap?debug=1").status(200).contains("curule < [code]");
    get("goroutine?debug=1").status(200).contains("[async tasks]").contains("< [curule]");
    assert_eq!(get("trace?seconds=0.1").json()["traceEvents"][0]["pid"], agent.pid.as_raw());
    get("profile?seconds=1e99").status(400);
    get("mutex").status(404).contains("not supported");
}

#[test]
fn with_acls_profiles_need_operator_read() {
    let acls = r#"acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;
    let home = Home::durable().config(acls);
    let agent = home.start_alone();
    wait_until("the token works", || agent.get("/debug/pprof/heap?token=root").send().code == 200);
    agent.get("/debug/pprof/heap").status(403);
    agent.get("/debug/pprof/heap?dc=other").status(403);
}

#[test]
fn debug_writes_a_private_archive_and_overwrites_nothing() {
    let home = Home::dev();
    let agent = home.start();
    let output = format!("-output={}/out/", home.path().display());
    let debug = || run(&agent, "", &["debug", "-duration=10s", "-interval=5s", &output]);
    let (code, said) = debug();
    assert!(code == 0 && !said.contains("Error"), "{said}");
    let archive = home.path().join("out.tar.gz");
    assert_eq!(fs::metadata(&archive).expect("it exists").permissions().mode() & 0o777, 0o600);
    assert!(!home.path().join("out").exists());
    let files = "index.json agent.json host.json members.json consul.log profile.prof trace.out */heap.prof";
    for file in files.split(' ') {
        let content =
            Command::new("tar").arg("-xzOf").arg(&archive).args(["--wildcards", &format!("out/{file}")]).output();
        assert!(!content.expect("tar runs").stdout.is_empty(), "{file}");
    }
    let (code, said) = debug();
    assert!(code == 1 && said.contains("already exists"), "{said}");
}
