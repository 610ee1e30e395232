//! `exequatur audit verify`: recomputes a log from its records and compares it with its tree, and
//! with the roots that the federation has stored or a checkpoint contains.
//!
//! A log that lacks records was changed, unless a node has recorded the loss. That record names the
//! root of what remains, and is itself verified: a writer of the database could have made it.

use std::{
    collections::BTreeMap,
    fmt::Display,
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_audit::{Gap, Loss, LossCause};
use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::{LogName, TreeHead, read_checkpoint};
use exequatur_platform::error_chain::with_causes;
use exequatur_server::admin::status::GetStatus;
use exequatur_server::node::rfc3339;
use exequatur_store::{
    Deletions, Head, LogId, LogReader, RecordId, VerifiedLog, VerifyError, verify_each,
};
use exequatur_verify::jose::{base64url, from_base64url};
use serde::Serialize;

use super::{
    super::{CliError, Exit, Output},
    Log,
    bundle::{Trust, read_note},
    recorded_loss::{self, RecordedLoss},
    signed_file,
};

#[derive(Debug, Args)]
#[command(after_help = "\
Without FILE, the command recomputes the hash tree of a log in the database from its records. Exit
code 1 if a record was changed, replaced or deleted: the error names the first row of records that
is affected. Exit code 4 if the log has lost records, or may have, and a node has recorded that.

With --address, the command fetches every record, and recomputes the tree here. Personal parts stay on
the node, which compares them with their digests. The roots of --anchored come from that node too: if
you do not trust it, use --checkpoint, or verify a bundle.

With --keys, FILE is a bundle of `exequatur audit export`, or a folder with bundles or an archive.
The command needs no file of a region and asks no node. It says what is proven, what is not in the
file, and what nobody can prove. Exit code 3 if the bundle proves nothing. Exit code 4 if its period,
or that of --from and --to, is not proven complete. Without any period, exit code 4 if it reports
a loss, has a gap between its records, or lacks a log. With --log, only that log of the bundle is verified.

Each log is judged alone: if one is refused, the others are still printed. An archive carries keys,
which are compared with those of --keys. Without --keys they are used, and the exit code is 4 at best.

`exequatur drill report` and `exequatur audit incident` write statements. For one of them, the
command verifies the signature, and asks a node of any region whose key it is. The time in the
statement is the region's own claim. Exit code 3 if it is not genuine, or is about another file.
Exit code 4 if --file is the genuine report of a drill that has not passed.

Examples:
  exequatur audit verify --anchored
  exequatur audit verify q4.tar --keys keys.json
  exequatur audit verify report.jwt --file report.json")]
#[command(mut_arg("keys", |keys| keys.requires("path").conflicts_with_all(["file", "address"])))]
pub(crate) struct Verify {
    /// A bundle or a signed statement, which is verified instead of the database.
    #[arg(value_name = "FILE", conflicts_with = "anchored")]
    path: Option<PathBuf>,
    #[command(flatten)]
    trust: Trust,
    /// The file that the statement must be about.
    #[arg(long, value_name = "FILE", requires = "path", conflicts_with = "checkpoint")]
    file: Option<PathBuf>,
    #[command(flatten)]
    log: Log,
    /// Also compare the log with the roots that the federation has stored. This asks the region's
    /// node.
    #[arg(long)]
    anchored: bool,
    /// An earlier checkpoint that you trust, which its log must continue. For a bundle, repeat the
    /// option for each log. Its signatures are not verified.
    #[arg(long, value_name = "FILE", conflicts_with = "anchored")]
    checkpoint: Vec<PathBuf>,
}

const BY_NODE: &str = "node";

#[derive(Serialize)]
struct VerifyOutput {
    /// The log that was verified.
    log: String,
    /// The region's other logs, about which this result says nothing.
    not_checked: Vec<String>,
    records: u64,
    root: String,
    without_personal: u64,
    /// Who has compared the personal parts with their digests: `command` or `node`.
    personal_checked_by: &'static str,
    /// The number of records that were deleted, as records say.
    deleted: u64,
    /// Number of records under the root that the log was compared with. Absent without `--anchored`
    /// and `--checkpoint`.
    #[serde(skip_serializing_if = "Option::is_none")]
    anchored: Option<u64>,
    /// The record about what this log lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    loss: Option<RecordedLoss>,
    /// The first record of this log, if it continues one that lacks records.
    #[serde(skip_serializing_if = "Option::is_none")]
    continues: Option<RecordedLoss>,
}

/// The heads of the region's logs that the federation has stored.
type Anchors = BTreeMap<LogId, Head>;

/// What the database has of the selected log.
struct Findings {
    id: LogId,
    other_logs: Vec<LogId>,
    log: VerifiedLog,
    deletions: Deletions,
    /// The number of records under the head that the log matches, and the error if it does not.
    anchored: Result<u64, VerifyError>,
    loss: Option<RecordId>,
    continues: Option<RecordedLoss>,
}

impl Verify {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match &self.path {
            None => self.verify_database(output),
            Some(bundle) if self.trust.has_keys() || bundle.is_dir() => {
                let only = self.log.named();
                let verdict = self.trust.verify(bundle, only, &self.checkpoint, &mut |_| {})?;
                output.result(&verdict, |out| verdict.write(out))?;
                verdict.check_gaps()
            }
            Some(path)
                if is_bundle(path) || !self.checkpoint.is_empty() || self.log.named().is_some() =>
            {
                let text = "a bundle needs public keys: add `--keys FILE` with the output of \
                            `exequatur audit export keys --output json` in another region";
                Err(CliError::new(Exit::Local, text))
            }
            Some(statement) => {
                signed_file::verify(statement, self.file.as_deref(), self.log.connection(), output)
            }
        }
    }

    fn verify_database(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let anchors = if self.anchored { Some(self.known()?) } else { None };
        let checkpoint = match self.checkpoint.as_slice() {
            [] => None,
            [path] => read_checkpoint(&read_note(path)?),
            [..] => {
                let text = "one log of the database is verified at a time: give one `--checkpoint`";
                return Err(CliError::new(Exit::Local, text));
            }
        };
        let found = self.examine(anchors.as_ref(), checkpoint)?;
        let loss = found.loss.map(|place| self.read_loss(place, &found, anchors.as_ref()));
        let loss = loss.transpose()?;
        let anchored = match found.anchored {
            Ok(records) => records,
            Err(_) if loss.is_some() => 0,
            Err(error) => return Err(verify_error(&error)),
        };
        // Another node may have deleted records, and recorded that, since the first look at the anchors.
        let later =
            (self.anchored && !found.log.deleted.is_empty()).then(|| self.known()).transpose()?;
        let deleted = self.log.read(async |logs, _| {
            let deleted = found.deletions.check(logs, &found.log.deleted, later.as_ref()).await;
            deleted.map_err(|error| verify_error(&error))
        })?;
        let verified = VerifyOutput {
            log: found.id.to_string(),
            not_checked: found.other_logs.iter().map(ToString::to_string).collect(),
            deleted,
            records: found.log.head.size,
            root: FixedBytes(found.log.head.root).to_string(),
            without_personal: found.log.without_personal,
            personal_checked_by: if self.log.connection().is_local() { "command" } else { BY_NODE },
            anchored: (anchors.is_some() || checkpoint.is_some()).then_some(anchored),
            loss,
            continues: found.continues,
        };
        output.result(&verified, |out| verified.write(out))?;
        match &verified.loss {
            None => Ok(()),
            Some(RecordedLoss { loss, .. }) => {
                Err(CliError::new(Exit::Degraded, format_args!("the audit log {}", loss.gap)))
            }
        }
    }

    fn examine(
        &self,
        anchors: Option<&Anchors>,
        checkpoint: Option<(LogName, TreeHead)>,
    ) -> Result<Findings, CliError> {
        self.log.read(async |logs, id| {
            let anchor = match checkpoint {
                Some((of, head)) if of.log == id.0 => {
                    Some(Head { size: head.size, root: *head.root.bytes() })
                }
                Some((of, _)) => {
                    let of = LogId(of.log);
                    let text = format_args!("the checkpoint is about log {of}: add `--log {of}`");
                    return Err(CliError::new(Exit::Local, text));
                }
                None => anchors.and_then(|anchors| anchors.get(&id).copied()),
            };
            let all = logs.logs().await?;
            let loss = recorded_loss::place(&all, id);
            let other_logs =
                all.iter().map(|summary| summary.log).filter(|log| *log != id).collect();
            let mut deletions = Deletions::new(id);
            let trusted = if self.anchored { anchor.map_or(0, |head| head.size) } else { u64::MAX };
            let verified =
                verify_each(logs, id, anchor.as_ref(), |record| deletions.note(record, trusted))
                    .await;
            let (log, anchored) = match verified {
                Ok(log) => (log, Ok(anchor.map_or(0, |head| head.size))),
                Err(error @ VerifyError::Anchor { .. }) => {
                    deletions = Deletions::new(id);
                    (
                        verify(logs, id, None).await.map_err(|error| verify_error(&error))?,
                        Err(error),
                    )
                }
                Err(error) => return Err(verify_error(&error)),
            };
            let continues = recorded_loss::read(logs, id, 0).await?;
            Ok(Findings { id, other_logs, log, deletions, anchored, loss, continues })
        })
    }

    /// Returns the record of a loss, if it is genuine and describes the log as it is.
    fn read_loss(
        &self,
        place: RecordId,
        found: &Findings,
        anchors: Option<&Anchors>,
    ) -> Result<RecordedLoss, CliError> {
        let RecordId { log, seq } = place;
        let anchor = anchors.and_then(|anchors| anchors.get(&log));
        let (verified, recorded) = self.log.read(async |logs, _| {
            Ok((verify(logs, log, anchor).await, recorded_loss::read(logs, log, seq).await?))
        })?;
        let at = format!("record {seq} of log {log}");
        let recorded = recorded.filter(|recorded| recorded.log == found.id.to_string());
        let recorded =
            recorded.ok_or_else(|| tampering_error(format_args!("{at} records no loss of it")))?;
        match verified {
            Ok(_) => {}
            Err(VerifyError::Store(error)) => return Err(CliError::local(&error)),
            Err(error) => {
                return Err(tampering_error(format_args!(
                    "{at} records a loss, but cannot be verified: in that log, {}",
                    with_causes(&error)
                )));
            }
        }
        if anchors.is_some() && anchor.is_none_or(|head| head.size <= seq) {
            let text = format_args!(
                "{at} records a loss, but the federation has not anchored that record. If it still \
                 has not after some seconds with a leader, the audit log was changed"
            );
            return Err(CliError::new(Exit::Local, text));
        }
        let (head, loss) = (found.log.head, &recorded.loss);
        if (head.size, base64url(&head.root)) != (loss.found_records, loss.found_root.clone()) {
            return Err(tampering_error(format_args!("it is not the one that {at} describes")));
        }
        if loss.gap.cause == LossCause::Changed {
            return Err(tampering_error(format_args!("{at} says that it {}", loss.gap)));
        }
        self.check_remaining_records(found.id, loss, &at)?;
        Ok(recorded)
    }

    /// Checks that the records which remain after a loss are those that the node wrote.
    fn check_remaining_records(&self, log: LogId, loss: &Loss, at: &str) -> Result<(), CliError> {
        let root = from_base64url(&loss.intact_root).and_then(|root| root.try_into().ok());
        let intact = match root {
            Some(root) => Head { size: loss.intact_records, root },
            None if loss.found_records == 0 => return Ok(()),
            None => {
                return Err(tampering_error(format_args!(
                    "{at} records a loss, but the database had no tree for the remaining records, \
                     which a failover or a backup would have"
                )));
            }
        };
        match self.log.read(async |logs, _| Ok(verify(logs, log, Some(&intact)).await))? {
            // The loss is older than the period of its records.
            Ok(_) | Err(VerifyError::AnchorDeleted { .. }) => Ok(()),
            Err(VerifyError::Anchor { size }) => Err(tampering_error(format_args!(
                "{at} records a loss, but the first {size} records are not those that the node wrote"
            ))),
            Err(error) => Err(verify_error(&error)),
        }
    }

    /// Returns the roots of this region's logs that the federation has stored.
    fn known(&self) -> Result<Anchors, CliError> {
        let mut status = self.log.connection().send(&GetStatus::default())?;
        status.audit_logs.retain(|log| log.region == status.region);
        let heads = status.audit_logs.iter();
        Ok(heads
            .map(|log| (LogId(log.log), Head { size: log.anchored, root: *log.root.bytes() }))
            .collect())
    }
}

