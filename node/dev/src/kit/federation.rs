//! Forms a federation with the commands of "To several regions" and "To several machines" in
//! `node/docs/one-region.md`.
//!
//! A node restarts itself a second after each change of the policy. This module does not wait for
//! that: it stops the node as soon as it has saved the policy. All regions are admitted before the
//! second one starts, so that no other region has to agree.

use std::{fs, panic::resume_unwind, thread};

use rustix::process::Signal;
use serde_json::Value;

use super::{
    FEDERATION_FILE, FederationFile, KitError, Node, Process, REGION_FILE, node::init_result, run,
    wait_for, with_next_version,
};

/// A node's copy of the policy in force.
const POLICY_COPY: &str = "cluster/policy.toml";
/// The warning of a node that has both the old and the new voters.
const VOTERS_CHANGE: &str = "a change of the voters is in progress";
/// The exit code for wrong arguments or files, which no repetition cures.
const LOCAL_ERROR: i32 = 1;

/// The arguments of `exequatur region admit`.
#[derive(Clone, Debug)]
pub struct JoinRequest {
    /// The file with the request.
    pub path: String,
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
/// When this returns, no node runs, and each has its whole region file and the same policy. The
/// leader gives out the votes about a second after their next start. The revisions in force have no
/// rules until [`apply_all`].
///
/// # Errors
/// A command fails, or a node does not run.
pub fn form(nodes: &[Node], federation: &FederationFile) -> Result<Vec<String>, KitError> {
    let Some((founder, others)) = nodes.split_first() else { return Ok(Vec::new()) };
    founder.write(FEDERATION_FILE, &federation.to_toml(&founder.file))?;
    if !others.is_empty() {
        // A region file cannot name a region before that one is admitted.
        for node in nodes {
            node.write(REGION_FILE, &node.file.without_rules().to_string())?;
        }
        founder.init()?;
        others.iter().try_for_each(|newcomer| admit(founder, newcomer))?;
        assign_roles(founder, federation)?;
        spread_policy(founder, others)?;
    }
    nodes.iter().try_for_each(Node::write_region_file)?;
    // The rules may need further keys.
    nodes.iter().map(Node::init).collect()
}

/// Invites a region, and creates its keys and its node. The node of `host` must have run before.
///
/// # Errors
/// A command fails.
pub fn invite(host: &Node, newcomer: &Node) -> Result<JoinRequest, KitError> {
    let (region, issuer) = (newcomer.file.region, &newcomer.file.issuer);
    let path = newcomer.path(&format!("{}.invite", region.name));
    let file = path.display().to_string();
    let options = ["--jurisdiction", region.jurisdiction, "--issuer", issuer, "--to", &file];
    host.run(&[&["region", "invite", region.name], &options[..]].concat())?;
    run(newcomer.launcher(&newcomer.program).args(["config", "new", "--invite", &file]))?;
    let made = newcomer.json(&["init"])?;
    // A later `init` would answer the invite again.
    fs::remove_file(&path).map_err(KitError::at(&path))?;
    let text = |pointer| init_result(&made, pointer);
    Ok(JoinRequest {
        path: text("/request/path")?,
        fingerprint: text("/request/fingerprint")?,
        node: text("/node/id")?,
    })
}

fn admit(founder: &Node, newcomer: &Node) -> Result<(), KitError> {
    let process = start(founder)?;
    let JoinRequest { path, fingerprint, .. } = invite(founder, newcomer)?;
    change_policy(founder, process, &["region", "admit", &path, "--fingerprint", &fingerprint])
}

/// Puts the witnesses and stand-ins into the policy.
fn assign_roles(founder: &Node, federation: &FederationFile) -> Result<(), KitError> {
    let admitted = founder.read(FEDERATION_FILE)?;
    let with_roles = federation.with_roles(&admitted);
    if with_roles == admitted {
        return Ok(());
    }
    let (next, version) = with_next_version(&with_roles)?;
    founder.write(FEDERATION_FILE, &next)?;
    change_policy(founder, start(founder)?, &["region", "activate-policy", &version.to_string()])
}

/// Runs a command that changes the policy, and stops the node when it has saved the new one.
fn change_policy(node: &Node, mut process: Process, arguments: &[&str]) -> Result<(), KitError> {
    // A node that has just started may not lead yet, or may not have staged its file.
    let output = process.wait_for("a change of the policy", |_| match node.output(arguments) {
        Ok(early) if early.code.is_some_and(|code| code > LOCAL_ERROR) => Err(early),
        result => Ok(result),
    })?;
    output?.success(|| node.describe(arguments))?;
    wait_for_policy(node, &mut process)?;
    stop(vec![process])
}

/// Installs the last policy in every region. A region that was admitted with an earlier one runs
/// until the ledger has confirmed it.
fn spread_policy(founder: &Node, others: &[Node]) -> Result<(), KitError> {
    let policy = founder.read(FEDERATION_FILE)?;
    let mut behind = Vec::new();
    for node in others {
        node.write(FEDERATION_FILE, &policy)?;
        if node.read(POLICY_COPY)? != policy {
            behind.push(node);
        }
    }
    if behind.is_empty() {
        return Ok(());
    }
    let leader = spawn(founder)?;
    let mut processes = behind.iter().map(|node| spawn(node)).collect::<Result<Vec<_>, _>>()?;
    for (node, process) in behind.iter().zip(&mut processes) {
        wait_for_policy(node, process)?;
    }
    processes.push(leader);
    stop(processes)
}

fn wait_for_policy(node: &Node, process: &mut Process) -> Result<(), KitError> {
    let policy = node.read(FEDERATION_FILE)?;
    process.wait_for(&format!("the next policy in {}", node.file.region.name), |process| {
        let is_saved = node.read(POLICY_COPY).is_ok_and(|copy| copy == policy);
        is_saved.then_some(()).ok_or_else(|| process.log_end())
    })
}

fn spawn(node: &Node) -> Result<Process, KitError> {
    Process::start(&mut node.command(&["run"]), &node.path("form.log"))
}

fn start(node: &Node) -> Result<Process, KitError> {
    let mut process = spawn(node)?;
    process.wait_for_line(" serving ")?;
    Ok(process)
}

fn stop(mut processes: Vec<Process>) -> Result<(), KitError> {
    wait_for("the end of the nodes", || {
        processes.retain_mut(|process| process.check_running().is_ok());
        // A node that is just restarting itself misses a signal, so it is sent again.
        match processes.iter_mut().try_for_each(|process| process.signal(Signal::TERM)) {
            Ok(()) if !processes.is_empty() => Err("one still runs"),
            result => Ok(result),
        }
    })?
}

/// Gives a region the key with which another one encrypts for it, as `introspect_in` and
/// `[[transfer]]` need. Both nodes use it from their next start on.
///
/// # Errors
/// A command fails.
pub fn share_key(from: &Node, to: &Node) -> Result<(), KitError> {
    hand_over(from, to, &[])
}

/// Gives a region the secrets with which it serves the users of another one.
///
/// # Errors
/// A command fails.
pub fn share_stand_in_secrets(home: &Node, stand_in: &Node) -> Result<(), KitError> {
    hand_over(home, stand_in, &["--stand-in"])
}

fn hand_over(from: &Node, to: &Node, options: &[&str]) -> Result<(), KitError> {
    let paths = [to.path("keys.offer"), from.path("keys.share")];
    let [offer, share] = paths.each_ref().map(|path| path.display().to_string());
    to.run(&["keys", "offer", "--out", &offer])?;
    from.run(&[&["keys", "share", &offer, "--out", &share], options].concat())?;
    to.run(&["keys", "take", &share])?;
    paths.iter().try_for_each(|path| fs::remove_file(path).map_err(KitError::at(path)))
}

/// Prepares a further machine of a region, which joins the others when it runs. `first` must be
/// running, and both must name the same PostgreSQL database.
///
/// # Errors
/// A file cannot be copied, or `exequatur init` fails.
pub fn add_machine(first: &Node, new: &Node) -> Result<(), KitError> {
    new.write(FEDERATION_FILE, &first.read(POLICY_COPY)?)?;
    copy_keys(first, new)?;
    new.init().map(drop)
}

/// Copies the files with a region's keys and secrets to another of its machines.
///
/// # Errors
/// A file cannot be copied.
pub fn copy_keys(from: &Node, to: &Node) -> Result<(), KitError> {
    let entries = fs::read_dir(&from.directory).map_err(KitError::at(&from.directory))?;
    for entry in entries {
        let name = entry.map_err(KitError::at(&from.directory))?.file_name();
        let name = name.to_string_lossy();
        if name == "keys.sealed" || name == "passphrase" || name.ends_with(".secrets") {
            let copy = to.path(&name);
            fs::copy(from.path(&name), &copy).map_err(KitError::at(&copy))?;
        }
    }
    Ok(())
}

/// Puts the files of running nodes in force, each in its own region.
///
/// # Errors
/// A command fails.
pub fn apply_all(nodes: &[Node]) -> Result<(), KitError> {
    thread::scope(|scope| {
        let threads: Vec<_> = nodes.iter().map(|node| scope.spawn(|| node.apply())).collect();
        let results =
            threads.into_iter().map(|it| it.join().unwrap_or_else(|it| resume_unwind(it)));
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
            member.get("node") == status.get("node") || address.is_some_and(|it| !it.is_empty())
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
