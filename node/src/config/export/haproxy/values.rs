//! The values of the template.
//!
//! Other regions choose the issuers of stand-ins, and HAProxy reads the file as root. So each text is
//! a checked [`Host`], a region's name, a number, or [`Quoted`].

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use exequatur_core::remote_text::sanitise;
use exequatur_issuance::key_plan::RESPONSE_ALGORITHM;
use exequatur_policy::{
    config::{CompiledConfig, Transport},
    url::RemoteUrl,
};
use exequatur_server::facade::Documents;
use minijinja::{Environment, UndefinedBehavior, value::Serde};
use serde::Serialize;

use super::{Balancer, Host, refusal};
use crate::CliError;

const TEMPLATE: &str = include_str!("haproxy.cfg.j2");
/// The path of Envoy's check, which is not below the issuer's path.
const GRPC_PATH: &str = "/envoy.service.auth.v3.Authorization/Check";

#[derive(Debug, Serialize)]
pub(super) struct Values {
    region: String,
    changes_user: bool,
    listen: Vec<SocketAddr>,
    /// `None` for plain HTTP.
    certificate: Option<Quoted>,
    metrics: SocketAddr,
    needs_dns: bool,
    resolvers: Vec<SocketAddr>,
    home: Destination,
    machines: Vec<Machine>,
    stand_ins: Vec<StandIn>,
    /// The issuer's path and a slash.
    below_issuer: Quoted,
    issuer_path_bytes: usize,
    grpc_path: &'static str,
    metadata: Quoted,
    metadata_paths: Vec<Quoted>,
    /// The `Cache-Control` of a stand-in's JWK sets.
    keys_cache: Quoted,
}

/// A text in single quotes, between which HAProxy gives no character a meaning.
#[derive(Debug, Serialize)]
#[serde(transparent)]
struct Quoted(String);

/// The region's issuer, or the address of a stand-in.
#[derive(Debug, Serialize)]
struct Destination {
    /// For a comment. A URL has no line break.
    url: String,
    /// The `Host` of requests.
    host: String,
    in_service: Quoted,
    /// `None` for plain HTTP.
    tls: Option<Tls>,
}

#[derive(Debug, Serialize)]
struct Tls {
    ca_file: Quoted,
    /// The name that the certificate must have.
    name: String,
    /// False for an IP address, which is not allowed in SNI (RFC 6066 section 3).
    has_sni: bool,
}

#[derive(Debug, Serialize)]
struct Server {
    address: String,
    is_name: bool,
}

#[derive(Debug, Serialize)]
struct Machine {
    /// The name in logs and metrics. A check takes the public port from its end.
    name: String,
    address: String,
    is_name: bool,
    operations_port: u16,
}

#[derive(Debug, Serialize)]
struct StandIn {
    region: String,
    to: Destination,
    /// The path of its address, in the form of HAProxy's log format.
    prefix: Quoted,
    servers: Vec<Server>,
}

/// The parts of a URL.
struct Location {
    url: RemoteUrl,
    host: Host,
    port: u16,
    /// Without a trailing slash.
    path: String,
}

impl Values {
    pub(super) fn new(options: &Balancer, compiled: &CompiledConfig) -> Result<Self, CliError> {
        let region = compiled.policy.region.as_str();
        let issuer = Location::parse(&compiled.policy.issuer)?;
        let is_plain = options.plain_http || issuer.url.is_plain();
        let usual = PathBuf::from(format!("/etc/haproxy/{region}.pem"));
        let certificate = options.certificate.as_ref().unwrap_or(&usual);
        let nodes_have_tls = compiled.settings.listen.transport != Transport::PlainHttp;
        let machines = machines(options, compiled, nodes_have_tls)?;
        let stand_ins = stand_ins(options, compiled)?;
        let mut routes = stand_ins.iter().flat_map(|stand_in| &stand_in.servers);
        let path = &issuer.path;
        let documents = documents(compiled)?;
        let metadata_paths = documents.metadata_paths().into_iter().map(|path| Quoted::new(&path));
        Ok(Self {
            region: region.to_owned(),
            changes_user: !options.keep_user,
            listen: listeners(options, issuer.port, is_plain)?,
            certificate: (!is_plain).then(|| Quoted::file(certificate)).transpose()?,
            metrics: options.metrics,
            needs_dns: machines.iter().any(|machine| machine.is_name)
                || routes.any(|server| server.is_name),
            resolvers: options.resolver.clone(),
            home: issuer.destination(nodes_have_tls.then_some(options.ca_file.as_path()))?,
            machines,
            stand_ins,
            below_issuer: Quoted::new(&format!("{path}/"))?,
            issuer_path_bytes: path.len(),
            grpc_path: GRPC_PATH,
            metadata: Quoted::new(&String::from_utf8_lossy(&documents.metadata))?,
            metadata_paths: metadata_paths.collect::<Result<_, _>>()?,
            keys_cache: Quoted::new(&String::from_utf8_lossy(
                documents.token_keys_cache.as_bytes(),
            ))?,
        })
    }

