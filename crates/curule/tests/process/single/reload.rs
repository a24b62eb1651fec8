//! What a reload applies, and `auto_reload_config`.

use crate::harness::{Home, wait_until};

#[test]
fn a_reload_applies_what_it_can_and_names_the_rest() {
    let home = Home::durable().config("");
    let agent = home.start();
    agent.get("/debug/pprof/heap").status(404);
    let applied = r#"enable_debug = true node_meta { rack = "r7" } service { name = "web" }"#;
    home.write("config1.hcl", &format!("{applied} acl {{ enabled = true }}"));
    agent.put("/v1/agent/reload", "").status(200);
    agent.get("/debug/pprof/heap").status(200);
    wait_until("the catalog has the metadata", || {
        agent.get("/v1/catalog/node/n1").json()["Node"]["Meta"]["rack"] == "r7"
    });
    wait_until("the reload is logged", || home.log().contains("configuration reloaded"));
    let log = home.log();
    let warnings: Vec<_> = log.lines().filter(|line| line.contains("only after a restart")).collect();
    assert!(matches!(warnings[..], [only] if only.contains("acl.enabled")), "{warnings:?}");
}

#[test]
fn changed_files_are_reloaded_also_after_an_invalid_one() {
    let home = Home::dev().flag("-auto-reload-config");
    home.write("conf/empty.hcl", "");
    let flag = format!("-config-dir={}/conf", home.path().display());
    let home = home.flag(flag);
    let agent = home.start();
    let has_service = || agent.get("/v1/agent/service/web").send().code == 200;
    home.write("conf/web.hcl", "service {");
    wait_until("the reload fails", || home.log().contains("Reload config failed"));
    let file = home.write("conf/web.hcl", r#"service { name = "web" }"#);
    wait_until("the service is registered", has_service);
    std::fs::remove_file(file).expect("it exists");
    wait_until("the service is gone", || !has_service());
}
