//! Decides what a recovery does, and says what that costs. This does no I/O.

use std::collections::BTreeSet;

use exequatur_admin_api::status::text::format_duration;
use exequatur_ledger::membership::NodeId;
use serde::Serialize;

use super::facts::{
    DatabaseClaim, EarlierCutoff, FederationFacts, NodeFact, RegionFacts, RehearsalFacts,
    RevisionFacts,
};
use crate::recovery::{LostPart, RevisionOrigin};

/// What a recovery would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RecoveryPlan {
    /// The kind of work.
    pub action: RecoveryAction,
    /// What is lost.
    pub lost: BTreeSet<LostPart>,
    /// The nodes that never run again.
    #[serde(skip)]
    pub lost_nodes: BTreeSet<NodeId>,
    /// The nodes that interrupted attempts have made. They never ran, and stand for no lost machine.
    #[serde(skip)]
    pub interim_nodes: BTreeSet<NodeId>,
    /// True if this machine gets a new node.
    pub replaces_node: bool,
    /// True if the region gets a new identity key.
    pub replaces_identity: bool,
    /// True if all earlier tokens of the region end.
    pub ends_tokens: bool,
    /// The revision that is put in force.
    pub revision: RevisionChoice,
    /// What is lost, as sentences.
    pub losses: Vec<String>,
    /// What is done, in order.
    pub steps: Vec<String>,
    /// What does not come back.
    pub costs: Vec<String>,
    /// What the operator should know or do meanwhile.
    pub advice: Vec<String>,
    /// What remains afterwards, except the approval of a new identity key, which has no fingerprint yet.
    pub next: Vec<String>,
}

impl RecoveryPlan {
    /// Returns whether the keys for tokens stay in the key store although nothing shows which of them were
    /// revoked, so that all of them must be.
    pub(super) fn revokes_token_keys(&self) -> bool {
        !self.replaces_identity
            && self.lost.contains(&LostPart::Database)
            && self.lost.contains(&LostPart::Ledger)
    }
}

/// The kind of a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryAction {
    /// Nothing is lost.
    #[default]
    Nothing,
    /// This machine has lost nothing, and its ledger shows whether a quorum is left.
    CheckQuorum,
    /// This machine joins the running machines of its region as a new node.
    Rejoin,
    /// The key store gets the secrets back while nodes run, which have them in memory.
    Reseal,
    /// No machine of the region runs, and the region continues on this one.
    Restore,
}

/// The source of the revision in force after a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RevisionChoice {
    /// None is installed.
    #[default]
    None,
    /// The newest one that was found.
    Found,
    /// The machine's files, as its successor.
    Files,
}

