//! HTTP checks of targets with unusual certificates, handshakes and responses.
//!
//! Each test starts its own agent. To prove the expectations, set `CURULE_BIN` to HashiCorp's `consul` binary.

mod openssl;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use conformance::leash::Leash;
use conformance::{Agent, Missing, Value, eventually, json, skipped, start_agent};

use self::Expect::{Critical, Passing, Weak};
use self::openssl::{Certificate, OpenSsl, Order};

const AUTHORITY: &str = "basicConstraints=critical,CA:TRUE";
const NAMES: &str = "subjectAltName=IP:127.0.0.1,DNS:web.corp.test,URI:spiffe://corp.test/web";
const ROOT: Order<'_> = Order { issuer: None, extensions: AUTHORITY, key: "P-256", options: "" };
const SELF_SIGNED: Order<'_> = Order { extensions: NAMES, ..ROOT };
/// The certificate ends in the second in which it is made.
const EXPIRED: &str = "-days 0";
/// The server also accepts a client without one.
const ASKS_FOR_CERTIFICATE: &str = "-verify 1";

#[derive(Clone, Copy, Debug)]
enum Expect {
    Passing,
    /// The output has these words.
    Critical(&'static str),
    /// Passes on Consul 1.16. It may be critical if the output names the cause with these words.
    Weak(&'static str),
}

#[test]
fn handshakes() {
    compare(|table, ssl, root| {
        let rsa = ssl.make(Order { key: "rsa:2048", ..leaf(root) });
        for (options, expect) in [
            ("-tls1_3", Passing),
            ("-tls1_2", Passing),
            ("-tls1_2 -cipher ECDHE-RSA-AES128-SHA", Passing),
            ("-tls1_2 -cipher ECDHE-RSA-AES256-SHA", Passing),
            ("-tls1_2 -cipher ECDHE-RSA-CHACHA20-POLY1305", Passing),
            ("-tls1_2 -cipher AES128-GCM-SHA256", Weak("cipher suites")),
            ("-tls1_2 -cipher AES256-SHA", Weak("cipher suites")),
            ("-groups P-384", Passing),
            ("-groups P-521", Passing),
            (ASKS_FOR_CERTIFICATE, Passing),
        ] {
            table.serve(options, &rsa, options, expect);
        }

        for (key, expect) in
            [("P-384", Passing), ("P-521", Passing), ("ed25519", Passing), ("rsa:1024", Weak("1024 bits"))]
        {
            let shown = ssl.make(Order { key, ..leaf(root) });
            for version in ["-tls1_2", "-tls1_3"] {
                table.serve(&format!("{key} {version}"), &shown, version, expect);
            }
        }
    });
}

#[test]
fn signatures_and_roots() {
    compare(|table, ssl, _| {
        let pss = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest";
        for (name, root, options, expect) in [
            ("P-256 with SHA-512", ROOT, "-sha512", Passing),
            ("P-521 with SHA-256", Order { key: "P-521", ..ROOT }, "-sha256", Passing),
            ("RSA-PSS", Order { key: "rsa:2048", ..ROOT }, pss, Passing),
            ("root with RSA 1024", Order { key: "rsa:1024", ..ROOT }, "", Weak("1024 bits")),
            ("root signed with SHA-1", Order { options: "-sha1", ..ROOT }, "", Passing),
            ("root of version 1", Order { extensions: "", ..ROOT }, "", Passing),
            ("expired root", Order { options: EXPIRED, ..ROOT }, "", Critical("expired")),
            ("expired leaf", ROOT, EXPIRED, Critical("expired")),
        ] {
            table.add(name, Order { options, ..leaf(&ssl.trusted(root)) }, expect);
        }
        table.add("unknown root", leaf(&ssl.make(ROOT)), Critical("unknown authority"));
    });
}

#[test]
fn extensions() {
    compare(|table, ssl, root| {
        for (extension, expect) in [
            (AUTHORITY, Passing),
            ("extendedKeyUsage=anyExtendedKeyUsage", Passing),
            ("certificatePolicies=critical,2.5.29.32.0", Passing),
            ("extendedKeyUsage=clientAuth", Critical("incompatible key usage")),
            ("1.2.3=critical,ASN1:NULL", Critical("unhandled critical extension")),
        ] {
            let extensions = &format!("{NAMES}\n{extension}");
            table.add(&format!("leaf with {extension}"), Order { extensions, ..leaf(root) }, expect);
        }

        for (extension, expect) in [
            ("extendedKeyUsage=anyExtendedKeyUsage", Passing),
            ("certificatePolicies=critical,2.5.29.32.0", Passing),
            ("nameConstraints=critical,permitted;DNS:corp.test", Passing),
            ("nameConstraints=critical,permitted;URI:corp.test", Passing),
            ("nameConstraints=permitted;dirName:dir\n[dir]\nO=corp", Passing),
            ("nameConstraints=critical,permitted;DNS:other.test", Critical("sign for this name")),
            ("nameConstraints=critical,excluded;URI:corp.test", Critical("sign for this name")),
            ("extendedKeyUsage=clientAuth", Critical("incompatible key usage")),
            ("keyUsage=digitalSignature", Critical(" sign ")),
            // The later line counts.
            ("basicConstraints=CA:FALSE", Critical(" sign ")),
        ] {
            let extensions = &format!("{AUTHORITY}\n{extension}");
            let intermediate = ssl.make(Order { extensions, ..leaf(root) });
            table.add(&format!("intermediate with {extension}"), leaf(&intermediate), expect);
            table.add(&format!("root with {extension}"), leaf(&ssl.trusted(Order { extensions, ..ROOT })), expect);
        }

        let expired = ssl.make(Order { issuer: Some(root), options: EXPIRED, ..ROOT });
        table.add("expired intermediate", leaf(&expired), Critical("expired"));
    });
}

#[test]
fn certificates_without_a_chain() {
    compare(|table, ssl, _| {
        // `openssl req -x509` makes these.
        let marked = Order { extensions: &format!("{NAMES}\n{AUTHORITY}"), ..ROOT };
        table.add("not trusted", marked, Critical("unknown authority"));

        for (name, order, expect) in [
            ("CA:TRUE", marked, Passing),
            ("CA:FALSE", Order { extensions: &format!("{NAMES}\nbasicConstraints=CA:FALSE"), ..ROOT }, Passing),
            ("SHA-1", Order { key: "rsa:2048", options: "-sha1", ..SELF_SIGNED }, Passing),
            ("unknown issuer", leaf(&ssl.make(ROOT)), Passing),
            ("expired", Order { options: EXPIRED, ..marked }, Critical("expired")),
        ] {
            table.serve(&format!("itself trusted, {name}"), &ssl.trusted(order), "", expect);
        }

        for (name, order) in [
            ("CA:TRUE", marked),
            ("RSA 1024", Order { key: "rsa:1024", ..SELF_SIGNED }),
            ("version 1", Order { extensions: "", ..ROOT }),
        ] {
            table.add(&format!("not verified, {name}"), order, Passing)["TLSSkipVerify"] = json!(true);
        }
    });
}

#[test]
fn names() {
    compare(|table, _, root| {
        let other = Critical("certificate is valid for");
        for (listed, wanted, expect) in [
            ("*.corp.test", "web.corp.test", Passing),
            ("*.test", "web.test", Passing),
            ("my_web.corp.test", "my_web.corp.test", Passing),
            ("WEB.Corp.Test", "web.corp.test", Passing),
            ("web.corp.test", "web.corp.test.", Passing),
            ("web.corp.test.", "web.corp.test.", Passing),
            ("web.1", "web.1", Passing),
            ("*.corp.test", "*.corp.test", Passing),
            ("other.corp.test", "web.corp.test", other),
            ("*.test", "web.corp.test", other),
            ("web.corp.test", "*.corp.test", other),
            ("web.corp.test", "web.corp.test:443", other),
        ] {
            let order = Order { extensions: &format!("subjectAltName=IP:127.0.0.1,DNS:{listed}"), ..leaf(root) };
            table.add(&format!("{listed} for {wanted}"), order, expect)["TLSServerName"] = json!(wanted);
        }

        let check = table.add("a port, not verified", leaf(root), Passing);
        check["TLSServerName"] = json!("web.corp.test:443");
        check["TLSSkipVerify"] = json!(true);
    });
}

#[test]
fn responses() {
    let ok = |rest: &str| format!("HTTP/1.1 200 OK\r\n{rest}").into_bytes();
    let moved = |to: &[u8]| [b"HTTP/1.1 302 Found\r\nLocation: ", to, b"\r\n\r\n"].concat();

    let rows = [
        ("HTTP/1.0 without a length", web(b"HTTP/1.0 200 OK\r\n\r\nok".into())),
        ("lines end in LF", web(b"HTTP/1.1 200 OK\nServer: old\n\nok".into())),
        ("no reason phrase", web(b"HTTP/1.1 200\r\n\r\n".into())),
        ("folded header", web(ok("A: b\r\n c\r\n\r\n"))),
        ("space before the colon", web(ok("A : b\r\n\r\n"))),
        ("103 before 200", web(b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\n\r\n".into())),
        ("body shorter than its length", web(ok("Content-Length: 99\r\n\r\nok"))),
        ("broken chunks", web(ok("Transfer-Encoding: chunked\r\n\r\nok"))),
        ("500 headers", web(ok(&("A: b\r\n".repeat(500) + "\r\n")))),
        ("a header of 100 KiB", web(ok(&format!("A: {}\r\n\r\n", "b".repeat(100 << 10))))),
        ("redirect with a space", web(moved(b"/a b"))),
        ("redirect with Latin-1", web(moved(b"/caf\xe9"))),
        ("redirect with UTF-8", web(moved("/café".as_bytes()))),
        ("braces and a bar in the URL", web(Vec::new()) + "a|b?q={x}"),
    ];
    run(&start_agent(&[]), &rows.map(|(name, url)| (definition(name, &url), Passing)));
}

/// The URL of a server that sends these bytes for `/`, and a plain 200 for other paths.
fn web(response: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("an address"));

    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).split(b'\n').map_while(Result::ok);
            let head: Vec<u8> = lines.take_while(|line| line != b"\r").flatten().collect();
            let _ = stream.write_all(if head.starts_with(b"GET / ") { &response } else { b"HTTP/1.1 200 OK\r\n\r\n" });
        }
    });
    url
}

