//! What a gateway requires of the requests to a service, and the hosts by which it names services.

use std::{fmt, net::Ipv6Addr};

use crate::client::Client;

/// The maximum length of a DNS name in bytes (RFC 1035 section 2.3.4).
const NAME_BYTES_MAX: usize = 253;

/// What a request needs to pass a gateway. It comes from the gateway's configuration or from the
/// region's, never from the sender of the request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayRequirements {
    /// The `id` or the short name of the service.
    pub resource: String,
    /// The token needs all of these scopes.
    pub scopes: Vec<String>,
    /// The token needs all of these roles.
    pub roles: Vec<String>,
    /// True if a global token is exchanged for a regional one.
    pub swap: bool,
}

/// A `[[client.host]]`: the requirements of a gateway for the requests to one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayHost {
    /// The host. Without a port, it matches every port.
    pub name: HostName,
    /// What its requests need.
    pub requirements: GatewayRequirements,
}

/// A DNS name or an IP address in lower case, with an optional port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostName {
    name: String,
    port: Option<u16>,
}

impl HostName {
    /// Reads `host[:port]` (RFC 9110 section 7.2). Returns `None` for anything that a gateway and the
    /// region could read differently: a list, user information, an escape, a dot at the end, and a
    /// port that is empty or begins with a sign or a zero.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (name, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((name, digits)) => {
                let port: u16 = digits.parse().ok()?;
                if port == 0 || port.to_string() != digits {
                    return None;
                }
                (name, Some(port))
            }
            None => (text, None),
        };
        let is_of_label = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_of_label);
        let is_valid = match name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().is_ok(),
            None => name.len() <= NAME_BYTES_MAX && name.split('.').all(is_label),
        };
        is_valid.then(|| Self { name: name.to_ascii_lowercase(), port })
    }

    /// Returns whether two hosts differ at most in their ports.
    pub(crate) fn has_name_of(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

impl Client {
    /// Returns the entry for the host of a request: that with its port, or else that without a port.
    #[must_use]
    pub fn host(&self, asked: &HostName) -> Option<&GatewayHost> {
        let with_port = |port: Option<u16>| {
            self.hosts.iter().find(|host| host.name.has_name_of(asked) && host.name.port == port)
        };
        with_port(asked.port).or_else(|| with_port(None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_has_one_notation_apart_from_case() {
        for (text, shown) in [
            ("Orders.Example", "orders.example"),
            ("orders:8080", "orders:8080"),
            ("192.0.2.1:80", "192.0.2.1:80"),
            ("[2001:DB8::1]", "[2001:db8::1]"),
            ("[::1]:443", "[::1]:443"),
        ] {
            assert_eq!(HostName::parse(text).unwrap().to_string(), shown);
        }
        for text in [
            "",
            ":80",
            "a:",
            "a:0",
            "a:080",
            "a:+80",
            "a:65536",
            "a:80:80",
            "a.",
            ".a",
            "a..b",
            "a,b",
            "a b",
            "a/b",
            "b@a",
            "%61",
            "*.a",
            "::1",
            "[a]",
            "[::1",
            "https://a",
            "\u{212a}",
        ] {
            assert_eq!(HostName::parse(text), None, "{text}");
        }
    }
}
