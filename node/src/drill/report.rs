//! `exequatur drill report`: writes the report of the last drill, signed by a region that stayed.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_admin_api::model::{Overview, RegionOverview};
use exequatur_audit::{Action, EventKind};
use exequatur_core::{
    fixed::FixedBytes,
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_drill::{Figures, NODE_LOST, Observation, Verdict};
use exequatur_ledger::drill::Drill;
use exequatur_platform::{clock::rfc3339, user_file};
use exequatur_server::admin::{
    drills::{AttestReport, GetDrillRecords},
    revisions::GetFederationDocument,
    status::{GetOverview, GetStatus},
};
use exequatur_verify::jose::sha256;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    super::{
        CliError, Exit, Output,
        connection::{Change, Connection, region},
        run::system_seams,
    },
    elsewhere::RegionDrills,
};

/// The maximum size in bytes of a file of `--clients`. It holds about a million requests.
const OBSERVATIONS_BYTES_MAX: usize = 128 << 20;

/// The time after its start within which a node records the figures of `leader-loss`.
const RECORDED_WITHIN: Ttl = Ttl::from_seconds(120);

#[derive(Debug, Args)]
#[command(after_help = "\
Run this command at the node that began the drill, within seven days. The figures come from its
audit log. The node must run, because it proves that these records are the ones that it wrote. A
region that stayed in service records the digest of `report.json` and signs it (`report.jwt`). Every
region can verify the signature. There is no report until the last drill has ended and the region
has returned. If its node was stopped or killed, the report says `aborted`. The report of a lone
region has no signature.

