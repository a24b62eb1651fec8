//! A stand-in for Vault's PKI engine and its AppRole login. Like Vault, a mount keeps signing with its first issuer until
//! another one is made the default, shortens leaves to its maximum, and refuses those that would outlive their issuer.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use acl::Secret;
use ca::{Certificate, Csr, Issuer, PrivateKey, SpiffeId, Terms};
use conformance::{Value, json};
use parking_lot::Mutex;

use super::{key, text};

#[derive(Default)]
pub(super) struct Vault {
    /// The only valid token.
    pub token: String,
    pub is_sealed: bool,
    pub renewals: usize,
    /// Makes this a standby, which redirects to that address.
    pub active: Option<String>,
    /// That of the last request.
    pub namespace: String,
    mounts: BTreeMap<String, Mount>,
}

#[derive(Default)]
struct Mount {
    issuers: Vec<Issuer>,
    default: usize,
    /// Waits for its certificate.
    key: Option<PrivateKey>,
    has_role: bool,
    ttl_max: Option<Duration>,
}

/// Serves until the tests end. Returns the address.
pub(super) fn start(token: &str) -> (String, Arc<Mutex<Vault>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = format!("http://{}", listener.local_addr().expect("it is bound"));
    let vault = Arc::new(Mutex::new(Vault { token: token.to_owned(), ..Vault::default() }));
    let served = Arc::clone(&vault);
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| _ = serve(&stream, &served)));
    (address, vault)
}

pub(super) fn also_on_socket(path: &Path, vault: Arc<Mutex<Vault>>) {
    let listener = UnixListener::bind(path).expect("the path is free");
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| _ = serve(&stream, &vault)));
}

fn serve(mut stream: impl Read + Write + Copy, vault: &Mutex<Vault>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| {
        head.iter().filter_map(|line| line.split_once(": ")).find(|(key, _)| key.eq_ignore_ascii_case(name))
    };
    let length = header("content-length").and_then(|(_, length)| length.parse().ok()).unwrap_or(0);
    let body = serde_json::from_reader(reader.take(length)).unwrap_or_default();
    let path = head.first()?.split(' ').nth(1)?.strip_prefix("/v1/")?;
    vault.lock().namespace = header("x-vault-namespace").unwrap_or_default().1.to_owned();
    if let Some(active) = &vault.lock().active {
        return write!(stream, "HTTP/1.1 307 X\r\nLocation: {active}/v1/{path}\r\nContent-Length: 0\r\n\r\n").ok();
    }
    let (status, body) = match vault.lock().answer(path, header("x-vault-token").unwrap_or_default().1, &body) {
        Ok(Value::String(pem)) => (200, pem),
        Ok(json) => (200, json.to_string()),
        Err((status, error)) => (status, json!({"errors": [error]}).to_string()),
    };
    write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len()).ok()
}

impl Vault {
    fn answer(&mut self, path: &str, token: &str, body: &Value) -> Result<Value, (u16, String)> {
        let auth = json!({"auth": {"client_token": self.token, "lease_duration": 2, "renewable": true}});
        match path.split_once('/').unwrap_or_default() {
            _ if self.is_sealed => Err((503, "Vault is sealed".to_owned())),
            ("auth", "approle/login") if *body == json!({"role_id": "mesh"}) => Ok(auth),
            _ if token != self.token => Err((403, "permission denied".to_owned())),
            ("auth", "token/lookup-self") => Ok(json!({"data": {"ttl": 2, "renewable": true}})),
            ("auth", "token/renew-self") => {
                self.renewals += 1;
                Ok(auth)
            }
            ("sys", mount) => {
                let config = if mount.ends_with("/tune") { body } else { &body["config"] };
                let mount = self.mounts.entry(mount.replace("mounts/", "").replace("/tune", "")).or_default();
                mount.ttl_max = duration(&config["max_lease_ttl"]);
                Ok(json!({}))
            }
            (mount, path) => {
                let mount = self.mounts.get_mut(mount).ok_or((404, "no handler for route".to_owned()))?;
                mount.answer(path, body).map_err(|error| (400, error.to_string()))
            }
        }
    }
}

fn duration(value: &Value) -> Option<Duration> {
    Some(wire::duration::GoDuration::parse(value.as_str()?).ok()?.to_std())
}

impl Mount {
    fn answer(&mut self, path: &str, body: &Value) -> Result<Value, ca::Error> {
        let ttl = duration(&body["ttl"]).unwrap_or(Duration::from_secs(3600));
        let ttl = self.ttl_max.map_or(ttl, |max| max.min(ttl));
        let terms = Terms { serial: 1, now: server::wall_clock().unix_seconds(), ttl };
        let field = |name: &str| text(&body[name]);
        let issuer = self.issuers.get(self.default).ok_or(ca::Error::new("no default issuer"));
        let new_key = PrivateKey::from_pem(&Secret::new(key().serialize_pem()))?;
        let issued = |certificate: &Certificate| json!({"certificate": certificate.pem().trim()});
        let data = match path {
            "ca/pem" | "ca_chain" => return Ok(issuer.map(|it| it.certificate().pem()).unwrap_or_default().into()),
            "root/generate/internal" => {
                self.issuers =
                    vec![Issuer::new_root(new_key, &SpiffeId::parse(field("uri_sans"))?, field("common_name"), terms)?];
                issued(self.issuers[0].certificate())
            }
            "root/sign-intermediate" => {
                let csr = Csr::from_pem(field("csr"))?;
                issued(&issuer?.sign_intermediate(&csr, field("common_name"), terms)?)
            }
            "root/sign-self-issued" => {
                issued(&issuer?.cross_sign(&Certificate::from_pem(field("certificate"))?, terms)?)
            }
            "sign/leaf-cert" if self.has_role => {
                let issuer = issuer?;
                if terms.now.saturating_add_unsigned(ttl.as_secs()) > issuer.certificate().not_after {
                    return Err(ca::Error::new("the TTL is beyond the expiration of the CA certificate"));
                }
                issued(&issuer.sign_leaf(&Csr::from_pem(field("csr"))?, terms)?)
            }
            "intermediate/generate/internal" => {
                let csr = Csr::for_intermediate(
                    self.key.insert(new_key),
                    &SpiffeId::parse(field("uri_sans"))?,
                    field("common_name"),
                )?;
                json!({"csr": csr, "key_id": "key"})
            }
            "intermediate/set-signed" => {
                self.issuers.push(Issuer::new(
                    Certificate::from_pem(field("certificate"))?,
                    self.key.take().unwrap_or(new_key),
                )?);
                json!({"mapping": {(self.issuers.len() - 1).to_string(): "key"}})
            }
            "config/issuers" => {
                self.default = field("default").parse().expect("it is an ID from set-signed");
                Value::Null
            }
            "roles/leaf-cert" => {
                self.has_role = true;
                Value::Null
            }
            _ => return Err(ca::Error::new("unsupported path")),
        };
        Ok(json!({"data": data}))
    }
}
