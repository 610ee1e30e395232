//! What the drill asks the regions before the destruction, and again after the recovery.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::Range,
    path::Path,
};

use exequatur_core::time::Ttl;
use exequatur_lab::{LabError, federation::DrillLab};
use exequatur_platform::{clock::rfc3339, error_chain::with_causes};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;
use tokio::{task::block_in_place, time::Instant};

use super::{
    super::{AFTER, ApiStage, HOME, MACHINES, OTHER, STEP_EVERY, STEP_WITHIN, THIRD, until},
    Fault,
    operator::describe,
    page::{PROMPTS, machine_name},
};

/// The health check that warns of lost audit records.
const AUDIT_LOSS: &str = "audit_loss";
/// The words with which a node accuses another one of an old disk.
const LOST_DATA: &str = "has lost data";
/// How long before its export the period of a bundle begins. It ends about 20 to 45 seconds before.
const BUNDLE_REACHES_BACK: Ttl = Ttl::from_seconds(60);

/// The output of `exequatur status`.
#[derive(Deserialize)]
struct Status {
    node: String,
    nodes: Vec<Member>,
    failover: BTreeMap<String, Outlook>,
    agreements: Vec<Value>,
    faults: Vec<HealthFault>,
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Member {
    node: String,
    region: String,
}

#[derive(Debug, Deserialize)]
struct Outlook {
    kind: String,
    automatic_after_seconds: Option<u64>,
}

#[derive(Deserialize)]
struct HealthFault {
    name: String,
    reason: String,
}

/// The output of `exequatur audit verify` for a bundle.
#[derive(Deserialize)]
struct Verification {
    logs: Vec<ProvenLog>,
    completeness: Completeness,
}

#[derive(Deserialize)]
struct Completeness {
    verdict: String,
}

#[derive(Deserialize)]
struct ProvenLog {
    log: String,
    root: String,
    proven: Vec<Range<u64>>,
    cosigners: BTreeMap<String, IgnoredAny>,
}

/// What a bundle proves of each log: its root, its records, and the regions that have cosigned it.
pub(super) type Proof = BTreeMap<String, (String, Vec<Range<u64>>, Vec<String>)>;

/// The federation before the destruction.
pub(super) struct Before {
    /// The ids of the home region's nodes.
    nodes: BTreeSet<String>,
    /// The health checks that warn, each with its machine.
    warnings: BTreeSet<(usize, String)>,
}

impl ApiStage {
    /// Waits until all agreements are in force, and notes what the checks compare with.
    pub(super) async fn note_state(&self) -> Result<Before, LabError> {
        until("a stand-in that is ready", || check_agreements(&self.lab)).await?;
        let mut warnings = BTreeSet::new();
        for (_, machine) in PROMPTS {
            let faults = block_in_place(|| status(&self.lab, machine))?.faults;
            warnings.extend(faults.into_iter().map(|fault| (machine, fault.name)));
        }
        Ok(Before { nodes: block_in_place(|| home_nodes(&self.lab))?, warnings })
    }

    /// Exports a bundle as soon as it has records of every machine, and proves a period complete. That
    /// period begins after the losses of earlier rounds. Returns what the bundle proves.
    pub(super) async fn export_bundle(&self, bundle: &Path) -> Result<Proof, LabError> {
        let path = bundle.display().to_string();
        until("a bundle with the logs of all machines", || {
            let from = rfc3339(self.wall_time().minus(BUNDLE_REACHES_BACK));
            let export = ["audit", "export", "--from", &from, "--out", &path];
            let _ = fs::remove_file(bundle); // Only an earlier attempt has left one.
            let output = self.lab.node(HOME).output(&export).map_err(|error| error.to_string())?;
            if !bundle.exists() {
                return Err(describe(HOME, &export, &output));
            }
            let proof = verify_bundle(&self.lab, bundle, THIRD)?;
            let with_records = proof.values().filter(|(_, records, _)| !records.is_empty());
            if with_records.count() < MACHINES.len() {
                return Err(format!("it proves only {proof:?}"));
            }
            Ok(proof)
        })
        .await
    }

