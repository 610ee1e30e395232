//! `exequatur region flows`: the register of what can leave the region, for a privacy officer.
//!
//! The facts come from [`Register`]. They become one [`Document`](document::Document), which is written as
//! Markdown or as HTML, so that the two cannot differ.

mod details;
mod diagram;
mod document;
mod json;
mod report;
mod sections;
mod table;

use std::path::PathBuf;

use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser},
};
use exequatur_platform::clock::{Clock as _, SystemClock};
use exequatur_policy::{
    agreement::OnwardTransfer,
    flows::{ClaimQuestion, Register},
    residency::LegalBasisCode,
};
use exequatur_server::admin::agreements::ListOnwardTransfers;

use self::{
    details::Details,
    diagram::Diagram,
    report::{Report, Subject},
};
use crate::{
    CliError, Output,
    in_force::RulesArguments,
    keys::{refuse_existing, write},
};

#[derive(Debug, Args)]
#[command(after_help = "\
The register begins with the guarantees, and with one table of all that can leave the region. It is
about the revision in force, or about the region file if no node runs. The command writes Markdown,
for a record of processing activities, or JSON with `--output json`.

Examples:
  exequatur region flows > flows.md
  exequatur region flows --html flows.html
  exequatur region flows --claim /email
  exequatur region flows --legal-basis adequacy-decision
  exequatur region flows --config region.toml --federation federation.json")]
pub(crate) struct Flows {
    /// Say where one claim can go. Name it as in the provider's token, such as `/email` or `email`, or as
    /// this region's services know it.
    #[arg(long, value_name = "CLAIM", value_parser = ClaimQuestion::parse)]
    claim: Option<ClaimQuestion>,
    /// Say what must stop if this legal basis falls, and how to stop it.
    #[arg(long, value_name = "CODE", value_parser = legal_bases(), conflicts_with = "claim")]
    legal_basis: Option<LegalBasisCode>,
    /// Write a printable page with a diagram to this file, which must not exist.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    #[command(flatten)]
    rules: RulesArguments,
}

impl Flows {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        self.html.as_deref().map(refuse_existing).transpose()?;
        let rules = self.rules.load()?;
        let compiled = &rules.configured.compiled;
        let ask = || self.rules.connection.send(&ListOnwardTransfers {});
        let onward: Option<Vec<OnwardTransfer>> = rules.revision.is_some().then(ask).transpose()?;
        let abroad = onward.iter().flatten().filter(|terms| terms.home == compiled.policy.region);
        let hosts: Vec<_> = abroad.map(|terms| (&terms.host, &terms.in_force)).collect();
        let now = SystemClock::start().now();
        let register = Register::new(compiled, rules.has_document, &hosts, now);
        let subject = match (&self.claim, self.legal_basis) {
            (Some(claim), _) => Subject::Claim(claim, register.for_claim(claim)),
            (None, Some(code)) => Subject::Basis(code, register.for_basis(code)),
            (None, None) => Subject::All(Details::new(compiled, onward.as_deref())),
        };
        let report = Report {
            register: &register,
            subject,
            revision: rules.revision,
            federation_version: rules.has_document.then_some(compiled.federation.version),
            at: now,
        };
        let document = sections::document(&report);
        if let Some(path) = &self.html {
            let diagram = Diagram::new(&register, &report.entries());
            write(path, document.to_html(&diagram)?.as_bytes())?;
        }
        output.result(&json::ReportJson::new(&report), |out| match &self.html {
            Some(path) => writeln!(out, "wrote `{}`", path.display()),
            None => document.write_markdown(out),
        })
    }
}

fn legal_bases() -> impl TypedValueParser<Value = LegalBasisCode> {
    PossibleValuesParser::new(LegalBasisCode::ALL.map(LegalBasisCode::as_str))
        .try_map(|name| LegalBasisCode::from_name(&name).ok_or("not the code of a legal basis"))
}
