//! The actions of operators, and of the parts of a node that act in their place.

use serde::Serialize;

macro_rules! actions {
    ($($(#[$doc:meta])* $variant:ident = $name:literal;)*) => {
        /// What an operator does. Its name is stable, because auditors search for it.
        ///
        /// An action is recorded only by this type, so a new one does not compile until it has a
        /// meaning in OCSF.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
        pub enum Action {
            $($(#[$doc])* #[serde(rename = $name)] $variant,)*
        }

        impl Action {
            /// All actions.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the name in audit records.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

actions! {
    /// Let a stand-in serve an older copy of its home region's configuration.
    AcceptOlderCopy = "accept_older_copy";
    /// Acknowledge that a node has lost its data.
    AcknowledgeLoss = "acknowledge_loss";
    /// End the warning that audit records are lost.
    AcknowledgeLostRecords = "acknowledge_lost_records";
    /// Put a revision in force, or withdraw a candidate.
    Apply = "apply";
    /// Approve or reject a proposal, or make or withdraw an invite. The target says which.
    Approve = "approve";
    /// Let another region record and sign the digest of a drill's report.
    Attest = "attest";
    /// Begin a drill.
    BeginDrill = "begin_drill";
    /// Ask whether one person is blocked.
    CheckBlock = "check_block";
    /// Confirm another region's request for an evacuation.
    ConfirmEvacuation = "confirm_evacuation";
    /// Confirm another region's request for a return to service.
    ConfirmReturn = "confirm_return";
    /// Give details of the action that has the same request id.
    DescribeChange = "describe_change";
    /// Take a node out of rotation.
    Drain = "drain";
    /// End a drill.
    EndDrill = "end_drill";
    /// Erase the data of a person.
    EraseSubject = "erase_subject";
    /// Search for the record that links a pseudonym to a person, who is not shown.
    FindPseudonym = "find_pseudonym";
    /// Add or end a legal hold. The target says which.
    Hold = "hold";
    /// Trust a new content of a file that no revision has.
    LoadFile = "load_file";
    /// Convert ids of users to the pseudonyms of a service. The target has their number and the service.
    MapSubjects = "map_subjects";
    /// Move all votes to another region.
    MoveVotes = "move_votes";
    /// Begin a new audit log.
    NewOrigin = "new_origin";
    /// Show what a revision would change.
    Plan = "plan";
    /// Raise the feature level.
    RaiseLevel = "raise_level";
    /// Read personal parts of the audit log.
    ReadPersonalData = "read_personal_data";
    /// Recover a region.
    Recover = "recover";
    /// Remove a node from the ledger.
    Remove = "remove";
    /// Report the data of a person.
    ReportSubject = "report_subject";
    /// Request the evacuation of a region that counts as lost.
    RequestEvacuation = "request_evacuation";
    /// Revoke or block something, or lift a block. The target says which.
    Revoke = "revoke";
    /// Replace a signing key.
    RotateKey = "rotate_key";
    /// Add a version of a secret.
    RotateSecret = "rotate_secret";
    /// Take a region out of service, or bring it back. The target has the region and its new state.
    SetRegion = "set_region";
    /// Let secrets leave the region's key store.
    ShareKey = "share_key";
    /// Write a snapshot of the ledger.
    Snapshot = "snapshot";
    /// Store secrets of another region.
    TakeKey = "take_key";
    /// Let another node lead the ledger.
    TransferLeader = "transfer_leader";
    /// Consent to a revision that weakens guarantees.
    WeakenGuarantee = "weaken_guarantee";
    /// Withdraw a request for an evacuation or a return.
    WithdrawRequest = "withdraw_request";
}

impl Action {
    /// Returns the action with this name.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|action| action.as_str() == name)
    }
}
