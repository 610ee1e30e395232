//! `exequatur audit verify`: verifies the logs in the database, a bundle, or a signed statement.

use std::path::{Path, PathBuf};

use clap::Args;

use super::{
    super::{CliError, Exit, Output},
    Log, signed_file,
    trust::{Trust, write_verdict},
    verify_logs,
};

#[derive(Debug, Args)]
#[command(after_help = "\
Without FILE, the command recomputes the hash tree of each log of the region from the records in the
database, and compares it with the root that the federation has anchored. The roots come from the
node, or from its files while it is stopped. It also verifies the signatures of the saved checkpoints.
For each log it says what it could not check.
Exit code 3 if a record was changed, added, replaced, deleted or hidden: the error names the first row that
is affected. Exit code 3 also if the node has halted, unless --log selects another log than that of the
halt. Else exit code 2 if the database or the node fails, or there is no anchor to compare
with. Else exit code 4 if a log has lost records, or may have, and a node has recorded that, or if an
operator has recorded its change with `exequatur audit new-origin`.

With --address, the command fetches every record, and recomputes the trees here. Personal parts stay on
the node, which compares them with their digests. The roots come from that node too: if you do not
trust it, add --checkpoint, or verify a bundle.

With --keys, FILE is a bundle of `exequatur audit export`, or a folder with bundles or an archive.
The command needs no file of a region and asks no node. It says what is proven, what is not in the
file, and what no check proves. Exit code 3 if the bundle proves nothing. Exit code 4 if its period,
or that of --from and --to, is not proven complete. Without any period, exit code 4 if it reports
a loss, has a gap between its records, or lacks a log. With --log, only that log of the bundle is verified.
For a complete period, it says which guarantees were in force. They change no exit code.

Each log is judged alone: if one is refused, the others are still printed. An archive carries keys,
which are compared with those of --keys. Without --keys they are used, and the exit code is 4 at best.
A region that has files but no log is not proven. Name the regions that you expect with --region:
otherwise nothing is said about one whose files are all gone.

`exequatur drill report` and `exequatur audit incident` write statements. For one of them, the
command verifies the signature, and asks a node of any region whose key it is. The time in the
statement is the region's own claim. Exit code 3 if it is not genuine, or is about another file.
Without --file, no file is compared.
Exit code 4 if --file is the genuine report of a drill that has not passed, or if `iss` in the
statement is now the issuer of another region than its signer.

Examples:
  exequatur audit verify
  exequatur audit verify q4.tar --keys keys.json
  exequatur audit verify s3://audit-logs --keys keys.json --s3-region eu-central-1
  exequatur audit verify report.jwt --file report.json")]
#[command(mut_arg("keys", |keys| keys.requires("path").conflicts_with_all(["file", "address"])))]
#[command(mut_group("BucketAccess", |options| options.requires("path")))]
pub(crate) struct Verify {
    /// A bundle, an archive (a folder or `s3://BUCKET/PREFIX`) or a signed statement, which is verified instead of the database.
    #[arg(value_name = "FILE")]
    path: Option<PathBuf>,
    #[command(flatten)]
    trust: Trust,
    /// The file that the statement must be about.
    #[arg(long, value_name = "FILE", requires = "path", conflicts_with = "checkpoint")]
    file: Option<PathBuf>,
    #[command(flatten)]
    log: Log,
    /// An earlier checkpoint that you trust, which its log must continue. Repeat the option for each
    /// log. Its signatures are not verified.
    #[arg(long, value_name = "FILE")]
    checkpoint: Vec<PathBuf>,
}

impl Verify {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match &self.path {
            None => {
                self.trust.refuse_options()?;
                verify_logs::run(&self.log, &self.checkpoint, output)
            }
            Some(bundle)
                if self.trust.has_keys() || bundle.is_dir() || bundle.starts_with("s3:") =>
            {
                if self.file.is_some() {
                    let text = "`--file` concerns only a signed statement: leave it out";
                    return Err(CliError::new(Exit::Local, text));
                }
                let only = self.log.named();
                let check = self.trust.check(bundle)?;
                let verdict = check
                    .verify(only, &self.checkpoint, &mut |_| {})
                    .map_err(CliError::from_audit)?;
                output.result(&verdict, |out| write_verdict(&verdict, out))?;
                verdict.check_gaps().map_err(CliError::from_audit)
            }
            Some(path)
                if is_bundle(path) || !self.checkpoint.is_empty() || self.log.named().is_some() =>
            {
                let text = "a bundle needs public keys: add `--keys FILE` with the output of \
                            `exequatur audit export keys --output json` in another region";
                Err(CliError::new(Exit::Local, text))
            }
            Some(statement) => {
                self.trust.refuse_options()?;
                signed_file::verify(statement, self.file.as_deref(), self.log.connection(), output)
            }
        }
    }
}

fn is_bundle(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "tar")
}
