//! What a gateway requires of the requests to a service, and the routes by which it names services.

use std::{fmt, net::Ipv6Addr};

use exequatur_core::region::RegionId;

use crate::client::Client;

/// The maximum length of a DNS name in bytes (RFC 1035 section 2.3.4).
const NAME_BYTES_MAX: usize = 253;
/// The path of a route for a whole host.
pub const ROOT_PATH: &str = "/";

/// What a request needs to pass a gateway. It comes from the gateway's configuration or from the
/// region's, never from the sender of the request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayRequirements {
    /// The `id` or the short name of the service. With a `border`, it is the `id` in the other region.
    pub resource: String,
    /// The token needs all of these scopes.
    pub scopes: Vec<String>,
    /// The token needs all of these roles.
    pub roles: Vec<String>,
    /// True if a global token is exchanged for a regional one.
    pub exchange: bool,
    /// The border that the user crosses, if the service is in another region. Only a [`Route`] can have
    /// one, so that no gateway sends users abroad unless the region's file says so.
    pub border: Option<RouteBorder>,
}

/// The border between a gateway and a service of another region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteBorder {
    /// The region of the service.
    pub to: RegionId,
    /// The purpose, which selects the border.
    pub purpose: String,
    /// The name of the file in `folders.secrets` with the secret of the client that redeems grants in
    /// the other region.
    pub secret_file: String,
}

/// A `[[client.route]]`: the service behind a host and a path, and what its requests need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The host. Without a port, it matches every port.
    pub host: HostName,
    /// The leading segments of the path. It begins and ends with `/`, and needs no escapes.
    pub path: String,
    /// The origin to which an exported gateway sends the requests: `scheme://host[:port]`.
    pub service: Option<String>,
    /// The name of oauth2-proxy's cookie, if the requests come through that proxy.
    pub oauth2_proxy_cookie: Option<String>,
    /// What its requests need.
    pub requirements: GatewayRequirements,
}

impl Route {
    /// Returns the name by which a gateway asks about the route, such as `api.example/orders/`.
    ///
    /// The name of a route with a border ends with its region, as in `api.example/reports/@us-east`. A
    /// gateway whose file is older than a change of the border then names an unknown route. Otherwise it
    /// would send a token of this region to the service abroad.
    #[must_use]
    pub fn name(&self) -> String {
        let Self { host, path, requirements, .. } = self;
        match &requirements.border {
            Some(border) => format!("{host}{path}@{}", border.to),
            None => format!("{host}{path}"),
        }
    }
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

    /// Returns the name or the address, without the port. An IPv6 address has brackets.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the port, if the host has one.
    #[must_use]
    pub const fn port(&self) -> Option<u16> {
        self.port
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
    /// Returns the route with exactly this [name](Route::name).
    #[must_use]
    pub fn route(&self, name: &str) -> Option<&Route> {
        let (host, path) = name.split_at(name.find('/')?);
        let host = HostName::parse(host)?;
        let (path, region) =
            path.split_once('@').map_or((path, None), |(path, to)| (path, Some(to)));
        self.routes.iter().find(|route| {
            let to = route.requirements.border.as_ref().map(|border| border.to.as_str());
            route.host == host && route.path == path && to == region
        })
    }

    /// Returns the route for all requests to a host: that with its port, or else that without a port.
    ///
    /// Returns `None` if a route of the host has a path. The region does not select a route by a request's
    /// path, because the gateway and the service could resolve that path to another one. A route with a border
    /// must be [named](Route::name) too.
    #[must_use]
    pub fn route_of_host(&self, asked: &HostName) -> Option<&Route> {
        let of_host = || self.routes.iter().filter(|route| route.host.has_name_of(asked));
        if of_host().any(|route| route.path != ROOT_PATH || route.requirements.border.is_some()) {
            return None;
        }
        let with_port = |port: Option<u16>| of_host().find(|route| route.host.port == port);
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