    /// Verifies a bundle with the keys that the recovered region and another one export now.
    pub(super) fn check_bundle(&mut self, bundle: &Path, expected: &Proof) {
        for machine in [HOME, OTHER] {
            let reason = match block_in_place(|| verify_bundle(&self.lab, bundle, machine)) {
                Ok(proof) if proof == *expected => {
                    let name = machine_name(machine);
                    self.transcribe(&format!(
                        "with the keys of {name}, the bundle proves {proof:?}"
                    ));
                    continue;
                }
                Ok(proof) => format!("it proves {proof:?}, and not {expected:?}"),
                Err(reason) => reason,
            };
            let reason = format!("with the keys of {}: {reason}", machine_name(machine));
            self.found(Fault::BundleNotVerified, 1, &reason);
        }
    }

    /// Checks members and agreements. Then acknowledges the loss of records, replaces the shares, and checks
    /// the health.
    pub(super) async fn check_federation(&mut self, before: &Before) -> Result<(), LabError> {
        self.expect_soon(Fault::WrongMembers, |lab| check_members(lab, before)).await;
        self.expect_soon(Fault::AgreementNotRenewed, check_agreements).await;
        self.expect_soon(Fault::LossNotReported, check_loss_reported).await;
        // The acknowledgement must not be what ends a false alarm.
        for (name, machine) in PROMPTS {
            self.run_command(machine, &["status"])?;
            let Status { faults, warnings, .. } = block_in_place(|| status(&self.lab, machine))?;
            let alarms = faults.iter().filter(|fault| is_false_check(machine, &fault.name));
            let accusations = warnings.iter().filter(|warning| warning.contains(LOST_DATA));
            for alarm in alarms.map(|fault| &fault.reason).chain(accusations) {
                self.found(Fault::FalseAlarm, 1, &format!("`status` on {name}: {alarm}"));
            }
        }
        self.require_command(HOME, &["audit", "acknowledge-lost-records"])?;
        let new_shares = ["backup", "later.backup", "--shares", "third.share", "fourth.share"];
        self.require_command(HOME, &new_shares)?;
        self.expect_soon(Fault::Unhealthy, |lab| check_health(lab, before)).await;
        Ok(())
    }

    /// Looks for false alarms in what a machine has logged since the destruction.
    pub(super) fn check_log(&mut self, machine: usize, log: &str) {
        let alarms: Vec<&str> = log.lines().filter(|line| is_false_alarm(machine, line)).collect();
        if let Some(first) = alarms.first() {
            let reason = format!("{} logs: {first}", machine_name(machine));
            self.found(Fault::FalseAlarm, alarms.len(), &reason);
        }
    }

