//! A host in the file of a proxy.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr},
    str::FromStr,
};

use exequatur_core::remote_text::sanitise;

/// A host that a proxy takes literally wherever it stands in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Host {
    Address(IpAddr),
    Name(String),
}

impl Host {
    /// Returns the host to which a proxy connects. It looks names up in DNS, which need not know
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
