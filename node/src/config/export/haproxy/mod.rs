//! `exequatur config export haproxy`: writes the region's balancer, which has its address, and alone
//! decides whether a request goes to one of its machines or to a stand-in.

mod addresses;
#[cfg(test)]
mod tests;
mod values;

use std::{collections::BTreeMap, fs, net::SocketAddr, path::PathBuf};

use clap::Args;
use exequatur_policy::config::CompiledConfig;
use serde_json::json;
use toml_edit::{DocumentMut, Item};

use self::{
    addresses::{Machine, Route, parse_resolver},
    values::Values,
};
use super::{SYSTEM_AUTHORITIES, host::Host, refusal};
use crate::{CliError, Output, in_force::RulesArguments, operator::warn};

#[derive(Debug, Args)]
#[command(after_help = "\
The result is a whole haproxy.cfg for HAProxy 2.6 or later, and contains no secret. Its paths are
those on the balancer's machine. It sends requests to the region's machines, and to a stand-in only
while no machine is in service and the stand-in says that it serves. The stand-in then gets the
secrets of clients and the tokens of users.

The file has the region's stand-ins and a copy of its metadata. So export it again when they change.

Examples:
  exequatur config export haproxy --machine 10.0.0.11 --machine 10.0.0.12 --write haproxy.cfg
  exequatur config export haproxy --machine eu-1.example:8443:9090 --ca-file /etc/haproxy/ca.pem")]
pub(super) struct Balancer {
    /// A machine of the region. Can be repeated. The ports default to those of `listen.public` and
    /// `listen.operations`. Write an IPv6 address in brackets.
    #[arg(long, required = true, value_name = "HOST[:PORT[:OPERATIONS_PORT]]")]
    machine: Vec<Machine>,
    /// Address at which clients connect. Can be repeated. The default is the issuer's port at
    /// 0.0.0.0, or at 127.0.0.1 for plain HTTP.
    #[arg(long, value_name = "ADDRESS")]
    listen: Vec<SocketAddr>,
    /// PEM file with the certificate chain for the issuer's host, and its key. The default is
    /// /etc/haproxy/REGION.pem.
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Serve plain HTTP on loopback, behind a program that terminates TLS.
    #[arg(long, conflicts_with = "certificate")]
    plain_http: bool,
    /// PEM file with the authorities of the machines' certificates, which name the issuer's host.
    #[arg(long, value_name = "FILE", default_value = SYSTEM_AUTHORITIES)]
    ca_file: PathBuf,
    /// PEM file with the authorities of the stand-ins' certificates.
    #[arg(long, value_name = "FILE", default_value = SYSTEM_AUTHORITIES)]
    stand_in_ca_file: PathBuf,
    /// Where to reach a stand-in, if not at the host of its issuer. Can be repeated, also for one
    /// region. `http://` turns TLS off, on loopback.
    #[arg(long, value_name = "REGION=[http://]HOST:PORT")]
    route: Vec<Route>,
    /// DNS server, as an IP address with an optional port. Can be repeated. The default is those in
    /// /etc/resolv.conf on the balancer's machine.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_resolver)]
    resolver: Vec<SocketAddr>,
    /// Address of /metrics and /serving, which have neither TLS nor a login.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8405")]
    metrics: SocketAddr,
    /// Let HAProxy stay the user that starts it, as in a container. The default is to change to the
    /// user `haproxy`, which only root can do.
    #[arg(long)]
    keep_user: bool,
    /// File for the result. The default is standard output.
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
    #[command(flatten)]
    rules: RulesArguments,
}

impl Balancer {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let rules = self.rules.load()?;
        let compiled = &rules.configured.compiled;
        let missing = missing_stand_ins(&rules.configured.content.region, compiled)?;
        // The file would work until the day on which the region needs its stand-in.
        if let Some(name) = missing.first().filter(|_| !rules.has_document) {
            return Err(refusal(&format!(
                "the region file names the stand-in `{name}`, whose address only the federation \
                 document has\nadd --address, or --federation with the output of `exequatur config \
                 show --federation`"
            )));
        }
        let values = Values::new(self, compiled)?;
        let text = values.render()?;
        if let Some(file) = &self.write {
            fs::write(file, &text).map_err(|error| CliError::unwritten(file, error))?;
        }
        for name in missing {
            warn(&format!(
                "the file lacks the stand-in `{name}`, which the federation has not approved yet. \
                 Export it again after the approval"
            ));
        }
        for warning in values.warnings() {
            warn(&warning);
        }
        let policy = &compiled.policy;
        let stand_ins = policy.stand_in_addresses.iter();
        let stand_ins: BTreeMap<_, _> = stand_ins.map(|(id, url)| (id.as_str(), url)).collect();
        let result =
            json!({ "issuer": policy.issuer, "stand_ins": stand_ins, "configuration": text });
        output.result(&result, |out| {
            let Some(file) = &self.write else { return write!(out, "{text}") };
            let names: Vec<_> = stand_ins.keys().copied().collect();
            let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            writeln!(out, "wrote `{}` for {}; stand-ins: {names}", file.display(), policy.issuer)
        })
    }
}

/// Returns the stand-ins that a region file names, and whose addresses the policy lacks.
fn missing_stand_ins(
    region_file: &str,
    compiled: &CompiledConfig,
) -> Result<Vec<String>, CliError> {
    let file: DocumentMut = region_file.parse()?;
    let named = file.get("region").and_then(|region| region.get("stand_ins"));
    let named = named.and_then(Item::as_table_like).into_iter().flat_map(|table| table.iter());
    let known = &compiled.policy.stand_in_addresses;
    let is_missing = |name: &&str| !known.keys().any(|region| region.as_str() == *name);
    Ok(named.map(|(name, _)| name).filter(is_missing).map(str::to_owned).collect())
}
