//! The data in requests and replies about a region's configuration and the state of its federation.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::SocketAddr,
    path::PathBuf,
};

use exequatur_consensus::consensus::control::{ClusterStatus, NodeStatus};
use exequatur_core::{
    refusal::REGION_OUT_OF_SERVICE, region::RegionId, shell::word, time::UnixTime,
};
use exequatur_exchange::comparison::Comparison;
use exequatur_issuance::drills::DrillOutcome;
use exequatur_ledger::{LossCause, Outage, RegionState, drill::Drill};
use exequatur_platform::telemetry::health::Fault;
use exequatur_policy::{
    agreement::{Awaited, Proposal},
    bucket_probe::BucketProbe,
    change::{Difference, IrreversibleChange},
    config::ChangedValue,
    machine::{Absence, FigureGap, MachineName, MachineNames},
    revision::{Fingerprint, RevisionContent, RevisionHeader, WeakeningConsent},
    rollout::StopLimits,
    stand_in::{Abilities, StandInFault, StandInMachine, would_help},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An operator's decision about a proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Decision {
    /// The region that the proposal is about.
    pub region: RegionId,
    /// The [id of the proposal](Proposal::id) that the operator has seen. Another one is refused.
    pub id: Fingerprint,
    /// False if the operator rejects it.
    pub approves: bool,
    /// True if the approval may [end a stand-in that serves](OpenAgreement::ends_service_of).
    #[serde(default)]
    pub allow_irreversible: bool,
    /// The fingerprint by which the proposal was selected. It is needed to approve the new identity key of
    /// a region whose request has not reached this region yet.
    #[serde(default)]
    pub fingerprint: Option<String>,
    /// True if the approval of a region's new identity key does not renew the borders and stand-ins with it.
    #[serde(default)]
    pub without_renewal: bool,
}

/// Something that is not in force, because an approval is missing or on its way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OpenAgreement {
    /// The region that it is about, by whose name operators approve it.
    pub region: RegionId,
    /// What it is about.
    pub subject: Subject,
    /// What operators of this region can decide about.
    pub proposal: Option<Proposal>,
    /// What this region waits for.
    pub awaited: Option<Awaited>,
    /// The regions whose approval is missing, or that have rejected it.
    pub waits_for: BTreeSet<RegionId>,
    /// Those of `waits_for` that are out of service and in no drill, each with the ids of its nodes. A
    /// change of the document waits for such a region until it approves, is revoked, or has no node.
    pub absent: BTreeMap<RegionId, Vec<String>>,
    /// The reason why it does not go on.
    pub fault: Option<String>,
    /// The regions whose users would get no more tokens, because it ends the stand-in that serves them.
    pub ends_service_of: BTreeSet<RegionId>,
    /// True if `awaited` is only about what this region does with records of the other one's users.
    pub awaits_only_keeping: bool,
    /// This region's stand-ins, if `awaited` is about them. The other region approves each for its border to
    /// here, and a new one is no stand-in until then.
    pub awaited_stand_ins: BTreeSet<RegionId>,
}

/// The subject of an agreement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AgreementSubject")]
pub enum Subject {
    /// A border or a stand-in between this region and the other one.
    Border,
    /// A change of the federation document.
    Document,
    /// Requests to join with an invite of this region. An operator selects one by its fingerprint.
    Request,
    /// This region's invite for one that returns with a new identity key, and has sent no request yet.
    Invite,
}

impl OpenAgreement {
    /// Says for each region that is out of service and has not approved how the change can go on.
    pub fn describe_absent(&self) -> impl Iterator<Item = String> {
        let absent = self.absent.iter().filter(|_| self.awaited == Some(Awaited::Approval));
        absent.map(|(region, nodes)| {
            let remove = |node| format!("`exequatur node remove {node} --yes-permanently {node}`");
            let commands: Vec<String> = nodes.iter().map(|node| remove(word(node))).collect();
            format!(
                "{region} is out of service, which is no approval. It can approve as soon as one of its \
                 nodes runs. Only if its operators confirm that they are all lost, run {} in two other \
                 regions, or in the only other one. Changes then come into force without the approval of \
                 {region}, which can still be recovered",
                commands.join(" and ")
            )
        })
    }

    /// Returns the proposal, unless operators of this region have approved it.
    #[must_use]
    pub fn unapproved(&self) -> Option<&Proposal> {
        self.proposal.as_ref().filter(|proposal| !proposal.is_approved)
    }
}

/// What a revision is made from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "RevisionSource")]
pub enum Source {
    /// An operator's files.
    Files {
        /// Their content.
        content: RevisionContent,
        /// The canonical path of the region file, if it is on the node's machine.
        path: Option<PathBuf>,
    },
    /// An earlier revision, by default the one before that in force.
    Revision(Option<u64>),
}

