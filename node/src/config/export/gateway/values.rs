//! The values of the templates.
//!
//! Other regions choose the addresses of their gateways, and the proxy reads the file as root. So each
//! text is a checked [`Host`], a region's name, a number, or has passed [`literal`] or [`quoted`].

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
};

use exequatur_core::remote_text::sanitise;
use exequatur_policy::{
    client::Client,
    gateway::Route,
    region_policy::{RegionPolicy, TokenForm},
    url::RemoteUrl,
};
use http::{Uri, uri::Scheme};
use minijinja::{Environment, UndefinedBehavior, value::Serde};
use serde::Serialize;
use zeroize::Zeroizing;

use super::{
    Gateway, Host, Listen, Proxy,
    errors::{OWN_ERRORS, OwnErrors},
    patterns::{self, Rule, UNCLEAR_PATH},
    refusal,
};
use crate::CliError;

/// The headers that no service gets. nginx can remove a header only by its whole name.
const REMOVED: [&str; 15] = [
    "Exequatur-Authorization",
    "Exequatur-Error",
    "Exequatur-Forwarded",
    "Exequatur-Home",
    "Proxy-Authorization",
    // oauth2-proxy may be in front of a whole host, also of routes that do not say so.
    "X-Forwarded-Email",
    "X-Forwarded-Groups",
    "X-Forwarded-Preferred-Username",
    "X-Auth-Request-Access-Token",
    "X-Auth-Request-Email",
    "X-Auth-Request-Groups",
    "X-Auth-Request-Preferred-Username",
    "X-Auth-Request-Redirect",
    "X-Auth-Request-User",
    "GAP-Auth",
];
/// The headers of oauth2-proxy that get the regional token and its subject on a route behind it.
const REPLACED_BEHIND_OAUTH2_PROXY: [&str; 2] = ["X-Forwarded-Access-Token", "X-Forwarded-User"];
/// The names that oauth2-proxy's guide gives its headers in nginx. Elsewhere they may be a service's own.
const REMOVED_BEHIND_OAUTH2_PROXY: [&str; 3] = ["X-Access-Token", "X-Email", "X-User"];
/// The terms of a border do not cover the user's address. Proxies and content delivery networks in front
/// of the gateway put it into these headers.
const REMOVED_AT_A_BORDER: [&str; 12] = [
    "CF-Connecting-IP",
    "CloudFront-Viewer-Address",
    "Fastly-Client-IP",
    "Forwarded",
    "True-Client-IP",
    "X-Azure-ClientIP",
    "X-Azure-SocketIP",
    "X-Client-IP",
    "X-Envoy-External-Address",
    "X-Forwarded-For",
    "X-Original-Forwarded-For",
    "X-Real-IP",
];

/// It has no `Debug`, because it has the gateway's secret.
#[derive(Serialize)]
pub(super) struct Values<'a> {
    region: &'a str,
    /// For a comment.
    client: String,
    credentials: &'a str,
    listeners: Vec<Listener>,
    certificate: Option<Certificate>,
    ca_file: String,
    /// The hosts by which clients and other gateways connect.
    names: BTreeSet<String>,
    issuer: Destination,
    routes: Vec<ServedRoute>,
    unclear_path: &'static str,
    rules: Vec<Rule>,
    homes: Vec<Home<'a>>,
    /// The reasons for which a permitted region is not among `homes`.
    #[serde(skip)]
    unusable_homes: Vec<String>,
    origins: Vec<Origin>,
    /// The session cookies of oauth2-proxy. A browser sends them to every route of a domain.
    cookies: BTreeSet<String>,
    cookie_pattern: String,
    errors: OwnErrors,
}

#[derive(Serialize)]
struct Listener {
    address: SocketAddr,
    ip: IpAddr,
    port: u16,
    is_tls: bool,
}

#[derive(Serialize)]
struct Certificate {
    chain: String,
    key: String,
}

/// The region, a service, or the gateway of another region.
#[derive(Serialize)]
struct Destination {
    /// The name of its upstream or cluster.
    name: String,
    /// For a comment. A URL has no line break.
    url: String,
    is_tls: bool,
    /// The name or address that its certificate must have.
    host: String,
    is_name: bool,
    /// The `Host` of requests that do not keep the client's.
    authority: String,
    /// Without a trailing slash.
    path: String,
    servers: Vec<Server>,
}

#[derive(Serialize)]
struct Server {
    address: String,
    host: String,
    port: u16,
}

#[derive(Serialize)]
struct ServedRoute {
    name: String,
    to: Destination,
    is_border: bool,
    is_behind_oauth2_proxy: bool,
    /// A JWT has its claims already, and a second copy can exceed a service's limit on headers.
    gets_claims: bool,
    removed: Vec<&'static str>,
}

#[derive(Serialize)]
struct Home<'a> {
    region: &'a str,
    to: Destination,
}

#[derive(Serialize)]
struct Origin {
    text: String,
    pattern: String,
}

