//! The web UI as a browser gets it: where it is served, what it may load, and how it is replaced.

use conformance::Answer;

use crate::harness::{Home, Process};

fn get(agent: &Process, path: &str) -> Answer {
    agent.get(path).send()
}

#[test]
fn the_page_is_at_its_path_and_the_root_leads_there() {
    for (home, base) in [
        (Home::dev(), "/ui/"),
        (Home::dev().flag("-ui-content-path=/ops/page/"), "/ops/page/"),
        (Home::durable().flag("-ui"), "/ui/"),
        (Home::durable().config("ui_config { enabled = true content_path = \"/consul/\" }"), "/consul/"),
    ] {
        let agent = home.start();
        for path in ["/", base.trim_end_matches('/')] {
            let answer = get(&agent, path).status(301);
            assert_eq!(answer.header("Location"), base, "{path}");
        }
        // View URLs are routed by the page's script.
        for view in ["", "dc1/services", "dc1/kv/app/config.js"] {
            let page = get(&agent, &format!("{base}{view}")).status(200);
            let up = "../".repeat(view.matches('/').count());
            assert!(page.text().contains(&format!("<base href=\"./{up}\" />")), "{}", page.text());
            let policy = page.header("Content-Security-Policy");
            assert!(policy.starts_with("default-src 'none'; script-src 'self';"), "{policy}");
            assert!(!policy.contains("unsafe") && !policy.contains('*'), "{policy}");
        }
        let page = get(&agent, base).text();
        let scripts: Vec<&str> = page.split('"').filter(|text| text.ends_with("/main.js")).collect();
        let [script] = scripts[..] else { panic!("one script starts the page: {scripts:?}") };
        let script = get(&agent, &format!("{base}{script}")).status(200);
        assert_eq!(script.header("Content-Type"), "text/javascript; charset=utf-8");
        assert!(script.header("Cache-Control").contains("immutable"));
        agent.put(base, "").status(405);
    }
}

#[test]
fn without_the_setting_there_is_no_page() {
    let home = Home::durable();
    let agent = home.start();
    let root = get(&agent, "/").status(200);
    assert!(root.text().starts_with("Consul Agent: UI disabled."), "{}", root.text());
    get(&agent, "/ui/").status(404);
}

#[test]
fn a_directory_replaces_the_page() {
    let home = Home::durable();
    home.write("page/index.html", "<base href=\"{base}\" /> mine");
    home.write("page/lib/a.js", "export {}");
    home.write("secret.txt", "secret");
    let dir = home.path().join("page");
    let home = home.flag(format!("-ui-dir={}", dir.display()));
    let agent = home.start();
    assert_eq!(get(&agent, "/").status(301).header("Location"), "/ui/");
    for path in ["", "index.html", "dc1/services", "lib", "%2e%2e/secret.txt", "lib%2f..%2f..%2fsecret.txt"] {
        let answer = get(&agent, &format!("/ui/{path}"));
        assert_eq!((answer.code, answer.text().as_str()), (200, "<base href=\"/ui/\" /> mine"), "{path}");
    }
    let script = get(&agent, "/ui/lib/a.js").status(200);
    assert_eq!(
        (script.header("Content-Type"), script.text().as_str()),
        ("text/javascript; charset=utf-8", "export {}")
    );
    // The next request sees a change.
    std::fs::write(dir.join("lib/a.js"), "changed").expect("the file can be written");
    get(&agent, "/ui/lib/a.js").expect(200, "changed");
    std::fs::remove_file(dir.join("index.html")).expect("it is there");
    get(&agent, "/ui/").status(404);
}

#[test]
fn a_config_entry_in_hcl_is_returned_as_json_and_not_stored() {
    let agent = Home::dev().start();
    let parse = |text: &str| agent.call("POST", "/v1/config-parse").body(text);
    let text = r#"kind = "service-intentions"  name = "db"  sources { name = "a" }  sources { name = "b" }"#;
    let entry = parse(text).send().status(200).json();
    assert_eq!([&entry["Name"], &entry["Sources"][0]["Name"], &entry["Sources"][1]["Name"]], ["db", "a", "b"]);
    agent.get("/v1/config/service-intentions/db").status(404);
    for (text, status, error) in [
        ("Kind = \"mesh\"\nName = = 1", 400, "At 2:"),
        (r#"Kind = "service-defaults"  Protocl = "http""#, 400, "Protocl"),
        ("", 400, "kind"),
        (r#"Kind = "service-defaults"  Name = "a"  kind = "service-defaults"  Name = "b""#, 400, "set twice"),
        (&"a{".repeat(10_000), 400, "At 1:"),
        (&"a b c d{} ".repeat(3000), 400, "too many values"),
        (&" ".repeat((64 << 10) + 1), 413, "too large"),
    ] {
        let answer = parse(text).send().status(status).text();
        assert!(answer.contains(error), "{answer}");
    }
}