/// A request to put a revision in force, or to try it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplyRequest {
    /// The source of the revision.
    pub source: Source,
    /// The [id of the plan](Plan::id) that the operator has seen. Another plan is refused.
    pub plan: Option<String>,
    /// The share in hundredths of a percent and the limits, if it is only tried. A shadow has the
    /// share 0.
    pub trial: Option<(u16, StopLimits)>,
    /// True if it may undo [revisions from other files](Plan::overwrites), or
    /// [a rollback](Plan::undoes_rollback).
    #[serde(default)]
    pub overwrite: bool,
    /// True if it may [restore credentials](Plan::restores).
    #[serde(default)]
    pub restore_credentials: bool,
    /// True if it may make [changes that cannot be undone](Plan::irreversible).
    #[serde(default)]
    pub allow_irreversible: bool,
    /// The reason, as one line.
    pub reason: Option<String>,
}

/// What would change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    /// Identifies the source together with what is in force: 64 hexadecimal digits.
    pub id: String,
    /// The revision in force, or `None` if the node has none.
    pub revision: Option<u64>,
    /// True if the source differs from that revision.
    pub has_changes: bool,
    /// The differences from that revision.
    #[serde(flatten)]
    pub difference: Difference,
    /// The machine settings that differ from those that the node has started with.
    pub needs_restart: Vec<ChangedValue>,
    /// The keys of the machine settings that differ on the region's other running machines, by node id.
    /// The node's own region file is not compared with them.
    pub other_machines: BTreeMap<String, Vec<String>>,
    /// The words by which `exequatur status` names these machines, by node id.
    pub machine_labels: BTreeMap<String, String>,
    /// True if the source is the region file that the node reads at its start.
    pub is_own_file: bool,
    /// The address at which the node begins to accept other nodes.
    pub opens_peer_port: Option<SocketAddr>,
    /// The clients that are removed. Their tokens end.
    pub removed_clients: Vec<String>,
    /// The credentials that come back, each with the revision that has removed it.
    pub restores: Vec<(String, u64)>,
    /// Present if the source undoes lost revisions, so that unknown credentials may come back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes_lost: Option<LostRevisions>,
    /// The changes that a rollback would not undo.
    pub irreversible: Vec<IrreversibleChange>,
    /// The audit periods in force that a rollback keeps, because the earlier revision has shorter ones.
    pub kept_periods: Vec<String>,
    /// True if a rollback keeps the roles in force, because the earlier revision has others.
    pub keeps_roles: bool,
    /// True if a rollback keeps the guarantees in force, because the earlier revision has others.
    pub keeps_guarantees: bool,
    /// The ways in which it weakens guarantees, as sentences. No flag of an apply permits them.
    pub weakens: Vec<String>,
    /// The consent to exactly these weakenings, if there is one.
    pub weakening_consent: Option<WeakeningConsent>,
    /// The changed keys that only an operator with the role `admin` may change.
    pub needs_admin: Vec<String>,
    /// The revisions that were made from other files since these ones last matched.
    pub overwrites: Vec<u64>,
    /// The rollback that has withdrawn these very files.
    pub undoes_rollback: Option<u64>,
    /// All that would go to each region to which more goes than now, in the words that its operators see.
    pub proposes: Vec<String>,
    /// True if a candidate is being tried, which a plain apply ends.
    pub ends_trial: bool,
    /// Findings that prevent nothing.
    pub warnings: Vec<String>,
}

impl Plan {
    /// Returns whether it needs the consent to restore credentials.
    #[must_use]
    pub const fn may_restore_credentials(&self) -> bool {
        !self.restores.is_empty() || self.undoes_lost.is_some()
    }

    /// Returns the flags of `exequatur apply` that it needs.
    #[must_use]
    pub fn consent_flags(&self) -> Vec<&'static str> {
        let flags = [
            ("--overwrite", !self.overwrites.is_empty() || self.undoes_rollback.is_some()),
            ("--restore-credentials", self.may_restore_credentials()),
            ("--allow-irreversible", !self.irreversible.is_empty()),
        ];
        flags.into_iter().filter(|(_, is_needed)| *is_needed).map(|(flag, _)| flag).collect()
    }
}

/// Revisions that the ledger has announced, and of which nothing shows what they have removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostRevisions {
    /// The earlier revision that the source equals. Without one, the ledger shows that a lost revision may
    /// have withdrawn something.
    pub equals: Option<u64>,
    /// The last of the lost revisions.
    pub last: u64,
}

impl fmt::Display for LostRevisions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = self.last;
        match self.equals {
            Some(number) => write!(
                f,
                "these files are those of revision {number}; what revisions up to {last} have removed \
                 comes back, clients and their credentials too"
            ),
            None => write!(
                f,
                "a lost revision may have withdrawn something; what revisions up to {last} have removed \
                 comes back if these files have it, clients and their credentials too"
            ),
        }
    }
}

