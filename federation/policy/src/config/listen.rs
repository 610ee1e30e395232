//! Reads `[listen]`, and checks what would otherwise prevent the node from listening.

use std::net::{IpAddr, SocketAddr};

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    key::{At, Key, List, Required, present},
    scalar::{MachineFile, SecretFile},
    settings::{Listen, OperationsHosts, TlsFiles, Transport},
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct ListenTable {
    /// Address and port of the public OAuth endpoints.
    #[schemars(extend("default" = "127.0.0.1:8443"))]
    pub(super) public: Key<String>,
    /// Address and port for clients that authenticate with a certificate (RFC 8705).
    pub(super) mtls: Key<String>,
    /// Address and port for other nodes, such as `0.0.0.0:8445`. A region on a single machine needs
    /// none.
    pub(super) peer: Key<String>,
    /// Address and port for operators on other machines, who need a certificate: see `[admin]`.
    /// Operators on this machine use the socket in the node's state directory.
    pub(super) admin: Key<String>,
    /// Address and port of `/livez`, `/readyz`, `/metrics` and `/jwks`, over plain HTTP.
    #[schemars(extend("default" = "127.0.0.1:9090"))]
    pub(super) operations: Key<String>,
    /// Whether `operations` may be an address that other machines can reach, for the probes of
    /// Kubernetes and for a metrics collector. It answers every client: restrict access to it by a
    /// firewall or network policy.
    #[schemars(extend("default" = false))]
    pub(super) operations_public: Key<bool>,
    /// The DNS names by which `operations` is reached, without a port. IP addresses and `localhost`
    /// always work. Requests for other names are refused, because a web page could use them to read the
    /// listener through an operator's browser (DNS rebinding). With `operations_public` and without this
    /// key, probes and collectors may use any name, but browsers may not.
    pub(super) operations_hosts: Key<List<String>>,
    /// Certificate of the public endpoints. Needed unless `plain_http` is set, or the region is a
    /// tiebreaker.
    pub(super) tls: Key<TlsTable>,
    /// Serve the public endpoints without TLS, only on loopback: behind a proxy on the same
    /// machine, or for development.
    #[schemars(extend("default" = false))]
    pub(super) plain_http: Key<bool>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct TlsTable {
    /// PEM file of the certificate chain, leaf first.
    pub(super) certificate: Required<MachineFile>,
    /// PEM file of its private key.
    pub(super) private_key: Required<SecretFile>,
}

impl TlsTable {
    pub(super) fn files(&self) -> Option<TlsFiles> {
        let certificate = self.certificate.string()?;
        let private_key = self.private_key.string()?;
        Some(TlsFiles { certificate, private_key })
    }
}

/// Reads `[listen]`. A tiebreaker has no clients, so it has a public listener only if the table
/// describes one.
pub(super) fn listen(
    key: &Key<ListenTable>,
    is_tiebreaker: bool,
    report: &mut Report<'_>,
) -> Option<Listen> {
    let table = key.at()?;
    let of_public = present(&[&*table.public, &*table.mtls, &*table.tls, &*table.plain_http]);
    let has_public = !is_tiebreaker || !of_public.is_empty();
    let mut read = |key: &Key<String>| address(key.at()?, report);
    let public = read(&table.public);
    let mtls = read(&table.mtls);
    let peer = read(&table.peer);
    let public = public.filter(|_| has_public);
    let operations = read(&table.operations);
    let admin = read(&table.admin);
    if mtls.is_some_and(|mtls| mtls.port() == 0) {
        let message = "`mtls` needs a fixed port, because the metadata publishes it";
        report.error(&table.mtls.location, message, None);
    }
    let addresses = [
        (&table.public, public),
        (&table.mtls, mtls),
        (&table.peer, peer),
        (&table.admin, admin),
        (&table.operations, operations),
    ];
    check_distinct(&addresses, report);
    check_operations(table, operations, report);
    let operations_hosts = operations_hosts(table, report);
    let transport =
        if has_public { transport(table, public, report) } else { Some(Transport::PlainHttp) };
    Some(Listen {
        public: if has_public { Some(public?) } else { None },
        transport: transport?,
        mtls,
        peer,
        admin,
        operations: operations?,
        operations_hosts,
    })
}

fn operations_hosts(table: &At<ListenTable>, report: &mut Report<'_>) -> OperationsHosts {
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    for name in table.operations_hosts.texts() {
        if name.value.is_empty() || !name.value.chars().all(is_in_name) {
            let message = format!("`{}` is not a DNS name", name.value);
            let hint = "write it without scheme, port or wildcard, as in eu1.example".to_owned();
            report.error(&name.location, message, Some(hint));
        }
    }
    OperationsHosts {
        names: table.operations_hosts.strings(),
        any_for_programs: table.operations_public.is_true() && !table.operations_hosts.is_set,
    }
}

fn address(text: &At<String>, report: &mut Report<'_>) -> Option<SocketAddr> {
    let address = text.value.parse().ok();
    if address.is_none() {
        let message = format!("`{}` is not an address with a port", text.value);
        let hint = "write, for example, 127.0.0.1:8443, 0.0.0.0:8443 or [::]:8443";
        report.error(&text.location, message, Some(hint.to_owned()));
    }
    address
}

/// Checks that no two listeners need the same port of an address.
fn check_distinct(addresses: &[(&Key<String>, Option<SocketAddr>)], report: &mut Report<'_>) {
    let mut taken: Vec<(&String, SocketAddr)> = Vec::new();
    for (key, address) in addresses.iter().filter_map(|(key, address)| Some((*key, (*address)?))) {
        if let Some((other, _)) = taken.iter().find(|(_, other)| collide(address, *other)) {
            let message = format!(
                "`{}` and `{other}` cannot both listen on port {}",
                key.name,
                address.port()
            );
            let hint = "give each listener a port of its own".to_owned();
            report.error(&key.location, message, Some(hint));
        }
        taken.push((&key.name, address));
    }
}

/// Returns whether the operating system refuses the second of two listeners. Port 0 stands for any
/// free port.
fn collide(one: SocketAddr, other: SocketAddr) -> bool {
    let a = one.ip().to_canonical();
    let b = other.ip().to_canonical();
    // A listener on `[::]` accepts IPv4 too.
    let covers = |all: IpAddr, ip: IpAddr| all.is_unspecified() && (all.is_ipv6() || ip.is_ipv4());
    one.port() != 0 && one.port() == other.port() && (a == b || covers(a, b) || covers(b, a))
}

fn is_local(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// Checks that only an explicit key opens the listener with health and metrics to other machines.
fn check_operations(
    table: &At<ListenTable>,
    operations: Option<SocketAddr>,
    report: &mut Report<'_>,
) {
    if operations.is_none_or(is_local) || table.operations_public.is_true() {
        return;
    }
    let message = "other machines can reach `operations`, which answers every client without TLS";
    let hint = "write operations = \"127.0.0.1:9090\". If a firewall admits only probes and the \
                metrics collector, as for a pod in Kubernetes, set operations_public = true";
    report.error(&table.operations.location, message, Some(hint.to_owned()));
}

fn transport(
    table: &At<ListenTable>,
    public: Option<SocketAddr>,
    report: &mut Report<'_>,
) -> Option<Transport> {
    let plain = table.plain_http.is_true();
    if plain && table.tls.is_set {
        let message = "`plain_http` and `tls` exclude each other";
        report.error(&table.plain_http.location, message, None);
        return None;
    }
    if plain {
        if public.is_some_and(|address| !is_local(address)) {
            let message = "`plain_http` is allowed on loopback only";
            let hint = "write public = \"127.0.0.1:8443\", or give a certificate in `tls`";
            report.error(&table.plain_http.location, message, Some(hint.to_owned()));
        }
        return Some(Transport::PlainHttp);
    }
    if !table.tls.is_set {
        let message = "the public endpoints have no certificate";
        let hint = "write tls = { certificate = \"…\", private_key = \"…\" } under [listen], or \
                    plain_http = true on loopback, behind a proxy or for development";
        report.error(&table.location, message, Some(hint.to_owned()));
        return None;
    }
    let TlsFiles { certificate, private_key } = table.tls.get()?.files()?;
    Some(Transport::Tls { certificate, private_key })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_collisions_match_the_operating_system() {
        for (one, other, expected) in [
            ("127.0.0.1:1", "127.0.0.1:1", true),
            ("127.0.0.1:1", "127.0.0.1:2", false),
            ("127.0.0.1:0", "127.0.0.1:0", false),
            ("0.0.0.0:1", "127.0.0.1:1", true),
            ("10.0.0.1:1", "127.0.0.1:1", false),
            ("[::]:1", "127.0.0.1:1", true),
            ("[::]:1", "[::1]:1", true),
            ("[::1]:1", "0.0.0.0:1", false),
            ("[::ffff:127.0.0.1]:1", "127.0.0.1:1", true),
        ] {
            let [a, b]: [SocketAddr; 2] = [one, other].map(|text| text.parse().unwrap());
            assert_eq!((collide(a, b), collide(b, a)), (expected, expected), "{one} {other}");
        }
    }
}
