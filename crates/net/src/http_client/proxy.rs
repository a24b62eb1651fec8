//! Proxies from the environment (`HTTP_PROXY`, `HTTPS_PROXY`, `NO_PROXY`), chosen by the rules of Go's `httpproxy`.
//!
//! Invariants: localhost never gets a proxy from the environment; a proxy's password never appears in messages.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use go::quote;
use http::header::{HOST, HeaderValue, PROXY_AUTHORIZATION};
use http::{HeaderMap, Method, StatusCode};
use tokio_socks::tcp::Socks5Stream;

use super::http1::{Exchange, request_head};
use super::url::ascii;
use super::{Cause, Scheme, Url};
use crate::dial::{self, DialError, Stream};
use crate::tls;

/// Chooses the proxy for an address; clones share the rules.
#[derive(Clone, Debug, Default)]
pub struct Proxies {
    /// `None` if there are no proxies.
    rules: Option<Arc<Rules>>,
}

#[derive(Debug, Default)]
struct Rules {
    http: Option<Proxy>,
    https: Option<Proxy>,
    /// In a CGI program `HTTP_PROXY` comes from a header of the request.
    is_cgi: bool,
    direct: Vec<Direct>,
    /// A setting names the proxy, so it is also used for localhost.
    is_fixed: bool,
}

/// An entry of `NO_PROXY`.
#[derive(Debug)]
enum Direct {
    All,
    Network(go::Cidr),
    Address { address: IpAddr, port: Option<String> },
    Domain { suffix: String, with_parent: bool, port: Option<String> },
}

/// A proxy. Cheap to clone.
#[derive(Clone)]
pub struct Proxy {
    url: Arc<Url>,
    /// It speaks SOCKS 5 instead of HTTP.
    speaks_socks: bool,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({})", self.url)
    }
}

impl Proxies {
    /// Reads the environment variables of this process.
    pub fn of_environment() -> Proxies {
        Proxies::from_variables(|name| std::env::var(name).ok())
    }

    /// Reads these variables. An upper-case name takes precedence over the lower-case one.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Proxies {
        let either = |name: &str| {
            let given = |name: &str| variable(name).filter(|value| !value.is_empty());
            given(name).or_else(|| given(&name.to_ascii_lowercase())).unwrap_or_default()
        };
        let rules = Rules {
            http: Proxy::parse(&either("HTTP_PROXY")),
            https: Proxy::parse(&either("HTTPS_PROXY")),
            is_cgi: variable("REQUEST_METHOD").is_some_and(|value| !value.is_empty()),
            direct: either("NO_PROXY").split(',').filter_map(Direct::parse).collect(),
            is_fixed: false,
        };
        let asks_proxies = rules.http.is_some() || rules.https.is_some();
        Proxies { rules: asks_proxies.then(|| Arc::new(rules)) }
    }

    /// One proxy for all requests. `None` if the text is not an address.
    pub fn fixed(address: &str) -> Option<Proxies> {
        let proxy = Some(Proxy::parse(address)?);
        let rules = Rules { http: proxy.clone(), https: proxy, is_fixed: true, ..Rules::default() };
        Some(Proxies { rules: Some(Arc::new(rules)) })
    }

    /// The proxy to use for a URL, if any.
    pub fn choose(&self, url: &Url) -> Result<Option<Proxy>, Cause> {
        let Some(rules) = &self.rules else { return Ok(None) };
        let (proxy, usual_port) = match url.scheme {
            Scheme::Http => (&rules.http, "80"),
            Scheme::Https => (&rules.https, "443"),
            Scheme::Unix(_) | Scheme::Other { .. } => return Ok(None),
        };
        let Some(proxy) = proxy else { return Ok(None) };
        if rules.is_cgi && url.scheme == Scheme::Http {
            let text = "refusing to use HTTP_PROXY value in CGI environment; see golang.org/s/cgihttpproxy";
            return Err(Cause::Request(text.to_owned()));
        }
        let port = url.port().unwrap_or(usual_port);
        Ok(rules.applies_to(url.host_name(), port).then(|| proxy.clone()))
    }
}

impl Rules {
    fn applies_to(&self, host: &str, port: &str) -> bool {
        let address = host.parse::<IpAddr>().ok().map(|address| address.to_canonical());
        if host == "localhost" || address.is_some_and(|address| address.is_loopback()) {
            return self.is_fixed;
        }
        let host = ascii(&host.trim().to_lowercase());
        !self.direct.iter().any(|direct| direct.matches(&host, address, port))
    }
}