/// What is in force after a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApplyOutcome {
    /// The revision in force.
    pub revision: u64,
    /// The earlier revision that it equals, after a rollback.
    pub equals: Option<u64>,
    /// The number of running machines that have confirmed it.
    pub confirmed: usize,
    /// The number of running machines.
    pub machines: usize,
    /// The stand-ins that have their copy.
    pub copied_to: Vec<RegionId>,
    /// What is not settled with other regions.
    pub agreements: Vec<OpenAgreement>,
    /// What has not happened yet, and goes on by itself.
    pub pending: Vec<String>,
    /// Findings that have prevented nothing.
    pub warnings: Vec<String>,
}

/// The copy by which a region stands in for another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CopyOverview {
    /// The revision of the other region that it is a copy of.
    pub revision: u64,
    /// The time at which that revision was applied.
    pub applied_at: UnixTime,
    /// The seconds since then.
    pub age_seconds: u64,
    /// The oldest revision whose copy may be served.
    pub minimum_revision: u64,
    /// Whether it is served.
    pub state: CopyState,
}

impl fmt::Display for CopyOverview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { revision, minimum_revision, age_seconds, .. } = *self;
        let age = match age_seconds {
            0..120 => format!("{age_seconds} s"),
            120..7_200 => format!("{} min", age_seconds / 60),
            7_200..172_800 => format!("{} h", age_seconds / 3_600),
            _ => format!("{} days", age_seconds / 86_400),
        };
        write!(f, "the copy of revision {revision}, which was applied {age} ago")?;
        if self.state != CopyState::Current {
            write!(f, " and has what revisions up to {minimum_revision} have withdrawn")?;
        }
        Ok(())
    }
}

/// Whether a stand-in serves by its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CopyState {
    /// The other region has withdrawn nothing since, so the copy is served in a failover.
    Current,
    /// The other region has withdrawn something since, so the copy is not served.
    Outdated,
    /// It is outdated, and served because an operator has accepted that.
    OlderAccepted,
}

/// The revisions of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevisionList {
    /// The headers whose signature the node has verified, the oldest first.
    pub revisions: Vec<RevisionHeader>,
    /// The candidates that are or were tried, the oldest first.
    pub candidates: Vec<TriedCandidate>,
    /// The reason why earlier revisions or candidates are missing, if they are.
    pub gap: Option<String>,
}

/// A candidate in the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TriedCandidate {
    /// The digest of its signed header, by which the audit log names it.
    pub id: Fingerprint,
    /// The header. Its number is that of the revision which the candidate was meant to become.
    #[serde(flatten)]
    pub header: RevisionHeader,
    /// The share that it applies to now, in hundredths of a percent; `None` if its trial has ended.
    pub share: Option<u16>,
}

/// A candidate with its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShownCandidate {
    /// The [id](TriedCandidate::id) of the candidate.
    pub candidate: Fingerprint,
    /// The files. The region file has the machine settings that the node has started with.
    #[serde(flatten)]
    pub content: RevisionContent,
}

/// A revision with its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShownRevision {
    /// The number of the revision.
    pub revision: u64,
    /// The share of the candidate that is being tried beside it, in hundredths of a percent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub candidate_share: Option<u16>,
    /// The files. The region file has the machine settings that the node has started with.
    #[serde(flatten)]
    pub content: RevisionContent,
}

/// The uses of a client's secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SecretUses {
    /// When each secret was last used at any machine since the client has two, in the order of the file.
    pub last_used: Vec<Option<UnixTime>>,
    /// The machines that seem to run, but did not answer, as `exequatur status` names them.
    pub silent_machines: Vec<String>,
}

/// The answers of the probes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Probe {
    /// True if the node should get requests.
    pub ready: bool,
    /// The reason why only a restart repairs the node, if there is one.
    pub restart_reason: Option<String>,
    /// The health checks that fail or are degraded.
    pub faults: Vec<Fault>,
}

/// What works in a federation, as one node has just found out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Overview {
    /// The faults of that node.
    pub faults: Vec<Fault>,
    /// All regions.
    pub regions: Vec<RegionOverview>,
    /// What is not settled between that node's region and others.
    pub agreements: Vec<OpenAgreement>,
    /// The configuration of that node's region, if the node follows revisions.
    pub configuration: Option<ConfigurationOverview>,
    /// The transmitters of security events to that node's region.
    pub transmitters: Vec<TransmitterOverview>,
    /// The clients whose logout tokens that node's region accepts.
    pub logout_clients: Vec<LogoutClientOverview>,
    /// The borders from and to that node's region. It does not know those between others.
    pub borders: Vec<BorderOverview>,
    /// The stand-ins with a last day that that node's region has or is.
    #[serde(default)]
    pub stand_in_ends: Vec<StandInEnd>,
    /// The resources of that node's region that have `provider_subject_until`, each with the time from
    /// which its new tokens lack the provider's id.
    pub provider_subjects_until: BTreeMap<String, UnixTime>,
    /// The keys that sign in that node's region.
    pub signing_keys: Vec<KeyOverview>,
    /// The last drill that has ended in that node's region.
    pub last_drill: Option<DrillOutcome>,
    /// By stand-in of that node's region: the end of the last drill in which a service has accepted a token
    /// that came from it through the balancer. A stand-in without such a drill has no entry.
    pub balancer_proofs: BTreeMap<String, UnixTime>,
    /// The backups of that node's region, unless the node does not know of them.
    pub backup: Option<BackupOverview>,
    /// The audit archives of that node's region.
    pub archives: Vec<ArchiveOverview>,
    /// The erasures of persons that are not complete.
    pub erasures: ErasureOverview,
    /// The present traffic of that node alone, or `None` in the first seconds after its start.
    pub traffic: Option<TrafficOverview>,
}

