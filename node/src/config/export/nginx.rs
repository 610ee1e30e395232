//! `exequatur config export nginx`: writes the failover proxy, one address that follows a region to its
//! stand-in.
//!
//! Other regions choose the issuers of stand-ins, and nginx reads the file as root. nginx has no way
//! to escape `$`, so a value with any character that it might interpret is refused.

use std::{
    fs,
    net::{AddrParseError, IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
};

use clap::Args;
use exequatur_core::{issuer::stand_in_issuer, remote_text::sanitise};
use exequatur_policy::{config::CompiledConfig, url::RemoteUrl};
use minijinja::{Environment, UndefinedBehavior, value::Serde};
use serde::Serialize;
use serde_json::json;

use super::clients::{check_without_document, remove_withdrawn_stand_ins};
use crate::{
    CliError, Exit, Output,
    in_force::RulesArguments,
    operator::{note, warn},
};

const TEMPLATE: &str = include_str!("failover-proxy.conf.j2");
/// The file with this machine's DNS servers. nginx does not read it.
const RESOLV_CONF: &str = "/etc/resolv.conf";
const DNS_PORT: u16 = 53;
/// The characters of a value besides ASCII letters and digits. Between double quotes, nginx gives none
/// of them a meaning.
const PLAIN_PUNCTUATION: &str = " %+-./:@[]_~";

#[derive(Debug, Args)]
#[command(after_help = "\
The file belongs into the `http` context of nginx, and contains no secret. It serves /token,
/introspect and /verify, and asks the region first. It turns to a stand-in only if the region's
/in-service fails too, and the stand-in says that it serves. Export it again after a change of the
region's stand-ins.

Examples:
  exequatur config export nginx --send-secrets-to-stand-in --write exequatur.conf
  exequatur config export nginx --listen 127.0.0.1:8481 --resolver 10.0.0.2 --ca-file /etc/ca.pem")]
pub(super) struct FailoverProxy {
    /// Address at which nginx serves plain HTTP. Each file in one nginx needs its own.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8480")]
    listen: SocketAddr,
    /// Pass requests to a stand-in while it serves, with the secrets of clients and the tokens of
    /// users. Without this, they get 503 until the region is back.
    #[arg(long)]
    send_secrets_to_stand_in: bool,
    /// PEM file of certificate authorities for the regions' hosts, on the machine of nginx.
    #[arg(long, value_name = "FILE", default_value = "/etc/ssl/certs/ca-certificates.crt")]
    ca_file: PathBuf,
    /// DNS server that nginx asks, as an IP address with an optional port. Can be repeated. The
    /// default is those in /etc/resolv.conf of this machine.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_resolver)]
    resolver: Vec<SocketAddr>,
    /// File for the result. The default is standard output.
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
    #[command(flatten)]
    rules: RulesArguments,
}

/// The values of the template.
#[derive(Debug, Serialize)]
struct Values {
    region: PlainText,
    listen: String,
    /// The address at which nginx reaches its own listener.
    own_address: String,
    /// The name of the `upstream`, which must be unique in one nginx.
    name: String,
    home: Destination,
    stand_ins: Vec<Destination>,
    sends_secrets: bool,
    ca_file: PlainText,
    resolvers: Vec<String>,
}

/// A text that nginx takes literally between double quotes, and in a comment.
#[derive(Debug, Serialize)]
#[serde(transparent)]
struct PlainText(String);

/// An issuer, as nginx reaches it.
#[derive(Debug, Serialize)]
struct Destination {
    issuer: PlainText,
    /// The URL to which nginx connects.
    url: PlainText,
    /// The `Host` of requests.
    host: PlainText,
    /// The name for SNI, which the certificate must have.
    name: PlainText,
    needs_dns: bool,
    /// True for TLS to an IP address.
    has_address_as_tls_name: bool,
}

impl FailoverProxy {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let rules = self.rules.load()?;
        if !rules.has_document {
            check_without_document(&rules.configured.content.region)?;
        }
        let mut compiled = rules.configured.compiled;
        remove_withdrawn_stand_ins(&mut compiled, &self.rules)?;
        let mut values = self.values(&compiled)?;
        if values.resolvers.is_empty() && values.destinations().any(|to| to.needs_dns) {
            values.resolvers = system_resolvers()?;
        }
        let text = values.render()?;
        if let Some(file) = &self.write {
            fs::write(file, &text).map_err(|error| CliError::unwritten(file, error))?;
        }
        for warning in values.warnings(self.listen) {
            warn(&warning);
        }
        let stand_ins: Vec<_> = values.stand_ins.iter().map(|stand_in| &stand_in.issuer).collect();
        let address = format!("http://{}", values.own_address);
        let result = json!({
            "address": address,
            "home": values.home.issuer,
            "stand_ins": stand_ins,
            "sends_secrets_to_stand_in": values.sends_secrets,
            "configuration": text,
        });
        output.result(&result, |out| match &self.write {
            Some(file) => writeln!(out, "wrote `{}`: nginx will serve {address}", file.display()),
            None => write!(out, "{text}"),
        })
    }

    fn values(&self, compiled: &CompiledConfig) -> Result<Values, CliError> {
        if self.listen.port() == 0 {
            let text = "nothing was exported: --listen has the port 0, but the file must name the \
                        port\nchoose one, such as 8480";
            return Err(CliError::new(Exit::Local, text));
        }
        let policy = &compiled.policy;
        let settings = compiled.federation.regions.get(&policy.region);
        let stand_ins = settings.into_iter().flat_map(|settings| &settings.roles.stand_ins);
        let stand_ins = stand_ins.filter_map(|region| policy.region_issuers.get(region));
        let stand_ins =
            stand_ins.map(|issuer| Destination::new(&stand_in_issuer(issuer, &policy.region)));
        // nginx would resolve a relative path against its own directory.
        let ca_file =
            std::path::absolute(&self.ca_file).map_err(|error| CliError::local(&error))?;
        let listen = self.listen.to_string();
        let name = listen.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        Ok(Values {
            region: PlainText::new("the region's name", policy.region.as_str())?,
            listen,
            own_address: own_address(self.listen).to_string(),
            name: format!("exequatur_{name}"),
            home: Destination::new(&policy.issuer)?,
            stand_ins: stand_ins.collect::<Result<_, _>>()?,
            sends_secrets: self.send_secrets_to_stand_in,
            ca_file: PlainText::new("the path of --ca-file", &ca_file.to_string_lossy())?,
            resolvers: self.resolver.iter().map(ToString::to_string).collect(),
        })
    }
}

