//! Reads `[listen]`, and checks what would otherwise prevent the node from listening.

use std::net::{IpAddr, SocketAddr};

use super::{
    diagnostic::Report,
    settings::{AdminAddress, Listen, Transport},
    table::{At, Table},
};

/// Reads `[listen]`.
pub(super) fn listen(root: &Table<'_>, report: &mut Report<'_>) -> Option<Listen> {
    let table = root.table("listen")?;
    let mut read = |key| table.text(key).and_then(|text| address(&text, report));
    let (public, mtls, peer) = (read("public"), read("mtls"), read("peer"));
    let operations = read("operations");
    let admin = table.text("admin").and_then(|t| match t.value.strip_prefix("unix:") {
        Some(path) => Some(AdminAddress::Unix(path.to_owned())),
        None => address(&t, report).map(AdminAddress::Tcp),
    });
    if mtls.is_some_and(|mtls| mtls.port() == 0) {
        let message = "`mtls` needs a fixed port, because the metadata publishes it";
        report.error(&table.location_of("mtls"), message, None);
    }
    let of_admin = match &admin {
        Some(AdminAddress::Tcp(address)) => Some(*address),
        Some(AdminAddress::Unix(_)) | None => None,
    };
    let addresses = [
        ("public", public),
        ("mtls", mtls),
        ("peer", peer),
        ("admin", of_admin),
        ("operations", operations),
    ];
    check_distinct(&table, &addresses, report);
    check_operations(&table, operations, report);
    let transport = transport(&table, public, report);
    Some(Listen {
        public: public?,
        transport: transport?,
        mtls,
        peer,
        admin: admin?,
        operations: operations?,
    })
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
fn check_distinct(
    table: &Table<'_>,
    addresses: &[(&str, Option<SocketAddr>)],
    report: &mut Report<'_>,
) {
    let mut taken: Vec<(&str, SocketAddr)> = Vec::new();
    for (key, address) in addresses.iter().filter_map(|(key, address)| Some((*key, (*address)?))) {
        if let Some((other, _)) = taken.iter().find(|(_, other)| collide(address, *other)) {
            let message =
                format!("`{key}` and `{other}` cannot both listen on port {}", address.port());
            let hint = "give each listener a port of its own".to_owned();
            report.error(&table.location_of(key), message, Some(hint));
        }
        taken.push((key, address));
    }
}

/// Returns whether the operating system refuses the second of two listeners. Port 0 stands for any
/// free port.
fn collide(one: SocketAddr, other: SocketAddr) -> bool {
    let (a, b) = (one.ip().to_canonical(), other.ip().to_canonical());
    // A listener on `[::]` accepts IPv4 too.
    let covers = |all: IpAddr, ip: IpAddr| all.is_unspecified() && (all.is_ipv6() || ip.is_ipv4());
    one.port() != 0 && one.port() == other.port() && (a == b || covers(a, b) || covers(b, a))
}

fn is_local(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// Checks that only an explicit key opens the listener with health and metrics to other machines.
fn check_operations(table: &Table<'_>, operations: Option<SocketAddr>, report: &mut Report<'_>) {
    if operations.is_none_or(is_local) || table.flag("operations_public") {
        return;
    }
    let message = "other machines can reach `operations`, which answers every client without TLS";
    let hint = "write operations = \"127.0.0.1:9090\". If a firewall admits only probes and the \
                metrics collector, as for a pod in Kubernetes, set operations_public = true";
    report.error(&table.location_of("operations"), message, Some(hint.to_owned()));
}

fn transport(
    table: &Table<'_>,
    public: Option<SocketAddr>,
    report: &mut Report<'_>,
) -> Option<Transport> {
    let plain = table.flag("plain_http");
    if plain && table.has("tls") {
        let message = "`plain_http` and `tls` exclude each other";
        report.error(&table.location_of("plain_http"), message, None);
        return None;
    }
    if plain {
        if public.is_some_and(|address| !is_local(address)) {
            let message = "`plain_http` is allowed on loopback only";
            let hint = "write public = \"127.0.0.1:8443\", or give a certificate in `tls`";
            report.error(&table.location_of("plain_http"), message, Some(hint.to_owned()));
        }
        return Some(Transport::PlainHttp);
    }
    if !table.has("tls") {
        let message = "the public endpoints have no certificate";
        let hint = "write tls = { certificate = \"…\", private_key = \"…\" } under [listen], or \
                    plain_http = true on loopback, behind a proxy or for development";
        report.error(&table.location, message, Some(hint.to_owned()));
        return None;
    }
    let tls = table.table("tls")?;
    Some(Transport::Tls {
        certificate: tls.text("certificate")?.value,
        private_key: tls.text("private_key")?.value,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_collide_as_the_operating_system_says() {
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
