//! The addresses in the command's options, and in issuers.

use std::{
    net::{AddrParseError, IpAddr, SocketAddr},
    num::NonZeroU16,
    str::FromStr,
};

use exequatur_core::remote_text::sanitise;

use super::Host;

const DNS_PORT: u16 = 53;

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
