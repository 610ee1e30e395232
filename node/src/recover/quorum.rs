//! Recovers from the permanent loss of a majority. One survivor founds
//! a new epoch, and all others yield to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_consensus::{identity::read_document, peer::NodeEntry};
use exequatur_ledger::{
    IdentityKey, envelope,
    membership::{BallotFile, LogEnd, NodeId, RecoveryFacts, RecoveryRefusal, Registration},
};
use exequatur_membership::{Survivor, addresses, open_key_store, registrations, with_own_identity};
use exequatur_platform::user_file;
use exequatur_policy::federation::FederationDocument;
use exequatur_server::node::Host;
use serde::Serialize;

use super::reach::reachable_nodes;
use crate::{
    CliError, Exit, Files, Output,
    connection::node_id,
    run::{runtime, system_seams},
    stream::{is_stream, print_document, refuse_terminal},
};

/// The most that is read from standard input. A ballot has less than 200 bytes.
const BALLOTS_BYTES_MAX: usize = 128 * 1024;

#[derive(Debug, Default, Args)]
#[group(conflicts_with_all = [
    "file", "invite", "dry_run", "database_restored", "database_intact", "new_node", "rehearse",
])]
pub(super) struct Quorum {
    /// Give up the epoch permanently, so that this survivor can found the next one.
    #[arg(
        long,
        value_name = "NODE",
        value_parser = node_id,
        requires = "last_entry",
        conflicts_with = "confirmed"
    )]
    yield_to: Option<NodeId>,
    /// The last log entry of that survivor, as printed by `recover` there.
    #[arg(long, value_name = "TERM:INDEX", requires = "yield_to")]
    last_entry: Option<LogEnd>,
    /// Write the ballot to standard output, and the report to standard error.
    #[arg(long, requires = "yield_to")]
    print_ballot: bool,
    /// Found the next epoch of the ledger at this node, because most voters are permanently lost.
    #[arg(long = "unsafe")]
    confirmed: bool,
    /// The ballots of other survivors. `-` stands for all that follow each other on standard input.
    #[arg(long = "ballot", value_name = "FILE", num_args = 1.., requires = "confirmed")]
    ballots: Vec<PathBuf>,
    /// A node that is lost and will never run again. Give this option once for each node.
    #[arg(long, value_name = "NODE", value_parser = node_id, requires = "confirmed")]
    lost: Vec<NodeId>,
}

#[derive(Serialize)]
struct Recovery {
    node: String,
    /// Term and index of the last log entry.
    last_entry: [u64; 2],
    /// False if the node has not received the ledger, so that it can only yield.
    has_ledger: bool,
    /// The federation's time at that entry.
    time: u64,
    /// The nodes that must yield or be lost before this one can found the next epoch.
    others: Vec<OtherNode>,
    epoch: u32,
    founded: Option<RecoveryOutput>,
}

#[derive(Serialize)]
struct OtherNode {
    node: String,
    region: Option<String>,
    reached: bool,
}

#[derive(Serialize)]
struct RecoveryOutput {
    genesis_sha256: String,
    directory_before: PathBuf,
    /// The nodes that were declared lost.
    lost: Vec<String>,
}

#[derive(Serialize)]
struct YieldOutput {
    node: String,
    yielded_to: String,
    ballot: PathBuf,
}

impl Quorum {
    /// Returns whether the operator yields, or founds the next epoch.
    pub(super) const fn is_given(&self) -> bool {
        self.confirmed || self.yield_to.is_some()
    }

    /// Yields, or founds the next epoch.
    pub(super) fn run(&self, files: &Files, output: &mut Output<'_>) -> Result<(), CliError> {
        // Yielding cannot be undone, so the output is checked first.
        if self.print_ballot {
            refuse_terminal()?;
        }
        self.examine(files, output).map(drop)
    }

    /// Prints the next steps if no majority of the voters can be reached, and returns whether that
    /// is so.
    pub(super) fn report(files: &Files, output: &mut Output<'_>) -> Result<bool, CliError> {
        Self::default().examine(files, output)
    }