impl<'a> Values<'a> {
    pub(super) fn new(
        options: &Gateway,
        policy: &'a RegionPolicy,
        client: &Client,
        credentials: &'a str,
    ) -> Result<Self, CliError> {
        let routes = client.routes.iter().zip(1..);
        let routes = routes.map(|(route, number)| ServedRoute::new(options, policy, route, number));
        let cookies = client.routes.iter().filter_map(|route| route.oauth2_proxy_cookie.as_ref());
        let cookies = cookies.map(|name| literal(name, "")).collect::<Result<_, _>>();
        let cookies = cookies.map_err(|why| unusable("the name of a cookie", &why))?;
        let origins = client.origins.iter().map(|text| Origin::new(text));
        let (homes, unusable_homes) = homes(options, policy);
        let issuer = Destination::new(options, "region".to_owned(), &policy.issuer);
        Ok(Self {
            region: policy.region.as_str(),
            client: sanitise(client.id.as_str()),
            credentials,
            listeners: listeners(options),
            certificate: Certificate::new(options)?,
            ca_file: quoted(&options.ca_file)?,
            names: names(policy, client),
            issuer: issuer.map_err(|why| unusable("the issuer", &why))?,
            routes: routes.collect::<Result<_, _>>()?,
            unclear_path: UNCLEAR_PATH,
            rules: patterns::rules(&client.routes),
            homes,
            unusable_homes,
            origins: origins.collect::<Result<_, _>>()?,
            cookie_pattern: patterns::cookie_names(&cookies),
            cookies,
            errors: OWN_ERRORS,
        })
    }

    pub(super) fn render(&self, proxy: Proxy) -> Result<Zeroizing<String>, CliError> {
        let template = match proxy {
            Proxy::Nginx => include_str!("nginx.conf.j2"),
            Proxy::Envoy => include_str!("envoy.yaml.j2"),
        };
        let mut templates = Environment::new();
        templates.set_undefined_behavior(UndefinedBehavior::Strict);
        let text = templates.render_named_str("gateway", template, Serde(self));
        Ok(Zeroizing::new(text.map_err(|error| CliError::local(&error))? + "\n"))
    }

    /// Returns the regions to which the gateway forwards their users.
    pub(super) fn homes(&self) -> Vec<&'a str> {
        self.homes.iter().map(|home| home.region).collect()
    }

    /// Returns what may not work with this file.
    pub(super) fn warnings(&self, proxy: Proxy) -> Vec<String> {
        let open = self.listeners.iter().filter(|at| !at.is_tls && !at.ip.is_loopback());
        let open = open.map(|at| {
            format!(
                "{} has no TLS and believes `X-Forwarded-For`, so only the proxy that terminates TLS \
                 may reach it",
                at.address
            )
        });
        let services = self.routes.iter().map(|route| &route.to);
        let all = services.chain(self.homes.iter().map(|home| &home.to)).chain([&self.issuer]);
        let by_address = all.filter(|to| proxy == Proxy::Nginx && to.is_tls && !to.is_name);
        let by_address = by_address.map(|to| {
            format!(
                "nginx compares `{}` only with the DNS names of a certificate, so the certificate \
                 for `{}` needs that address there",
                to.host, to.url
            )
        });
        self.unusable_homes.iter().cloned().chain(open).chain(by_address).collect()
    }
}

impl Certificate {
    fn new(options: &Gateway) -> Result<Option<Self>, CliError> {
        let (Some(chain), Some(key)) = (&options.certificate, &options.key) else {
            return Ok(None);
        };
        Ok(Some(Self { chain: quoted(chain)?, key: quoted(key)? }))
    }
}

impl Destination {
    fn new(options: &Gateway, name: String, url: &str) -> Result<Self, String> {
        let uri: Uri = url.parse().map_err(|_| format!("`{}` is not a URL", sanitise(url)))?;
        let host: Host = uri.host().unwrap_or_default().parse()?;
        let is_tls = uri.scheme() != Some(&Scheme::HTTP);
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let fixed = options.resolve.iter().filter(|fixed| fixed.host == host);
        let mut hosts: Vec<_> = fixed.map(|fixed| Host::Address(fixed.address)).collect();
        if hosts.is_empty() {
            hosts.push(host.reachable());
        }
        let server = |at: &Host| Server { address: format!("{at}:{port}"), host: at.bare(), port };
        Ok(Self {
            name,
            url: uri.to_string().trim_end_matches('/').to_owned(),
            is_tls,
            host: host.bare(),
            is_name: host.is_name(),
            authority: uri.port_u16().map_or_else(|| host.to_string(), |at| format!("{host}:{at}")),
            path: literal(uri.path().trim_end_matches('/'), "/%~")?,
            servers: hosts.iter().map(server).collect(),
        })
    }
}