/// The reason why a recovery does not begin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum PlanRefusal {
    #[error("the node of this machine runs: stop it, and run the command again")]
    NodeRuns,
    #[error(
        "a machine of the region still runs, because {evidence}: stop all nodes of the region, and run \
         the command again. To add this machine to those that run, give it their key store and \
         `listen.peer`, and run `exequatur recover` without further arguments"
    )]
    MachineRuns { evidence: String },
    #[error(
        "a recovery on this machine was interrupted, and another machine of the region runs now: stop \
         all nodes of the region, and run the command again. If the region was recovered on another \
         machine meanwhile, delete `recovery.json` in this machine's state directory instead"
    )]
    Overtaken,
    #[error(
        "the backup is of another installation of `{region}`, because {evidence}: name a backup of this \
         one"
    )]
    ForeignBackup { region: String, evidence: String },
    #[error(
        "the key store opens no secrets of the region, in the database or on this machine: check that \
         `[keys]` and `[store]` are the region's. If they are, run `exequatur recover FILE --shares \
         FIRST SECOND` with a backup. Without one, only `exequatur init --renames-every-subject` \
         remains. A new region begins with `exequatur init`"
    )]
    NeedsBackup,
    #[error(
        "the key store lacks the identity key by which the other regions know `{region}`: check that \
         `[keys]` names the region's key store. If it is lost, run `exequatur region invite {region}` \
         in another region, and add `--invite {region}.invite` here"
    )]
    NeedsInvite { region: String },
    #[error(
        "the other regions have revoked the identity key in this key store: configure an empty key \
         store, run `exequatur region invite {region}` in another region, and run `exequatur recover \
         FILE --shares FIRST SECOND --invite {region}.invite` here"
    )]
    Revoked { region: String },
    #[error(
        "the database is not intact, because {evidence}: check that `[store]` names the region's present \
         database. If it was restored, replace --database-intact by --database-restored"
    )]
    NotIntact { evidence: String },
    #[error(
        "this machine has the copy of a rehearsal, which writes to no archive: add --rehearse. For a real \
         recovery, first delete the copy's database, key file, state directory, `cluster.directory` and \
         `cluster.rollback_guard`"
    )]
    RehearsalCopy,
    #[error(
        "a rehearsal needs an empty machine, but {found}, which may be the real region's: use a copy of \
         the region file in a new folder, with a key file, a database and directories of its own"
    )]
    NotEmpty { found: &'static str },
    #[error("the region belongs to a federation, so this machine needs `listen.peer`: set it")]
    NoPeerPort,
    #[error(
        "no other region answers, so nothing shows what the federation has decided since the loss:\n\
         {faults}\nstart or reach one of them, and run the command again. If their addresses have \
         changed, run `exequatur region invite {region}` there, and add `--invite {region}.invite` \
         here. If no node of the federation is left at all, it cannot be recovered"
    )]
    NoAnswer { region: String, faults: String },
    #[error(
        "this machine knows no address of another region, because only the database had them: name a \
         backup, or run `exequatur region invite {region}` in another region, and add `--invite \
         {region}.invite` here"
    )]
    NoAddress { region: String },
    #[error(
        "the other regions have no quorum, so they could not admit a new node: start their voters. If \
         most voters are permanently lost, stop the nodes that remain, and run `exequatur recover` \
         on each of those first"
    )]
    NoQuorum,
    #[error(
        "this machine's files differ from every known revision, and may be a later one that is lost, \
         but they cannot be put in force: {objection}\nto continue with revision {number} instead, \
         move the region file away, and name a backup"
    )]
    Files { number: u64, objection: String },
}

/// Decides how a region is recovered.
///
/// # Errors
/// It must not be recovered now, or something is missing for that.
pub fn decide(facts: &RegionFacts) -> Result<RecoveryPlan, PlanRefusal> {
    let region = || facts.region.clone();
    check_rehearsal(facts)?;
    if facts.may_reseal() {
        return Ok(reseal(facts));
    }
    if facts.node == NodeFact::Running {
        return Err(PlanRefusal::NodeRuns);
    }
    if let Some(evidence) = facts.backup.as_ref().and_then(|backup| backup.foreign.clone()) {
        return Err(PlanRefusal::ForeignBackup { region: region(), evidence });
    }
    if facts.is_whole() {
        return Ok(nothing_lost(facts));
    }
    if facts.may_rejoin() {
        return Ok(rejoin(facts));
    }
    // A machine that still runs would go on issuing tokens that the recovered region does not know.
    if facts.is_database_in_use || !facts.answering.is_empty() {
        return Err(machine_runs(facts));
    }
    if !facts.has_secrets && facts.backup.is_none() {
        return Err(PlanRefusal::NeedsBackup);
    }
    // An interrupted attempt that has given the database up is finished with the same arguments.
    if facts.database_claim == DatabaseClaim::Intact
        && !facts.missing_commits.is_empty()
        && !facts.had_lost(LostPart::Database)
    {
        return Err(PlanRefusal::NotIntact { evidence: facts.missing_commits.join("; ") });
    }
    let mut plan = losses(facts);
    if let Some(federation) = &facts.federation {
        check_federation(facts, federation, &plan)?;
    }
    repeat_earlier_cutoff(facts, &mut plan);
    plan.revision = choose_revision(facts, &plan)?;
    describe_losses(facts, &mut plan);
    describe_steps(facts, &mut plan);
    describe_costs(facts, &mut plan);
    describe_next(facts, &mut plan);
    if facts.rehearsal.is_asked {
        describe_rehearsal(&mut plan);
    }
    Ok(plan)
}