    fn examine(&self, files: &Files, output: &mut Output<'_>) -> Result<bool, CliError> {
        let configured = files.load_or_copy()?;
        let seams = system_seams();
        let runtime = runtime()?;
        let keys = open_key_store(&configured, &seams)?;
        let host = Host::new(seams);
        let configured = with_own_identity(configured, keys.as_ref())?;
        let federation = &configured.compiled.federation;
        // The other nodes may still run, so their addresses are needed.
        let registrations = runtime.block_on(registrations(&configured, &host))?;
        let known = addresses(federation, &registrations);
        let survivor = Survivor::open(&host, &configured)?;
        let registered = machines(federation, &registrations);
        let others = survivor.facts(&registered, &BTreeSet::new()).others();
        let answering = reachable_nodes(others.into_keys(), &known);
        // A machine that replaces a lost one often has its address.
        let mut reached = &answering - &runtime.block_on(survivor.displaced(&answering, &known));
        reached.insert(survivor.node());
        let facts = survivor.facts(&registered, &reached);
        if let (Some(to), Some(end)) = (self.yield_to, self.last_entry) {
            let yielding = facts.may_yield(to, end).map_err(|e| refusal_error(&e))?;
            let ballot = survivor.yield_epoch(yielding)?;
            let [node, yielded_to] = [yielding.node, to].map(|node| node.to_string());
            let yielded = YieldOutput { node, yielded_to, ballot };
            if self.print_ballot {
                print_document(&read_document(&yielded.ballot)?, output)?;
                Output::new(output.format(), &mut io::stderr())
                    .result(&yielded, |out| write_yielded(&yielded, "standard output", out))?;
            } else {
                let source = yielded.ballot.display().to_string();
                output.result(&yielded, |out| write_yielded(&yielded, &source, out))?;
            }
            return Ok(true);
        }
        match facts.is_needed() {
            Err(RecoveryRefusal::Majority { .. }) if !self.confirmed => return Ok(false),
            needed => needed.map_err(|e| refusal_error(&e))?,
        }
        let mut recovery = Recovery::new(&facts, &known);
        if self.confirmed {
            let mut ballots = Vec::new();
            for path in &self.ballots {
                if is_stream(path) {
                    ballots.extend(read_ballots(io::stdin().lock())?);
                } else {
                    ballots.push(ballot(path)?);
                }
            }
            let mandate =
                facts.may_found(&ballots, &self.lost).map_err(|e| self.not_founded(&e))?;
            let founded = runtime.block_on(survivor.found_next_epoch(&mandate))?;
            recovery.founded = Some(RecoveryOutput {
                genesis_sha256: founded.genesis.to_string(),
                directory_before: founded.before,
                lost: mandate.lost().iter().map(NodeId::to_string).collect(),
            });
        }
        output.result(&recovery, |out| write_text(&recovery, out))?;
        Ok(true)
    }

    /// Returns the error. If only nodes are missing, it has the command that declares them lost.
    fn not_founded(&self, error: &RecoveryRefusal) -> CliError {
        let RecoveryRefusal::Missing { missing, .. } = error else { return refusal_error(error) };
        let command = found_command(&self.ballots, self.lost.iter().chain(missing));
        let text =
            format_args!("{error}\nif all these nodes are permanently lost, run:\n  {command}");
        CliError::new(Exit::Refused, text)
    }
}

/// Returns the registered machines of a region without others, with their keys: any of them may have
/// got a vote. Of several regions, only some machines vote, and the ledger has the voters.
fn machines(
    federation: &FederationDocument,
    registrations: &[Registration],
) -> BTreeMap<NodeId, IdentityKey> {
    if federation.identities().len() > 1 {
        return BTreeMap::new();
    }
    registrations.iter().map(|known| (known.node.id(), known.node.ticket.description.key)).collect()
}

/// Returns the command that founds the next epoch.
fn found_command(ballots: &[PathBuf], lost: impl Iterator<Item = impl ToString>) -> String {
    let ballots =
        ballots.iter().flat_map(|path| ["--ballot".to_owned(), path.display().to_string()]);
    let lost = lost.flat_map(|node| ["--lost".to_owned(), node.to_string()]);
    let command = std::iter::once("exequatur recover --unsafe".to_owned());
    command.chain(ballots).chain(lost).collect::<Vec<_>>().join(" ")
}

impl Recovery {
    fn new(facts: &RecoveryFacts<'_>, known: &BTreeMap<NodeId, NodeEntry>) -> Self {
        let LogEnd { term, index } = facts.end();
        let other = |node: NodeId| OtherNode {
            node: node.to_string(),
            region: known.get(&node).map(|entry| entry.region.to_string()),
            reached: facts.reached.contains(&node),
        };
        Self {
            node: facts.here.to_string(),
            last_entry: [term, index],
            has_ledger: facts.has_ledger(),
            time: facts.ledger.time().seconds(),
            others: facts.others().into_keys().map(other).collect(),
            epoch: facts.id.epoch.saturating_add(1),
            founded: None,
        }
    }
}

fn refusal_error(error: &RecoveryRefusal) -> CliError {
    CliError::new(Exit::Refused, error)
}

fn ballot(path: &Path) -> Result<BallotFile, CliError> {
    let frame = read_document(path)?;
    Ok(BallotFile { name: path.display().to_string(), frame })
}

