//! The addresses in the command's options, and in issuers.

use std::{
    fmt,
    net::{AddrParseError, IpAddr, Ipv4Addr, SocketAddr},
    num::NonZeroU16,
    str::FromStr,
};

use exequatur_core::remote_text::sanitise;

const DNS_PORT: u16 = 53;

/// A host that HAProxy takes literally wherever it stands in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Host {
    Address(IpAddr),
    Name(String),
}

/// The value of `--machine`.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub(super) host: Host,
    pub(super) port: Option<u16>,
    pub(super) operations_port: Option<u16>,
}

/// The value of `--route`.
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub(super) region: String,
    pub(super) host: Host,
    pub(super) port: u16,
    pub(super) is_plain: bool,
}

impl Host {
    /// Returns the host to which HAProxy connects. It looks names up in DNS, which need not know
    /// `localhost`.
    pub(super) fn reachable(&self) -> Self {
        match self {
            Self::Name(name) if name == "localhost" => Self::Address(Ipv4Addr::LOCALHOST.into()),
            Self::Address(_) | Self::Name(_) => self.clone(),
        }
    }

    pub(super) fn is_loopback(&self) -> bool {
        matches!(self.reachable(), Self::Address(address) if address.is_loopback())
    }

    pub(super) const fn is_name(&self) -> bool {
        matches!(self, Self::Name(_))
    }

    /// Returns the host as a certificate has it: without the brackets of an IPv6 address.
    pub(super) fn bare(&self) -> String {
        self.to_string().replace(['[', ']'], "")
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(IpAddr::V4(address)) => write!(f, "{address}"),
            Self::Address(IpAddr::V6(address)) => write!(f, "[{address}]"),
            Self::Name(name) => f.write_str(name),
        }
    }
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let address = match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(inside) => inside.parse().map(IpAddr::V6),
            None => text.parse().map(IpAddr::V4),
        };
        let is_name = text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        match address {
            Ok(address) => Ok(Self::Address(address)),
            Err(_) if is_name => Ok(Self::Name(text.to_ascii_lowercase())),
            Err(_) => Err(format!(
                "`{}` is neither a DNS name, an IPv4 address nor an IPv6 address in brackets",
                sanitise(text)
            )),
        }
    }
}

impl FromStr for Machine {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (host, ports) = host_and_ports(text)?;
        if ports.len() > 2 {
            return Err(format!("expected at most two ports, found {}", ports.len()));
        }
        Ok(Self { host, port: ports.first().copied(), operations_port: ports.get(1).copied() })
    }
}

impl FromStr for Route {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const FORM: &str = "expected REGION=HOST:PORT, such as `eu-west=10.1.0.10:443`";
        let (region, target) = text.split_once('=').ok_or(FORM)?;
        let plain = target.strip_prefix("http://");
        let (host, ports) = host_and_ports(plain.unwrap_or(target))?;
        let [port] = *ports.as_slice() else { return Err(FORM.to_owned()) };
        if plain.is_some() && !host.is_loopback() {
            return Err(format!(
                "`{host}` is not a loopback address, so secrets would cross the network \
                 unencrypted: remove `http://`"
            ));
        }
        Ok(Self { region: region.to_owned(), host, port, is_plain: plain.is_some() })
    }
}

/// Reads a host, and any number of ports that each follow a colon.
fn host_and_ports(text: &str) -> Result<(Host, Vec<u16>), String> {
    let end = text.find(']').map(|bracket| bracket + 1).or_else(|| text.find(':'));
    let (host, rest) = text.split_at(end.unwrap_or(text.len()));
    let mut ports = rest.split(':');
    if ports.next() != Some("") {
        return Err(format!("expected `:` after `{}`", sanitise(host)));
    }
    let port = |port: &str| {
        let number = port.parse().map(NonZeroU16::get);
        number.map_err(|_| format!("`{}` is not a port from 1 to 65535", sanitise(port)))
    };
    Ok((host.parse()?, ports.map(port).collect::<Result<_, _>>()?))
}

pub(super) fn parse_resolver(text: &str) -> Result<SocketAddr, AddrParseError> {
    text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, DNS_PORT)).or_else(|_| text.parse())
}