impl VerifyOutput {
    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        match &self.loss {
            None => writeln!(out, "ok: no record of log {} was changed", self.log)?,
            Some(RecordedLoss { loss, recorded_in, record, .. }) => {
                let Gap { lost_from, lost_until, .. } = loss.gap;
                writeln!(out, "recorded loss: the log {}", loss.gap)?;
                writeln!(
                    out,
                    "lost between      {} and {}",
                    rfc3339(lost_from),
                    rfc3339(lost_until)
                )?;
                writeln!(out, "recorded in       record {record} of log {recorded_in}")?;
                let intact = loss.intact_records;
                writeln!(out, "unchanged         the first {intact} records, of {}", self.records)?;
            }
        }
        writeln!(out, "records           {}", self.records)?;
        writeln!(out, "root              {}", self.root)?;
        let without = self.without_personal;
        writeln!(out, "without personal  {without} (it was erased, or the event has none)")?;
        if self.personal_checked_by == BY_NODE {
            writeln!(out, "personal parts    checked by the node, which does not send them")?;
        }
        if let deleted @ 1.. = self.deleted {
            writeln!(
                out,
                "deleted           {deleted} (after their period, as the region has recorded)"
            )?;
        }
        if let Some(anchored) = self.anchored {
            writeln!(out, "anchored          {anchored}")?;
        }
        if let Some(RecordedLoss { log, loss, .. }) = &self.continues {
            writeln!(out, "continues         log {log}, which {}", loss.gap)?;
        }
        for log in &self.not_checked {
            writeln!(out, "not checked       log {log}: add `--log {log}`")?;
        }
        Ok(())
    }
}

async fn verify(
    logs: &dyn LogReader,
    log: LogId,
    anchor: Option<&Head>,
) -> Result<VerifiedLog, VerifyError> {
    verify_each(logs, log, anchor, |_| {}).await
}

pub(super) fn verify_error(error: &VerifyError) -> CliError {
    if let VerifyError::Store(error) = error {
        return CliError::local(error);
    }
    if matches!(error, VerifyError::AnchorDeleted { .. }) {
        return CliError::new(
            Exit::Local,
            format_args!("{error}: give a later checkpoint, or verify an archive"),
        );
    }
    tampering_error(with_causes(error))
}

fn tampering_error(how: impl Display) -> CliError {
    let text = format_args!(
        "the audit log was changed: {how}. Keep a copy of the database, and find out who has written \
         to it. A backup may have the true records"
    );
    CliError::new(Exit::Local, text)
}

fn is_bundle(path: &Path) -> bool {
    path.is_dir() || path.extension().is_some_and(|extension| extension == "tar")
}