impl Values {
    fn destinations(&self) -> impl Iterator<Item = &Destination> {
        std::iter::once(&self.home).chain(&self.stand_ins)
    }

    fn render(&self) -> Result<String, CliError> {
        let mut templates = Environment::new();
        templates.set_undefined_behavior(UndefinedBehavior::Strict);
        let text = templates.render_named_str("failover-proxy.conf", TEMPLATE, Serde(self));
        Ok(text.map_err(|error| CliError::local(&error))? + "\n")
    }

    /// Returns what will not work with this file, or is not safe.
    fn warnings(&self, listen: SocketAddr) -> Vec<String> {
        let region = &self.region.0;
        let mut warnings = Vec::new();
        if self.stand_ins.is_empty() {
            warnings.push(format!(
                "{region} has no approved stand-in, so every request gets 503 while it is lost. \
                 Export the file again when it has one"
            ));
        } else if !self.sends_secrets {
            warnings.push(format!(
                "this file does not follow a failover, because each request contains a secret or a \
                 token. It passes requests to {region}, and answers 503 with the reason while that is \
                 lost. To let a stand-in serve them, add --send-secrets-to-stand-in"
            ));
        }
        if !listen.ip().is_loopback() {
            warnings.push(format!(
                "{listen} is not a loopback address, and nginx serves plain HTTP there: secrets and \
                 tokens cross the network unencrypted. Prefer one proxy on each machine"
            ));
        }
        warnings.extend(self.destinations().filter(|to| to.has_address_as_tls_name).map(|to| {
            format!(
                "nginx compares `{}` only with the DNS names of a certificate, so the certificate of \
                 `{}` needs that address as a DNS name",
                to.name.0, to.issuer.0
            )
        }));
        warnings
    }
}