impl Direct {
    fn parse(entry: &str) -> Option<Direct> {
        let entry = entry.trim().to_lowercase();
        if entry == "*" {
            return Some(Direct::All);
        }
        if let Some(network) = go::Cidr::parse(&entry) {
            return Some(Direct::Network(network));
        }
        let (host, port) = match dial::split_host_port(&entry) {
            Ok((host, port)) => (host, Some(port.to_owned()).filter(|port| !port.is_empty())),
            Err(_) => (entry.as_str(), None),
        };
        if let Ok(address) = host.parse::<IpAddr>() {
            return Some(Direct::Address { address: address.to_canonical(), port });
        }
        let host = host.strip_prefix('*').filter(|rest| rest.starts_with('.')).unwrap_or(host);
        if host.is_empty() {
            return None;
        }
        let with_parent = !host.starts_with('.');
        let suffix = ascii(host.trim_start_matches('.'));
        Some(Direct::Domain { suffix: format!(".{suffix}"), with_parent, port })
    }

    fn matches(&self, host: &str, address: Option<IpAddr>, port: &str) -> bool {
        let port_fits = |wanted: &Option<String>| wanted.as_ref().is_none_or(|wanted| wanted == port);
        match self {
            Direct::All => true,
            Direct::Network(network) => address.is_some_and(|address| network.contains(address)),
            Direct::Address { address: wanted, port } => address == Some(*wanted) && port_fits(port),
            Direct::Domain { suffix, with_parent, port } => {
                let is_below = host.ends_with(suffix.as_str());
                address.is_none() && (is_below || (*with_parent && host == &suffix[1..])) && port_fits(port)
            }
        }
    }
}

impl Proxy {
    /// Compat: a string that is not an address is read again with `http://` before it, and ignored if that fails.
    fn parse(text: &str) -> Option<Proxy> {
        if text.is_empty() {
            return None;
        }
        let socks = ["socks5://", "socks5h://"].iter().find_map(|scheme| text.strip_prefix(scheme));
        if let Some(rest) = socks {
            // Read it like an `http` address; only the default port differs.
            let url = Url::parse(&format!("http://{rest}")).ok()?;
            return Some(Proxy { url: Arc::new(url), speaks_socks: true });
        }
        let parsed = Url::parse(text).ok().filter(|url| match &url.scheme {
            Scheme::Http | Scheme::Https => !url.host().is_empty(),
            Scheme::Other { name, rest } => !name.is_empty() && rest.starts_with("//"),
            Scheme::Unix(_) => false,
        });
        let url = parsed.or_else(|| Url::parse(&format!("http://{text}")).ok())?;
        Some(Proxy { url: Arc::new(url), speaks_socks: false })
    }

    /// Whether it forwards whole requests for `http` addresses, instead of bytes only.
    pub fn takes_requests(&self) -> bool {
        !self.speaks_socks
    }