/// Refuses to make a real region the copy of a rehearsal, or such a copy a real region.
fn check_rehearsal(facts: &RegionFacts) -> Result<(), PlanRefusal> {
    let RehearsalFacts { is_asked, has_copy, is_machine_used, has_url_of_backup } = facts.rehearsal;
    if is_asked == has_copy {
        return Ok(());
    }
    if has_copy {
        return Err(PlanRefusal::RehearsalCopy);
    }
    let found = if is_machine_used || facts.node != NodeFact::Missing {
        "this one has keys, a revision or a node"
    } else if facts.has_database && has_url_of_backup {
        // A restored dump cannot be told from its original, so the operator's word is not enough.
        "`store.url` names a database with tables, and is that of the backup"
    } else if facts.has_database && facts.database_claim != DatabaseClaim::Restored {
        "`store.url` names a database with tables (add --database-restored if it is a restored dump)"
    } else {
        return Ok(());
    };
    Err(PlanRefusal::NotEmpty { found })
}

fn describe_rehearsal(plan: &mut RecoveryPlan) {
    plan.steps.insert(0, "mark this machine as the copy of a rehearsal".to_owned());
    plan.advice.insert(
        0,
        "this is a rehearsal. The losses and costs are those of the copy, which founds a ledger of its \
         own. The real region loses nothing, unless the database that this plan names is its own"
            .to_owned(),
    );
    plan.next
        .push("delete the copy's database and files, which have the region's secrets".to_owned());
}

impl RegionFacts {
    pub(super) const fn has_sound_node(&self) -> bool {
        matches!(self.node, NodeFact::New | NodeFact::Stopped)
    }

    /// Returns whether an interrupted recovery has found this part lost.
    fn had_lost(&self, part: LostPart) -> bool {
        self.unfinished.as_ref().is_some_and(|earlier| earlier.lost.contains(&part))
    }

    /// Returns whether the key store and the database need no work.
    fn has_sound_storage(&self) -> bool {
        // The operator repeats a command that has succeeded, or its note would be gone.
        let is_restored =
            self.database_claim == DatabaseClaim::Restored && !self.awaits_first_start;
        self.has_identity
            && self.has_secrets
            && self.has_database
            && !is_restored
            && self.missing_commits.is_empty()
            && self.unfinished.is_none()
    }

    /// Returns whether this machine has lost nothing.
    pub(super) fn is_whole(&self) -> bool {
        self.has_sound_node() && self.has_sound_storage()
    }

    /// Returns whether nodes run, and only the secrets are lost, as with the key that wraps them. No node
    /// could start again, so none should have to stop. The identity key shows that the key store is theirs.
    pub(super) fn may_reseal(&self) -> bool {
        let is_running =
            self.node == NodeFact::Running || (self.has_sound_node() && self.is_database_in_use);
        is_running
            && self.has_identity
            && self.has_database
            && !self.has_secrets
            && self.backup.as_ref().is_some_and(|backup| backup.foreign.is_none())
            && self.database_claim != DatabaseClaim::Restored
            && self.unfinished.is_none()
    }

    /// Returns whether only this machine's node is lost, and others serve. An operator who names a backup,
    /// or vouches for the database, believes that they are gone, and must learn that they are not.
    pub(super) fn may_rejoin(&self) -> bool {
        self.is_database_in_use
            && self.has_sound_storage()
            && self.has_peers
            && self.backup.is_none()
            && self.database_claim != DatabaseClaim::Intact
    }
}