impl ServedRoute {
    fn new(
        options: &Gateway,
        policy: &RegionPolicy,
        route: &Route,
        number: usize,
    ) -> Result<Self, CliError> {
        let name = literal(&route.name(), "/~:[]@").map_err(|why| unusable("a route", &why))?;
        let is_border = route.requirements.border.is_some();
        let is_behind_oauth2_proxy = route.oauth2_proxy_cookie.is_some();
        let to = Destination::new(options, format!("service_{number}"), service(route)?);
        let to = to.map_err(|why| unusable(&format!("the service of `{name}`"), &why))?;
        let resource = policy.resource(&route.requirements.resource).filter(|_| !is_border);
        let gets_claims = resource.is_some_and(|found| !matches!(found.form, TokenForm::Jwt));
        let mut removed = REMOVED.to_vec();
        if is_behind_oauth2_proxy {
            removed.extend(REMOVED_BEHIND_OAUTH2_PROXY);
        } else {
            removed.extend(REPLACED_BEHIND_OAUTH2_PROXY);
        }
        if is_border {
            removed.extend(REMOVED_AT_A_BORDER);
        }
        removed.extend((!gets_claims).then_some("Exequatur-Claims"));
        Ok(Self { name, to, is_border, is_behind_oauth2_proxy, gets_claims, removed })
    }
}

impl Origin {
    fn new(text: &str) -> Result<Self, CliError> {
        let text = literal(text, ":/[]").map_err(|why| unusable("an origin", &why))?;
        Ok(Self { pattern: patterns::escape(&text), text })
    }
}

/// Returns the URL of a route's service, if a gateway can serve the route.
fn service(route: &Route) -> Result<&str, CliError> {
    let name = route.name();
    // The client chooses the port in `Host`, whichever port it has connected to.
    if route.host.port().is_some() {
        return Err(refusal(&format!(
            "the route `{name}` has a port, and the exported gateway tells routes apart by host and \
             path alone\nremove the port from `host`, and name it in --listen"
        )));
    }
    let Some(url) = route.service.as_deref() else {
        return Err(refusal(&format!(
            "the route `{name}` has no `service`\nadd one, such as service = \"http://127.0.0.1:8080\""
        )));
    };
    if route.requirements.border.is_some() {
        RemoteUrl::configured(url).map_err(|why| {
            unusable(&format!("the service abroad of `{name}`"), &why.to_string())
        })?;
    }
    Ok(url)
}

fn listeners(options: &Gateway) -> Vec<Listener> {
    let has_tls = options.certificate.is_some();
    let usual = if has_tls { (Ipv4Addr::UNSPECIFIED, 443) } else { (Ipv4Addr::LOCALHOST, 8480) };
    let usual = [Listen { address: usual.into(), is_plain: false }];
    let all = if options.listen.is_empty() { usual.as_slice() } else { &options.listen };
    let listener = |&Listen { address, is_plain }: &Listen| Listener {
        address,
        ip: address.ip(),
        port: address.port(),
        is_tls: has_tls && !is_plain,
    };
    all.iter().map(listener).collect()
}

/// A forwarded request has the `Host` of its route, but TLS asks for the host of `region.gateway`.
fn names(policy: &RegionPolicy, client: &Client) -> BTreeSet<String> {
    let own = policy.gateway.as_ref().and_then(|own| own.address.parse::<Uri>().ok());
    let own = own.and_then(|uri| uri.host()?.parse::<Host>().ok()).map(|host| host.to_string());
    client.routes.iter().map(|route| route.host.name().to_owned()).chain(own).collect()
}

/// Returns the other regions' gateways, and a warning for each that is left out. An error would let
/// another region prevent every change of this region's gateway.
fn homes<'p>(options: &Gateway, policy: &'p RegionPolicy) -> (Vec<Home<'p>>, Vec<String>) {
    let destination = |region: &str, address: &str| {
        // Another region must not lead requests to this machine's loopback.
        RemoteUrl::issuer(&policy.issuer)
            .and_then(|issuer| RemoteUrl::named_by(&issuer, address))
            .map_err(|why| why.to_string())?;
        Destination::new(options, format!("home_{region}"), address)
    };
    let (mut homes, mut warnings) = (Vec::new(), Vec::new());
    for (region, address) in &policy.gateways {
        let region = region.as_str();
        match destination(region, address) {
            Ok(to) => homes.push(Home { region, to }),
            Err(why) => warnings.push(format!(
                "the users of {region} get 403, because the address of its gateway is unusable: \
                 {why}. Ask that region to correct `region.gateway`"
            )),
        }
    }
    (homes, warnings)
}

/// Returns a text that has only letters, digits, `-`, `.`, `_` and the characters in `further`.
fn literal(text: &str, further: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c) || further.contains(c);
    match text.chars().find(|c| !is_plain(*c)) {
        None => Ok(text.to_owned()),
        Some(found) => Err(format!("`{}` contains {found:?}", sanitise(text))),
    }
}

/// Returns an absolute path in double quotes, which nginx and YAML read alike. nginx has no way to
/// escape `$`.
fn quoted(path: &Path) -> Result<String, CliError> {
    let path = std::path::absolute(path).map_err(|error| CliError::local(&error))?;
    let text = path.to_string_lossy();
    if let Some(found) = text.chars().find(|c| c.is_control() || *c == '$') {
        return Err(unusable("a path", &format!("`{}` contains {found:?}", sanitise(&text))));
    }
    Ok(format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"")))
}

fn unusable(what: &str, why: &str) -> CliError {
    refusal(&format!("{what} is unusable in a gateway's file: {why}\nchange that value"))
}
