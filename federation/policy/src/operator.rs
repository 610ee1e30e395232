//! Operators of a node and their permissions. This module contains only the rules. It neither
//! verifies certificates or sockets nor performs actions.
//!
//! A role belongs to an exact SAN URI (RFC 5280 section 4.2.1.6) of a certificate that chains to
//! the operators' certificate authority, or to the owner of the node's Unix socket. All others are
//! refused, including certificates of nodes that are not listed.

use std::{collections::BTreeMap, fmt};

use schemars::JsonSchema;
use serde::Deserialize;
use serde::Serialize;

/// The user id of root, which has full access to the node anyway.
const ROOT: u32 = 0;
/// The maximum length of a name that an operator gives.
const NAME_BYTES_MAX: usize = 64;
/// The beginning of the name of an account of the machine. Its user id follows.
const LOCAL: &str = "unix:";

/// The role of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// May read.
    Viewer,
    /// May read and make changes.
    Operator,
}

/// An action of the operator's service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Show the federation as the node sees it.
    Status,
    /// Remove a node permanently.
    Remove,
    /// Transfer the leadership to another node.
    TransferLeader,
    /// Prepare the node to stop.
    Drain,
    /// Write a snapshot.
    Snapshot,
    /// Show an entry of the log. Only pseudonyms protect the persons in it.
    Entry,
    /// Revoke a token, session, person, client, list or region, or end a block.
    Revoke,
    /// Raise the federation's feature level.
    RaiseLevel,
    /// Start a new audit log in place of a halted one.
    NewOrigin,
    /// Take a region out of service, or return it to service.
    SetRegion,
    /// Let another region record and sign the digest of a drill's report.
    Attest,
    /// Begin a drill.
    BeginDrill,
    /// End a drill.
    EndDrill,
    /// End the reports that a node has lost data.
    AcknowledgeLoss,
    /// Show the region's configuration, its history, and what files would change.
    ReadConfig,
    /// Put a revision in force, try a candidate, or withdraw one.
    Apply,
    /// Record that personal data of the audit log is about to be read.
    ReadPersonalData,
    /// Record that secrets are about to leave the region's key store.
    ShareKey,
    /// Approves or rejects a border or a stand-in.
    Approve,
    /// Add or end a hold of audit records.
    Hold,
    /// List what the federation has of one person.
    ReportSubject,
    /// Erase what the federation has of one person.
    EraseSubject,
}

/// An authenticated operator with a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    account: String,
    /// The person behind an account of the machine.
    person: Option<String>,
    role: Role,
}

/// The person behind a process, which may run under a shared account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Person {
    /// The user who logged in, by name or else by number. The kernel keeps it across `sudo`.
    Login(String),
    /// A name that the process has given.
    Unverified(String),
}