/// What one machine has answered in about the last minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrafficOverview {
    /// The time that the counts cover, in milliseconds. It is shorter in the node's first minute.
    pub window_ms: u64,
    /// The endpoints that had requests, by the name that they have in metrics.
    pub endpoints: BTreeMap<String, EndpointTraffic>,
    /// The cache of exchanged tokens and checked regional tokens.
    pub cache: CacheOverview,
}

/// The recent requests of one endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndpointTraffic {
    /// Their number, with the refused ones.
    pub requests: u64,
    /// The numbers of the refused ones, by error id.
    pub refusals: BTreeMap<String, u64>,
    /// Their response times. Requests that no endpoint has answered have none.
    pub latency: Option<Latency>,
}

/// Response times inside the node. Each is the upper limit of a histogram's bucket in microseconds, or
/// `None` if the time is above all limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Latency {
    /// The time within which half of the requests were answered.
    pub median_micros: Option<u32>,
    /// The time within which 99 % of the requests were answered.
    pub p99_micros: Option<u32>,
}

/// The recent use and the present size of a machine's cache of tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CacheOverview {
    /// The number of recent lookups that found a valid entry.
    pub hits: u64,
    /// The number of recent lookups that found none.
    pub misses: u64,
    /// The number of entries that were recently removed for lack of room.
    pub evictions: u64,
    /// The present number of entries.
    pub entries: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// The size in bytes above which entries are evicted.
    pub capacity_bytes: u64,
    /// True if entries were evicted during at least half of the last minute.
    pub is_too_small: bool,
}

/// The erasures of persons that are not complete, in an overview.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErasureOverview {
    /// The number of this region's orders that the ledger lacks, so that no other region knows of them.
    pub unsent: u64,
    /// The time of the oldest of them.
    pub unsent_since: Option<UnixTime>,
    /// The reason why the node's last proposal of one has failed.
    pub fault: Option<String>,
    /// The regions in which something is open.
    pub regions: Vec<OpenErasures>,
}

/// The erasures that are open in one region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OpenErasures {
    /// The name of the region.
    pub region: String,
    /// The number of erasures in the ledger that it has not confirmed.
    pub unconfirmed: u64,
    /// The time at which the oldest of them was ordered.
    pub since: Option<UnixTime>,
    /// The number of erasures that a hold, `audit.minimum` or unreadable data keeps open there.
    pub held_back: u64,
}

/// An audit archive in an overview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveOverview {
    /// The name of its `[[audit.archive]]`.
    pub name: String,
    /// True for a bucket, and false for a folder, which is not tested.
    pub is_bucket: bool,
    /// The node's latest test of the bucket, or `None` if none has ended yet.
    pub probe: Option<BucketProbe>,
}

/// The backups of a region, in an overview.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupOverview {
    /// The time of the last complete one, or `None` if the region has made none.
    pub made_at: Option<UnixTime>,
}

/// A border in an overview, as far as it is approved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BorderOverview {
    /// The id of the rule.
    pub rule: String,
    /// The home region of the users.
    pub from: String,
    /// The region, or the issuer of a server outside the federation.
    pub to: String,
    /// The claims that cross, besides a pseudonym.
    pub claims: Vec<String>,
    /// The purposes.
    pub purposes: Vec<String>,
    /// The time from which the rule permits nothing.
    pub expires: UnixTime,
    /// The reason why it permits nothing now: `not approved`, `expired` or `suspended`.
    pub closed: Option<String>,
}

/// The end of a region's role as a stand-in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StandInEnd {
    /// The home region of the users.
    pub home: String,
    /// The stand-in.
    pub stand_in: String,
    /// The end of the last day that both have approved. Without an approval, that of the home region's file.
    pub expires: UnixTime,
}

/// A key that signs, in an overview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyOverview {
    /// What it signs.
    pub purpose: String,
    /// Its `kid` in tokens.
    pub kid: String,
    /// The time at which its age makes a rotation due, or `None` if one has begun.
    pub rotation_due: Option<UnixTime>,
}

