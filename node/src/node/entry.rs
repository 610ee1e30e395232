//! `exequatur node debug entry`: shows one entry of the replicated log, decoded and as bytes. It lets
//! an auditor check which data leaves a region.

use std::io::{self, Write};

use clap::Args;
use exequatur_ledger::{EntryPayload, Header, LogEntry, Proposal};
use exequatur_server::admin::nodes::GetEntry;
use exequatur_verify::jose::from_base64url;
use serde::Serialize;

use crate::{CliError, Exit, Output, connection::Connection};

/// The number of bytes in a line of the dump.
const BYTES_A_LINE: usize = 16;

#[derive(Debug, Args)]
#[command(after_help = "\
Exit code 3 if the log does not contain the entry.

Examples:
  exequatur node debug entry
  exequatur node debug entry 42 --output json")]
pub(crate) struct Entry {
    #[command(flatten)]
    connection: Connection,
    /// Index of the entry. The default is the last entry with a command other than the time.
    index: Option<u64>,
}

#[derive(Serialize)]
struct EntryOutput {
    index: u64,
    term: u64,
    leader: String,
    /// The kind of the entry: `blank`, `membership` or `commands`.
    holds: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    membership: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    commands: Vec<ShownCommand>,
    /// All bytes of the entry, in hexadecimal digits.
    frame: String,
}

#[derive(Serialize)]
struct ShownCommand {
    region: u16,
    node: String,
    serial: u64,
    proposed_at: u64,
    signed: bool,
    command: String,
}

impl Entry {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let entry = self.connection.send(&GetEntry { index: self.index })?;
        let entry = from_base64url(&entry.frame).and_then(|frame| LogEntry::open(&frame).ok());
        let other = "this program cannot read the entry: use the program of the node's release";
        let entry = entry.ok_or_else(|| CliError::new(Exit::Remote, other))?;
        // The dump is encoded from the decoded entry, so both show the same content.
        let frame = entry.seal();
        let shown = describe_entry(&entry, &frame);
        output.result(&shown, |out| write(out, &shown, &frame))
    }
}

fn describe_entry(entry: &LogEntry, frame: &[u8]) -> EntryOutput {
    let (holds, membership, commands) = match &entry.payload {
        EntryPayload::Blank => ("blank", None, Vec::new()),
        EntryPayload::Membership(membership) => {
            ("membership", Some(format!("{membership:?}")), Vec::new())
        }
        EntryPayload::Batch(batch) => {
            ("commands", None, batch.proposals().map(|proposal| command(&proposal)).collect())
        }
    };
    EntryOutput {
        index: entry.id.index,
        term: entry.id.term,
        leader: entry.id.leader.to_string(),
        holds,
        membership,
        commands,
        frame: hex::encode(frame),
    }
}

fn command(proposal: &Proposal) -> ShownCommand {
    let Header { region, node, serial, proposed_at, .. } = proposal.header;
    ShownCommand {
        region: region.number(),
        node: node.to_string(),
        serial,
        proposed_at: proposed_at.seconds(),
        signed: proposal.signature.is_some(),
        command: format!("{:?}", proposal.command),
    }
}

fn write(out: &mut dyn Write, shown: &EntryOutput, frame: &[u8]) -> io::Result<()> {
    let EntryOutput { index, term, leader, holds, .. } = shown;
    writeln!(out, "entry {index} of term {term}, led by {leader}: {holds}, {} bytes", frame.len())?;
    if let Some(membership) = &shown.membership {
        writeln!(out, "  {membership}")?;
    }
    for command in &shown.commands {
        let ShownCommand { region, node, serial, proposed_at, signed, command } = command;
        let by = if *signed { "signed by" } else { "by" };
        writeln!(out, "  {by} region {region}, node {node}, serial {serial}, at {proposed_at}")?;
        writeln!(out, "    {command}")?;
    }
    for (line, bytes) in frame.chunks(BYTES_A_LINE).enumerate() {
        write!(out, "  {:06x} ", line * BYTES_A_LINE)?;
        for byte in bytes {
            write!(out, " {byte:02x}")?;
        }
        let text: String = bytes.iter().map(|byte| printable(*byte)).collect();
        let gap = 3 * (BYTES_A_LINE - bytes.len());
        writeln!(out, "{:gap$}  {text}", "")?;
    }
    Ok(())
}

const fn printable(byte: u8) -> char {
    if byte.is_ascii_graphic() { byte as char } else { '.' }
}