fn leaf(issuer: &Certificate) -> Order<'_> {
    Order { issuer: Some(issuer), ..SELF_SIGNED }
}

/// Running targets, and a check for each.
struct Table<'a> {
    ssl: &'a OpenSsl,
    servers: Vec<Leash>,
    rows: Vec<(Value, Expect)>,
}

impl Table<'_> {
    /// Returns the check's definition.
    fn add(&mut self, name: &str, order: Order<'_>, expect: Expect) -> &mut Value {
        self.serve(name, &self.ssl.make(order), "", expect);
        &mut self.rows.last_mut().expect("a row was added").0
    }

    fn serve(&mut self, name: &str, shown: &Certificate, options: &str, expect: Expect) {
        let (server, port) = self.ssl.serve(shown, options);
        self.servers.push(server);
        self.rows.push((definition(name, &format!("https://127.0.0.1:{port}/")), expect));
    }
}

fn definition(name: &str, url: &str) -> Value {
    json!({"Name": name, "HTTP": url, "Interval": "2s", "Timeout": "1m"})
}

/// `fill` gets a trusted root.
fn compare(fill: fn(&mut Table<'_>, &OpenSsl, &Certificate)) {
    let Some(ssl) = OpenSsl::find() else { return skipped(Missing::Package("openssl")) };
    let mut table = Table { ssl: &ssl, servers: Vec::new(), rows: Vec::new() };
    fill(&mut table, &ssl, &ssl.trusted(ROOT));

    // Without `server_name`, Consul expects its own node name of the targets.
    let ca_file = json!(ssl.ca_file());
    let config = format!(r#"ca_file = {ca_file} enable_agent_tls_for_checks = true server_name = "127.0.0.1""#);
    run(&start_agent(&["-hcl", &config]), &table.rows);
}

fn run(agent: &Agent, rows: &[(Value, Expect)]) {
    // Consul 1.7 has no `TLSServerName`, and crashes if it is asked for a certificate that it lacks.
    let version = agent.get("/v1/agent/self").json()["Config"]["Version"].take();
    let is_old = version.as_str().is_some_and(|version| version.starts_with("1.7."));
    let needs_newer = |check: &Value| check.get("TLSServerName").is_some() || check["Name"] == ASKS_FOR_CERTIFICATE;

    let (left_out, rows): (Vec<_>, Vec<_>) = rows.iter().partition(|(check, _)| is_old && needs_newer(check));
    if !left_out.is_empty() {
        skipped(Missing::Other(&format!("{} of its targets need a newer Consul", left_out.len())));
    }
    for (check, _) in &rows {
        agent.put_json("/v1/agent/check/register", check).expect(200, "");
    }

    let mut wrong = Vec::new();
    for (check, expect) in rows {
        let name = check["Name"].as_str().expect("a check has a name");
        let result = eventually(name, || {
            Some(agent.get("/v1/agent/checks").json()[name].take()).filter(|it| it["Output"] != "")
        });
        let output = result["Output"].as_str().expect("the check exists");

        let is_right = match (result["Status"].as_str(), expect) {
            (Some("passing"), Passing | Weak(_)) => true,
            (Some("critical"), Critical(cause) | Weak(cause)) => output.contains(cause),
            _ => false,
        };
        if !is_right {
            wrong.push(format!("{name:?} is not {expect:?}: {:.250}", output.lines().next().unwrap_or_default()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
