//! Key pagination and search: both resume where they stopped, and reveal nothing that a token may not read.

use std::fmt::Write as _;

use conformance::{Value, json};

use crate::harness::{Home, Process};

const ROOT: &str = "11111111-2222-3333-4444-555555555555";

/// The names of a page, and where the next one begins.
fn page(agent: &Process, query: &str) -> (Vec<String>, Option<String>) {
    let answer = agent.get(format!("/v1/kv/{query}")).status(200);
    let next = answer.find("X-Curule-Next").map(str::to_owned);
    (answer.json().as_array().expect("a list").iter().map(text).collect(), next)
}

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

/// All pages; `between` happens after each.
fn pages(agent: &Process, query: &str, mut between: impl FnMut(&[String])) -> Vec<Vec<String>> {
    let mut all: Vec<Vec<String>> = Vec::new();
    let mut after = String::new();
    for _ in 0..20 {
        let (names, next) = page(agent, &format!("{query}{after}"));
        between(&names);
        all.push(names);
        let Some(next) = next else { return all };
        after = format!("&after={next}");
    }
    panic!("there is no end: {all:?}")
}

#[test]
fn pages_have_each_key_once() {
    let agent = Home::dev().start();
    for name in ["a", "b/1", "b/2", "b/3", "c", "d", "e/1"] {
        agent.put(format!("/v1/kv/p/{name}"), name).expect(200, "true");
    }
    let all = |query: &str| pages(&agent, query, |_| ());
    assert_eq!(all("p/?keys&limit=3"), [vec!["p/a", "p/b/1", "p/b/2"], vec!["p/b/3", "p/c", "p/d"], vec!["p/e/1"]]);
    // A folder counts as one name, and is not repeated on the next page.
    assert_eq!(all("p/?keys&separator=/&limit=2"), [vec!["p/a", "p/b/"], vec!["p/c", "p/d"], vec!["p/e/"]]);
    // A full last page has no next page.
    assert_eq!(all("p/?keys&limit=7").len(), 1);
    assert_eq!(all("p/b/?keys&limit=1000"), [vec!["p/b/1", "p/b/2", "p/b/3"]]);
    for limit in ["0", "-1", "x"] {
        assert_eq!(all(&format!("p/?keys&limit={limit}")), all("p/?keys"));
        let answer = agent.get(format!("/v1/kv/p/?search=a&limit={limit}")).status(400);
        assert!(answer.text().contains("?limit must be a number"), "{}", answer.text());
    }
    agent.get("/v1/kv/p/?keys&after=p%2Fz").status(404);
}

#[test]
fn pages_go_on_when_keys_are_deleted_in_between() {
    let agent = Home::dev().start();
    for number in 0..9 {
        agent.put(format!("/v1/kv/d/{number}"), "").expect(200, "true");
    }
    let all = pages(&agent, "d/?keys&limit=3", |names| {
        // The next page begins after a key that is gone.
        for name in names {
            agent.delete(format!("/v1/kv/{name}")).expect(200, "true");
        }
    });
    assert_eq!(all.concat(), (0..9).map(|number| format!("d/{number}")).collect::<Vec<_>>());
}

#[test]
fn pages_end_at_any_byte() {
    let agent = Home::dev().start();
    let names = ["caf%C3%A9", "caf%E8", "caf%E9", "caf%FF/x"];
    for name in names {
        agent.put(format!("/v1/kv/{name}"), "").expect(200, "true");
    }
    // JSON renders all invalid UTF-8 the same; the header preserves the bytes.
    let shown = pages(&agent, "caf?keys&limit=1", |_| ());
    assert_eq!(shown, [["café"], ["caf\u{fffd}"], ["caf\u{fffd}"], ["caf\u{fffd}/x"]]);
    assert_eq!(page(&agent, "caf?keys&limit=2").1.as_deref(), Some("caf%E8"));
    // A search can also resume at any byte.
    let found = agent.get("/v1/kv/?search=caf&limit=2").status(200);
    assert_eq!(found.header("X-Curule-Next"), "caf%E8");
    let rest = agent.get("/v1/kv/?search=caf&after=caf%E8").json();
    assert_eq!(rest["Matches"].as_array().map(Vec::len), Some(2), "{rest}");
}

