//! The list of supported kinds of config entries.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::api_gateway::{ApiGateway, BoundApiGateway, HttpRoute, Status, TcpRoute};
use super::{
    CommonInput, ExportedServices, FileSystemCertificate, IngressGateway, InlineCertificate, JwtProvider, Mesh,
    ProxyDefaults, Rules, SamenessGroup, ServiceDefaults, ServiceIntentions, ServiceResolver, ServiceRouter,
    ServiceSplitter, TerminatingGateway,
};

/// The content of an entry, by kind.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Body {
    ApiGateway(ApiGateway),
    BoundApiGateway(BoundApiGateway),
    ExportedServices(ExportedServices),
    FileSystemCertificate(FileSystemCertificate),
    HttpRoute(HttpRoute),
    IngressGateway(IngressGateway),
    InlineCertificate(InlineCertificate),
    JwtProvider(Box<JwtProvider>),
    Mesh(Mesh),
    ProxyDefaults(Box<ProxyDefaults>),
    SamenessGroup(SamenessGroup),
    ServiceDefaults(Box<ServiceDefaults>),
    ServiceIntentions(ServiceIntentions),
    ServiceResolver(ServiceResolver),
    ServiceRouter(ServiceRouter),
    ServiceSplitter(ServiceSplitter),
    TcpRoute(TcpRoute),
    TerminatingGateway(TerminatingGateway),
}

/// The names of all supported kinds.
pub const KINDS: &[&str] = &[
    "api-gateway",
    "bound-api-gateway",
    "exported-services",
    "file-system-certificate",
    "http-route",
    "ingress-gateway",
    "inline-certificate",
    "jwt-provider",
    "mesh",
    "proxy-defaults",
    "sameness-group",
    "service-defaults",
    "service-intentions",
    "service-resolver",
    "service-router",
    "service-splitter",
    "tcp-route",
    "terminating-gateway",
];

/// Consul's kinds that are not implemented.
const UNSUPPORTED_KINDS: &[&str] = &["control-plane-request-limit", "inference-gateway", "rate-limit"];

/// The error for a kind that is not in [`KINDS`].
#[must_use]
pub fn unknown_kind(kind: &str) -> String {
    if UNSUPPORTED_KINDS.contains(&kind) {
        format!("config entry kind {kind} is not supported yet")
    } else {
        format!("invalid config entry kind: {kind}")
    }
}

/// The encoding that a body is read from.
trait Source {
    type Error;
    fn read<T: DeserializeOwned>(self) -> Result<T, Self::Error>;
}

impl Body {
    fn read<S: Source>(kind: &str, source: S) -> Result<Option<Body>, S::Error> {
        Ok(Some(match kind {
            "api-gateway" => Body::ApiGateway(source.read()?),
            "bound-api-gateway" => Body::BoundApiGateway(source.read()?),
            "exported-services" => Body::ExportedServices(source.read()?),
            "file-system-certificate" => Body::FileSystemCertificate(source.read()?),
            "http-route" => Body::HttpRoute(source.read()?),
            "ingress-gateway" => Body::IngressGateway(source.read()?),
            "inline-certificate" => Body::InlineCertificate(source.read()?),
            "jwt-provider" => Body::JwtProvider(source.read()?),
            "mesh" => Body::Mesh(source.read()?),
            "proxy-defaults" => Body::ProxyDefaults(source.read()?),
            "sameness-group" => Body::SamenessGroup(source.read()?),
            "service-defaults" => Body::ServiceDefaults(source.read()?),
            "service-intentions" => Body::ServiceIntentions(source.read()?),
            "service-resolver" => Body::ServiceResolver(source.read()?),
            "service-router" => Body::ServiceRouter(source.read()?),
            "service-splitter" => Body::ServiceSplitter(source.read()?),
            "tcp-route" => Body::TcpRoute(source.read()?),
            "terminating-gateway" => Body::TerminatingGateway(source.read()?),
            _ => return Ok(None),
        }))
    }