fn nothing_lost(facts: &RegionFacts) -> RecoveryPlan {
    let is_repeated = facts.awaits_first_start
        && (facts.backup.is_some() || facts.database_claim == DatabaseClaim::Restored);
    let may_lack_quorum = facts.node == NodeFact::Stopped && !is_repeated;
    let mut plan = RecoveryPlan {
        action: if may_lack_quorum { RecoveryAction::CheckQuorum } else { RecoveryAction::Nothing },
        next: vec![RUN.to_owned()],
        ..RecoveryPlan::default()
    };
    if !facts.awaits_first_start {
        plan.advice.push(
            "a machine cannot always see that a database lacks its last commits: if it was restored from \
             a dump or a snapshot, add --database-restored"
                .to_owned(),
        );
    }
    if may_lack_quorum && facts.federation.is_some() {
        plan.advice.push(
            "this machine cannot see that another region has declared its node lost: if `recover \
             --unsafe` has named this node with --lost, add --new-node"
                .to_owned(),
        );
    }
    if let Some(number) = facts.lost_revision {
        plan.losses.push(format!("revision {number}, which this machine's ledger has announced"));
    }
    plan.next.extend(facts.pending_fingerprint.iter().map(|key| facts.approval(key)));
    if facts.remaining.is_empty() {
        plan.next.extend(facts.lost_revision.map(|_| APPLY.to_owned()));
        if facts.was_out_of_service && facts.federation.is_some() {
            let region = &facts.region;
            plan.next.push(format!(
                "`exequatur region return {region}` in another region, if {region} is still out of service"
            ));
        }
    } else {
        plan.advice
            .push("the region is recovered already, and no node has finished that".to_owned());
        plan.next.extend(facts.remaining.iter().filter(|step| *step != RUN).cloned());
    }
    plan
}

const RUN: &str = "`exequatur run` here";
const APPLY: &str = "`exequatur apply` with the newest files";

fn new_node(facts: &RegionFacts) -> String {
    if facts.node == NodeFact::Missing {
        return "make a new node".to_owned();
    }
    "make a new node, and keep what is left of the old one as `NAME.before-N`".to_owned()
}

fn rejoin(facts: &RegionFacts) -> RecoveryPlan {
    RecoveryPlan {
        action: RecoveryAction::Rejoin,
        lost: [LostPart::Machines].into(),
        replaces_node: true,
        losses: vec!["this machine's node; other machines of the region run".to_owned()],
        steps: vec![new_node(facts), "join the other machines".to_owned()],
        next: vec![RUN.to_owned()],
        ..RecoveryPlan::default()
    }
}

fn reseal(facts: &RegionFacts) -> RecoveryPlan {
    let mut plan = RecoveryPlan {
        action: RecoveryAction::Reseal,
        lost: [LostPart::KeyStore].into(),
        steps: vec!["seal the secrets of the backup with the key store".to_owned()],
        next: vec!["restart the region's nodes, one at a time".to_owned()],
        ..RecoveryPlan::default()
    };
    describe_losses(facts, &mut plan);
    describe_costs(facts, &mut plan);
    plan
}

fn machine_runs(facts: &RegionFacts) -> PlanRefusal {
    if facts.unfinished.is_some() {
        return PlanRefusal::Overtaken;
    }
    let evidence = if facts.answering.is_empty() {
        "a node has the lock on its database".to_owned()
    } else {
        format!("these of its nodes answer: {}", list(&facts.answering))
    };
    PlanRefusal::MachineRuns { evidence }
}