/// Splits standard input into ballots. Their signatures are not checked here.
fn read_ballots(input: impl Read) -> Result<Vec<BallotFile>, CliError> {
    let bytes = user_file::read_stream(input, BALLOTS_BYTES_MAX).map_err(|error| {
        CliError::new(Exit::Local, format_args!("standard input cannot be read: {error}"))
    })?;
    let mut ballots = Vec::new();
    let mut rest = bytes.as_slice();
    while ballots.is_empty() || !rest.is_empty() {
        let name = format!("ballot {} on standard input", ballots.len() + 1);
        let (found, after) = envelope::open(rest, envelope::BODY_BYTES_MAX).map_err(|fault| {
            let text = format_args!(
                "{name} cannot be read: {fault}\ngive the whole output of each `recover --yield-to \
                 --print-ballot`, which can be repeated"
            );
            CliError::new(Exit::Local, text)
        })?;
        ballots.push(BallotFile { name, frame: envelope::seal(found.kind, found.body) });
        rest = after;
    }
    Ok(ballots)
}

fn write_text(recovery: &Recovery, out: &mut dyn io::Write) -> io::Result<()> {
    let Recovery { node, last_entry: [term, index], others, epoch, founded, .. } = recovery;
    if !recovery.has_ledger {
        writeln!(
            out,
            "node {node} has not received the ledger: choose the node of another machine"
        )?;
        writeln!(
            out,
            "if no machine has it, run `exequatur recover --new-node` and `exequatur run` on one, and \
             then `exequatur recover` and `exequatur run` on the others"
        )?;
        return writeln!(out, "nothing was changed");
    }
    writeln!(out, "node {node} has the log up to entry {index} of term {term}")?;
    for OtherNode { node, region, reached } in others {
        match region {
            Some(region) if *reached => writeln!(out, "  node {node} ({region}) answers")?,
            Some(region) => writeln!(out, "  node {node} ({region}) cannot be reached")?,
            None => writeln!(out, "  node {node} has no known address")?,
        }
    }
    let Some(RecoveryOutput { genesis_sha256, directory_before, lost }) = founded else {
        writeln!(out, "nothing was changed")?;
        writeln!(
            out,
            "if most voters are only stopped, start them and this node: nothing is lost"
        )?;
        writeln!(
            out,
            "if another node has founded epoch {epoch} and declared this one lost, run `exequatur \
             recover --new-node` here"
        )?;
        writeln!(
            out,
            "choose the node whose log ends last: by term, then entry, then the higher id"
        )?;
        writeln!(
            out,
            "if this node founds epoch {epoch}, stop each of the nodes above that still exists, and run there:"
        )?;
        writeln!(out, "  exequatur recover --yield-to {node} --last-entry {term}:{index}")?;
        writeln!(out, "if all of them are permanently lost, run here:")?;
        return writeln!(out, "  {}", found_command(&[], others.iter().map(|other| &other.node)));
    };
    writeln!(out, "founded epoch {epoch}, genesis {genesis_sha256}")?;
    writeln!(out, "the directory of the previous epoch is kept: {}", directory_before.display())?;
    if !lost.is_empty() {
        writeln!(out, "declared lost: {}", lost.join(", "))?;
        writeln!(
            out,
            "destroy their directories: a node that still runs does not receive revocations from here"
        )?;
        writeln!(
            out,
            "if one of their machines returns, run `exequatur recover --new-node` there"
        )?;
    }
    writeln!(out, "start this node, then all others: they follow into the new epoch as learners")?;
    writeln!(out, "the leader gives them votes by itself")?;
    writeln!(
        out,
        "a machine that replaces a lost one needs only `exequatur init` and `exequatur run`"
    )
}

fn write_yielded(yielded: &YieldOutput, source: &str, out: &mut dyn io::Write) -> io::Result<()> {
    let YieldOutput { node, yielded_to, .. } = yielded;
    writeln!(
        out,
        "node {node} has yielded to node {yielded_to}, and never takes part in this epoch again"
    )?;
    writeln!(out, "copy {source} to the machine of node {yielded_to} as {node}.ballot")?;
    writeln!(
        out,
        "when all other survivors have yielded, run there, in the folder with the copies:"
    )?;
    writeln!(out, "  exequatur recover --unsafe --ballot *.ballot")?;
    writeln!(out, "then start all nodes: this one follows into the new epoch as a learner")
}

#[cfg(test)]
mod tests {
    use exequatur_ledger::Kind;

    use super::*;

    #[test]
    fn standard_input_has_one_or_more_whole_ballots() {
        let frames =
            [envelope::seal(Kind::Ballot, b"first"), envelope::seal(Kind::Ballot, b"second")];
        let both = frames.concat();
        let read = read_ballots(both.as_slice()).unwrap();
        assert_eq!(read.into_iter().map(|ballot| ballot.frame).collect::<Vec<_>>(), frames);
        let cut = read_ballots(&both[..both.len() - 1]).map(drop).unwrap_err();
        assert!(cut.to_string().starts_with("ballot 2 on standard input"), "{cut}");
        assert!(read_ballots(io::empty()).is_err());
    }
}
