//! `exequatur subject map`: converts a file of ids to the pseudonyms that a service gets.
//!
//! A service that loads an incomplete or mixed table loses accounts, and notices that only months later.
//! So the result gets its name after the last row, and only if all rows have the same basis.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_admin_api::PersonalText;
use exequatur_platform::user_file::UserFile;
use exequatur_privacy::{MappedSubjects, PseudonymBasis};
use exequatur_server::admin::subject_map::MapSubjects;
use indicatif::{ProgressBar, ProgressFinish};
use serde::Serialize;

use super::ids::{BadLine, Ids};
use crate::{CliError, Exit, Output, connection::Connection, output::progress_bar};

/// The size from which a batch is sent, however few ids it has. Such a body fits into a request even if
/// JSON escapes every byte, and a link of 1 Mbit/s carries it before the node stops waiting.
const BATCH_BYTES: usize = 512 * 1024;
/// The number of bad lines that an error names.
const NAMED_LINES_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct Map {
    /// The service: `id` or `audience` of its `[[resource]]`.
    #[arg(long, value_name = "RESOURCE")]
    resource: String,
    /// Name of the `[[provider]]` that has given out the ids.
    #[arg(long, value_name = "NAME")]
    provider: String,
    /// Tenant at the provider, if it has several. The default is `tenant` of the resource.
    #[arg(long, value_name = "TENANT")]
    tenant: Option<String>,
    /// File with one id on each line, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    /// The CSV file to write. It must not exist.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    #[command(flatten)]
    node: Connection,
}

/// The text below the options in the command's help.
pub(super) const HELP: &str = "\
Each line is the value of the claim that `subject` of the `[[provider]]` names. The file is CSV with
one column and no header, so an id with a comma stands in quotation marks. The node cannot tell whether
an id belongs to a user. Run the command in the users' home region: a stand-in issues the same
pseudonyms, but converts only the ids of its own users.

The result is CSV (RFC 4180) with the header `provider_sub,sub`, and one row for each id. Only its
owner can read it. Delete it after use, because it tells who is behind each pseudonym. The file
appears once it is complete: a bad line, or a revision that changes the pseudonyms meanwhile, ends the
command without a file. A command that is killed leaves a file whose name ends in `.partial`.

The command needs the role `privacy`. The audit log has the resource and the number of ids, in two
records for each request of up to 10,000 ids.

Exit codes: 0 written, 1 error here or in the input, 2 the node cannot be reached or cannot do it now,
3 refused.

Examples:
  exequatur subject map --resource orders --provider global --from ids.txt --out pseudonyms.csv";

/// What a complete table contains.
#[derive(Debug, Serialize)]
struct Summary {
    ids: usize,
    #[serde(flatten)]
    basis: PseudonymBasis,
    keeps_provider_subjects: bool,
}

/// The reason why a table is incomplete.
#[derive(Debug)]
enum Fault {
    Read(io::Error),
    Write(io::Error),
    Other(CliError),
}

impl Map {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let unwritten = |error: io::Error| CliError::unwritten(&self.out, error);
        if self.out == Path::new("-") {
            let text = "`--out` must name a file, because a reader of standard output would take an \
                        interrupted table for a whole one";
            return Err(CliError::new(Exit::Local, text));
        }
        // This fails early, before a long conversion. `persist_noclobber` below closes the race.
        if self.out.symlink_metadata().is_ok() {
            return Err(CliError::unwritten(
                &self.out,
                "it exists: remove it, or choose another name",
            ));
        }
        let (input, progress) = self.open().map_err(|error| CliError::unread(&self.from, error))?;
        let parent = self.out.parent().filter(|parent| !parent.as_os_str().is_empty());
        let directory = parent.unwrap_or(Path::new("."));
        // The file has mode 0600, and is removed when it is dropped.
        let partial =
            tempfile::Builder::new().prefix("map-").suffix(".partial").tempfile_in(directory);
        let mut partial = partial.map_err(unwritten)?;

