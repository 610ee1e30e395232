//! The URL of a region's PostgreSQL database, in the syntax of libpq (PostgreSQL manual, "Connection
//! URIs"). The check of the configuration and the node read it with the same function.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

/// The parameters that a URL may have.
const PARAMETERS: [&str; 13] = [
    "application_name",
    "connect_timeout",
    "dbname",
    "host",
    "hostaddr",
    "options",
    "port",
    "sslcert",
    "sslkey",
    "sslmode",
    "sslrootcert",
    "target_session_attrs",
    "user",
];

/// The only `sslmode` that checks the name of the server.
pub const VERIFY_FULL: &str = "verify-full";
const SSL_MODES: [&str; 6] = [VERIFY_FULL, "verify-ca", "require", "prefer", "allow", "disable"];

/// The maximum of `connect_timeout`.
const CONNECT_SECONDS_MAX: u64 = 60;

/// A checked URL without a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseUrl {
    /// The servers in the order of the URL: at least one.
    pub hosts: Vec<DatabaseHost>,
    /// The time limit for a connection to one address.
    pub connect_timeout: Option<Duration>,
    /// The decoded parameters that apply to every server, with `user` and `dbname`.
    pub parameters: BTreeMap<&'static str, String>,
}

/// One server of a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseHost {
    /// A name, an address without brackets, or the directory of a socket. It is empty for the
    /// default socket.
    pub name: String,
    /// The value of `hostaddr`, which replaces the addresses of the name.
    pub address: Option<IpAddr>,
    /// The port, unless it is the default.
    pub port: Option<u16>,
}

/// The reason why a URL cannot be used. It never contains a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum DatabaseUrlError {
    #[error("the URL does not start with `postgres://`")]
    Scheme,
    #[error("the URL contains a password")]
    Password,
    #[error("the URL contains `#`, a parameter without `=`, or a `%` that encodes no character")]
    Syntax,
    #[error("`{name}` is not a parameter of the URL")]
    Parameter { name: String },
    #[error("`{value}` is not a value of `{name}`")]
    Value { name: &'static str, value: String, expected: &'static str },
    #[error("`{name}` has {found} values, but the number of hosts is {hosts}")]
    Count { name: &'static str, found: usize, hosts: usize },
    #[error("with `user_file`, the URL must name a database and no user")]
    UserFile,
}

impl DatabaseUrlError {
    /// Returns the next step.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::Scheme => "write postgres://user@host:port/database".into(),
            Self::Password => "write the password to a file and name it in `password_file`".into(),
            Self::Syntax => "write parameters as name=value, `#` as %23, and `%` as %25".into(),
            Self::Parameter { .. } => format!("known names: {}", PARAMETERS.join(", ")),
            Self::Value { expected, .. } => format!("write {expected}"),
            Self::Count { .. } => "write one value for each host".into(),
            Self::UserFile => "write postgres://host:port/database".into(),
        }
    }
}

impl DatabaseUrl {
    /// Reads a URL. `has_user_file` is true if the user comes from a file.
    ///
    /// # Errors
    /// The URL contains a password, or something that a node would have to ignore.
    pub fn parse(text: &str, has_user_file: bool) -> Result<Self, DatabaseUrlError> {
        let rest = text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://"));
        let rest = rest.ok_or(DatabaseUrlError::Scheme)?;
        let (base, query) = rest.split_once('?').unwrap_or((rest, ""));
        // This check comes first, because the other errors quote parts of the URL.
        let has_password = |text: &str| text.rsplit_once('@').is_some_and(|(a, _)| a.contains(':'));
        let names = query.split('&').filter_map(|pair| decode(pair.split('=').next()?).ok());
        let mut names = names.map(|name| name.to_lowercase());
        if has_password(base) || names.any(|name| name.contains("password")) {
            return Err(DatabaseUrlError::Password);
        }
        // A password with `?` looks like a wrong port, which the error would show.
        let url =
            read_parameters(base, query).and_then(Self::from_parameters).map_err(|error| {
                if has_password(rest) { DatabaseUrlError::Password } else { error }
            })?;
        if has_user_file && (url.parameter("user").is_some() || url.parameter("dbname").is_none()) {
            return Err(DatabaseUrlError::UserFile);
        }
        Ok(url)
    }