    /// Counts a fault unless a check succeeds in time.
    async fn expect_soon(&mut self, fault: Fault, check: impl Fn(&DrillLab) -> Result<(), String>) {
        let result = until("the check to succeed", || check(&self.lab)).await;
        if let Err(error) = result {
            self.found(fault, 1, &with_causes(&*error));
        }
    }
}

/// Repeats a request until it succeeds. Returns its last result.
pub(super) async fn repeat<T>(request: impl AsyncFn() -> Result<T, String>) -> Result<T, String> {
    let started = Instant::now();
    loop {
        let result = request().await;
        if result.is_ok() || started.elapsed() > STEP_WITHIN {
            return result;
        }
        tokio::time::sleep(STEP_EVERY).await;
    }
}

fn status(lab: &DrillLab, machine: usize) -> Result<Status, String> {
    let status = lab.node(machine).status().map_err(|error| error.to_string())?;
    serde_json::from_value(status).map_err(|error| format!("the output of `status`: {error}"))
}

/// Returns the ids of the nodes that run on the home region's machines.
fn home_nodes(lab: &DrillLab) -> Result<BTreeSet<String>, String> {
    MACHINES.into_iter().map(|machine| Ok(status(lab, machine)?.node)).collect()
}

fn check_members(lab: &DrillLab, before: &Before) -> Result<(), String> {
    let new = home_nodes(lab)?;
    if new.len() != MACHINES.len() || !new.is_disjoint(&before.nodes) {
        return Err(format!("the new nodes are {new:?}, and the lost ones {:?}", before.nodes));
    }
    for machine in [HOME, OTHER, THIRD] {
        let members = status(lab, machine)?.nodes.into_iter();
        let at_home = members.filter(|member| member.region == lab.name(HOME));
        let found: BTreeSet<String> = at_home.map(|member| member.node).collect();
        if found != new {
            return Err(format!(
                "{} has the members {found:?}, and not {new:?}",
                lab.name(machine)
            ));
        }
    }
    Ok(())
}

/// Checks in every region that no approval waits, and that the stand-in would take over by itself.
fn check_agreements(lab: &DrillLab) -> Result<(), String> {
    for machine in [HOME, OTHER, THIRD] {
        let Status { agreements, failover, .. } = status(lab, machine)?;
        if let Some(open) = agreements.first() {
            return Err(format!("an agreement is open in {}: {open}", lab.name(machine)));
        }
        let outlook = failover.get(lab.name(HOME));
        let is_ready = outlook.is_some_and(|outlook| {
            outlook.kind == "would_be_served"
                && outlook.automatic_after_seconds == Some(AFTER.as_secs())
        });
        if !is_ready {
            return Err(format!("{} says of the failover: {outlook:?}", lab.name(machine)));
        }
    }
    Ok(())
}

fn check_loss_reported(lab: &DrillLab) -> Result<(), String> {
    for machine in MACHINES {
        if !status(lab, machine)?.faults.iter().any(|fault| fault.name == AUDIT_LOSS) {
            return Err(format!("{} does not warn of `{AUDIT_LOSS}`", machine_name(machine)));
        }
    }
    Ok(())
}

fn check_health(lab: &DrillLab, before: &Before) -> Result<(), String> {
    for (name, machine) in PROMPTS {
        lab.node(machine).run(&["status"]).map_err(|error| error.to_string())?;
        for HealthFault { name: check, reason } in status(lab, machine)?.faults {
            if check == AUDIT_LOSS || !before.warnings.contains(&(machine, check.clone())) {
                return Err(format!("`{check}` warns on {name}: {reason}"));
            }
        }
    }
    Ok(())
}

/// Returns what a bundle proves with the keys that a machine exports.
fn verify_bundle(lab: &DrillLab, bundle: &Path, machine: usize) -> Result<Proof, String> {
    let node = lab.node(machine);
    let keys = node.json(&["audit", "export", "keys"]).map_err(|error| error.to_string())?;
    node.write("keys.json", &keys.to_string()).map_err(|error| error.to_string())?;
    let path = bundle.display().to_string();
    let verify = ["audit", "verify", &path, "--keys", "keys.json", "--output", "json"];
    let output = node.output(&verify).map_err(|error| error.to_string())?;
    let has_verified = output.code == Some(0);
    match serde_json::from_str(&output.out) {
        Ok(Verification { logs, completeness })
            if has_verified && completeness.verdict == "complete" =>
        {
            let entry = |ProvenLog { log, root, proven, cosigners }: ProvenLog| {
                (log, (root, proven, cosigners.into_keys().collect::<Vec<_>>()))
            };
            Ok(logs.into_iter().map(entry).collect())
        }
        _ => Err(describe(machine, &verify, &output)),
    }
}

/// Returns whether a warning of this health check would be false on a machine.
fn is_false_check(machine: usize, check: &str) -> bool {
    check == "database_rows" || (check == AUDIT_LOSS && !MACHINES.contains(&machine))
}

/// Returns the health check of which a line of a log warns.
fn warning_check(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once(" WARN ")?.1.split_once("check=\"")?;
    Some(rest.split_once('"')?.0)
}

/// Returns whether a log has the one true alarm. If it does, the drill can read such lines.
pub(super) fn has_loss_warning(log: &str) -> bool {
    log.lines().any(|line| warning_check(line) == Some(AUDIT_LOSS))
}

fn is_false_alarm(machine: usize, line: &str) -> bool {
    line.contains(" ERROR exequatur")
        || line.contains(LOST_DATA)
        || warning_check(line).is_some_and(|check| is_false_check(machine, check))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_recovered_region_may_warn_and_only_of_lost_records() {
        let warning =
            |check: &str| format!("Z  WARN exequatur_platform: degraded check=\"{check}\"");
        for (machine, line, expected) in [
            (HOME, warning(AUDIT_LOSS), false),
            (OTHER, warning(AUDIT_LOSS), true),
            (HOME, warning("database_rows"), true),
            (HOME, warning("database_rows").replace("WARN", "INFO"), false),
            (OTHER, warning("regions"), false),
            (THIRD, "Z  WARN exequatur_consensus: it has lost data".to_owned(), true),
            (HOME, "Z ERROR exequatur_issuance: the audit log is halted".to_owned(), true),
        ] {
            assert_eq!(is_false_alarm(machine, &line), expected, "{line}");
        }
    }
}