/// A transmitter of security events in an overview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TransmitterOverview {
    /// The name of its `[[provider]]`.
    pub provider: String,
    /// Its `iss`.
    pub issuer: String,
    /// The region for whose users it is heard, if the node's region hears it as a stand-in.
    pub home: Option<String>,
    /// The time at which it signed the latest token that a machine of the region has accepted.
    pub last_heard: Option<UnixTime>,
}

/// A value of `logout_audience` in an overview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LogoutClientOverview {
    /// The name of its `[[provider]]`.
    pub provider: String,
    /// The client's id at the provider.
    pub client: String,
    /// The region for whose users it is heard, if the node's region hears it as a stand-in.
    pub home: Option<String>,
    /// The time of the latest logout token for it that a machine of the region has accepted.
    pub last_heard: Option<UnixTime>,
}

/// A region in an overview.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionOverview {
    /// The name of the region.
    pub region: String,
    /// True if the region is in service.
    pub serves: bool,
    /// True if other regions have revoked it. It returns only with a new identity key.
    pub is_revoked: bool,
    /// True if the region only votes and witnesses. It has no users, and needs no stand-in.
    pub is_tiebreaker: bool,
    /// The region that stands in for it now.
    pub served_by: Option<String>,
    /// The regions that may stand in for it.
    pub stand_ins: Vec<String>,
    /// For each of these, why it would not serve the region's users if the region were lost now, or does
    /// not serve them. It is ready if its list is empty.
    pub stand_in_faults: BTreeMap<String, BTreeSet<StandInFault>>,
    /// The stand-ins whose failover keys count for it now: from an evacuation until 3 minutes after its end.
    pub open_windows: BTreeSet<String>,
    /// The revision that it has announced.
    pub revision: Option<u64>,
    /// The time for which it has not answered the node that was asked, in seconds; `None` if it is heard.
    pub silent_seconds: Option<u64>,
    /// Why and for how long it has been lost, by the questions of that node.
    pub loss: Option<RegionLoss>,
    /// The requests to evacuate or return it that wait for a second region.
    pub requests: Vec<WaitingRequest>,
    /// The `region.failover.after` that it has announced, in seconds. A stand-in must approve it too.
    pub failover_after_seconds: Option<u64>,
    /// True if it is evacuated, and no operator has taken part in that.
    pub is_evacuated_automatically: bool,
    /// Its nodes by id, each with its answer.
    pub nodes: BTreeMap<String, Option<NodeSummary>>,
    /// The names of its machines by node id, also of those that do not answer.
    pub names: BTreeMap<String, MachineName>,
    /// What the silence of each machine means, by node id. It is not known if no
    /// machine of the region answers.
    pub absences: BTreeMap<String, Absence>,
    /// The drills that run in it.
    pub drills: Vec<DrillOverview>,
}

/// The loss of a region, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionLoss {
    /// The cause now.
    pub cause: LossCause,
    /// The time for which the region has issued no tokens for any such cause, in seconds.
    pub seconds: u64,
}

/// A request to change the state of a region, which waits for a second region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WaitingRequest {
    /// The region that asks.
    pub by: String,
    /// The requested state.
    pub state: RegionState,
    /// The requested stand-in.
    pub stand_in: Option<String>,
    /// True if a node asks, and no operator.
    pub is_automatic: bool,
    /// The time at which the request ends at the latest.
    pub until: UnixTime,
}

/// How far a change of a region's state has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionProgress {
    /// The state of the region now.
    pub state: RegionState,
    /// The region that the ledger names as its stand-in now.
    pub stand_in: Option<String>,
    /// The reason why that stand-in does not serve all of its users, with the next step.
    pub unserved: Option<String>,
    /// The regions out of service that have this one as their stand-in. It serves their users only while it
    /// is in service itself.
    pub stands_in_for: Vec<String>,
    /// True while an operator's request of the node's region waits for a second region.
    pub is_waiting: bool,
    /// The requests of all regions that wait.
    pub requests: Vec<WaitingRequest>,
    /// The likely reason why no second region confirms an evacuation or a return, with the next step.
    pub advice: String,
}

/// A drill that runs in a region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrillOverview {
    /// The kind: `evacuation`, `leader_loss` or `region_loss`.
    pub drill: String,
    /// The ids of the nodes that run it. It is empty if only the ledger shows the drill.
    pub nodes: Vec<String>,
    /// The time until it ends by itself on the last of them, in seconds.
    pub seconds_left: Option<u64>,
    /// The time of that end, by the clock of the node that was asked.
    pub until: Option<UnixTime>,
    /// The number of requests that have failed for other reasons, in the whole region.
    pub failed: u64,
    /// The ids of the nodes that tell nothing of drills, because they are silent.
    pub uncounted: Vec<String>,
    /// True if the region falls silent in this drill, so that other regions must evacuate it.
    pub is_silent: bool,
    /// True if the drill should have ended, and its region have returned. It then explains no fault.
    pub is_overdue: bool,
}