fn losses(facts: &RegionFacts) -> RecoveryPlan {
    let had = |part| facts.had_lost(part);
    let replaces_identity = !facts.has_identity;
    let replaces_node = replaces_identity || !facts.has_sound_node() || had(LostPart::Machines);
    let mut interim_nodes = facts.interim_nodes.clone();
    if let Some(earlier) = facts.unfinished.as_ref().filter(|_| had(LostPart::Machines)) {
        interim_nodes.extend(facts.own_node.filter(|own| !earlier.lost_nodes.contains(own)));
    }
    let mut lost_nodes = BTreeSet::new();
    if replaces_node {
        let nodes = facts.other_nodes.iter().copied().chain(facts.own_node);
        lost_nodes.extend(nodes.filter(|node| !interim_nodes.contains(node)));
    }
    // What has taken whole machines may have taken the database too, and it may have been restored since.
    // That is unlikely only if the region's one machine has lost no more than its directory.
    let is_suspect = replaces_node
        && facts.unfinished.is_none()
        && (facts.node == NodeFact::Missing
            || !facts.other_nodes.is_empty()
            || facts.backup.is_some());
    let is_database_lost = !facts.has_database
        || had(LostPart::Database)
        || !facts.missing_commits.is_empty()
        || match facts.database_claim {
            DatabaseClaim::Unknown => is_suspect,
            DatabaseClaim::Intact => false,
            DatabaseClaim::Restored => true,
        };
    // The sealed secrets are in the database, and their loss with it says nothing of the key store.
    let lacks_wrapping_key =
        facts.has_unreadable_secrets || !(facts.has_secrets || is_database_lost);
    let parts = [
        (LostPart::Machines, replaces_node),
        (LostPart::Database, is_database_lost),
        (LostPart::KeyStore, replaces_identity || lacks_wrapping_key || had(LostPart::KeyStore)),
        (LostPart::Ledger, replaces_node && facts.federation.is_none()),
    ];
    lost_nodes
        .extend(facts.unfinished.iter().flat_map(|earlier| earlier.lost_nodes.iter().copied()));
    RecoveryPlan {
        action: RecoveryAction::Restore,
        lost: parts.into_iter().filter(|(_, is_lost)| *is_lost).map(|(part, _)| part).collect(),
        lost_nodes,
        interim_nodes,
        replaces_node,
        replaces_identity,
        ends_tokens: is_database_lost || replaces_identity,
        ..RecoveryPlan::default()
    }
}

/// Ends the tokens if those that an earlier recovery has ended would otherwise be valid. A new ledger cannot
/// tell them from the later ones.
fn repeat_earlier_cutoff(facts: &RegionFacts, plan: &mut RecoveryPlan) {
    let why = match facts.earlier_cutoff {
        EarlierCutoff::Pending => "an earlier recovery has not finished ending them",
        EarlierCutoff::InLedger if plan.lost.contains(&LostPart::Ledger) => {
            "only the lost ledger knew which of them a recent recovery has ended"
        }
        EarlierCutoff::InLedger | EarlierCutoff::None => return,
    };
    if !plan.ends_tokens {
        plan.ends_tokens = true;
        plan.advice.push(format!("the tokens end although the database is intact, because {why}"));
    }
}

fn check_federation(
    facts: &RegionFacts,
    federation: &FederationFacts,
    plan: &RecoveryPlan,
) -> Result<(), PlanRefusal> {
    let region = facts.region.clone();
    if !facts.has_peers {
        return Err(PlanRefusal::NoPeerPort);
    }
    if plan.replaces_identity && !facts.has_invite {
        return Err(PlanRefusal::NeedsInvite { region });
    }
    if federation.is_revoked && !plan.replaces_identity {
        return Err(PlanRefusal::Revoked { region });
    }
    // A node that stays has the ledger, and the others may need its vote. A database that is intact has
    // the present addresses and the revision in force.
    let needs_others = plan.replaces_node && (plan.ends_tokens || !facts.other_nodes.is_empty());
    if needs_others && facts.lacks_addresses {
        return Err(PlanRefusal::NoAddress { region });
    }
    if needs_others && !federation.has_report {
        return Err(PlanRefusal::NoAnswer { region, faults: federation.faults.join("\n") });
    }
    if needs_others && !federation.has_quorum {
        return Err(PlanRefusal::NoQuorum);
    }
    Ok(())
}