    /// The header that authenticates us to the proxy in a request over plain HTTP.
    pub fn authorization(&self) -> Option<HeaderValue> {
        let mut value = HeaderValue::from_str(&self.url.basic_authorization()?).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    /// Connects through the proxy to `host:port`. Without an address, connects to the proxy itself, which forwards
    /// requests with the full `http` address.
    pub async fn reach(&self, address: Option<&str>) -> Result<Stream, Cause> {
        match address {
            Some(address) => self.tunnel(address).await,
            None => self.connect().await,
        }
    }

    async fn connect(&self) -> Result<Stream, Cause> {
        let failed = |error: DialError| Cause::Proxy(Box::new(error));
        match &self.url.scheme {
            Scheme::Http => dial::tcp(&self.url.dial_address(), None).await.map_err(failed),
            Scheme::Https => {
                let stream = dial::tcp(&self.url.dial_address(), None).await.map_err(failed)?;
                let tls = tls::Settings::default().when_needed();
                tls.connect(stream, self.url.host_name(), None).await.map_err(Cause::Tls)
            }
            Scheme::Other { name, .. } => {
                Err(Cause::Request(format!("proxy scheme {} is not supported yet", quote(name))))
            }
            Scheme::Unix(_) => Err(Cause::Request("proxy URL must have a host".to_owned())),
        }
    }

    /// Opens a tunnel through the proxy to `host:port`.
    async fn tunnel(&self, address: &str) -> Result<Stream, Cause> {
        if self.speaks_socks {
            return self.tunnel_with_socks(address).await;
        }
        let stream = self.connect().await?;
        let mut headers = HeaderMap::new();
        headers.insert(HOST, HeaderValue::from_str(address).map_err(|error| Cause::Request(error.to_string()))?);
        headers.extend(self.authorization().map(|value| (PROXY_AUTHORIZATION, value)));
        let head = request_head(&Method::CONNECT, address, &headers, &[]);
        let mut exchange = Exchange::new(stream, Method::CONNECT, head, Bytes::new());
        let response = exchange.head().await?;
        if response.status != StatusCode::OK {
            return Err(Cause::Request(response.reason.unwrap_or_else(|| "unknown status code".to_owned())));
        }
        exchange.into_tunnel().ok_or_else(|| Cause::Broken("the proxy sent data before the tunnel was used".to_owned()))
    }

    async fn tunnel_with_socks(&self, address: &str) -> Result<Stream, Cause> {
        let port = self.url.port().unwrap_or("1080");
        let (host, target_port) = dial::split_host_port(address).map_err(|error| Cause::Request(error.to_string()))?;
        let target_port = target_port.parse().map_err(|_| Cause::Request("invalid port".to_owned()))?;
        let dialled = dial::tcp(&format!("{}:{port}", self.url.bare_host()), None).await;
        let stream = dialled.map_err(|error| Cause::Proxy(Box::new(error)))?;
        // A name is looked up by the proxy, as in Go.
        let target = (host, target_port);
        let tunnel = match self.url.credentials() {
            None => Socks5Stream::connect_with_socket(stream, target).await,
            Some((name, password)) => {
                Socks5Stream::connect_with_password_and_socket(stream, target, &name, &password).await
            }
        };
        let failed = |error: tokio_socks::Error| Cause::Request(format!("socks connect tcp {address}: {error}"));
        tunnel.map(Socks5Stream::into_inner).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::{Proxies, Url};

    /// Checks the result for a URL given the variables `NAME=value …`: a proxy, `-` for none, or an error.
    fn check(variables: &str, url: &str, expect: &str) {
        let proxies = Proxies::from_variables(|name| {
            let mut pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.find(|(given, _)| *given == name).map(|(_, value)| value.to_owned())
        });
        let got = match proxies.choose(&Url::parse(url).unwrap()) {
            Ok(Some(proxy)) => proxy.url.to_string(),
            Ok(None) => "-".to_owned(),
            Err(error) => error.to_string(),
        };
        assert_eq!(got, expect, "{variables} for {url}");
    }

    #[test]
    fn each_scheme_has_its_proxy() {
        check("", "http://a.example/", "-");
        check("HTTP_PROXY=http://p:1", "http://a.example/", "http://p:1");
        check("HTTP_PROXY=http://p:1", "https://a.example/", "-");
        check("https_proxy=p:2", "https://a.example/", "http://p:2");
        check("HTTP_PROXY= http_proxy=http://low:1", "http://a.example/", "http://low:1");
        check("HTTP_PROXY=http://up:1 http_proxy=http://low:1", "http://a.example/", "http://up:1");
        check("HTTP_PROXY=http://me:secret@p:1", "http://a.example/", "http://me:***@p:1");
        check("HTTPS_PROXY=https://p", "https://a.example/", "https://p");
        check("HTTP_PROXY=socks5://me:secret@p:9", "http://a.example/", "http://me:***@p:9");
    }

    #[test]
    fn this_machine_is_never_reached_through_a_proxy() {
        for host in ["localhost", "localhost:8500", "127.0.0.1", "127.9.9.9:80", "[::1]:80"] {
            check("HTTP_PROXY=http://p:1", &format!("http://{host}/"), "-");
        }
        check("HTTP_PROXY=http://p:1", "http://localhost.example/", "http://p:1");
    }

    #[test]
    fn a_cgi_program_does_not_trust_the_variable() {
        let variables = "HTTP_PROXY=http://p:1 HTTPS_PROXY=http://p:1 REQUEST_METHOD=GET";
        let refusal = "refusing to use HTTP_PROXY value in CGI environment; see golang.org/s/cgihttpproxy";
        check(variables, "http://a.example/", refusal);
        check(variables, "https://a.example/", "http://p:1");
    }

    /// The expected values come from Go's `httpproxy`.
    #[test]
    fn exceptions_are_read_as_in_go() {
        fn direct(exceptions: &str, host: &str, expect: bool) {
            let variables = format!("HTTP_PROXY=http://p:1 NO_PROXY={exceptions}");
            check(&variables, &format!("http://{host}/"), if expect { "-" } else { "http://p:1" });
        }
        direct("*", "a.example", true);
        direct("x,*", "10.0.0.1", true);
        direct("10.0.0.0/8", "10.1.2.3", true);
        direct("10.0.0.0/8", "11.1.2.3", false);
        direct("0.0.0.0/0", "192.0.2.1", true);
        direct("2001:db8::/32", "[2001:db8::5]", true);
        direct("2001:db8::/32", "[2001:db9::5]:80", false);
        direct("192.0.2.1", "192.0.2.1:8080", true);
        direct("192.0.2.1:80", "192.0.2.1", true);
        direct("192.0.2.1:80", "192.0.2.1:8080", false);
        direct("[2001:db8::1]:80", "[2001:db8::1]", true);
        direct("example.com", "example.com", true);
        direct("example.com", "A.Example.com:9", true);
        direct("example.com", "anexample.com", false);
        direct(".example.com", "a.example.com", true);
        direct(".example.com", "example.com", false);
        direct("*.example.com", "a.example.com", true);
        direct("*.example.com", "example.com", false);
        direct("example.com:80", "example.com", true);
        direct("example.com:80", "example.com:81", false);
        direct("1.example", "192.0.2.1", false);
        direct(",:80,x", "a.example", false);
    }
}