A line of a clients' file is a request that a client sent:
  {\"client\": \"orders-gateway\", \"at\": 1800000000.5, \"served\": true}

Exit codes: 0 the verdict is `pass`, and the report is signed if there is another region, 1 error
here or no report yet, 2 a region cannot be reached, 3 refused by the rules, or the audit log was
changed, 4 the report is written and signed, but its verdict is `fail`, `invalid` or `aborted`.

Examples:
  exequatur drill report --out drills/2026-03-region-loss
  exequatur audit verify drills/2026-03-region-loss/report.jwt \\
    --file drills/2026-03-region-loss/report.json")]
pub(crate) struct Report {
    /// Folder for the report. It replaces an earlier one. The default is `drills/TIME-DRILL`.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// File with the requests that clients sent, as they saw them.
    #[arg(long, value_name = "FILE")]
    clients: Vec<PathBuf>,
    /// The region that signs the report. The default is the stand-in, or another region in service.
    #[arg(long, value_name = "REGION", value_parser = region)]
    signed_by: Option<RegionId>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
pub(super) struct ReportOutput {
    drill: String,
    began_at: String,
    verdict: Verdict,
    /// The criteria that do not hold, and the reasons for an invalid result.
    faults: Vec<String>,
    not_tested: Vec<String>,
    folder: PathBuf,
    signed_by: Option<String>,
}

/// The parts of an audit record that concern drills.
#[derive(Deserialize)]
struct Record {
    at: UnixTime,
    event: String,
    action: Option<String>,
    outcome: Option<String>,
    operator: Option<String>,
    target: Option<String>,
    figures: Option<Figures>,
}

/// The search for the last drill in the audit log, from the newest record to the oldest.
#[derive(Default)]
struct Search {
    /// The figures in the records so far.
    figures: Vec<Figures>,
    /// True if a command to begin a drill has succeeded. Its first record is still to be found.
    is_begun: bool,
    /// The time of the node's earliest start in the records so far.
    started_at: Option<UnixTime>,
}

impl Search {
    /// Reads a record. Returns it if it is the first one of the command that began the last drill. The
    /// record of its outcome can follow the figures of a short drill.
    fn read(&mut self, record: &Value) -> Option<Record> {
        let mut record = Record::deserialize(record).ok()?;
        self.figures.extend(record.figures.take());
        if record.event == EventKind::NodeStarted.as_str() {
            self.started_at = Some(record.at);
        }
        if record.action.as_deref() != Some(Action::BeginDrill.as_str()) {
            return None;
        }
        self.is_begun |= record.outcome.as_deref() == Some("done");
        (self.is_begun && record.event == EventKind::OperatorActing.as_str()).then_some(record)
    }

    /// Returns the figures of the drill that `command` began. Those of the drill before it can be recorded
    /// after the command.
    fn finish(self, command: Option<Record>, now: UnixTime) -> Result<Figures, CliError> {
        let is_last = |figures: &Figures| {
            command.as_ref().is_none_or(|command| figures.began_at >= command.at)
        };
        if let Some(figures) = self.figures.into_iter().find(is_last) {
            return Ok(figures);
        }
        let Some(command) = command else {
            let text = "this node's audit log has no figures of a drill of the last 7 days. If the drill \
                        began on another machine, run the command there. If it began here, it is older, or \
                        its records were deleted after `audit.records.changes`: repeat the drill";
            return Err(CliError::new(Exit::Local, text));
        };
        // `leader-loss` restarts the node by design, and records its figures afterwards. Any other
        // drill ends with its process, so after a start no figures will come.
        let is_lost = if command
            .target
            .as_ref()
            .is_some_and(|target| target.starts_with(Drill::LeaderLoss.as_str()))
        {
            self.started_at.is_some_and(|at| at.plus(RECORDED_WITHIN) < now)
        } else {
            self.started_at.is_some()
        };
        let text = format!(
            "the drill that began at {} has no figures: wait until it has ended (`exequatur status`) \
             and the region has returned",
            rfc3339(command.at)
        );
        is_lost.then(|| command.into_aborted()).ok_or_else(|| CliError::new(Exit::Local, text))
    }
}

impl Record {
    /// Returns what is known of a drill from its command alone, whose target is as in
    /// `region_loss 900 s, stand-in us-east`.
    fn into_aborted(self) -> Figures {
        let target = self.target.unwrap_or_default();
        let mut words = target.split(' ');
        Figures {
            drill: words.next().unwrap_or_default().replace('_', "-"),
            planned_s: words.next().and_then(|seconds| seconds.parse().ok()).unwrap_or_default(),
            stand_in: words.nth(2).map(str::to_owned),
            began_by: self.operator.unwrap_or_default(),
            began_at: self.at,
            why: NODE_LOST.to_owned(),
            ..Figures::default()
        }
    }
}

/// A report in its folder.
pub(super) struct WrittenReport {
    pub(super) summary: ReportOutput,
    /// The region that has signed it, if the federation has another one.
    signed: Result<Option<RegionId>, CliError>,
}

impl WrittenReport {
    pub(super) fn write_text(&self, out: &mut dyn io::Write) -> io::Result<()> {
        self.summary.write(out)?;
        if matches!(self.signed, Ok(None)) {
            writeln!(out, "it is not signed, because the federation has no other region")?;
        }
        Ok(())
    }

    /// Fails if the signature is missing, or the drill has not passed.
    pub(super) fn check(self) -> Result<(), CliError> {
        self.signed.map_err(|error| {
            CliError::new(error.exit, format_args!("the report is not signed: {error}"))
        })?;
        let verdict = self.summary.verdict;
        if verdict != Verdict::Pass {
            let text =
                format_args!("the drill has not passed: its verdict is `{}`", verdict.word());
            return Err(CliError::new(Exit::Degraded, text));
        }
        Ok(())
    }
}

/// Returns the reasons for an invalid result, and the criteria that do not hold.
fn list_faults(figures: &Figures, federation: &str) -> Vec<String> {
    let report = figures.report(federation, None);
    let failed = report.criteria.iter().filter(|criterion| !criterion.ok);
    let failed =
        failed.map(|criterion| format!("{} Found: {}", criterion.requirement, criterion.finding));
    report.invalid_because.iter().cloned().chain(failed).collect()
}

impl Report {
    /// Returns the command with no option but `--out`.
    pub(super) fn at(connection: &Connection, out: Option<PathBuf>) -> Self {
        Self { out, clients: Vec::new(), signed_by: None, connection: connection.clone() }
    }

    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let written = self.write()?;
        let shown = output.result(&written.summary, |out| written.write_text(out));
        // This comes before an error of the output, because the verdict matters more.
        written.check()?;
        shown
    }

    /// Returns why the last drill has not passed, and writes no report.
    pub(super) fn faults(&self) -> Result<Vec<String>, CliError> {
        let (figures, federation) = self.gather()?;
        Ok(list_faults(&figures, &federation))
    }

    /// Returns the figures of the last drill, and the name of the federation.
    fn gather(&self) -> Result<(Figures, String), CliError> {
        let now = system_seams().clock.now();
        let (region, federation) = self.names()?;
        if self.signed_by.as_ref().is_some_and(|signer| signer.as_str() == region) {
            let text = format_args!("--signed-by: `{region}` was in the drill: name another one");
            return Err(CliError::new(Exit::Local, text));
        }
        let mut search = Search::default();
        let command = self.find_command(&mut search)?;
        let commanded_at = command.as_ref().map(|command| command.at);
        let found = search.finish(command, now);
        RegionDrills::ask(&self.connection)?.check_report(found.as_ref().ok(), commanded_at)?;
        let mut figures = Figures { region, ..found? };
        figures.add(&self.observations()?);
        Ok((figures, federation))
    }

    /// Writes the report of the last drill, and has it signed.
    pub(super) fn write(&self) -> Result<WrittenReport, CliError> {
        let change = Change::at(&self.connection);
        let (figures, federation) = self.gather()?;
        let began_at = rfc3339(figures.began_at);
        let usual =
            || Path::new("drills").join(format!("{}-{}", began_at.replace(':', ""), figures.drill));
        let folder = self.out.clone().unwrap_or_else(usual);
        let signed = self.write_signed(&figures, &federation, &folder, &change);
        let signed_by = signed.as_ref().ok().and_then(Option::as_ref).map(ToString::to_string);
        // If signing has failed, the files may already name a signer, so they are written again
        // without one.
        let report = figures.report(&federation, signed_by.as_deref());
        if signed_by.is_none() {
            report.write(&folder, &figures.charts()).map_err(|error| unwritten(&folder, &error))?;
        }
        let faults = list_faults(&figures, &federation);
        let drill = report.drill;
        let verdict = report.verdict;
        let not_tested = report.not_tested;
        let summary =
            ReportOutput { drill, began_at, verdict, faults, not_tested, folder, signed_by };
        Ok(WrittenReport { summary, signed })
    }

    /// Searches the node's log backwards, until the command that began the last drill. Only the node
    /// knows the head of its log, so the command never reads the database itself.
    fn find_command(&self, search: &mut Search) -> Result<Option<Record>, CliError> {
        let mut before = None;
        loop {
            let step = self.connection.send(&GetDrillRecords { before })?;
            let command = step.records.iter().find_map(|record| search.read(record));
            if command.is_some() || step.next.is_none() {
                return Ok(command);
            }
            before = step.next;
        }
    }

    /// Returns the names of the node's region and of its federation. No revision changes them.
    fn names(&self) -> Result<(String, String), CliError> {
        let node = &self.connection;
        if node.is_local() {
            let compiled = node.files().read_settings()?.compiled;
            return Ok((compiled.policy.region.to_string(), compiled.federation.name));
        }
        let region = node.send(&GetStatus::default())?.region;
        Ok((region, node.send(&GetFederationDocument {})?.name))
    }

    /// Writes the report, and lets another region sign it. Returns that region. If the federation has no
    /// other region, it writes nothing and returns `None`.
    fn write_signed(
        &self,
        figures: &Figures,
        federation: &str,
        folder: &Path,
        change: &Change,
    ) -> Result<Option<RegionId>, CliError> {
        if self.signed_by.is_none()
            && self.connection.send(&GetFederationDocument {})?.regions.len() == 1
        {
            return Ok(None);
        }
        let signer = self.signed_by.clone().map_or_else(|| choose_signer(figures, change), Ok)?;
        let unwritten = |error| unwritten(folder, &error);
        let report = figures.report(federation, Some(signer.as_str()));
        let written = report.write(folder, &figures.charts()).map_err(unwritten)?;
        let digest = FixedBytes(sha256(&fs::read(&written.json).map_err(unwritten)?));
        let statement =
            change.send(&AttestReport { region: signer.clone(), digest })?.reply.statement;
        fs::write(&written.statement, statement).map_err(unwritten)?;
        Ok(Some(signer))
    }

    fn observations(&self) -> Result<Vec<Observation>, CliError> {
        let mut all = Vec::new();
        for file in &self.clients {
            let name = file.display();
            let text = user_file::read_text(file, OBSERVATIONS_BYTES_MAX)
                .map_err(|error| CliError::unread(file, error))?;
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

impl ReportOutput {
    fn write(&self, out: &mut dyn io::Write) -> io::Result<()> {
        writeln!(
            out,
            "{}: {}\nthe drill began at {}",
            self.drill,
            self.verdict.word(),
            self.began_at
        )?;
        self.faults.iter().try_for_each(|fault| writeln!(out, "not met     {fault}"))?;
        self.not_tested.iter().try_for_each(|what| writeln!(out, "not tested  {what}"))?;
        let signer = self.signed_by.as_ref().map(|region| format!(", signed by {region}"));
        writeln!(out, "the report is in `{}`{}", self.folder.display(), signer.unwrap_or_default())
    }
}

/// Returns another region that is in service and answers: the stand-in, if it does.
fn choose_signer(figures: &Figures, change: &Change) -> Result<RegionId, CliError> {
    let overview: Overview = change.connection().send(&GetOverview {})?;
    let can_sign = |region: &&RegionOverview| {
        region.serves
            && region.region != figures.region
            && region.nodes.values().any(Option::is_some)
    };
    let stand_in = figures.stand_in.as_ref().and_then(|name| overview.region(name));
    let signer = stand_in.into_iter().chain(&overview.regions).find(can_sign).ok_or_else(|| {
        CliError::new(
            Exit::Remote,
            "no other region in service answers: repeat the command when one does",
        )
    })?;
    region(&signer.region).map_err(|error| CliError::new(Exit::Remote, error))
}

fn unwritten(folder: &Path, error: &io::Error) -> CliError {
    let text = format_args!("the report in `{}` cannot be written: {error}", folder.display());
    CliError::new(Exit::Local, text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
            let commanded = log.iter().rev().find_map(|record| search.read(record));
            let found = search
                .finish(commanded, UnixTime::default())
                .ok()
                .map(|figures| figures.began_at.seconds());
            assert_eq!(found, expected, "{log:?}");
        }
    }

    #[test]
    fn a_drill_is_aborted_once_its_node_can_record_no_figures() {
        let lost = "region_loss 900 s, stand-in us-east";
        for (target, started_at, expected) in [
            (lost, None, None),
            (lost, Some(990), Some(("region-loss", 900, Some("us-east")))),
            ("evacuation 5 s", Some(990), Some(("evacuation", 5, None))),
            ("leader_loss 5 s", None, None),
            ("leader_loss 5 s", Some(990), None),
            ("leader_loss 5 s", Some(20), Some(("leader-loss", 5, None))),
        ] {
            let mut log = vec![
                json!({"at": 5, "event": "node_started"}),
                start_record(10),
                outcome_record("done"),
            ];
            log[1]["target"] = target.into();
            log.extend(started_at.map(|at| json!({"at": at, "event": "node_started"})));
            let mut search = Search::default();
            let command = log.iter().rev().find_map(|record| search.read(record));
            let found = search.finish(command, UnixTime::from_seconds(1_000)).ok();
            let found = found.as_ref().map(|command| {
                (command.drill.as_str(), command.planned_s, command.stand_in.as_deref())
            });
            assert_eq!(found, expected, "{log:?}");
        }
    }
}
