//! Forms a federation with the commands of `node/docs/operate/three-regions.md`.
//!
//! All regions are admitted before the
//! second one starts, so that no other region has to agree.

use std::{fs, panic::resume_unwind, thread};

use rustix::process::Signal;
use serde_json::Value;

use super::{
    KitError, Node, Process, RegionFile,
    node::{DEGRADED, init_result},
    wait_for,
};

/// The warning of a node that has both the old and the new voters.
const VOTERS_CHANGE: &str = "a change of the voters is in progress";
/// The exit code of a command that the node cannot do now.
const UNAVAILABLE: i32 = 2;

/// What `exequatur init --invite` has printed.
#[derive(Clone, Debug)]
pub struct JoinRequest {
    /// The fingerprint of the new region.
    pub fingerprint: String,
    /// The id of the new region's node.
    pub node: String,
}

/// The leader that all nodes report.
#[derive(Clone, Copy, Debug)]
pub struct Leader {
    /// Its index among the nodes that were asked.
    pub node: usize,
    /// Its term.
    pub term: u64,
    /// The last entry that it has applied.
    pub applied_index: u64,
}

/// Makes the nodes, one of each region, a federation, and returns their ids. Their processes log
/// to `form.log`.
///
/// When this returns, no node runs, and each has the same federation document. The leader gives out
/// the votes about a second after their next start. Borders and stand-ins need [`approve_all`].
///
/// # Errors
/// A command fails, or a node does not run.
pub fn form(nodes: &[Node]) -> Result<Vec<String>, KitError> {
    let Some((founder, others)) = nodes.split_first() else { return Ok(Vec::new()) };
    let mut ids = vec![founder.init()?];
    if others.is_empty() {
        return Ok(ids);
    }
    let mut process = Process::start(&mut founder.command(&["run"]), &founder.path("form.log"))?;
    process.wait_for_line(" serving ")?;
    for newcomer in others {
        let JoinRequest { fingerprint, .. } = invite(founder, newcomer)?;
        run_when_able(
            founder,
            &["approve", newcomer.file.region.name, "--fingerprint", &fingerprint, "--yes"],
        )?;
    }
    for newcomer in others {
        ids.push(wait_for("the admission of a region", || match newcomer.json(&["init"]) {
            Ok(made) if made.pointer("/request/is_admitted") == Some(&Value::Bool(false)) => {
                Err(made)
            }
            made => Ok(made.and_then(|made| init_result(&made, "/node/id"))),
        })??);
    }
    process.signal(Signal::TERM)?;
    process.wait()?;
    Ok(ids)
}

/// Invites a region, and creates its keys and its node. Returns when the running node of `host` has the
/// request to join.
///
/// # Errors
/// A command fails.
pub fn invite(host: &Node, newcomer: &Node) -> Result<JoinRequest, KitError> {
    let RegionFile { region, issuer, users, .. } = &newcomer.file;
    let path = newcomer.path(&format!("{}.invite", region.name));
    let file = path.display().to_string();
    let options = [
        "--jurisdiction",
        region.jurisdiction,
        "--issuer",
        issuer,
        "--users",
        users,
        "--to",
        &file,
    ];
    run_when_able(host, &[&["region", "invite", region.name], &options[..]].concat())?;
    let made =
        wait_for("a request to join", || match newcomer.json(&["init", "--invite", &file]) {
            Ok(made) if made.pointer("/request/unsent").is_some_and(Value::is_string) => Err(made),
            made => Ok(made),
        })??;
    fs::remove_file(&path).map_err(KitError::at(&path))?;
    Ok(JoinRequest {
        fingerprint: init_result(&made, "/request/fingerprint")?,
        node: init_result(&made, "/node/id")?,
    })
}

/// Runs a command, and again while the node cannot do it: one that has just started may not lead yet.
fn run_when_able(node: &Node, arguments: &[&str]) -> Result<(), KitError> {
    let output = wait_for("a node that can do a command", || match node.output(arguments) {
        Ok(early) if early.code == Some(UNAVAILABLE) => Err(early),
        result => Ok(result),
    })??;
    if output.code == Some(DEGRADED) {
        Ok(())
    } else {
        output.success(|| node.describe(arguments)).map(drop)
    }
}

/// Approves everything that the files of running nodes ask for, and waits until all
/// keys and copies have arrived.
///
/// # Errors
/// A command fails, or the regions do not agree in time.
pub fn approve_all(nodes: &[Node]) -> Result<(), KitError> {
    wait_for("agreements between the regions", || {
        let mut open = Vec::new();
        for node in nodes {
            let listed = node.json(&["approve"]).map_err(|error| error.to_string())?;
            for agreement in
                listed.get("agreements").and_then(Value::as_array).into_iter().flatten()
            {
                let region = agreement.get("region").and_then(Value::as_str).unwrap_or_default();
                let waits_here =
                    agreement.pointer("/proposal/is_approved") == Some(&Value::Bool(false));
                let refused =
                    waits_here.then(|| node.run(&["approve", region, "--yes"]).err()).flatten();
                open.push(refused.map_or_else(|| agreement.to_string(), |error| error.to_string()));
            }
        }
        if open.is_empty() { Ok(()) } else { Err(open.join("\n")) }
    })
}

/// Puts the files of running nodes in force, each in its own region.
///
/// # Errors
/// A command fails.
pub fn apply_all(nodes: &[Node]) -> Result<(), KitError> {
    thread::scope(|scope| {
        let threads: Vec<_> = nodes.iter().map(|node| scope.spawn(|| node.apply())).collect();
        let results = threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
        results.collect::<Result<Vec<_>, _>>().map(drop)
    })
}

/// Waits until one of these running nodes leads, and all others follow it. Each then knows this
/// number of voters and their addresses, so that they can elect another leader.
///
/// # Errors
/// They do not agree in time.
pub fn wait_for_leader(nodes: &[Node], voters: usize) -> Result<Leader, KitError> {
    wait_for(&format!("a leader and {voters} voters"), || {
        let statuses = nodes.iter().map(Node::status).collect::<Result<Vec<_>, _>>();
        let statuses = statuses.map_err(|error| error.to_string())?;
        common_leader(&statuses, voters).ok_or_else(|| Value::Array(statuses).to_string())
    })
}

fn common_leader(statuses: &[Value], voters: usize) -> Option<Leader> {
    let leads = |status: &Value| status.get("state").is_some_and(|state| state == "leader");
    let (node, leader) = statuses.iter().enumerate().find(|(_, status)| leads(status))?;
    let agrees = |status: &Value| {
        let members = status.get("nodes").and_then(Value::as_array).into_iter().flatten();
        let voting = members.filter(|member| member.get("voter") == Some(&Value::Bool(true)));
        let is_reachable = |member: &Value| {
            let address = member.get("address").and_then(Value::as_str);
            member.get("node") == status.get("node")
                || address.is_some_and(|address| !address.is_empty())
        };
        let warnings = status.get("warnings").and_then(Value::as_array);
        voting.clone().count() == voters
            && voting.clone().all(is_reachable)
            && !warnings.into_iter().flatten().any(|warning| warning == VOTERS_CHANGE)
            && status.get("leader") == leader.get("node")
            && status.get("term") == leader.get("term")
    };
    let number = |name| leader.get(name).and_then(Value::as_u64);
    let leader = Leader { node, term: number("term")?, applied_index: number("applied_index")? };
    statuses.iter().all(agrees).then_some(leader)
}