fn choose_revision(
    facts: &RegionFacts,
    plan: &RecoveryPlan,
) -> Result<RevisionChoice, PlanRefusal> {
    let Some(revision) = &facts.revision else { return Ok(RevisionChoice::None) };
    let Some(files) = &revision.files else { return Ok(RevisionChoice::Found) };
    if facts.lost_revision.is_some() {
        // The node refuses clients while it is behind the ledger, so the older revision is safe.
        let may_follow = files.objection.is_none();
        return Ok(if may_follow { RevisionChoice::Files } else { RevisionChoice::Found });
    }
    // Without a ledger, only the files can show that there was a later revision.
    let is_unknown =
        plan.lost.contains(&LostPart::Database) && plan.lost.contains(&LostPart::Ledger);
    if !is_unknown || files.is_earlier {
        return Ok(RevisionChoice::Found);
    }
    match files.objection.clone() {
        None => Ok(RevisionChoice::Files),
        Some(objection) => Err(PlanRefusal::Files { number: revision.number, objection }),
    }
}

fn describe_losses(facts: &RegionFacts, plan: &mut RecoveryPlan) {
    for part in &plan.lost {
        let text = match part {
            LostPart::Machines if plan.lost_nodes.is_empty() => "the region's nodes".to_owned(),
            LostPart::Machines => format!("the region's nodes: {}", list(&plan.lost_nodes)),
            LostPart::Database if !facts.has_database => "the database, which is empty".to_owned(),
            LostPart::Database if !facts.missing_commits.is_empty() => {
                format!("commits of the database: {}", facts.missing_commits.join("; "))
            }
            LostPart::Database if facts.database_claim == DatabaseClaim::Restored => {
                "the last commits of the database".to_owned()
            }
            LostPart::Database => {
                "perhaps the last commits of the database. If it was not restored, \
                                   --database-intact says so"
                    .to_owned()
            }
            LostPart::KeyStore if plan.replaces_identity => {
                "the key store, with the identity key and the signing keys".to_owned()
            }
            LostPart::KeyStore => "secrets that the key store can open".to_owned(),
            LostPart::Ledger => "the ledger".to_owned(),
        };
        plan.losses.push(text);
    }
    if !facts.has_secrets && !plan.lost.contains(&LostPart::KeyStore) {
        plan.losses
            .push("sealed secrets that were in the database, which the backup has".to_owned());
    }
    if facts.unfinished.is_some() {
        plan.advice.push("this finishes a recovery that was interrupted".to_owned());
    }
}

fn describe_steps(facts: &RegionFacts, plan: &mut RecoveryPlan) {
    let mut steps = Vec::new();
    if let Some(backup) = &facts.backup {
        let age = format_duration(backup.age);
        steps.push(format!("restore what the region lacks from the backup, which is {age} old"));
    }
    if plan.replaces_identity {
        steps.push("make new keys, and seal the secrets with the key store".to_owned());
    }
    if plan.replaces_node {
        steps.push(new_node(facts));
        let ledger = match (&facts.federation, plan.replaces_identity) {
            (None, _) => "found the ledger again, with the revocations in the database",
            (Some(_), false) => "join the ledger of the other regions",
            (Some(_), true) => "ask the other regions to accept the new identity key",
        };
        steps.push(ledger.to_owned());
    }
    if let Some(RevisionFacts { number, origin, since_backup, files, .. }) = &facts.revision {
        let origin = match origin {
            RevisionOrigin::Database => "the database",
            RevisionOrigin::Backup => "the backup",
            RevisionOrigin::StandIn(name) => name.as_str(),
            RevisionOrigin::StateCopy => "this machine's copy",
            RevisionOrigin::Files => "the files",
        };
        steps.push(match files.as_ref().filter(|_| plan.revision == RevisionChoice::Files) {
            Some(files) if files.is_announced => format!(
                "put this machine's files in force as revision {}, whose digest in the ledger they have",
                files.number
            ),
            Some(files) => format!(
                "put this machine's files in force as revision {}, after revision {number} from {origin}",
                files.number
            ),
            None => format!("continue with revision {number} from {origin}"),
        });
        steps
            .extend(since_backup.iter().map(|line| format!("keep, from after the backup, {line}")));
    }
    if plan.lost.contains(&LostPart::Ledger) {
        if facts.erasures.count > 0 {
            steps.push(format!(
                "have the first node repeat the erasures that were found ({}), and keep them in the new \
                 ledger",
                facts.erasures.count
            ));
        }
    } else if plan.lost.contains(&LostPart::Database) {
        steps.push("have the first node repeat the erasures that the ledger has".to_owned());
    }
    steps.push("leave a note, by which the first node records the recovery".to_owned());
    plan.steps = steps;
}