impl PlainText {
    /// Checks a text. `what` names it in the error.
    fn new(what: &str, text: &str) -> Result<Self, CliError> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || PLAIN_PUNCTUATION.contains(c);
        let Some(found) = text.chars().find(|c| !is_plain(*c)) else {
            return Ok(Self(text.to_owned()));
        };
        let text = format!(
            "nothing was exported: {what} `{}` contains {found:?}, which nginx might interpret\nchange \
             it to ASCII letters, digits and `{PLAIN_PUNCTUATION}`",
            sanitise(text)
        );
        Err(CliError::new(Exit::Local, text))
    }
}

impl Destination {
    fn new(issuer: &str) -> Result<Self, CliError> {
        let plain = |text: &str| PlainText::new("the issuer", text);
        let checked = plain(issuer)?;
        let parsed = RemoteUrl::issuer(issuer).map_err(|error| CliError::local(&error))?;
        let host = parsed.uri().host().unwrap_or_default();
        let name = host.trim_matches(['[', ']']);
        let is_address = name.parse::<IpAddr>().is_ok();
        // nginx does not read /etc/hosts, and a DNS server need not know this name.
        let is_local = name.eq_ignore_ascii_case("localhost");
        let url = if is_local { issuer.replacen(host, "127.0.0.1", 1) } else { issuer.to_owned() };
        Ok(Self {
            issuer: checked,
            url: plain(&url)?,
            host: plain(parsed.authority())?,
            name: plain(name)?,
            needs_dns: !is_address && !is_local,
            has_address_as_tls_name: is_address && !parsed.is_plain(),
        })
    }
}

/// Returns the address at which a process reaches its own listener.
fn own_address(listen: SocketAddr) -> SocketAddr {
    match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, listen.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => (Ipv6Addr::LOCALHOST, listen.port()).into(),
        IpAddr::V4(_) | IpAddr::V6(_) => listen,
    }
}

fn parse_resolver(text: &str) -> Result<SocketAddr, AddrParseError> {
    text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, DNS_PORT)).or_else(|_| text.parse())
}

/// Returns the DNS servers of this machine, and says so on standard error.
fn system_resolvers() -> Result<Vec<String>, CliError> {
    let missing = |why: String| {
        let text = format!(
            "nothing was exported: nginx needs a DNS server, and `{RESOLV_CONF}` {why}\nname one with \
             --resolver"
        );
        CliError::new(Exit::Local, text)
    };
    let text = fs::read_to_string(RESOLV_CONF)
        .map_err(|error| missing(format!("cannot be read: {error}")))?;
    let servers = name_servers(&text);
    if servers.is_empty() {
        return Err(missing("names none".to_owned()));
    }
    note(&format!(
        "nginx will look up names at {}, as this machine does. For other DNS servers, add --resolver",
        servers.join(" and ")
    ));
    Ok(servers)
}

