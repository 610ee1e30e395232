//! `exequatur audit export`: writes the records of a period with their proofs into a tar file.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufWriter},
    ops::Range,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_archive::{CHECKPOINT, LogFindings, LogPath, README, Tile, Verifier};
use exequatur_archiver::TileReader;
use exequatur_core::time::UnixTime;
use exequatur_platform::error_chain::with_causes;
use exequatur_store::StoreError;
use indicatif::ProgressBar;
use serde::Serialize;

use super::{describe_records, files::BundleFiles};
use crate::{
    CliError, Exit, Output,
    audit::{
        Log,
        period::{Moment, period},
    },
    keys::unwritten,
    output::{count_with_noun, progress_bar},
};

const README_TEXT: &str = "\
These are audit logs of Exequatur, as C2SP tiles. Verify them with public keys from another region:

    exequatur audit verify BUNDLE --keys keys.json

No file is compressed, so other clients of C2SP tlog-tiles read each folder REGION/LOG as it is,
from a disk or from any web server.

Records name no user, but they are pseudonymous personal data, and they name operators.
";

#[derive(Debug, Args)]
pub(crate) struct Bundle {
    #[command(flatten)]
    log: Log,
    /// The bundle, a tar file. It must not exist.
    #[arg(long, value_name = "FILE", required = true)]
    out: Option<PathBuf>,
    /// The first day in UTC (`2026-10-01`) or second (`2026-10-01T08:00:00Z`). The default is the
    /// beginning of the logs.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    from: Option<Moment>,
    /// The last day or second. The default is the end of the logs.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    to: Option<Moment>,
    /// Write only checkpoints and hashes, for readers who must not see the records.
    #[arg(long)]
    hashes_only: bool,
}

#[derive(Default, Serialize)]
struct ExportOutput {
    logs: Vec<LogFindings>,
    /// The records that may belong to the period, and that no checkpoint covers.
    left_out: Vec<LeftOut>,
    /// A log that lacks records of the period, which no record of the bundle names as deleted.
    #[serde(skip)]
    unexplained: Option<String>,
}

#[derive(Serialize)]
struct LeftOut {
    log: String,
    records: Range<u64>,
}

struct BundleWriter<'a> {
    path: &'a Path,
    tar: tar::Builder<BufWriter<File>>,
    progress: ProgressBar,
}

impl Bundle {
    pub(crate) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        // The parser of the arguments requires it.
        let path = self.out.as_deref().unwrap_or(Path::new(""));
        let period = period(self.from, self.to)?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let file = file.map_err(|error| unwritten(path, &error))?;
        let written = self.write(path, file, &period);
        let written = written.inspect_err(|_| drop(fs::remove_file(path)))?;
        output.result(&written, |out| {
            writeln!(out, "wrote `{}`", path.display())?;
            for log in &written.logs {
                let has = describe_records(log).unwrap_or_else(|| "only hashes".to_owned());
                writeln!(out, "  {}: {has}", log.path)?;
            }
            for LeftOut { log, records } in &written.left_out {
                let count = count_with_noun(records.end - records.start, "record");
                writeln!(
                    out,
                    "left out: the last {count} of log {log}, which no checkpoint covers. A checkpoint needs \
                     up to a minute, and a leader of the ledger"
                )?;
            }
            Ok(())
        })?;
        let Some(log) = written.unexplained else { return Ok(()) };
        let text = format_args!(
            "records of log {log} were deleted, and the bundle lacks the record that permits this. Export \
             without `--to` and `--log`, or check it with `exequatur audit verify --log {log}`"
        );
        Err(CliError::new(Exit::Degraded, text))
    }

    /// Writes the bundle, and reads it again to compare it with its checkpoints.
    fn write(
        &self,
        path: &Path,
        file: File,
        period: &Range<UnixTime>,
    ) -> Result<ExportOutput, CliError> {
        let (region, _) = self.log.region_and_issuer()?;
        let (tar, progress) = (tar::Builder::new(BufWriter::new(file)), progress_bar("writing"));
        let (mut bundle, mut left_out) = (BundleWriter { path, tar, progress }, Vec::new());
        let mut exported = BTreeMap::new();
        bundle.add(README, README_TEXT.as_bytes())?;
        self.log.read_each(async |logs, id| {
            let log = LogPath { region: region.clone(), log: id.to_string() };
            let head = logs.final_head(id, None).await?;
            let records = logs.records_between(id, period.clone()).await?;
            let size = head.as_ref().map_or(0, |head| head.size);
            if let Some(head) = head {
                // A record on each side of the period shows that none of it is missing.
                let wide = records.start.min(size).saturating_sub(1)..size.min(records.end);
                bundle
                    .add_tiles(TileReader::new(logs, id), &log, || {
                        Tile::proving(wide.clone(), size, !self.hashes_only)
                    })
                    .await?;
                bundle.add(&format!("{log}/{CHECKPOINT}"), head.note.as_bytes())?;
                exported.insert(log.log.clone(), wide);
            }
            let records = records.start.max(size)..records.end;
            left_out.extend((!records.is_empty()).then_some(LeftOut { log: log.log, records }));
            Ok(())
        })?;
        bundle.finish().map_err(|error| unwritten(path, &error))?;
        if exported.is_empty() {
            let text = "no log has a final checkpoint yet: one takes up to a minute, and needs a \
                        leader of the ledger. See `exequatur status --verbose`";
            return Err(CliError::new(Exit::Local, text));
        }
        let findings = Verifier::default().verify(&BundleFiles::open(path)?, &mut |_| {});
        let logs = findings.map_err(|it| mismatch(&with_causes(&it)))?.logs;
        let lacks_some = |log: &&LogFindings| {
            let wanted = exported.get(&log.path.log).filter(|_| !self.hashes_only);
            wanted.is_some_and(|it| {
                log.absent.iter().any(|gap| gap.start < it.end && it.start < gap.end)
            })
        };
        let unexplained = logs.iter().find(lacks_some).map(|log| log.path.log.clone());
        Ok(ExportOutput { logs, left_out, unexplained })
    }
}

impl BundleWriter<'_> {
    async fn add_tiles<T: Iterator<Item = Tile>>(
        &mut self,
        mut reader: TileReader<'_>,
        log: &LogPath,
        tiles: impl Fn() -> T,
    ) -> Result<(), CliError> {
        self.progress.inc_length(tiles().count() as u64);
        for tile in tiles() {
            match reader.file(tile).await {
                Ok(Some((tile, file))) => {
                    self.add(&format!("{log}/{tile}"), &tile.uncompressed(file))?
                }
                Ok(None) => {}
                Err(StoreError::Altered { .. }) => {
                    return Err(mismatch(&format!("records of `{log}/{tile}` are missing")));
                }
                Err(error) => return Err(error.into()),
            }
            self.progress.inc(1);
        }
        Ok(())
    }

    fn add(&mut self, path: &str, content: &[u8]) -> Result<(), CliError> {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        let added = self.tar.append_data(&mut header, path, content);
        added.map_err(|error| unwritten(self.path, &error))
    }

    fn finish(self) -> io::Result<()> {
        self.tar.into_inner()?.into_inner()?.sync_all()
    }
}

fn mismatch(how: &str) -> CliError {
    let text = format_args!(
        "no bundle was written, because the database does not match its checkpoint ({how}): run \
         `exequatur audit verify` for that log. `--log` exports each other log by itself"
    );
    CliError::new(Exit::Local, text)
}