fn describe_costs(facts: &RegionFacts, plan: &mut RecoveryPlan) {
    let mut costs = facts.unusable.clone();
    let is_alone = plan.lost.contains(&LostPart::Ledger);
    let is_database_lost = plan.lost.contains(&LostPart::Database);
    if plan.ends_tokens {
        costs.push(
            "all tokens that the region has issued end, so clients must exchange again".into(),
        );
    }
    if plan.replaces_node && !facts.other_nodes.is_empty() {
        costs.push(
            "the lost nodes never start again. If one is only stopped or cut off, start that one instead"
                .into(),
        );
    }
    if is_database_lost {
        let has_image = facts.backup.as_ref().is_some_and(|backup| backup.has_database);
        costs.push(if facts.has_database || has_image {
            "audit records that neither the database nor a backup has are gone".into()
        } else {
            "all audit records are gone, except those in archives, bundles and streams".into()
        });
        costs.push(if is_alone {
            "blocks and lifts that neither the database nor a backup has are gone: repeat them"
                .into()
        } else {
            "blocks stay in the ledger. Revocations that had not reached it are gone".into()
        });
        costs.push(undone_withdrawals(facts));
        costs.extend(unknown_erasures(facts, plan));
        if facts.federation.is_some() {
            costs.push(
                "a border or stand-in whose approval was withdrawn since then may be approved again: \
                 check `exequatur status`, and withdraw it again"
                    .into(),
            );
            costs.push(
                "approvals that neither the database nor a backup has need `exequatur approve` again, \
                 as `exequatur status` will say"
                    .into(),
            );
        }
    }
    if is_alone || is_database_lost {
        let unread = facts.erasures.unread.iter();
        costs.extend(unread.map(|what| format!("erasures may be missed in {what}")));
    }
    if let Some(backup) = facts.backup.as_ref().filter(|backup| !backup.lacks_secrets.is_empty()) {
        costs.push(format!(
            "the backup lacks the later secrets {}: what they have sealed cannot be read, and \
             blocks and revocations of users since then have no effect and must be repeated, although \
             `exequatur revoke show` may list them. A newer backup avoids that",
            list(&backup.lacks_secrets)
        ));
    } else if !facts.has_secrets && is_database_lost {
        costs.push(
            "if a secret was rotated after the backup, blocks and revocations of users since then have \
             no effect and must be repeated, although `exequatur revoke show` may list them"
                .into(),
        );
    }
    let files = facts.revision.as_ref().and_then(|revision| revision.files.as_ref());
    let is_confirmed = facts.revision.as_ref().is_some_and(|revision| revision.is_confirmed);
    match (facts.lost_revision, plan.revision) {
        (Some(_), RevisionChoice::Files) => {}
        (Some(number), RevisionChoice::Found | RevisionChoice::None) => {
            let objection = files.and_then(|files| files.objection.as_ref());
            let objection = objection.map(|text| format!(". The files do not follow: {text}"));
            costs.push(format!(
                "revision {number} is lost, so the region serves no client until `exequatur apply`{}",
                objection.unwrap_or_default()
            ));
        }
        (None, _) if is_alone && is_database_lost && !is_confirmed => costs.push(
            "nothing shows whether there was a later revision: a client that one has removed is served \
             again, unless this machine's files are the newest"
                .into(),
        ),
        (None, _) => {}
    }
    if is_alone && !facts.knows_federation {
        costs.push(
            "nothing shows that the region belongs to a federation, so it continues alone. If it does, \
             add --invite with an invite of another region"
                .into(),
        );
    }
    plan.costs = costs;
    describe_doubtful_keys(facts, plan);
}

