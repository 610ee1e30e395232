//! What a recovery decides by. These are plain values, without secrets.

use std::collections::BTreeSet;

use exequatur_ledger::membership::NodeId;

use crate::recovery::{Recovery, RevisionOrigin};

/// What a machine has found of its region. The default is a machine that has found nothing.
#[derive(Clone, Debug, Default)]
pub struct RegionFacts {
    /// The name of the region.
    pub region: String,
    /// This machine's node.
    pub node: NodeFact,
    /// Its id, if it is one of the region.
    pub own_node: Option<NodeId>,
    /// The region's other nodes, by the database, the backup, this machine's ledger and the reports.
    pub other_nodes: BTreeSet<NodeId>,
    /// The number of the region's members in the ledger, if another region has reported them.
    pub members: Option<usize>,
    /// Those of the other nodes that answer at their address, or that another region hears.
    pub answering: BTreeSet<NodeId>,
    /// True if the machine has `listen.peer`.
    pub has_peers: bool,
    /// True if the database has the tables of the region.
    pub has_database: bool,
    /// True if a node has the lock on it.
    pub is_database_in_use: bool,
    /// What the operator says of it.
    pub database_claim: DatabaseClaim,
    /// What proves that it lacks commits for which no recovery has accounted, as clauses.
    pub missing_commits: Vec<String>,
    /// True if the key store has the identity key by which the region is known.
    pub has_identity: bool,
    /// True if the key store opens secrets, and the backup has no further ones.
    pub has_secrets: bool,
    /// True if there are sealed secrets, and the key store does not open them.
    pub has_unreadable_secrets: bool,
    /// The backup, if one is given.
    pub backup: Option<BackupFacts>,
    /// True if an invite is given.
    pub has_invite: bool,
    /// What concerns a rehearsal.
    pub rehearsal: RehearsalFacts,
    /// The federation, if anything shows that the region has one.
    pub federation: Option<FederationFacts>,
    /// True if anything shows whether it has one.
    pub knows_federation: bool,
    /// The newest revision that was found.
    pub revision: Option<RevisionFacts>,
    /// The number of a revision that the ledger has announced, and that was not found.
    pub lost_revision: Option<u64>,
    /// True if the database has the note of a recovery that ends the tokens, and no node has run since.
    pub awaits_first_start: bool,
    /// The next steps of a recovery after which no node has run.
    pub remaining: Vec<String>,
    /// True if this machine's ledger has the region out of service.
    pub was_out_of_service: bool,
    /// True if the region has a federation, and no source has the address of another region's node.
    pub lacks_addresses: bool,
    /// Whether the last recovery obliges this one to end the tokens.
    pub earlier_cutoff: EarlierCutoff,
    /// The fingerprint of a request to join that is not approved yet.
    pub pending_fingerprint: Option<String>,
    /// A recovery on this machine that was interrupted.
    pub unfinished: Option<Recovery>,
    /// The nodes that its earlier attempts have made and given up again.
    pub interim_nodes: BTreeSet<NodeId>,
    /// The erasures that the database, the backups and this machine's directories have.
    pub erasures: ErasureFacts,
    /// What was found and cannot be used, as sentences.
    pub unusable: Vec<String>,
}

/// What keeps the copy of a rehearsal apart from a real region.
#[derive(Clone, Copy, Debug, Default)]
pub struct RehearsalFacts {
    /// True if the operator asks for a rehearsal.
    pub is_asked: bool,
    /// True if an earlier rehearsal has marked this machine.
    pub has_copy: bool,
    /// True if the key store has an identity key, or the state directory a revision.
    pub is_machine_used: bool,
    /// True if `store.url` names a server, and is that of the backup's region file.
    pub has_url_of_backup: bool,
}

/// The erasures of the region's own users that were found.
#[derive(Clone, Debug, Default)]
pub struct ErasureFacts {
    /// Their number.
    pub count: usize,
    /// The age in seconds of the newest backup that was read for them.
    pub backup_age: Option<u64>,
    /// What may have further ones, and could not be read.
    pub unread: Vec<String>,
}

/// The end of the tokens that an earlier recovery has ordered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EarlierCutoff {
    /// There is none, or its tokens have expired.
    #[default]
    None,
    /// Only the ledger has it, so its tokens would be valid again in a new one.
    InLedger,
    /// It is not known to be in force.
    Pending,
}

/// The state of this machine's node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeFact {
    /// The machine has no trace of one.
    #[default]
    Missing,
    /// It is wiped, rolled back, damaged or removed, or the operator gives it up.
    Refused,
    /// It runs.
    Running,
    /// It could start, and never has.
    New,
    /// It could start again.
    Stopped,
}

/// What the operator knows of the database. A machine cannot always see that it lacks its last commits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DatabaseClaim {
    /// The operator says nothing.
    #[default]
    Unknown,
    /// It has every commit.
    Intact,
    /// It was restored from a dump or a snapshot.
    Restored,
}

/// A backup, compared with the region.
#[derive(Clone, Debug, Default)]
pub struct BackupFacts {
    /// Its age in seconds.
    pub age: u64,
    /// True if it has a whole SQLite database.
    pub has_database: bool,
    /// What shows that it is of another installation with the same name.
    pub foreign: Option<String>,
    /// The secrets that it lacks, and that the key store does not open either.
    pub lacks_secrets: BTreeSet<String>,
}

/// What the other regions say.
#[derive(Clone, Debug, Default)]
pub struct FederationFacts {
    /// The names of the other regions.
    pub others: Vec<String>,
    /// Why regions have given no report, a line for each node.
    pub faults: Vec<String>,
    /// True if a region has reported.
    pub has_report: bool,
    /// True if a quorum has confirmed that report.
    pub has_quorum: bool,
    /// True if the ledger has the region in service.
    pub is_in_service: bool,
    /// True if the other regions have revoked its identity key.
    pub is_revoked: bool,
    /// A region that keeps a copy as its stand-in.
    pub stand_in: Option<String>,
}

/// The newest revision that was found.
#[derive(Clone, Debug)]
pub struct RevisionFacts {
    /// Its number.
    pub number: u64,
    /// Where it was found.
    pub origin: RevisionOrigin,
    /// True if a ledger has announced it, or an earlier one, as its last.
    pub is_confirmed: bool,
    /// A line for each revision since that of the backup.
    pub since_backup: Vec<String>,
    /// The machine's files, if they differ from it, or a later revision is lost.
    pub files: Option<FilesFacts>,
}

/// The machine's files as the next revision.
#[derive(Clone, Debug, Default)]
pub struct FilesFacts {
    /// The number that they would get.
    pub number: u64,
    /// True if they equal an earlier revision, so that they are out of date.
    pub is_earlier: bool,
    /// True if they equal the lost revision that the ledger has announced.
    pub is_announced: bool,
    /// Why they cannot follow, or which consent that needs.
    pub objection: Option<String>,
    /// The flags with which `exequatur apply` takes them.
    pub flags: Vec<&'static str>,
}