/// What a node tells every other one about itself. It has no operators' names and no reasons, which
/// may name clients or hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeSummary {
    /// The revision that it has loaded.
    pub revision: Option<u64>,
    /// The health checks that fail, each with the time for which that has lasted, in seconds.
    pub failed: BTreeMap<String, u64>,
    /// The error id that every exchange of its own region would get now.
    pub refusal: Option<String>,
    /// The home regions of which it refuses so many users that this is a lockout.
    pub refused_users: BTreeMap<String, RefusedUsers>,
    /// Its copies of other regions' rules.
    pub copies: BTreeMap<String, CopyOverview>,
    /// The regions that it is a stand-in for, each with the reasons why it could not serve their users.
    pub stand_in_faults: BTreeMap<String, BTreeSet<StandInFault>>,
    /// True if its disk has no space for entries of the ledger.
    pub is_disk_full: bool,
    /// True if its cache of tokens keeps evicting entries for lack of room.
    pub is_cache_too_small: bool,
    /// The regions whose users it serves now.
    pub serves_for: BTreeSet<String>,
    /// What has reached it at its address for each region that it is a stand-in for.
    pub arrivals: BTreeMap<String, Arrivals>,
    /// The regions that it takes over from without an operator, each with the time in seconds for which
    /// that region must be lost.
    pub failover_after: BTreeMap<String, u32>,
    /// The part of its region that keeps it from issuing tokens.
    pub outage: Option<Outage>,
    /// The regions in which a machine without an outage has answered its last question.
    pub hears: BTreeSet<String>,
    /// The number of its audit records that the ledger does not vouch for yet.
    pub unanchored_records: u64,
    /// The number of its audit records that its newest checkpoint covers, or `None` if it knows of no
    /// checkpoint.
    pub checkpoint_records: Option<u64>,
    /// The number of that checkpoint's cosignatures.
    pub checkpoint_cosignatures: u64,
    /// The number of its revocations that the ledger does not have yet.
    pub pending_revocations: u64,
    /// The age of its view of revocations, or `None` if that is not confirmed since its start.
    pub view_age_ms: Option<u64>,
}

/// The users of one home region who have asked a machine in the last five minutes, during a lockout. The
/// numbers are those of a sample of at most 1,024 users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RefusedUsers {
    /// The most frequent cause.
    pub error_id: String,
    /// The number of users who are refused.
    pub refused: u32,
    /// The number of those who are served.
    pub served: u32,
}

/// What has reached a stand-in at its address for one home region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Arrivals {
    /// The number of requests of authenticated clients since its duty began.
    pub requests: u64,
    /// The age of the last of them in seconds.
    pub request_age_seconds: Option<u64>,
    /// The age in seconds of the last request for `/in-service`, which a balancer sends at all times.
    pub check_age_seconds: Option<u64>,
}

impl Arrivals {
    /// The longest life of a stand-in's token. After that time without a request, no client has one.
    const REQUEST_AGE_SECONDS_MAX: u64 = 120;
    /// Twice the longest usual interval of a balancer's health checks.
    const CHECK_AGE_SECONDS_MAX: u64 = 60;

    /// Returns whether a request has arrived within the last two minutes.
    #[must_use]
    pub fn has_requests(self) -> bool {
        self.request_age_seconds.is_some_and(|age| age <= Self::REQUEST_AGE_SECONDS_MAX)
    }

    /// Returns whether a check has arrived within the last minute. Anyone can send one, so only their
    /// absence says something about the balancer.
    #[must_use]
    pub fn has_checks(self) -> bool {
        self.check_age_seconds.is_some_and(|age| age <= Self::CHECK_AGE_SECONDS_MAX)
    }

    fn plus(self, other: Self) -> Self {
        let youngest = |own: Option<u64>, theirs: Option<u64>| own.into_iter().chain(theirs).min();
        Self {
            requests: self.requests.saturating_add(other.requests),
            request_age_seconds: youngest(self.request_age_seconds, other.request_age_seconds),
            check_age_seconds: youngest(self.check_age_seconds, other.check_age_seconds),
        }
    }
}

/// The configuration of a region in an overview.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigurationOverview {
    /// The revision that the node has loaded.
    pub revision: Option<RevisionHeader>,
    /// The candidate that is or was tried.
    pub trial: Option<TrialOverview>,
    /// The running machines whose files need an operator, by node id, each with the reason. Files that
    /// are only older than the revision in force need none.
    pub other_files: BTreeMap<String, String>,
    /// The consent to weakening guarantees that waits for its revision.
    pub weakening_consent: Option<WeakeningConsent>,
    /// What the revision in force has, and a new one must not have.
    #[serde(default)]
    pub objections: Vec<String>,
}