        let input = BufReader::new(progress.wrap_read(input));
        let converted = convert(input, &mut partial, |ids| self.ask(ids));
        progress.finish_and_clear();
        let summary = converted.map_err(|fault| {
            let error = match fault {
                Fault::Read(error) => CliError::unread(&self.from, error),
                Fault::Write(error) => unwritten(error),
                Fault::Other(error) => error,
            };
            CliError::new(error.exit, format_args!("{error}\nno file was written"))
        })?;
        // The content must be durable before the name is, or a crash could leave a truncated table
        // under the final name.
        partial.as_file().sync_all().map_err(unwritten)?;
        partial.persist_noclobber(&self.out).map_err(|failed| unwritten(failed.error))?;
        File::open(directory).and_then(|directory| directory.sync_all()).map_err(unwritten)?;
        output.result(&summary, |out| summary.write(&self.out, out))
    }

    /// Returns the input, and what shows the progress through it. A pipe has no length.
    fn open(&self) -> io::Result<(Box<dyn Read>, ProgressBar)> {
        let spinner = || {
            let spinner = ProgressBar::new_spinner().with_message("converting");
            spinner.with_finish(ProgressFinish::AndClear)
        };
        if self.from == Path::new("-") {
            return Ok((Box::new(io::stdin()), spinner()));
        }
        let file = UserFile::open(&self.from)?;
        let Some(length) = file.length() else { return Ok((Box::new(file), spinner())) };
        let bar = progress_bar("converting");
        bar.set_length(length);
        Ok((Box::new(file), bar))
    }

    /// Converts one batch. Each has a connection of its own, because the node closes an idle one while
    /// a slow program writes the input.
    fn ask(&self, ids: &[PersonalText]) -> Result<MappedSubjects, CliError> {
        self.node.send(&MapSubjects {
            resource: self.resource.clone(),
            provider: self.provider.clone(),
            tenant: self.tenant.clone(),
            ids: ids.to_vec(),
        })
    }
}

impl Summary {
    fn write(&self, file: &Path, out: &mut dyn Write) -> io::Result<()> {
        let PseudonymBasis { region, resource, sector, issuer, tenant, .. } = &self.basis;
        let tenant = tenant.as_ref().map(|name| format!(", tenant `{name}`")).unwrap_or_default();
        writeln!(out, "wrote `{}`, ids: {}", file.display(), self.ids)?;
        writeln!(out, "  from  {issuer}{tenant}")?;
        writeln!(out, "  to    {resource}, sector `{sector}` of {region}")?;
        if self.keeps_provider_subjects {
            writeln!(
                out,
                "The service's tokens still have the provider's id as `sub`. They get these pseudonyms \
                 when you remove `subject`, but only if `sector` stays `{sector}`."
            )?;
        }
        writeln!(out, "The file tells who is behind each pseudonym: delete it after use.")
    }
}

/// Writes the table for all lines of `input`. At most one batch is in memory.
fn convert(
    input: impl BufRead,
    out: impl Write,
    mut ask: impl FnMut(&[PersonalText]) -> Result<MappedSubjects, CliError>,
) -> Result<Summary, Fault> {
    let unwritten = |error: csv::Error| Fault::Write(error.into());
    let mut table = csv::WriterBuilder::new().terminator(csv::Terminator::CRLF).from_writer(out);
    table.write_record(["provider_sub", "sub"]).map_err(unwritten)?;
    let mut input = Ids::new(input, MapSubjects::ID_BYTES_MAX);
    let mut summary: Option<Summary> = None;
    loop {
        let ids = next_batch(&mut input)?;
        if ids.is_empty() {
            break;
        }
        let MappedSubjects { basis, keeps_provider_subjects, pseudonyms } =
            ask(&ids).map_err(Fault::Other)?;
        let done = summary.as_ref().map_or(0, |earlier| earlier.ids);
        if summary.as_ref().is_some_and(|earlier| earlier.basis != basis) {
            let text = format!(
                "the service's pseudonyms have changed after line {done}, by a revision or because \
                 another region has answered: see `exequatur config history`, and run the command again"
            );
            return Err(Fault::Other(CliError::new(Exit::Refused, text)));
        }
        if pseudonyms.len() != ids.len() {
            let text = format!(
                "the node has answered {} ids with {} pseudonyms: check whether it runs another release",
                ids.len(),
                pseudonyms.len()
            );
            return Err(Fault::Other(CliError::new(Exit::Remote, text)));
        }
        for (id, pseudonym) in ids.iter().zip(&pseudonyms) {
            table.write_record([id.expose(), pseudonym.as_str()]).map_err(unwritten)?;
        }
        summary = Some(Summary { ids: done + ids.len(), basis, keeps_provider_subjects });
    }
    table.flush().map_err(Fault::Write)?;
    // An export that has failed leaves an empty file.
    let empty = "the input is empty, but must have one id on each line";
    summary.ok_or_else(|| Fault::Other(CliError::new(Exit::Local, empty)))
}

/// Returns the ids for one request, or none at the end of the input.
fn next_batch(input: &mut Ids<impl BufRead>) -> Result<Vec<PersonalText>, Fault> {
    let mut ids = Vec::new();
    let mut bytes = 0;
    while ids.len() < MapSubjects::IDS_MAX && bytes < BATCH_BYTES {
        match input.read().map_err(Fault::Read)?.or_else(|| input.lone_header().map(Err)) {
            None => break,
            Some(Ok(id)) => {
                bytes += id.expose().len();
                ids.push(id);
            }
            Some(Err(line)) => {
                let text = describe_bad_lines(line, input).map_err(Fault::Read)?;
                return Err(Fault::Other(CliError::new(Exit::Local, text)));
            }
        }
    }
    Ok(ids)
}