/// Names the shares and keys that operators may have given up after the backup.
fn describe_doubtful_keys(facts: &RegionFacts, plan: &mut RecoveryPlan) {
    if facts.backup.is_some() {
        plan.advice.push(
            "the two shares have been together on this machine, and may have been replaced since the \
             backup: afterwards, make new ones with `exequatur backup FILE --shares FIRST SECOND`"
                .into(),
        );
    }
    if plan.revokes_token_keys() {
        plan.costs.push(
            "nothing shows which keys were revoked last, so the node replaces all that sign tokens, \
             responses and status lists. The keys `identity`, `audit` and `witness` stay: repeat \
             `exequatur keys revoke` if one for audit logs was revoked"
                .into(),
        );
    }
}

/// Names what an older database undoes. Only its own lost records would show those commands.
fn undone_withdrawals(facts: &RegionFacts) -> String {
    let age = facts.backup.as_ref().map(|backup| backup.age);
    let since = match age.filter(|_| !facts.has_database) {
        Some(age) => format!("the backup was made, {} ago", format_duration(age)),
        None => "the last commit that the database has".to_owned(),
    };
    format!("holds may be gone or back: repeat each hold and release since {since}")
}

/// Names the erasures that no source can have. A node that stays has its ledger, and its copy of the orders.
fn unknown_erasures(facts: &RegionFacts, plan: &RecoveryPlan) -> Option<String> {
    if !plan.replaces_node {
        return None;
    }
    let since = match facts.erasures.backup_age {
        Some(age) => format!("the newest backup that was read, made {} ago", format_duration(age)),
        None => "the last commit that the database has".to_owned(),
    };
    Some(if plan.lost.contains(&LostPart::Ledger) {
        format!(
            "nothing shows the erasures after {since}, except those that are left in this machine's \
             directory, so their data may be back: name a later backup with --erasures-from, or repeat \
             each `exequatur subject erase` since then"
        )
    } else {
        format!(
            "an erasure that had not reached the ledger, as without a quorum, may be \
             undone if it came after {since}: repeat it"
        )
    })
}

fn describe_next(facts: &RegionFacts, plan: &mut RecoveryPlan) {
    let region = &facts.region;
    plan.next.push(RUN.to_owned());
    if facts.lost_revision.is_some() && plan.revision != RevisionChoice::Files {
        let files = facts.revision.as_ref().and_then(|revision| revision.files.as_ref());
        plan.next.push(match files.filter(|files| !files.flags.is_empty()) {
            Some(files) => {
                format!("{APPLY} (those of this machine need {})", files.flags.join(" "))
            }
            None => APPLY.to_owned(),
        });
    }
    if !facts.other_nodes.is_empty() && facts.has_peers {
        let old = if plan.replaces_node { " (`exequatur recover` on an old one)" } else { "" };
        plan.next
            .push(format!("`exequatur init`{old} and `exequatur run` on each further machine"));
    }
    if facts.lacks_addresses {
        // The others go on calling the node, and each call brings the addresses of its region.
        plan.advice.push(format!(
            "this machine knows no address of another region, and learns them only when they call it at \
             its former address. If that has changed, name a backup, or add --invite with an invite from \
             `exequatur region invite {region}` in another region. That also works afterwards"
        ));
    }
    let Some(federation) = facts.federation.as_ref().filter(|known| known.has_report) else {
        return;
    };
    let stand_in = federation.stand_in.as_ref().filter(|_| federation.is_in_service);
    if let Some(stand_in) = stand_in {
        plan.advice.push(format!(
            "the ledger has {region} in service, so {stand_in} does not serve its users: run `exequatur \
             region evacuate {region}` there"
        ));
    }
    if !federation.is_in_service {
        plan.next.push(format!("`exequatur region return {region}` in another region"));
    }
}

impl RegionFacts {
    /// Returns the step by which the other regions accept the identity key with this fingerprint.
    pub(super) fn approval(&self, fingerprint: &str) -> String {
        let others = self.federation.iter().flat_map(|federation| &federation.others);
        format!(
            "`exequatur approve {} --fingerprint {fingerprint}` in {}",
            self.region,
            list(others)
        )
    }
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
