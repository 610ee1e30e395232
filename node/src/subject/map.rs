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
use exequatur_privacy::{MappedSubjects, PseudonymBasis};
use exequatur_server::admin::subject_map::MapSubjects;
use indicatif::{ProgressBar, ProgressFinish};
use serde::Serialize;
use zeroize::Zeroizing;

use crate::{CliError, Exit, Output, connection::Connection, output::progress_bar};

/// The size from which a batch is sent, however few ids it has. Such a body fits into a request even if
/// JSON escapes every byte, and a link of 1 Mbit/s carries it before the node stops waiting.
const BATCH_BYTES: usize = 512 * 1024;
/// The byte order mark, with which some editors and databases begin a file.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
/// The length of the longest line that can be an id, with a byte order mark and CR LF.
const LINE_BYTES_MAX: usize = MapSubjects::ID_BYTES_MAX + BYTE_ORDER_MARK.len() + 2;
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
Each line is the value of the claim that `subject` of the `[[provider]]` names, in UTF-8, without
quotes and without a header. The node cannot tell whether it belongs to a user. Run the command in the
users' home region: a stand-in issues the same pseudonyms, but converts only the ids of its own users.

The result is CSV (RFC 4180) with the header `provider_sub,sub`, and one row for each line. Only its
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
        let file = File::open(&self.from)?;
        let length = file.metadata()?.len();
        if length == 0 {
            return Ok((Box::new(file), spinner()));
        }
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
    let mut lines = Lines { input, number: 0 };
    let mut summary: Option<Summary> = None;
    loop {
        let ids = lines.next_batch()?;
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

/// The lines of the input.
struct Lines<R> {
    input: R,
    /// The number of the last line that was read, from 1.
    number: u64,
}

impl<R: BufRead> Lines<R> {
    /// Returns the ids for one request, or none at the end of the input.
    fn next_batch(&mut self) -> Result<Vec<PersonalText>, Fault> {
        let mut ids = Vec::new();
        let mut bytes = 0;
        while ids.len() < MapSubjects::IDS_MAX && bytes < BATCH_BYTES {
            match self.next_line().map_err(Fault::Read)? {
                None => break,
                Some(Ok(id)) => {
                    bytes += id.expose().len();
                    ids.push(id);
                }
                Some(Err(fault)) => {
                    let text = self.describe_bad_lines(fault).map_err(Fault::Read)?;
                    return Err(Fault::Other(CliError::new(Exit::Local, text)));
                }
            }
        }
        Ok(ids)
    }

    /// Returns the id on the next line, or what is wrong with that line.
    fn next_line(&mut self) -> io::Result<Option<Result<PersonalText, &'static str>>> {
        // The buffer never grows, so no reallocation leaves a copy of an id that is not zeroed.
        let mut line = Zeroizing::new(Vec::with_capacity(LINE_BYTES_MAX));
        let length = (&mut self.input).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
        if length == 0 {
            return Ok(None);
        }
        self.number += 1;
        // The rest of an overlong line must not be read as another id.
        if length == LINE_BYTES_MAX && !line.ends_with(b"\n") {
            self.input.skip_until(b'\n')?;
        }
        let line = line.strip_suffix(b"\n").unwrap_or(line.as_slice());
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let unmarked = line.strip_prefix(BYTE_ORDER_MARK).filter(|_| self.number == 1);
        Ok(Some(parse_id(unmarked.unwrap_or(line))))
    }

    /// Reads the rest of the input, so that one run finds all bad lines. The text has no content of a
    /// line, because that may be a person's id.
    fn describe_bad_lines(&mut self, first: &str) -> io::Result<String> {
        let mut named = vec![format!("line {} {first}", self.number)];
        let mut count = 1_u64;
        while let Some(line) = self.next_line()? {
            if let Err(fault) = line {
                count += 1;
                if named.len() < NAMED_LINES_MAX {
                    named.push(format!("line {} {fault}", self.number));
                }
            }
        }
        Ok(format!(
            "each line must be one id, and {count} of {} lines are not. Correct or remove them, \
             beginning with:\n  {}",
            self.number,
            named.join("\n  ")
        ))
    }
}

/// Reads an id byte for byte, as the region does in a token. White space around it is far more likely
/// the padding of an export than a part of the id, and either guess would give a wrong pseudonym.
fn parse_id(line: &[u8]) -> Result<PersonalText, &'static str> {
    if line.len() > MapSubjects::ID_BYTES_MAX {
        return Err("is longer than 255 bytes");
    }
    let id = str::from_utf8(line).map_err(|_| "is not UTF-8")?;
    if id.contains(char::is_control) {
        return Err("has a tab or another control character");
    }
    if id.trim() != id {
        return Err("begins or ends with white space");
    }
    PersonalText::try_from(id.to_owned()).map_err(|_| "is empty")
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
        let input = "\u{feff}Ann\r\ncn=a b,o=\"c\"\nAnn\né";
        let rows = "provider_sub,sub\r\nAnn,3\r\n\"cn=a b,o=\"\"c\"\"\",12\r\nAnn,3\r\né,2\r\n";
        assert_eq!(table(input.as_bytes()).unwrap(), rows);
        let longest = format!("\u{feff}{}\r\nb\n", "a".repeat(255));
        assert!(table(longest.as_bytes()).unwrap().ends_with("a,255\r\nb,1\r\n"));
    }

    #[test]
    fn bad_lines_are_named_by_number_and_never_by_content() {
        let long = format!("{}\n{}\nann\n", "ann".repeat(86), "ann".repeat(100_000));
        let input = [b"ann\n\nann \nann\tb\nann\xff\n".as_slice(), long.as_bytes()].concat();
        let expected = "each line must be one id, and 6 of 8 lines are not. Correct or remove them, \
            beginning with:\n  line 2 is empty\n  line 3 begins or ends with white space\n  line 4 has a \
            tab or another control character\n  line 5 is not UTF-8\n  line 6 is longer than 255 \
            bytes\n  line 7 is longer than 255 bytes";
        assert_eq!(table(&input).unwrap_err(), expected);

        let many = table(&[b'\n'; 50]).unwrap_err();
        assert!(many.contains("50 of 50 lines") && many.ends_with("line 10 is empty"), "{many}");
        assert!(table(b"").unwrap_err().contains("the input is empty"));
    }

    #[test]
    fn every_batch_fits_into_a_request() {
        for (id, count, batches) in [("a".to_owned(), 20_001, 3), ("\"".repeat(255), 5_000, 3)] {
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