    pub(super) fn render(&self) -> Result<String, CliError> {
        let mut templates = Environment::new();
        templates.set_undefined_behavior(UndefinedBehavior::Strict);
        let text = templates.render_named_str("haproxy.cfg", TEMPLATE, Serde(self));
        Ok(text.map_err(|error| CliError::local(&error))? + "\n")
    }

    /// Returns what may not work with this file.
    pub(super) fn warnings(&self) -> Vec<String> {
        let all = std::iter::once(&self.home).chain(self.stand_ins.iter().map(|other| &other.to));
        let warning = |to: &Destination| {
            let address = &to.tls.as_ref().filter(|tls| !tls.has_sni)?.name;
            Some(format!(
                "HAProxy compares `{address}` only with the DNS names and the common name of a \
                 certificate, so the certificate for `{}` needs that address there",
                to.url
            ))
        };
        all.filter_map(warning).collect()
    }
}

impl Quoted {
    fn new(text: &str) -> Result<Self, CliError> {
        // A line break would end the line, also between quotes.
        if let Some(found) = text.chars().find(char::is_ascii_control) {
            let text = sanitise(text);
            return Err(refusal(&format!("`{text}` contains {found:?}\nremove that character")));
        }
        Ok(Self(format!("'{}'", text.replace('\'', r"'\''"))))
    }

    /// HAProxy would resolve a relative path against its own directory.
    fn file(path: &Path) -> Result<Self, CliError> {
        let path = std::path::absolute(path).map_err(|error| CliError::local(&error))?;
        Self::new(&path.to_string_lossy())
    }
}

impl Server {
    fn new(host: &Host, port: u16) -> Self {
        let host = host.reachable();
        Self { address: format!("{host}:{port}"), is_name: host.is_name() }
    }
}

impl Location {
    fn parse(text: &str) -> Result<Self, CliError> {
        let url = RemoteUrl::issuer(text).map_err(|error| CliError::local(&error))?;
        let uri = url.uri();
        let host = uri.host().unwrap_or_default().parse::<Host>();
        let host =
            host.map_err(|why| refusal(&format!("the host of `{url}` is unusable: {why}")))?;
        let port = uri.port_u16().unwrap_or(if url.is_plain() { 80 } else { 443 });
        let path = uri.path().trim_end_matches('/').to_owned();
        Ok(Self { url, host, port, path })
    }

    /// Without a file of authorities, the connection has no TLS.
    fn destination(&self, ca_file: Option<&Path>) -> Result<Destination, CliError> {
        let tls = |ca_file| Tls { ca_file, name: self.host.bare(), has_sni: self.host.is_name() };
        let port = self.url.uri().port_u16().map(|port| format!(":{port}"));
        Ok(Destination {
            url: self.url.to_string(),
            host: format!("{}{}", self.host, port.unwrap_or_default()),
            in_service: Quoted::new(&format!("{}/in-service", self.path))?,
            tls: ca_file.map(Quoted::file).transpose()?.map(tls),
        })
    }
}