/// A trial in an overview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrialOverview {
    /// The operator who began it.
    pub operator: String,
    /// The share of the subjects in hundredths of a percent: 0 for a shadow.
    pub share: u16,
    /// The reason why the candidate was withdrawn, if it was.
    pub withdrawn: Option<String>,
    /// The [id](TriedCandidate::id) of the candidate.
    pub candidate: Fingerprint,
    /// The differences in the requests to the region, as far as `machines` has no gap.
    pub comparison: Comparison,
    /// The part of each machine of the region in `comparison`, by node id.
    pub machines: BTreeMap<String, TrialPart>,
}

/// The part of one machine in the figures of a trial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrialPart {
    /// The number of its requests that are in the figures.
    pub compared: u64,
    /// The reason why some or all of its requests are not.
    pub gap: Option<FigureGap>,
}

impl NodeSummary {
    /// Returns what the node can do for a failover.
    #[must_use]
    pub fn abilities(&self) -> Abilities {
        // These health checks fail for the users of one provider, and the node stays in rotation.
        let is_partial = |name: &String| name == "issuer_keys" || name == "user_api";
        Abilities {
            follows: !self.is_disk_full && !self.failed.contains_key("consensus"),
            issues: self.failed.keys().all(is_partial),
        }
    }

    /// Returns whether the node passes its health checks, and would consider an exchange.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.failed.is_empty() && self.refusal.is_none()
    }

    /// Returns the error id that every exchange would get, unless a drill or an evacuation is the cause.
    #[must_use]
    pub fn unintended_refusal(&self) -> Option<&str> {
        self.refusal.as_deref().filter(|id| *id != REGION_OUT_OF_SERVICE.as_str())
    }

    /// Returns what the node says about itself as a stand-in for `home`.
    #[must_use]
    pub fn as_stand_in(&self, home: &str) -> StandInMachine {
        let faults = self.stand_in_faults.get(home).cloned();
        let faults = faults.unwrap_or_else(|| [StandInFault::NoCopy].into());
        StandInMachine { issues: self.abilities().issues, faults }
    }
}

impl RegionOverview {
    /// Returns the time in seconds for which the region has been silent, or without its database or key
    /// store.
    #[must_use]
    pub fn lost_seconds(&self) -> Option<u64> {
        self.loss.map(|loss| loss.seconds).or(self.silent_seconds)
    }

    /// Returns whether a node is silent, and another machine has joined in its place.
    #[must_use]
    pub fn is_replaced(&self, node: &str) -> bool {
        self.absences.get(node) == Some(&Absence::Replaced)
    }

    /// Returns whether a drill keeps the region silent, and ends by itself.
    #[must_use]
    pub fn is_silent_by_drill(&self) -> bool {
        self.drills.iter().any(|drill| drill.is_silent && !drill.is_overdue)
    }

    /// Returns whether a drill has stopped a node, which starts again by itself.
    #[must_use]
    pub fn is_stopped_by_drill(&self, node: &str) -> bool {
        let stopping = self.drills.iter().filter(|drill| drill.drill == Drill::LeaderLoss.as_str());
        stopping.flat_map(|drill| &drill.nodes).any(|stopped| stopped == node)
    }
}

impl TrialOverview {
    /// Returns the machines whose requests are not all in the figures, by node id.
    pub fn gaps(&self) -> impl Iterator<Item = (&str, FigureGap)> {
        self.machines.iter().filter_map(|(node, part)| Some((node.as_str(), part.gap?)))
    }
}

/// The blocks and suspensions that the ledger has of a region, and of those that it stands in for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Blocks {
    /// The blocks of operators.
    pub blocks: Vec<Block>,
    /// The number of blocks of accounts that providers have disabled, by region.
    pub disabled_accounts: BTreeMap<String, u64>,
    /// The number of this node's revocations that the ledger does not have yet. They are not listed.
    pub pending: u64,
}

/// A block of a client or a subject, or the suspension of a border.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Block {
    /// The region that the target belongs to.
    pub region: String,
    /// `client`, `subject` or `border`.
    pub kind: String,
    /// The id. It is `None` for a subject, of which the ledger has only a digest, and for what the
    /// revision in force does not have.
    pub name: Option<String>,
    /// The end of the block.
    pub until: UnixTime,
}

impl Overview {
    /// Returns the known names of the machines of all regions.
    #[must_use]
    pub fn names(&self) -> MachineNames {
        let mut names = MachineNames::default();
        for region in &self.regions {
            for (node, name) in &region.names {
                names.insert(node.clone(), region.region.clone(), name.clone());
            }
        }
        names
    }

    /// Returns the region with this name.
    #[must_use]
    pub fn region(&self, name: &str) -> Option<&RegionOverview> {
        self.regions.iter().find(|region| region.region == name)
    }

    /// Returns the answer of a member, unless it is silent.
    #[must_use]
    pub fn answer(&self, member: &NodeStatus) -> Option<&NodeSummary> {
        self.region(&member.region)?.nodes.get(&member.node.to_string())?.as_ref()
    }