    /// The name of the kind.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Body::ApiGateway(_) => "api-gateway",
            Body::BoundApiGateway(_) => "bound-api-gateway",
            Body::ExportedServices(_) => "exported-services",
            Body::FileSystemCertificate(_) => "file-system-certificate",
            Body::HttpRoute(_) => "http-route",
            Body::IngressGateway(_) => "ingress-gateway",
            Body::InlineCertificate(_) => "inline-certificate",
            Body::JwtProvider(_) => "jwt-provider",
            Body::Mesh(_) => "mesh",
            Body::ProxyDefaults(_) => "proxy-defaults",
            Body::SamenessGroup(_) => "sameness-group",
            Body::ServiceDefaults(_) => "service-defaults",
            Body::ServiceIntentions(_) => "service-intentions",
            Body::ServiceResolver(_) => "service-resolver",
            Body::ServiceRouter(_) => "service-router",
            Body::ServiceSplitter(_) => "service-splitter",
            Body::TcpRoute(_) => "tcp-route",
            Body::TerminatingGateway(_) => "terminating-gateway",
        }
    }

    pub(super) fn rules(&self) -> &dyn Rules {
        match self {
            Body::ApiGateway(body) => body,
            Body::BoundApiGateway(body) => body,
            Body::ExportedServices(body) => body,
            Body::FileSystemCertificate(body) => body,
            Body::HttpRoute(body) => body,
            Body::IngressGateway(body) => body,
            Body::InlineCertificate(body) => body,
            Body::JwtProvider(body) => &**body,
            Body::Mesh(body) => body,
            Body::ProxyDefaults(body) => &**body,
            Body::SamenessGroup(body) => body,
            Body::ServiceDefaults(body) => &**body,
            Body::ServiceIntentions(body) => body,
            Body::ServiceResolver(body) => body,
            Body::ServiceRouter(body) => body,
            Body::ServiceSplitter(body) => body,
            Body::TcpRoute(body) => body,
            Body::TerminatingGateway(body) => body,
        }
    }

    pub(super) fn rules_mut(&mut self) -> &mut dyn Rules {
        match self {
            Body::ApiGateway(body) => body,
            Body::BoundApiGateway(body) => body,
            Body::ExportedServices(body) => body,
            Body::FileSystemCertificate(body) => body,
            Body::HttpRoute(body) => body,
            Body::IngressGateway(body) => body,
            Body::InlineCertificate(body) => body,
            Body::JwtProvider(body) => &mut **body,
            Body::Mesh(body) => body,
            Body::ProxyDefaults(body) => &mut **body,
            Body::SamenessGroup(body) => body,
            Body::ServiceDefaults(body) => &mut **body,
            Body::ServiceIntentions(body) => body,
            Body::ServiceResolver(body) => body,
            Body::ServiceRouter(body) => body,
            Body::ServiceSplitter(body) => body,
            Body::TcpRoute(body) => body,
            Body::TerminatingGateway(body) => body,
        }
    }

    /// The status, for the kinds that have one.
    pub(super) fn status_mut(&mut self) -> Option<&mut Status> {
        match self {
            Body::ApiGateway(ApiGateway { status, .. })
            | Body::HttpRoute(HttpRoute { status, .. })
            | Body::TcpRoute(TcpRoute { status, .. }) => Some(status),
            _ => None,
        }
    }

    /// A body with only a name; `None` if the kind is unknown.
    pub(super) fn named(kind: &str, name: &str) -> Option<Body> {
        let tree = serde_json::json!({ "Name": name });
        Body::from_tree(kind, &tree).ok().map(|(body, ..)| body)
    }

    /// Reads a body and the common fields from a tree. Also returns the unknown keys.
    pub(super) fn from_tree(kind: &str, tree: &Value) -> Result<(Body, CommonInput, Vec<String>), String> {
        let (mut written, mut unused) = (CommonInput::default(), Vec::new());
        let body = Body::read(kind, Tree { tree, written: &mut written, unused: &mut unused })?;
        let body = body.ok_or_else(|| unknown_kind(kind))?;
        Ok((body, written, unused))
    }

    /// Reads stored bytes.
    pub(super) fn from_packed(kind: &str, packed: &[u8]) -> Result<Option<Body>, wire::msgpack::Error> {
        Body::read(kind, Packed(packed))
    }
}

struct Tree<'a> {
    tree: &'a Value,
    written: &'a mut CommonInput,
    unused: &'a mut Vec<String>,
}

impl Source for Tree<'_> {
    type Error = String;

    fn read<T: DeserializeOwned>(self) -> Result<T, String> {
        let (value, written, unused) = wire::weak::decode_two(self.tree)?;
        (*self.written, *self.unused) = (written, unused);
        Ok(value)
    }
}

struct Packed<'a>(&'a [u8]);

impl Source for Packed<'_> {
    type Error = wire::msgpack::Error;

    fn read<T: DeserializeOwned>(self) -> Result<T, wire::msgpack::Error> {
        wire::msgpack::from_slice(self.0)
    }
}