    /// Returns the value of one of the [`parameters`](Self::parameters).
    #[must_use]
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    fn from_parameters(
        mut parameters: BTreeMap<&'static str, String>,
    ) -> Result<Self, DatabaseUrlError> {
        parameters.retain(|_, value| !value.is_empty());
        let [names, addresses, ports] =
            ["host", "hostaddr", "port"].map(|name| parameters.remove(name));
        let hosts = read_hosts(names.as_deref(), addresses.as_deref(), ports.as_deref())?;
        if let Some(value) = parameters.remove("target_session_attrs")
            && value != "read-write"
        {
            let expected = "read-write, or nothing: a node always uses the server that can write";
            return Err(wrong("target_session_attrs", &value, expected));
        }
        if let Some(mode) = parameters.get_mut("sslmode") {
            mode.make_ascii_lowercase();
            if !SSL_MODES.contains(&mode.as_str()) {
                let expected = "verify-full, or one of verify-ca, require, prefer, allow, disable";
                return Err(wrong("sslmode", mode, expected));
            }
        }
        let connect_timeout =
            parameters.remove("connect_timeout").map(|value| match value.parse() {
                Ok(seconds @ 1..=CONNECT_SECONDS_MAX) => Ok(Duration::from_secs(seconds)),
                _ => Err(wrong("connect_timeout", &value, "a number of seconds from 1 to 60")),
            });
        Ok(Self { hosts, connect_timeout: connect_timeout.transpose()?, parameters })
    }
}

impl DatabaseHost {
    /// Returns true if connections to this server do not leave the machine.
    #[must_use]
    pub fn is_local(&self) -> bool {
        match self.address.or_else(|| self.name.parse().ok()) {
            Some(address) => address.is_loopback(),
            None => {
                let name = self.name.as_str();
                name.is_empty() || name.starts_with('/') || name.eq_ignore_ascii_case("localhost")
            }
        }
    }
}

/// Returns all parts of a URL as parameters. As in libpq, a later value replaces an earlier one.
fn read_parameters(
    base: &str,
    query: &str,
) -> Result<BTreeMap<&'static str, String>, DatabaseUrlError> {
    let (authority, database) = base.split_once('/').unwrap_or((base, ""));
    let (user, servers) = authority.rsplit_once('@').unwrap_or(("", authority));
    let mut names = Vec::new();
    let mut ports = Vec::new();
    for server in servers.split(',') {
        let (name, port) = match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((address, "")) => (address, ""),
            Some((address, rest)) => (address, rest.strip_prefix(':').unwrap_or(server)),
            None => server.split_once(':').unwrap_or((server, "")),
        };
        names.push(name);
        ports.push(port);
    }
    let mut parameters = BTreeMap::from([
        ("user", decode(user)?),
        ("host", decode(&names.join(","))?),
        ("port", decode(&ports.join(","))?),
        ("dbname", decode(database)?),
    ]);
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').ok_or(DatabaseUrlError::Syntax)?;
        let name = decode(name)?;
        let known = PARAMETERS.into_iter().find(|known| *known == name);
        parameters.insert(known.ok_or(DatabaseUrlError::Parameter { name })?, decode(value)?);
    }
    Ok(parameters)
}

/// Combines the lists `host`, `hostaddr` and `port`. A single port applies to all hosts.
fn read_hosts(
    names: Option<&str>,
    addresses: Option<&str>,
    ports: Option<&str>,
) -> Result<Vec<DatabaseHost>, DatabaseUrlError> {
    let [names, addresses, ports] = [names, addresses, ports]
        .map(|list| list.into_iter().flat_map(|list| list.split(',')).collect::<Vec<_>>());
    let hosts = if names.is_empty() { addresses.len().max(1) } else { names.len() };
    for (name, found, shared) in [("hostaddr", addresses.len(), 0), ("port", ports.len(), 1)] {
        if found > shared && found != hosts {
            return Err(DatabaseUrlError::Count { name, found, hosts });
        }
    }
    let host = |index: usize| {
        let address = addresses.get(index).copied().filter(|text| !text.is_empty());
        let name = names.get(index).copied().filter(|text| !text.is_empty());
        let name = name.or(address).unwrap_or_default();
        let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        if !is_name && !name.starts_with('/') && name.parse::<Ipv6Addr>().is_err() {
            return Err(wrong("host", name, "a name, an address, or the directory of a socket"));
        }
        let address =
            address.map(|text| text.parse().map_err(|_| wrong("hostaddr", text, "an IP address")));
        let port = ports.get(index).or(ports.first()).filter(|text| !text.is_empty());
        let port = port.map(|text| match text.parse() {
            Ok(port @ 1..) => Ok(port),
            _ => Err(wrong("port", text, "a number from 1 to 65535, and IPv6 addresses as [::1]")),
        });
        let address = address.transpose()?;
        let port = port.transpose()?;
        Ok(DatabaseHost { name: name.to_owned(), address, port })
    };
    (0..hosts).map(host).collect()
}

