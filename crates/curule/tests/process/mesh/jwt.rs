//! Intentions that need a JSON web token.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use rcgen::{KeyPair, SigningKey as _};
use serde_json::{Value, json};

use super::app::{App, Client, expect, serve_with_tls, wait_for};
use super::{Host, with_envoy};
use crate::harness::wait_until;

struct Issuer(KeyPair);

impl Issuer {
    fn new() -> Self {
        Issuer(KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("the algorithm is supported"))
    }

    fn keys(&self) -> Vec<u8> {
        let key = json!({"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "x": BASE64_URL_SAFE_NO_PAD.encode(self.0.public_key_raw())});
        json!({"keys": [key]}).to_string().into_bytes()
    }

    /// A request with a valid token, except for these claims.
    fn request(&self, path: &str, changes: Value) -> String {
        let mut claims = json!({"iss": "login", "aud": "api", "exp": 1_u64 << 33, "perms": {"role": "user"}});
        changes.as_object().into_iter().flatten().for_each(|(name, value)| claims[name] = value.clone());
        let signed =
            [json!({"alg": "EdDSA"}), claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = BASE64_URL_SAFE_NO_PAD.encode(self.0.sign(signed.as_bytes()).expect("it can sign"));
        format!("GET {path}\nauthorization: Bearer {signed}.{signature}")
    }
}

fn provide(host: &Host, name: &str, keys: Value) {
    host.write(
        json!({"Kind": "jwt-provider", "Name": name, "Issuer": name, "Audiences": ["api"], "JSONWebKeySet": keys,
        "Forwarding": {"HeaderName": format!("x-{name}")}}),
    );
}

#[test]
fn a_request_needs_the_identity_and_the_token() {
    with_envoy(|net| {
        let (host, issuer, partner) = (Host::server(net), Issuer::new(), Issuer::new());
        host.use_http();
        host.intend("web", "api", "allow");
        let api = host.service("api", json!({}));
        let _web = host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}));
        let _other = host.service("other", json!({"Upstreams": [host.upstream("api", 9001)]}));
        wait_for(host.at(9000), "GET /", "200 api");
        let (mut lasting, updates) = (Client::connect(host.at(9000)), api.stat("listener_modified"));

        provide(&host, "login", json!({"Local": {"JWKS": BASE64_STANDARD.encode(issuer.keys())}}));
        provide(
            &host,
            "partner",
            json!({"Remote": {"URI": format!("http://{}/keys", App::serving(partner.keys()).address)}}),
        );
        let admin =
            json!({"Providers": [{"Name": "login", "VerifyClaims": [{"Path": ["perms", "role"], "Value": "admin"}]}]});
        host.write(json!({"Kind": "service-intentions", "Name": "api", "JWT": {"Providers": [{"Name": "login"}, {"Name": "partner"}]},
            "Sources": [{"Name": "web", "Permissions": [
                {"Action": "allow", "HTTP": {"PathPrefix": "/admin"}, "JWT": admin},
                {"Action": "allow", "HTTP": {"PathPrefix": "/"}},
            ]}]}));
        wait_until("an open connection needs a token", || lasting.ask("GET /").starts_with("403"));
        let valid = issuer.request("/", json!({}));
        wait_until("it passes with one", || lasting.ask(&valid).starts_with("200"));
        let seen = expect(host.at(9000), &format!("{valid}\nx-partner: forged"), "200 api");
        assert!(seen.contains("x-login: ey") && !seen.contains("forged") && !seen.contains("Bearer"), "{seen}");
        wait_for(host.at(9000), &partner.request("/", json!({"iss": "partner"})), "200 api");
        wait_for(host.at(9001), &valid, "403");
        let as_admin = json!({"perms": {"role": "admin"}});
        for (request, answer) in [
            (issuer.request("/admin", as_admin.clone()), "200"),
            (issuer.request("/admin", json!({})), "403"),
            (partner.request("/admin", json!({"iss": "partner", "perms": as_admin["perms"]})), "403"),
            (partner.request("/", json!({})), "403"),
            (issuer.request("/", json!({"iss": "partner"})), "403"),
            (issuer.request("/", json!({"aud": "db"})), "403"),
            (issuer.request("/", json!({"exp": 1000})), "403"),
            ("GET /\nauthorization: Bearer nonsense".to_owned(), "403"),
        ] {
            expect(host.at(9000), &request, answer);
        }

        let next = Issuer::new();
        provide(&host, "login", json!({"Local": {"JWKS": BASE64_STANDARD.encode(next.keys())}}));
        wait_until("the old key is refused", || lasting.ask(&valid).starts_with("403"));
        assert!(lasting.ask(&next.request("/", json!({}))).starts_with("200"));
        assert_eq!(api.stat("listener_modified"), updates);
    });
}

#[test]
fn a_key_server_must_have_a_trusted_certificate_for_its_name() {
    with_envoy(|net| {
        let (host, issuer) = (Host::server(net), Issuer::new());
        let [own, other] = ["localhost"; 2].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap());
        serve_with_tls(host.listen_locally(8443), &own, issuer.keys());
        let trust = |server: &str, ca: &rcgen::Certificate| {
            let cluster = json!({"TLSCertificates": {"TrustedCA": {"InlineString": ca.pem()}}});
            provide(
                &host,
                "login",
                json!({"Remote": {"URI": format!("https://{server}:8443/keys"), "JWKSCluster": cluster}}),
            );
        };
        trust("localhost", &other.cert);
        host.use_http();
        host.write(json!({"Kind": "service-intentions", "Name": "api", "JWT": {"Providers": [{"Name": "login"}]},
            "Sources": [{"Name": "web", "Action": "allow"}]}));
        let api = host.service("api", json!({}));
        let _web = host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}));
        let request = issuer.request("/", json!({}));
        wait_for(host.at(9000), &request, "403");
        assert!(api.stat("jwks_cluster_login.ssl.fail_verify_error") > 0);
        trust("localhost", &own.cert);
        wait_for(host.at(9000), &request, "200 api");
        trust("127.0.0.1", &own.cert);
        wait_until("the server's name is refused", || {
            Client::connect(host.at(9000)).ask(&request).starts_with("403") && api.stat("ssl.fail_verify_san") > 0
        });
    });
}

#[test]
fn a_provider_that_envoy_rejects_does_not_keep_a_withdrawn_key() {
    with_envoy(|net| {
        let (host, old, new) = (Host::server(net), Issuer::new(), Issuer::new());
        host.use_http();
        let inline = |issuer: &Issuer| json!({"Local": {"JWKS": BASE64_STANDARD.encode(issuer.keys())}});
        ["login", "other"].into_iter().for_each(|name| provide(&host, name, inline(&old)));
        let jwt = json!({"Providers": [{"Name": "login"}, {"Name": "other"}]});
        host.write(json!({"Kind": "service-intentions", "Name": "api", "JWT": jwt, "Sources": [{"Name": "web", "Action": "allow"}]}));
        let mut api = host.service("api", json!({}));
        let _web = host.service("web", json!({"Upstreams": [host.upstream("api", 9000)]}));
        wait_for(host.at(9000), &old.request("/", json!({})), "200 api");
        provide(&host, "other", json!({"Local": {"Filename": "/missing"}}));
        api.await_rejection();
        provide(&host, "login", inline(&new));
        wait_for(host.at(9000), &new.request("/", json!({})), "200 api");
        for issuer in ["login", "other"] {
            expect(host.at(9000), &old.request("/", json!({"iss": issuer})), "403");
        }
    });
}
