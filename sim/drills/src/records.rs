//! Drills on stored data: old copies, modified audit records, and data that regions must not store.

use std::{
    fs, io,
    path::Path,
    time::{Duration, Instant},
};

use exequatur_drill::{Class, Control, Criterion, files};
use exequatur_lab::{LabError, cluster::status::Status, provider::subject_prefix};
use serde_json::Value;
use tokio::time::sleep;

use super::{
    scripts::{CALM, CATCHES_UP, failover_bound},
    stage::{GIVEN_UP_AFTER, SERVED_MIN, Stage, TRY_EVERY, eventually},
    workload::Operation,
};

/// Maximum time until a node refuses its directory.
const REFUSES_WITHIN: Duration = Duration::from_secs(15);
/// The extensions of a folder's backup, and of its last state before the restore.
const OLD: &str = "old";
const NEWEST: &str = "newest";
/// The reason that a leader logs when it refuses a restored node.
const LOSS_LOGGED: &str = "it has lost data that it had acknowledged";
/// The next steps in a node's refusal of its directory.
const ADVICE: [&str; 2] = ["rejoin as a new node", "`exequatur recover`"];
/// Maximum duration of the search for a changed record.
const FOUND_WITHIN: Duration = Duration::from_secs(60);
/// Interval between two users who are sent to the wrong region.
const ASTRAY_EVERY: Duration = Duration::from_millis(100);
/// A text in the audit record of each token. `CHANGED` is the same text with one letter changed.
const RECORDED: &[u8] = b"\"token_authorized\"";
const CHANGED: &[u8] = b"\"token_authorizeD\"";