#[test]
fn a_search_finds_names_and_values_and_goes_on() {
    let agent = Home::dev().start();
    for (name, value) in [("a", "host = one\nport = 80"), ("port", "x"), ("z", "PORT 81"), ("zz", "no")] {
        agent.put(format!("/v1/kv/s/{name}"), value).expect(200, "true");
    }
    let first = agent.get("/v1/kv/s/?search=port&limit=2").status(200);
    let expect = json!({"More": true, "Matches": [{"Key": "s/a", "In": "value", "Line": "port = 80"}, {"Key": "s/port", "In": "key"}]});
    assert_eq!(first.json(), expect);
    let next = first.header("X-Curule-Next");
    let rest = agent.get(format!("/v1/kv/s/?search=port&limit=2&after={next}")).status(200);
    assert_eq!(rest.json(), json!({"More": false, "Matches": [{"Key": "s/z", "In": "value", "Line": "PORT 81"}]}));
    assert_eq!(rest.find("X-Curule-Next"), None);
    assert_eq!(agent.get("/v1/kv/none/?search=port").json(), json!({"More": false, "Matches": []}));
}

#[test]
fn neither_pages_nor_search_tell_what_a_token_may_not_read() {
    let config =
        format!("acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{ROOT}\" }} }}");
    let agent = Home::dev().config(&config).start_alone();
    let put = |path: &str, body: &str| agent.put(path, body).header("X-Consul-Token", ROOT).status(200);
    for number in 0..6 {
        let folder = if number % 2 == 0 { "open" } else { "shut" };
        put(&format!("/v1/kv/{number}/{folder}"), "the password");
    }
    let mut rules = String::new();
    for number in [0, 2, 4] {
        write!(rules, "key_prefix \"{number}/\" {{ policy = \"read\" }} ").expect("a text takes it");
    }
    put("/v1/acl/policy", &json!({"Name": "even", "Rules": rules}).to_string());
    let token = put("/v1/acl/token", &json!({"Policies": [{"Name": "even"}]}).to_string()).json();
    let secret = text(&token["SecretID"]);
    let ask = |query: &str| agent.get(format!("/v1/kv/{query}")).header("X-Consul-Token", &secret).status(200);

    let keys = ask("?keys&limit=2");
    assert_eq!(keys.json(), json!(["0/open", "2/open"]));
    // The cursor does not reveal hidden keys either.
    assert_eq!(keys.header("X-Curule-Next"), "2%2Fopen");
    let found = ask("?search=password&limit=2");
    assert!(!found.text().contains("shut") && found.text().contains("2/open"), "{}", found.text());
    assert_eq!(found.header("X-Curule-Next"), "2%2Fopen");
    assert_eq!(ask("?search=shut").json(), json!({"More": false, "Matches": []}));
    assert_eq!(agent.get("/v1/kv/?search=password").json(), json!({"More": false, "Matches": []}));
}

#[test]
fn locked_keys_are_found_by_their_sessions() {
    let agent = Home::dev().start();
    let session = text(&agent.put("/v1/session/create", "{}").json()["ID"]);
    agent.put("/v1/kv/l/free", "").expect(200, "true");
    agent.get("/v1/kv/l/?recurse&locked").status(404);
    agent.put(format!("/v1/kv/l/held?acquire={session}"), "me").expect(200, "true");
    let locked = agent.get("/v1/kv/l/?recurse&locked").json();
    assert_eq!(locked.as_array().map(Vec::len), Some(1));
    assert_eq!((&locked[0]["Key"], &locked[0]["Session"]), (&json!("l/held"), &json!(session)));
}