/// The error for a change whose operator is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the audit log must name the operator, but this process belongs to no login: add `--operator \
     NAME`, or set EXEQUATUR_OPERATOR"
)]
pub struct UnnamedOperator;

impl Person {
    /// Returns the login if there is one, or else the name that was given, if it is valid: up to 64
    /// visible ASCII characters.
    #[must_use]
    pub fn select(login: Option<String>, given: Option<&str>) -> Option<Self> {
        let is_name = |name: &&str| {
            (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(|b| b.is_ascii_graphic())
        };
        let given = given.filter(is_name).map(|name| Self::Unverified(name.to_owned()));
        login.map(Self::Login).or(given)
    }
}

impl fmt::Display for Person {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Login(name) => write!(f, "login:{name}"),
            Self::Unverified(name) => write!(f, "unverified:{name}"),
        }
    }
}

/// The roles by SAN URI.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles(BTreeMap<String, Role>);

/// The reason why a connection has no role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum NoRole {
    #[error(
        "the client sent no certificate: use one that the operators' certificate authority has issued"
    )]
    NoCertificate,
    #[error("the certificate has {got} SAN URIs, but must have exactly one")]
    NotOneUri { got: usize },
    #[error("the certificate's SAN URI has no role: list it in `admin.roles` of the region file")]
    NotListed,
    #[error("user {uid} is neither the node's user nor root")]
    OtherUser { uid: u32 },
}

impl Role {
    /// Returns the name in configuration files.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
        }
    }

    /// Returns whether the role permits an action.
    #[must_use]
    pub const fn may(self, action: Action) -> bool {
        match (self, action) {
            (Self::Operator, _) | (Self::Viewer, Action::Status | Action::ReadConfig) => true,
            (
                Self::Viewer,
                Action::Remove
                | Action::TransferLeader
                | Action::Drain
                | Action::Snapshot
                | Action::Entry
                | Action::Revoke
                | Action::RaiseLevel
                | Action::NewOrigin
                | Action::SetRegion
                | Action::Attest
                | Action::BeginDrill
                | Action::EndDrill
                | Action::AcknowledgeLoss
                | Action::Apply
                | Action::ReadPersonalData
                | Action::ShareKey
                | Action::Approve
                | Action::Hold
                | Action::ReportSubject
                | Action::EraseSubject,
            ) => false,
        }
    }
}

impl Action {
    /// All actions.
    pub const ALL: [Self; 22] = [
        Self::Status,
        Self::Remove,
        Self::TransferLeader,
        Self::Drain,
        Self::Snapshot,
        Self::Entry,
        Self::Revoke,
        Self::RaiseLevel,
        Self::NewOrigin,
        Self::SetRegion,
        Self::Attest,
        Self::BeginDrill,
        Self::EndDrill,
        Self::AcknowledgeLoss,
        Self::ReadConfig,
        Self::Apply,
        Self::ReadPersonalData,
        Self::ShareKey,
        Self::Approve,
        Self::Hold,
        Self::ReportSubject,
        Self::EraseSubject,
    ];

    /// Returns the name for audit records.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Remove => "remove",
            Self::TransferLeader => "transfer_leader",
            Self::Drain => "drain",
            Self::Snapshot => "snapshot",
            Self::Entry => "entry",
            Self::Revoke => "revoke",
            Self::RaiseLevel => "raise_level",
            Self::NewOrigin => "new_origin",
            Self::SetRegion => "set_region",
            Self::Attest => "attest",
            Self::BeginDrill => "begin_drill",
            Self::EndDrill => "end_drill",
            Self::AcknowledgeLoss => "acknowledge_loss",
            Self::ReadConfig => "read_config",
            Self::Apply => "apply",
            Self::ReadPersonalData => "read_personal_data",
            Self::ShareKey => "share_key",
            Self::Approve => "approve",
            Self::Hold => "hold",
            Self::ReportSubject => "report_subject",
            Self::EraseSubject => "erase_subject",
        }
    }
}

impl Operator {
    /// Returns the operator that connected to the node's Unix socket as user `uid`. `own` is the
    /// node's user.
    ///
    /// # Errors
    /// `uid` is neither the node's user nor root.
    pub fn local(uid: u32, own: u32) -> Result<Self, NoRole> {
        if uid != own && uid != ROOT {
            return Err(NoRole::OtherUser { uid });
        }
        Ok(Self { account: format!("{LOCAL}{uid}"), person: None, role: Role::Operator })
    }

    /// Adds the person behind an account of the machine.
    #[must_use]
    pub fn with_person(self, person: Option<&Person>) -> Self {
        Self { person: person.map(ToString::to_string), ..self }
    }

    /// Checks that the operator may take an action. One that changes something, or shows data about
    /// users, needs a name: a certificate or a person.
    ///
    /// # Errors
    /// Only an account of the machine is known.
    pub fn check_named(&self, action: Action) -> Result<(), UnnamedOperator> {
        let is_named = self.person.is_some() || !self.account.starts_with(LOCAL);
        if is_named || Role::Viewer.may(action) { Ok(()) } else { Err(UnnamedOperator) }
    }

    /// Returns the SAN URI, or `unix:<uid>`. Rate limits apply to it.
    #[must_use]
    pub fn account(&self) -> &str {
        &self.account
    }

    /// Returns the name for audit records: the SAN URI, `login:NAME`, `unverified:NAME`, or else the
    /// account.
    #[must_use]
    pub fn name(&self) -> &str {
        self.person.as_ref().unwrap_or(&self.account)
    }

    /// Returns the operator's role.
    #[must_use]
    pub const fn role(&self) -> Role {
        self.role
    }
}

impl Roles {
    /// Returns each URI with its role.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Role)> {
        self.0.iter()
    }

    /// Creates the list of roles. Operators that are not listed have no role.
    pub fn new(roles: impl IntoIterator<Item = (String, Role)>) -> Self {
        Self(roles.into_iter().collect())
    }

    /// Returns every SAN URI that has a role, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns the operator whose certificate has these SAN URIs. Several URIs are refused, because
    /// the role would depend on their order.
    ///
    /// # Errors
    /// There is not exactly one URI, or the URI has no role.
    pub fn certified(&self, uris: &[&str]) -> Result<Operator, NoRole> {
        let [uri] = uris else { return Err(NoRole::NotOneUri { got: uris.len() }) };
        let role = *self.0.get(*uri).ok_or(NoRole::NotListed)?;
        Ok(Operator { account: (*uri).to_owned(), person: None, role })
    }
}

impl NoRole {
    /// Returns the name for metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoCertificate => "admin_no_certificate",
            Self::NotOneUri { .. } => "admin_not_one_uri",
            Self::NotListed => "admin_not_listed",
            Self::OtherUser { .. } => "admin_other_user",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALICE: &str = "spiffe://example/operator/alice";
    const AUDITOR: &str = "spiffe://example/operator/audit";
    const NODE: &str = "spiffe://example/region/eu-central/node/0123456789abcdef";

    fn roles() -> Roles {
        Roles::new([(ALICE.to_owned(), Role::Operator), (AUDITOR.to_owned(), Role::Viewer)])
    }

    #[test]
    fn a_change_needs_a_certificate_a_login_or_a_given_name() {
        let local = |login: Option<&str>, given| {
            let person = Person::select(login.map(str::to_owned), given);
            Operator::local(0, 0).unwrap().with_person(person.as_ref())
        };
        assert_eq!(local(Some("ops-1"), Some("another")).name(), "login:ops-1");
        assert_eq!(local(None, Some("login:ops-1")).name(), "unverified:login:ops-1");
        assert_eq!(local(None, Some("ops-1")).check_named(Action::Apply), Ok(()));
        for unnamed in [local(None, None), local(None, Some("two\nlines"))] {
            assert_eq!(unnamed.check_named(Action::Revoke), Err(UnnamedOperator));
            assert_eq!(unnamed.check_named(Action::Status), Ok(()));
        }
    }

    #[test]
    fn roles_permit_only_their_actions() {
        let table = [
            (Action::Status, true, true),
            (Action::Remove, false, true),
            (Action::TransferLeader, false, true),
            (Action::Drain, false, true),
            (Action::Snapshot, false, true),
            (Action::Entry, false, true),
            (Action::Revoke, false, true),
            (Action::RaiseLevel, false, true),
            (Action::NewOrigin, false, true),
            (Action::SetRegion, false, true),
            (Action::Attest, false, true),
            (Action::BeginDrill, false, true),
            (Action::EndDrill, false, true),
            (Action::AcknowledgeLoss, false, true),
            (Action::ReadConfig, true, true),
            (Action::Apply, false, true),
            (Action::ReadPersonalData, false, true),
            (Action::ShareKey, false, true),
            (Action::Approve, false, true),
            (Action::Hold, false, true),
            (Action::ReportSubject, false, true),
            (Action::EraseSubject, false, true),
        ];
        assert_eq!(table.map(|(action, ..)| action), Action::ALL);
        for (action, viewer, operator) in table {
            assert_eq!(Role::Viewer.may(action), viewer, "viewer {action}");
            assert_eq!(Role::Operator.may(action), operator, "operator {action}");
        }
    }

    #[test]
    fn a_role_belongs_to_an_exact_uri() {
        let found = |uri: &str| roles().certified(&[uri]).map(|o| (o.name().to_owned(), o.role()));
        assert_eq!(found(ALICE), Ok((ALICE.to_owned(), Role::Operator)));
        assert_eq!(found(AUDITOR), Ok((AUDITOR.to_owned(), Role::Viewer)));
        let near = [
            "",
            "spiffe://example/operator",
            "spiffe://example/operator/alice/",
            "spiffe://example/operator/Alice",
            "spiffe://example/operator/alice2",
            "spiffe://other/operator/alice",
            "SPIFFE://example/operator/alice",
            " spiffe://example/operator/alice",
        ];
        for uri in near {
            assert_eq!(found(uri), Err(NoRole::NotListed), "{uri}");
        }
    }

    #[test]
    fn certificate_must_name_exactly_one_operator() {
        assert_eq!(roles().certified(&[]), Err(NoRole::NotOneUri { got: 0 }));
        assert_eq!(roles().certified(&[AUDITOR, ALICE]), Err(NoRole::NotOneUri { got: 2 }));
        assert_eq!(roles().certified(&[ALICE, ALICE]), Err(NoRole::NotOneUri { got: 2 }));
    }

    #[test]
    fn a_node_has_a_role_only_where_it_is_listed() {
        assert_eq!(roles().certified(&[NODE]), Err(NoRole::NotListed));
        let listed = Roles::new([(NODE.to_owned(), Role::Viewer)]);
        assert_eq!(listed.certified(&[NODE]).unwrap().role(), Role::Viewer);
    }

    #[test]
    fn socket_accepts_only_the_node_user_and_root() {
        let local = |uid| Operator::local(uid, 990).map(|o| (o.name().to_owned(), o.role()));
        assert_eq!(local(990), Ok(("unix:990".to_owned(), Role::Operator)));
        assert_eq!(local(0), Ok(("unix:0".to_owned(), Role::Operator)));
        for uid in [1, 989, 991, u32::MAX] {
            assert_eq!(local(uid), Err(NoRole::OtherUser { uid }));
        }
    }
}