    /// Returns whether the node that was asked has no leader because most voters do not answer it. A
    /// drill that keeps its region silent is no such lack.
    #[must_use]
    pub fn lacks_voters(&self, status: &ClusterStatus) -> bool {
        let voters = || status.nodes.iter().filter(|node| node.voter);
        status.leader.is_none()
            && voters().filter_map(|voter| self.answer(voter)).count() <= voters().count() / 2
            && !self.region(&status.region).is_some_and(RegionOverview::is_silent_by_drill)
    }

    /// Returns the copy of the rules of `home` that a machine of a stand-in has in this state.
    #[must_use]
    pub fn copy(&self, stand_in: &str, home: &str, state: CopyState) -> Option<CopyOverview> {
        let machines = self.region(stand_in)?.nodes.values().flatten();
        machines.filter_map(|node| node.copies.get(home).copied()).find(|copy| copy.state == state)
    }

    /// Returns why a stand-in would not serve the users of `home` if that region were lost now, or does
    /// not serve them. It is ready, or serves, if there is no reason.
    #[must_use]
    pub fn stand_in_faults(&self, stand_in: &str, home: &str) -> BTreeSet<StandInFault> {
        if let Some(faults) = self.region(home).and_then(|home| home.stand_in_faults.get(stand_in))
        {
            return faults.clone();
        }
        // The node has not judged this pair, so only the reports of the stand-in's machines are known.
        let answers =
            self.region(stand_in).into_iter().flat_map(|other| other.nodes.values().flatten());
        let faults = answers.map(|node| node.as_stand_in(home).faults);
        faults.reduce(|all, more| &all | &more).unwrap_or_else(|| [StandInFault::Silent].into())
    }

    /// Returns what has reached a stand-in for `home`, over all of its machines that answer.
    #[must_use]
    pub fn arrivals(&self, stand_in: &str, home: &str) -> Arrivals {
        let machines =
            self.region(stand_in).into_iter().flat_map(|other| other.nodes.values().flatten());
        let each = machines.filter_map(|node| node.arrivals.get(home).copied());
        each.fold(Arrivals::default(), Arrivals::plus)
    }

    /// Returns whether a stand-in has no [fault](Self::stand_in_faults), or `None` if none of its nodes
    /// answers.
    #[must_use]
    pub fn is_ready_to_stand_in(&self, stand_in: &str, home: &str) -> Option<bool> {
        let faults = self.stand_in_faults(stand_in, home);
        (!faults.contains(&StandInFault::Silent)).then_some(faults.is_empty())
    }

    /// Returns the time in seconds after which a lost region is evacuated without an operator. It is
    /// `None` unless the region has turned that on, a stand-in that answers has approved it, and two
    /// other regions are in service. A stand-in must also be [of help](Self::helpful_stand_in).
    #[must_use]
    pub fn automatic_failover(&self, home: &str) -> Option<u64> {
        let region = self.region(home)?;
        // One other region must request the evacuation, and a second one must confirm it.
        self.regions.iter().filter(|other| other.serves && other.region != home).nth(1)?;
        let approved = region.stand_ins.iter().filter_map(|stand_in| {
            let machines = self.region(stand_in)?.nodes.values().flatten();
            machines.filter_map(|machine| machine.failover_after.get(home)).max()
        });
        Some(region.failover_after_seconds?.max((*approved.min()?).into()))
    }

    /// Returns the first stand-in of a region that is ready, or else the first that would serve some of
    /// its users.
    #[must_use]
    pub fn helpful_stand_in(&self, home: &str) -> Option<&String> {
        let stand_ins = &self.region(home)?.stand_ins;
        let ready = stand_ins.iter().find(|other| self.stand_in_faults(other, home).is_empty());
        ready.or_else(|| {
            stand_ins.iter().find(|other| would_help(&self.stand_in_faults(other, home)))
        })
    }

    /// Returns the stand-in for a region's users: the one that serves them, or else the one that
    /// [would help](Self::helpful_stand_in), or else the first in service, or else the first. The
    /// choice does not depend on the region that is asked, because two regions must request the same.
    #[must_use]
    pub fn preferred_stand_in(&self, home: &str) -> Option<RegionId> {
        let RegionOverview { served_by, stand_ins, .. } = self.region(home)?;
        let helpful = self.helpful_stand_in(home);
        let in_service = stand_ins.iter().find(|other| self.is_in_service(other));
        RegionId::new(served_by.as_ref().or(helpful).or(in_service).or(stand_ins.first())?).ok()
    }

    pub(crate) fn is_in_service(&self, region: &str) -> bool {
        self.region(region).is_some_and(|region| region.serves)
    }
}

impl ApplyRequest {
    /// Creates a request that permits nothing special.
    #[must_use]
    pub const fn new(source: Source) -> Self {
        Self {
            source,
            plan: None,
            trial: None,
            overwrite: false,
            restore_credentials: false,
            allow_irreversible: false,
            reason: None,
        }
    }
}