fn listeners(options: &Balancer, port: u16, is_plain: bool) -> Result<Vec<SocketAddr>, CliError> {
    let usual = if is_plain { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED };
    let listen =
        if options.listen.is_empty() { vec![(usual, port).into()] } else { options.listen.clone() };
    if let Some(address) = listen.iter().chain([&options.metrics]).find(|at| at.port() == 0) {
        return Err(refusal(&format!("{address} has the port 0\nchoose a port")));
    }
    if let Some(address) = listen.iter().find(|at| is_plain && !at.ip().is_loopback()) {
        return Err(refusal(&format!(
            "{address} is not a loopback address, so secrets would cross the network in plain \
             HTTP\nlisten at 127.0.0.1, or use an https issuer without --plain-http"
        )));
    }
    Ok(listen)
}

fn machines(
    options: &Balancer,
    compiled: &CompiledConfig,
    have_tls: bool,
) -> Result<Vec<Machine>, CliError> {
    let listen = &compiled.settings.listen;
    let mut machines: Vec<Machine> = Vec::new();
    for machine in &options.machine {
        let host = &machine.host;
        let port = machine.port.or_else(|| listen.public.map(|address| address.port()));
        let operations = machine.operations_port.unwrap_or_else(|| listen.operations.port());
        let Some(port) = port.filter(|port| *port != 0 && operations != 0) else {
            return Err(refusal(&format!(
                "`listen.public` or `listen.operations` names no port\nwrite --machine \
                 {host}:PORT:OPERATIONS_PORT"
            )));
        };
        if !have_tls && !host.is_loopback() {
            return Err(refusal(&format!(
                "the nodes serve plain HTTP, which they do only on loopback, and `{host}` is not a \
                 loopback address\nset `listen.tls` on the machines, or write --machine 127.0.0.1"
            )));
        }
        let Server { address, is_name } = Server::new(host, port);
        let name = format!("{}:{port}", host.bare());
        if machines.iter().any(|earlier| earlier.name == name) {
            return Err(refusal(&format!("--machine names {address} twice\nremove one of them")));
        }
        machines.push(Machine { name, address, is_name, operations_port: operations });
    }
    Ok(machines)
}

fn stand_ins(options: &Balancer, compiled: &CompiledConfig) -> Result<Vec<StandIn>, CliError> {
    let addresses = &compiled.policy.stand_in_addresses;
    let names: Vec<_> = addresses.keys().map(ToString::to_string).collect();
    if let Some(route) = options.route.iter().find(|route| !names.contains(&route.region)) {
        return Err(refusal(&format!(
            "--route names `{}`, but the region's approved stand-ins are {names:?}\ncorrect the \
             name, or export the file after the approval",
            sanitise(&route.region)
        )));
    }
    let all = names.iter().zip(addresses.values());
    all.map(|(region, address)| stand_in(options, region, address)).collect()
}

fn stand_in(options: &Balancer, region: &str, address: &str) -> Result<StandIn, CliError> {
    let location = Location::parse(address)?;
    let routes: Vec<_> = options.route.iter().filter(|route| route.region == region).collect();
    let is_plain = routes.first().map_or(location.url.is_plain(), |route| route.is_plain);
    if routes.iter().any(|route| route.is_plain != is_plain) {
        return Err(refusal(&format!(
            "only some routes to {region} have `http://`\nwrite it in all of them, or in none"
        )));
    }
    let mut servers: Vec<_> = routes.iter().map(|to| Server::new(&to.host, to.port)).collect();
    if servers.is_empty() {
        servers.push(Server::new(&location.host, location.port));
    }
    Ok(StandIn {
        region: region.to_owned(),
        to: location.destination((!is_plain).then_some(options.stand_in_ca_file.as_path()))?,
        prefix: Quoted::new(&location.path.replace('%', "%%"))?,
        servers,
    })
}

/// Returns the documents that a node publishes for this configuration.
fn documents(compiled: &CompiledConfig) -> Result<Documents, CliError> {
    let CompiledConfig { policy, settings, .. } = compiled;
    let of_resources = policy.resources.values().filter_map(|resource| resource.algorithm);
    let signing: BTreeSet<_> = of_resources.chain([settings.keys.algorithm]).collect();
    let every = settings.status_list.publish_every;
    Documents::new(policy, &signing, RESPONSE_ALGORITHM, settings.keys.delegated, every)
        .map_err(|error| CliError::local(&error))
}