/// Reads on, so that one run finds several bad lines.
fn describe_bad_lines(first: BadLine, input: &mut Ids<impl BufRead>) -> io::Result<String> {
    let mut named = vec![first.to_string()];
    while named.len() < NAMED_LINES_MAX
        && let Some(line) = input.read()?
    {
        named.extend(line.err().map(|line| line.to_string()));
    }
    Ok(format!(
        "each line must be one id. Correct or remove those that are not, beginning with:\n  {}",
        named.join("\n  ")
    ))
}

#[cfg(test)]
mod tests {
    use exequatur_admin_api::AdminRequest as _;
    use exequatur_core::region::RegionId;

    use super::*;

    /// Answers with the length of each id.
    fn reply(ids: &[PersonalText]) -> MappedSubjects {
        let basis = PseudonymBasis {
            region: RegionId::new("eu").unwrap(),
            resource: "https://api.example".to_owned(),
            sector: "default".to_owned(),
            issuer: "https://login.example".to_owned(),
            tenant: None,
            sample: "0".to_owned(),
        };
        let pseudonyms = ids.iter().map(|id| id.expose().len().to_string()).collect();
        MappedSubjects { basis, keeps_provider_subjects: false, pseudonyms }
    }

    fn table(input: &[u8]) -> Result<String, String> {
        let mut out = Vec::new();
        match convert(input, &mut out, |ids| Ok(reply(ids))) {
            Ok(_) => Ok(String::from_utf8(out).unwrap()),
            Err(Fault::Other(error)) => Err(error.to_string()),
            Err(Fault::Read(error) | Fault::Write(error)) => panic!("{error}"),
        }
    }

    #[test]
    fn ids_are_kept_byte_for_byte_and_quoted_where_csv_needs_it() {
        let input = "\u{feff}Ann\r\n\"cn=a b,o=\"\"c\"\"\"\nAnn\né";
        let rows = "provider_sub,sub\r\nAnn,3\r\n\"cn=a b,o=\"\"c\"\"\",12\r\nAnn,3\r\né,2\r\n";
        assert_eq!(table(input.as_bytes()).unwrap(), rows);
        let longest = format!("\u{feff}{}\r\nb\n", "a".repeat(255));
        assert!(table(longest.as_bytes()).unwrap().ends_with("a,255\r\nb,1\r\n"));
    }

    #[test]
    fn bad_lines_are_named_by_number_and_never_by_content() {
        let input =
            format!("ann\n\n{}\n\"ann \"\n{}\nann,ann\n", "ann".repeat(86), "ann".repeat(9_999));
        let expected = "each line must be one id. Correct or remove those that are not, beginning with:\n  \
            line 3 is longer than 255 bytes\n  line 4 has white space at an end, inside its quotation \
            marks\n  line 5 is longer than 255 bytes";
        assert_eq!(table(input.as_bytes()).unwrap_err(), expected);

        let many = table("a,b\n".repeat(50).as_bytes()).unwrap_err();
        assert!(many.contains("line 10 ") && !many.contains("line 11 "), "{many}");
        assert!(table(b"user_id\n").unwrap_err().contains("line 1 looks like a header"));
        assert!(table(b"").unwrap_err().contains("the input is empty"));
    }

    #[test]
    fn every_batch_fits_into_a_request() {
        for (id, count, batches) in [("a".to_owned(), 20_001, 3), ("\\".repeat(255), 5_000, 3)] {
            let input = format!("{id}\n").repeat(count);
            let mut sent = 0;
            let summary = convert(input.as_bytes(), io::sink(), |ids| {
                let request = MapSubjects {
                    resource: "orders".to_owned(),
                    provider: "global".to_owned(),
                    tenant: None,
                    ids: ids.to_vec(),
                };
                request.check().unwrap();
                assert!(serde_json::to_vec(&request).unwrap().len() <= MapSubjects::BYTES_MAX);
                sent += 1;
                Ok(reply(ids))
            });
            assert_eq!((summary.unwrap().ids, sent), (count, batches));
        }
    }

    #[test]
    fn a_reply_with_too_few_pseudonyms_is_refused() {
        let converted = convert(b"a\nb\n".as_slice(), io::sink(), |ids| Ok(reply(&ids[1..])));
        assert!(matches!(converted, Err(Fault::Other(error)) if error.exit == Exit::Remote));
    }
}
