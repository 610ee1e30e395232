//! `exequatur audit incident`: writes a signed report of the tokens that were issued under one key.

use std::path::PathBuf;

use clap::Args;
use exequatur_core::oauth::TYP_INCIDENT;
use exequatur_issuance::statement::IncidentReport;
use exequatur_ledger::KeyThumbprint;
use exequatur_verify::jose::{KeyId, base64url};

use super::{
    super::{
        CliError, Output,
        keys::{refuse_existing, thumbprint, write},
        run::system_seams,
    },
    Log, statement,
    verify::verify_error,
};

#[derive(Debug, Args)]
#[command(after_help = "\
The report counts tokens by client and by service. It says when the first and the last token were
issued, when the last one expires, and the size and root of the log. It names no person. The
report is a JWT signed with the region's audit key, and `exequatur audit verify` verifies it in any
region. Each node has its own log (`exequatur audit show --logs`): make a report for each.

Example:
  exequatur audit incident gSGjfSNd8JqmXZTS9Qg2rLrdZqQ6WmVnRiTGUVQhAfM --write incident.jwt")]
pub(crate) struct Incident {
    #[command(flatten)]
    log: Log,
    /// Id of the key, as shown by `exequatur keys list` and the JWK set.
    #[arg(value_name = "KID", value_parser = thumbprint, allow_hyphen_values = true)]
    kid: KeyThumbprint,
    /// Write the signed report to this file, which must not exist.
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
}

impl Incident {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.log.files().load_or_copy()?;
        if let Some(path) = &self.write {
            refuse_existing(path)?;
        }
        let kid = KeyId::new(&base64url(self.kid.bytes()));
        let (iss, iat) = (configured.compiled.policy.issuer.clone(), system_seams().clock.now());
        let report = self.log.read(async |logs, log| {
            let report = IncidentReport::read(logs, log, kid, None, iss, iat).await;
            report.map_err(|error| verify_error(&error))
        })?;
        if let Some(path) = &self.write {
            write(path, statement::sign(&configured, TYP_INCIDENT, &report)?.as_bytes())?;
        }
        output.result(&report, |out| {
            writeln!(out, "tokens issued under the key: {}", report.incident.tokens())?;
            for (client, tokens) in report.incident.clients() {
                writeln!(out, "  {tokens:>8}  {client}")?;
            }
            if let deleted @ 1.. = report.deleted_records {
                writeln!(out, "not counted: the tokens among {deleted} records that were deleted")?;
            }
            match report.incident.valid_until() {
                Some(until) if until > report.iat => {
                    let left = until.since(report.iat);
                    writeln!(out, "the last of them expires in {left} s, if the key is not revoked")
                }
                Some(_) => writeln!(out, "all of them have expired"),
                None => Ok(()),
            }
        })
    }
}