/// Returns whether a file in a folder or its subfolders contains `wanted`.
fn holds(folder: &Path, wanted: &[u8]) -> io::Result<bool> {
    for file in files(folder)? {
        match fs::read(file) {
            Ok(bytes) if place(&bytes, wanted).is_some() => return Ok(true),
            // A running node may delete files during the search.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(false)
}

fn place(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

/// Replaces the first occurrence of `old` with `new`, which has the same length. Returns whether
/// there was one.
fn replace(file: &Path, old: &[u8], new: &[u8]) -> io::Result<bool> {
    let mut bytes = fs::read(file)?;
    let Some(place) = place(&bytes, old) else { return Ok(false) };
    for (byte, new) in bytes.iter_mut().skip(place).zip(new) {
        *byte = *new;
    }
    fs::write(file, bytes).map(|()| true)
}

/// Copies a folder and its contents.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    for item in fs::read_dir(from)? {
        let item = item?;
        let target = to.join(item.file_name());
        if item.file_type()?.is_dir() {
            copy(&item.path(), &target)?;
        } else {
            fs::copy(item.path(), target)?;
        }
    }
    Ok(())
}

/// Replaces a folder with its copy that has this extension.
fn restore(folder: &Path, extension: &str) -> io::Result<()> {
    fs::remove_dir_all(folder)?;
    copy(&folder.with_extension(extension), folder)
}

impl Stage<'_> {
    pub(super) async fn backup_restore(&mut self) -> Result<(), LabError> {
        let [leader, witness, node] = [0, 1, 2];
        let directory = self.lab.node(node).path("cluster");
        let guard = self.lab.node(node).path("guard");
        // The slot of SoftHSM2 has a second rollback guard.
        let slot = self.lab.node(node).path("softhsm2-tokens");
        let folders = [&directory, &guard, &slot];
        // Stop the node first: a copy of a running node's directory is no backup.
        self.lab.kill(node);
        for folder in folders {
            copy(folder, &folder.with_extension(OLD))?;
        }
        self.lab.start(node)?;
        self.lab.ready(node).await?;
        self.until_acknowledged(node).await;
        self.hand_over(leader).await?;
        // Meanwhile the leader and the rollback guard learn of entries that the copy lacks.
        sleep(CALM).await;

        // With its old rollback guards the node cannot know, but the leader has seen what it held.
        self.begins(format!("{} starts from an old directory and old guards", self.name(node)));
        self.lab.kill(node);
        let from = self.now();
        for folder in folders {
            copy(folder, &folder.with_extension(NEWEST))?;
            restore(folder, OLD)?;
        }
        self.lab.start(node)?;
        let id = self.lab.id(node).to_owned();
        let warning = format!("node {id} has lost data");
        let warns = |status: &Status| status.warnings.iter().any(|w| w.starts_with(&warning));
        let saved = self.lab.node(leader).path("cluster/losses");
        let process = self.lab.process(leader)?;
        let is_reported = self.reports(leader, warns).await
            && eventually(async || process.log().contains(LOSS_LOGGED) && saved.exists()).await;
        self.require("leader_reports_the_loss", is_reported);
        self.ends();

        // Without the leader, the copy and the witness could form a quorum that lacks acknowledged
        // entries. So the node must notice by itself, even if only one guard is current.
        self.begins(format!("{} starts from an old directory without the leader", self.name(node)));
        self.lab.kill(node);
        self.lab.kill(leader);
        restore(&directory, OLD)?;
        restore(&slot, OLD)?;
        restore(&guard, NEWEST)?;
        let said = self.refusal_at_start(node).await?.unwrap_or_default();
        self.require("old_directory_refused", said.contains("rolled back"));
        self.require("refusal_has_advice", ADVICE.iter().all(|part| said.contains(part)));
        self.lab.start(leader)?;
        self.leader_among(&[leader, witness]).await?;
        let is_remembered = self.reports(leader, warns).await;
        self.run(leader, &["node", "acknowledge-loss", &id])?;
        let has_ended = self.reports(leader, |status| !warns(status)).await;
        self.require("loss_is_reported_until_acknowledged", is_remembered && has_ended);
        self.until_acknowledged(witness).await;
        self.observed.controls.push(self.is_gone(node, from));

        for folder in folders {
            restore(folder, NEWEST)?;
        }
        self.lab.start(node)?;
        self.lab.ready(node).await?;
        let back = self.until_acknowledged(node).await;
        self.ends();
        self.observed.criteria.push(Criterion::at_most("catch_up_s", back, CATCHES_UP));
        self.observed.recovery.push(back);
        Ok(())
    }

    /// Starts a node, and returns its output if it exits with 1 within [`REFUSES_WITHIN`].
    async fn refusal_at_start(&self, node: usize) -> Result<Option<String>, LabError> {
        let mut process = self.lab.node(node).start()?;
        let started = Instant::now();
        while process.check_running().is_ok() && started.elapsed() < REFUSES_WITHIN {
            sleep(TRY_EVERY).await;
        }
        let code = process.child.try_wait()?.and_then(|status| status.code());
        Ok((code == Some(1)).then(|| process.log()))
    }

    pub(super) async fn audit_tamper(&mut self) -> Result<(), LabError> {
        let node = self.lab.len() - 1;
        let database = self.lab.node(node).path("region.db");
        let old = database.with_extension("old");
        let newest = database.with_extension("newest");
        // By default the node would record the loss and continue.
        let file = database.with_file_name("region.toml");
        let text = fs::read_to_string(&file)?;
        fs::write(file, text + "\n[audit]\non_loss = \"halt\"\n")?;
        tokio::task::block_in_place(|| self.lab.node(node).apply())?;
        self.lab.stop(node).await?;
        fs::copy(&database, &old)?;
        self.lab.start(node)?;
        self.lab.ready(node).await?;
        self.until_acknowledged(node).await;
        sleep(CALM).await;

        self.begins(format!("{} loses its latest audit records", self.name(node)));
        self.lab.stop(node).await?;
        fs::rename(&database, &newest).and_then(|()| fs::rename(&old, &database))?;
        self.lab.start(node)?;
        self.until_judged(node).await;
        let from = self.now();
        sleep(self.pace.loss(15, 120)).await;
        let until = self.now();
        // These are the steps that the halt advises. The complete database lacks the start of the
        // halted node and the revocations that it has acknowledged, so the node halts again.
        self.lab.stop(node).await?;
        fs::rename(&newest, &database)?;
        self.lab.start(node)?;
        self.until_judged(node).await;
        tokio::task::block_in_place(|| self.lab.node(node).run(&["audit", "new-origin"]))?;
        let back = self.until_acknowledged(node).await;
        self.ends();
        self.judge_silence(node, from..until, back);
        self.observed
            .criteria
            .push(Criterion::holds("advice_ends_the_halt", back < GIVEN_UP_AFTER));

        self.begins(format!("a character in an audit record of {} is changed", self.name(node)));
        let before = self.lab.audit_error(node)?;
        self.lab.stop(node).await?;
        let changed = replace(&database, RECORDED, CHANGED)?;
        self.lab.start(node)?;
        self.lab.ready(node).await?;
        let started = Instant::now();
        let found = self.lab.audit_error(node)?;
        let took = started.elapsed();
        self.ends();
        let named = found.is_some_and(|error| error.contains("was changed"));
        self.observed.criteria.extend([
            Criterion::holds("changed_record_named", named),
            Criterion::at_most("found_s", took, FOUND_WITHIN),
        ]);
        self.observed
            .controls
            .push(Control::new("the log was intact before the change", before.is_none()));
        self.observed.controls.push(Control::new("a record was changed", changed));
        Ok(())
    }

    pub(super) async fn residency(&mut self) -> Result<(), LabError> {
        let lost = self.lab.len() - 1;
        let home = self.name(lost);
        self.begins(format!("{home} is disconnected, and its users try the other regions"));
        self.lab.network()?.stall_region(lost);
        let from = self.now();
        let length = self.pace.loss(20, 600);
        let mut tried = 0_u32;
        let mut turned_away = 0_u32;
        while self.now() - from < length {
            for region in 0..lost {
                tried += 1;
                turned_away += u32::from(self.clients.refuses_foreign_user(region, home).await);
            }
            sleep(ASTRAY_EVERY).await;
        }
        let until = self.now();
        self.observed.controls.push(self.is_cut(lost, from));
        self.lab.network()?.resume();
        self.ends();
        let back = self.until_acknowledged(lost).await;
        self.observed.recovery.push(back);

        let people = subject_prefix(home);
        let knows = |region| -> Result<bool, LabError> {
            // The personal parts of audit records are encrypted, so a search of files misses them.
            let records: Vec<Value> = self.lab.audit_records(region, &["--personal"])?;
            let folder = &self.lab.node(region).directory;
            Ok(records.iter().any(|record| record.to_string().contains(&people))
                || tokio::task::block_in_place(|| holds(folder, people.as_bytes()))?)
        };
        let mut elsewhere = 0_u32;
        for region in 0..lost {
            elsewhere += u32::from(knows(region)?);
        }
        let at_home = Control::new("the search finds the users in their home region", knows(lost)?);
        self.observed.controls.push(at_home);
        let share = f64::from(turned_away) / f64::from(tried.max(1));
        let issues = |o: &Operation| o.region != lost && o.class == Class::Issue;
        let issued = self.served(from + failover_bound()..until, issues);
        self.observed.criteria.extend([
            Criterion::at_least("issuance_elsewhere", issued, SERVED_MIN),
            Criterion::at_least("turned_away", share, 1.0),
            Criterion::number("regions_that_know_them", elsewhere.into(), 0.0, elsewhere == 0),
            Criterion::at_most("catch_up_s", back, CATCHES_UP),
        ]);
        Ok(())
    }
}