/// Decodes percent-encoding (RFC 3986 section 2.1). As in libpq, `+` is not a space.
fn decode(text: &str) -> Result<String, DatabaseUrlError> {
    let mut bytes = text.bytes();
    let mut decoded = Vec::new();
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        let byte = match byte {
            b'%' => digit().zip(digit()).and_then(|(high, low)| u8::try_from(high * 16 + low).ok()),
            b'#' => None,
            _ => Some(byte),
        };
        decoded.push(byte.filter(|byte| *byte != 0).ok_or(DatabaseUrlError::Syntax)?);
    }
    String::from_utf8(decoded).map_err(|_| DatabaseUrlError::Syntax)
}

fn wrong(name: &'static str, value: &str, expected: &'static str) -> DatabaseUrlError {
    DatabaseUrlError::Value { name, value: value.to_owned(), expected }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(rest: &str) -> Result<DatabaseUrl, DatabaseUrlError> {
        DatabaseUrl::parse(&format!("postgres://{rest}"), false)
    }

    #[test]
    fn hosts_and_ports_are_paired_as_in_libpq() {
        for (rest, expected) in [
            ("u@a:1,b:2/d?target_session_attrs=read-write", "a 1, b 2"),
            ("a:1,b/d", "a 1, b 0"),
            ("a,b:2", "a 0, b 2"),
            ("/d?host=a,b&port=1,2", "a 1, b 2"),
            ("/d?host=a,b&port=1", "a 1, b 1"),
            ("c:1/d?host=a,b", "a 1, b 1"),
            ("[2001:db8::7]:1,[::1],192.0.2.7:3/d", "2001:db8::7 1, ::1 0, 192.0.2.7 3"),
            ("%2Frun%2Fpostgresql:1,a/d", "/run/postgresql 1, a 0"),
            ("/d?host=/run/postgresql,::1", "/run/postgresql 0, ::1 0"),
            ("/d?hostaddr=192.0.2.7,::1", "192.0.2.7 0, ::1 0"),
            ("/d", " 0"),
        ] {
            let show = |host: &DatabaseHost| format!("{} {}", host.name, host.port.unwrap_or(0));
            let hosts: Vec<String> = parse(rest).unwrap().hosts.iter().map(show).collect();
            assert_eq!(hosts.join(", "), expected, "{rest}");
        }
    }

    #[test]
    fn parameters_are_decoded_and_the_last_value_wins() {
        let url = parse("u%40x@a/d?options=-c%20a%3Db+c&dbname=e&connect_timeout=7").unwrap();
        let values = ["user", "options", "dbname"].map(|name| url.parameter(name).unwrap());
        assert_eq!(values, ["u@x", "-c a=b+c", "e"]);
        assert_eq!(url.connect_timeout, Some(Duration::from_secs(7)));
    }

    #[test]
    fn invalid_or_unsupported_url_parts_are_refused() {
        for (rest, words) in [
            ("a,b/d?port=1,2,3", "`port` has 3 values, but the number of hosts is 2"),
            ("a,b/d?hostaddr=::1", "`hostaddr` has 1 values"),
            ("a/d?hostaddr=b", "`b` is not a value of `hostaddr`"),
            ("a:0/d", "`0` is not a value of `port`"),
            ("[::1]5432/d", "is not a value of `port`"),
            ("a%20b/d", "`a b` is not a value of `host`"),
            ("a/d?target_session_attrs=any", "`any` is not a value of `target_session_attrs`"),
            ("a/d?connect_timeout=0", "`0` is not a value of `connect_timeout`"),
            ("a/d?load_balance_hosts=random", "`load_balance_hosts` is not a parameter"),
            ("a/d#?sslmode=disable", "contains `#`"),
            ("a/d%0", "contains `#`"),
            ("a/d?sslmode", "contains `#`"),
        ] {
            let error = parse(rest).unwrap_err().to_string();
            assert!(error.contains(words), "{rest}: {error}");
        }
    }

    #[test]
    fn password_is_refused_in_any_position() {
        for rest in ["u:p@a/d", "u:1/p@a/d", "u:p?q@a/d", "a/d?%70assword=p", "a/d?sslPassword=p"] {
            assert_eq!(parse(rest), Err(DatabaseUrlError::Password), "{rest}");
        }
    }

    #[test]
    fn a_user_from_a_file_needs_a_database_and_no_other_user() {
        let parse = |url| DatabaseUrl::parse(url, true).err();
        assert_eq!(parse("postgres://a/d"), None);
        for url in ["postgres://u@a/d", "postgres://a/d?user=u", "postgres://a"] {
            assert_eq!(parse(url), Some(DatabaseUrlError::UserFile), "{url}");
        }
    }
}
