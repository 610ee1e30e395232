//! `exequatur drill report`: writes the report of the last drill, signed by a region that stayed.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_audit::EventKind;
use exequatur_core::{
    fixed::FixedBytes,
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_drill::{Figures, Observation, Verdict};
use exequatur_policy::operator::Action;
use exequatur_server::node::rfc3339;
use exequatur_verify::jose::sha256;
use serde::{Deserialize, Serialize};

use super::super::{
    CliError, Exit, Files, Output, audit,
    connection::{Change, region},
    run::system_seams,
};

/// The time since the end of a drill for which its figures are found.
const AGE_MAX: Ttl = Ttl::from_seconds(7 * 86_400);

#[derive(Debug, Args)]
#[command(after_help = "\
Run this command where the drill was started, within seven days. The figures come from the node's
audit log. A region that stayed in service records the digest of `report.json` and signs it
(`report.jwt`). Every region can verify the signature. There is no report until the last drill has
ended and the region has returned.

A line of a clients' file is a request that a client sent:
  {\"client\": \"orders-gateway\", \"at\": 1800000000.5, \"served\": true}

Exit codes: 0 the report is written and signed, whatever its verdict, 1 error here, 2 a region
cannot be reached, 3 refused by the rules.

Examples:
  exequatur drill report --out drills/2026-03-region-loss
  exequatur audit verify drills/2026-03-region-loss/report.jwt \\
    --file drills/2026-03-region-loss/report.json")]
pub(crate) struct Report {
    /// Folder for the report. It replaces an earlier one.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// File with the requests that clients sent, as they saw them.
    #[arg(long, value_name = "FILE")]
    clients: Vec<PathBuf>,
    /// The region that signs the report. The default is the stand-in, or another region in service.
    #[arg(long, value_name = "REGION", value_parser = region)]
    signed_by: Option<RegionId>,
    #[command(flatten)]
    files: Files,
}

#[derive(Serialize)]
struct ReportOutput {
    drill: String,
    began_at: String,
    verdict: Verdict,
    signed_by: String,
}

/// The parts of an audit record that concern drills.
#[derive(Deserialize)]
struct Record {
    at: UnixTime,
    event: String,
    action: Option<String>,
    outcome: Option<String>,
    figures: Option<Figures>,
}

/// The search for the last drill in the audit log, from the newest record to the oldest.
#[derive(Default)]
struct Search {
    /// The figures in the records so far.
    figures: Vec<Figures>,
    /// True if a command to begin a drill has succeeded. Its first record is still to be found.
    is_begun: bool,
}

impl Search {
    /// Reads a record. Returns the time of the command that began the last drill, if this is its
    /// first record. The record of its outcome can follow the figures of a short drill.
    fn read(&mut self, record: &[u8]) -> Option<UnixTime> {
        let record: Record = serde_json::from_slice(record).ok()?;
        self.figures.extend(record.figures);
        if record.action.as_deref() != Some(Action::BeginDrill.as_str()) {
            return None;
        }
        self.is_begun |= record.outcome.as_deref() == Some("done");
        (self.is_begun && record.event == EventKind::OperatorActing.as_str()).then_some(record.at)
    }

    /// Returns the figures of the drill that was `commanded` at this time. Those of the drill
    /// before it can be recorded after the command.
    fn finish(self, commanded: Option<UnixTime>) -> Result<Figures, CliError> {
        let is_last = |figures: &Figures| commanded.is_none_or(|at| figures.began_at >= at);
        self.figures.into_iter().find(is_last).ok_or_else(|| {
            let text = match commanded {
                Some(at) => format!(
                    "the drill that began at {} has no figures: wait until it has ended \
                     (`exequatur status`) and the region has returned. If the node was \
                     stopped or killed meanwhile, repeat the drill",
                    rfc3339(at)
                ),
                None => "this node's audit log has no figures of a drill of the last 7 days: run \
                         the command where the drill was started"
                    .to_owned(),
            };
            CliError::new(Exit::Local, text)
        })
    }
}

impl Report {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let since = system_seams().clock.now().minus(AGE_MAX);
        let mut search = Search::default();
        let commanded = audit::newest(&self.files, since, |it| search.read(&it.sealed.record))?;
        let mut figures = search.finish(commanded)?;
        figures.add(&self.observations()?);
        let change = Change::local(&self.files);
        let signed_by = self.signer(&figures, &change)?;
        let report = figures.report();
        let written = report.write(&self.out, &figures.charts(&report));
        let written = written.map_err(|error| unwritten(&self.out, &error))?;
        let json = fs::read(&written.json).map_err(|error| unwritten(&self.out, &error))?;
        let digest = FixedBytes(sha256(&json));
        let sign = change.ask(async |node, id| node.attest_in(id, &signed_by, &digest).await);
        let statement = sign.map_err(|error| {
            let text = format!("the report is written, but {signed_by} did not sign it: {error}");
            CliError::new(error.exit, text)
        })?;
        fs::write(&written.statement, statement).map_err(|error| unwritten(&self.out, &error))?;
        let (verdict, folder) = (report.verdict, self.out.display());
        let (began_at, signed_by) = (rfc3339(figures.began_at), signed_by.to_string());
        let written = ReportOutput { drill: report.drill, began_at, verdict, signed_by };
        output.result(&written, |out| {
            let ReportOutput { drill, began_at, signed_by, .. } = &written;
            writeln!(out, "{drill}: {}", verdict.word())?;
            writeln!(out, "the drill began at {began_at}")?;
            writeln!(out, "the report is in `{folder}`, signed by {signed_by}")
        })
    }

    fn signer(&self, figures: &Figures, change: &Change) -> Result<RegionId, CliError> {
        if let Some(region) = &self.signed_by {
            if region.as_str() == figures.region {
                let text =
                    format_args!("--signed-by: `{region}` was in the drill: name another one");
                return Err(CliError::new(Exit::Local, text));
            }
            return Ok(region.clone());
        }
        let name = match &figures.stand_in {
            Some(region) => Some(region.clone()),
            None => {
                let status = change.connection().ask(async |node| node.status().await)?;
                let mut others = status.regions.into_iter();
                let other = others.find(|row| row.serves && row.region != figures.region);
                other.map(|row| row.region)
            }
        };
        let text = "no other region is in service, so none can sign the report";
        let name = name.ok_or_else(|| CliError::new(Exit::Refused, text))?;
        region(&name).map_err(|error| CliError::new(Exit::Remote, error))
    }

    fn observations(&self) -> Result<Vec<Observation>, CliError> {
        let mut all = Vec::new();
        for file in &self.clients {
            let name = file.display();
            let text = fs::read_to_string(file).map_err(|error| CliError::unread(file, error))?;
            for (at, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
                all.push(serde_json::from_str(line).map_err(|error| {
                    let text = format_args!("`{name}`, line {}: {error}", at + 1);
                    CliError::new(Exit::Local, text)
                })?);
            }
        }
        Ok(all)
    }
}

fn unwritten(folder: &Path, error: &io::Error) -> CliError {
    let text = format_args!("the report in `{}` cannot be written: {error}", folder.display());
    CliError::new(Exit::Local, text)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn start_record(at: u64) -> Value {
        json!({"at": at, "event": "operator_acting", "action": "begin_drill"})
    }

    fn outcome_record(outcome: &str) -> Value {
        json!({"at": 99, "event": "operator_acted", "action": "begin_drill", "outcome": outcome})
    }

    fn ended(began_at: u64) -> Value {
        let figures = Figures { began_at: UnixTime::from_seconds(began_at), ..Figures::default() };
        json!({"at": 99, "event": "drill_ended", "figures": figures})
    }

    #[test]
    fn only_the_figures_of_the_last_drill_that_began_are_reported() {
        for (later, expected) in [
            (vec![ended(10)], Some(10)),
            (vec![ended(10), start_record(20), outcome_record("obstacle")], Some(10)),
            (vec![start_record(20), outcome_record("obstacle"), ended(10)], Some(10)),
            (vec![ended(10), start_record(20), outcome_record("done"), ended(20)], Some(20)),
            (vec![ended(10), start_record(20), ended(20), outcome_record("done")], Some(20)),
            (vec![], None),
            (vec![ended(10), start_record(10), outcome_record("done")], None),
            (vec![start_record(20), outcome_record("done"), ended(10)], None),
            (
                vec![
                    ended(10),
                    start_record(20),
                    outcome_record("done"),
                    start_record(30),
                    outcome_record("obstacle"),
                ],
                None,
            ),
        ] {
            let log: Vec<Value> =
                [start_record(10), outcome_record("done")].into_iter().chain(later).collect();
            let mut search = Search::default();
            let commanded = log.iter().rev().find_map(|it| search.read(it.to_string().as_bytes()));
            let found = search.finish(commanded).ok().map(|figures| figures.began_at.seconds());
            assert_eq!(found, expected, "{log:?}");
        }
    }
}