/// Returns the servers in the text of a `resolv.conf`, each with its port. An address with a zone is
/// left out, because nginx cannot read it.
fn name_servers(text: &str) -> Vec<String> {
    let server = |line: &str| {
        let mut words = line.split_whitespace();
        words.next().filter(|word| *word == "nameserver")?;
        let ip: IpAddr = words.next()?.parse().ok()?;
        Some(SocketAddr::new(ip, DNS_PORT).to_string())
    };
    text.lines().filter_map(server).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use exequatur_testkit::region::RegionFiles;
    use serde_json::Value;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        proxy: FailoverProxy,
    }

    /// Returns the values for `us-east` with these stand-ins, and the warnings.
    fn export(stand_ins: &[&str], options: &[&str]) -> Result<(Values, String), CliError> {
        let mut files = RegionFiles::example("us-east");
        let mut document: Value = serde_json::from_str(&files.federation).unwrap();
        document["regions"]["us-east"]["roles"]["stand_ins"] = json!(stand_ins);
        document["regions"]["eu-central"]["roles"]["stand_ins"] = json!(["us-east"]);
        files.federation = document.to_string();
        let proxy = Line::parse_from([&["nginx"][..], options].concat()).proxy;
        let values = proxy.values(&files.compile())?;
        let warnings = values.warnings(proxy.listen).join("\n");
        Ok((values, warnings))
    }

    #[test]
    fn file_names_only_the_regions_own_stand_ins() {
        let (values, warnings) = export(&["eu-central"], &["--send-secrets-to-stand-in"]).unwrap();
        let text = values.render().unwrap();
        assert!(text.contains("$exequatur_url \"https://us-east.id.example\";"), "{text}");
        assert!(text.contains("$exequatur_url \"https://eu-central.id.example/for/us-east\";"));
        assert!(!text.contains("ap-southeast") && !text.contains("/for/eu-central"), "{text}");
        assert_eq!(warnings, "");

        let (alone, warnings) = export(&[], &[]).unwrap();
        assert!(!alone.render().unwrap().contains("/for/"));
        assert!(warnings.contains("us-east has no approved stand-in"), "{warnings}");
    }

    #[test]
    fn only_the_option_lets_a_request_go_to_a_stand_in() {
        let passes_on = |values: &Values| {
            let text = values.render().unwrap();
            let (first_server, _) = text.split_once("server_name home.invalid").unwrap();
            first_server.contains("proxy_pass $exequatur_url")
        };
        let (without, warnings) = export(&["eu-central"], &[]).unwrap();
        assert!(!passes_on(&without));
        assert!(warnings.contains("add --send-secrets-to-stand-in"), "{warnings}");
        assert!(passes_on(&export(&["eu-central"], &["--send-secrets-to-stand-in"]).unwrap().0));
    }

    #[test]
    fn no_value_can_add_nginx_syntax() {
        for syntax in ["$host", "\"", "'", ";", "\\", "{", "}", "#", "\n", "\r", "\0", "é"] {
            let error = Destination::new(&format!("https://us.example/a{syntax}b")).unwrap_err();
            assert!(error.to_string().contains("nginx might interpret"), "{syntax}: {error}");
            assert!(export(&[], &["--ca-file", &format!("/etc/a{syntax}b")]).is_err(), "{syntax}");
        }
        assert!(parse_resolver("10.0.0.2; include x").is_err());
        assert!(export(&[], &["--listen", "127.0.0.1:0"]).is_err());
    }

    #[test]
    fn only_a_name_other_than_localhost_needs_dns() {
        let local = Destination::new("https://localhost:8443/localhost").unwrap();
        assert_eq!(local.url.0, "https://127.0.0.1:8443/localhost");
        assert_eq!([local.host.0, local.name.0], ["localhost:8443", "localhost"]);
        assert!(!local.needs_dns && !local.has_address_as_tls_name);
        let address = Destination::new("https://[2001:db8::1]:8443").unwrap();
        assert!(!address.needs_dns && address.has_address_as_tls_name);
        assert!(Destination::new("https://eu.id.example/eu").unwrap().needs_dns);
    }

    #[test]
    fn listener_on_all_addresses_is_reached_by_loopback_and_warned_of() {
        let (values, warnings) = export(&[], &["--listen", "[::]:8481"]).unwrap();
        assert_eq!(values.own_address, "[::1]:8481");
        assert_ne!(values.name, export(&[], &[]).unwrap().0.name);
        assert!(warnings.contains("unencrypted"), "{warnings}");
    }

    #[test]
    fn dns_servers_have_the_form_that_nginx_reads() {
        let text = "# nameserver 10.0.0.1\nsearch example\nnameserver 10.0.0.2\n\
                    nameserver\t2001:db8::1 # second\nnameserver fe80::1%eth0\n";
        assert_eq!(name_servers(text), ["10.0.0.2:53", "[2001:db8::1]:53"]);
        assert_eq!(parse_resolver("10.0.0.2").unwrap().port(), 53);
        assert_eq!(parse_resolver("10.0.0.2:5353").unwrap().port(), 5353);
    }
}
