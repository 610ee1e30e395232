//! Operators of a node and their permissions. This module contains only the rules. It neither
//! verifies certificates or sockets nor performs actions.
//!
//! A role belongs to an exact SAN URI (RFC 5280 section 4.2.1.6) of a certificate that chains to
//! the operators' certificate authority, or to the owner of the node's Unix socket. All others are
//! refused, including certificates of nodes that are not listed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The user id of root, which has full access to the node anyway.
const ROOT: u32 = 0;
/// The maximum length of a name that an operator gives.
const NAME_BYTES_MAX: usize = 64;
/// The beginning of the name of an account of the machine. Its user id follows.
const LOCAL: &str = "unix:";

/// A role that an operator can be given. Every role may read the status and the configuration.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// May read the status and the configuration.
    Viewer,
    /// May plan, apply and roll back the configuration.
    Deployer,
    /// May revoke, block, drain, evacuate and run drills.
    Responder,
    /// May report and erase what is known of one person, add holds, and consent to weakening a guarantee.
    Privacy,
    /// May export and verify the audit log, without its personal parts.
    Auditor,
    /// May do everything, also approve and change roles.
    Admin,
}

/// What a request needs of its operator. Each permission belongs to one role, and to `admin`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Permission {
    /// Reading the status and the configuration. Every role has it.
    View,
    /// Changing the configuration, except for roles and approvals.
    Deploy,
    /// Taking access away, and moving traffic during an incident or a drill.
    Respond,
    /// Answering one person's request, keeping records from deletion, and consenting to weakening a
    /// guarantee.
    Privacy,
    /// Reading the audit log without its personal parts.
    Audit,
    /// Everything that gives access back, cannot be undone, or concerns other regions' trust.
    Administer,
}

/// An authenticated operator with at least one role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    account: String,
    /// The person behind an account of the machine.
    person: Option<String>,
    roles: BTreeSet<Role>,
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
        // The process chooses this name, so it never replaces a login.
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
pub struct Roles(BTreeMap<String, BTreeSet<Role>>);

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
    #[error(
        "the certificate's SAN URI has no role: an admin must list it in `[roles]` of the region file, and apply that"
    )]
    NotListed,
    #[error("user {uid} is neither the node's user nor root")]
    OtherUser { uid: u32 },
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 6] =
        [Self::Viewer, Self::Deployer, Self::Responder, Self::Privacy, Self::Auditor, Self::Admin];

    /// Returns the name in configuration files.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Deployer => "deployer",
            Self::Responder => "responder",
            Self::Privacy => "privacy",
            Self::Auditor => "auditor",
            Self::Admin => "admin",
        }
    }

    /// Returns whether the role has a permission.
    #[must_use]
    pub fn may(self, permission: Permission) -> bool {
        self == Self::Admin || permission == Permission::View || permission.role() == self
    }
}

impl Permission {
    /// Returns the least role that has the permission.
    #[must_use]
    pub const fn role(self) -> Role {
        match self {
            Self::View => Role::Viewer,
            Self::Deploy => Role::Deployer,
            Self::Respond => Role::Responder,
            Self::Privacy => Role::Privacy,
            Self::Audit => Role::Auditor,
            Self::Administer => Role::Admin,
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
        Ok(Self { account: format!("{LOCAL}{uid}"), person: None, roles: [Role::Admin].into() })
    }

    /// Returns an operator that is no person and has no connection, such as the node's watch of its
    /// files. The audit log names it `name`.
    #[must_use]
    pub fn node(name: &str) -> Self {
        Self { account: name.to_owned(), person: None, roles: [Role::Admin].into() }
    }

    /// Adds the person behind an account of the machine.
    #[must_use]
    pub fn with_person(self, person: Option<&Person>) -> Self {
        Self { person: person.map(ToString::to_string), ..self }
    }

    /// Checks that the audit log can name the operator: by a certificate, or as a person.
    ///
    /// # Errors
    /// Only an account of the machine is known.
    pub fn check_named(&self) -> Result<(), UnnamedOperator> {
        let is_named = self.person.is_some() || !self.account.starts_with(LOCAL);
        if is_named { Ok(()) } else { Err(UnnamedOperator) }
    }

    /// Returns whether the operator has connected to the node's Unix socket.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.account.starts_with(LOCAL)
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

    /// Returns the operator's roles.
    #[must_use]
    pub const fn roles(&self) -> &BTreeSet<Role> {
        &self.roles
    }

    /// Returns whether one of the operator's roles has a permission.
    #[must_use]
    pub fn may(&self, permission: Permission) -> bool {
        self.roles.iter().any(|role| role.may(permission))
    }
}

impl Roles {
    /// Returns each URI with its roles.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &BTreeSet<Role>)> {
        self.0.iter()
    }

    /// Creates the list of roles. A URI may come several times. Operators that are not listed have
    /// no role.
    pub fn new(grants: impl IntoIterator<Item = (String, Role)>) -> Self {
        let mut roles = BTreeMap::<_, BTreeSet<_>>::new();
        for (uri, role) in grants {
            roles.entry(uri).or_default().insert(role);
        }
        Self(roles)
    }

    /// Returns whether one of the roles of a SAN URI has a permission.
    #[must_use]
    pub fn permits(&self, uri: &str, permission: Permission) -> bool {
        self.0.get(uri).into_iter().flatten().any(|role| role.may(permission))
    }

    /// Returns whether any operator has the role `admin`.
    #[must_use]
    pub fn has_admin(&self) -> bool {
        self.0.values().any(|roles| roles.contains(&Role::Admin))
    }

    /// Returns whether `other` permits each operator all that these roles do.
    #[must_use]
    pub fn is_within(&self, other: &Self) -> bool {
        let is_covered = |uri: &String, role: &Role| {
            let mut theirs = other.0.get(uri).into_iter().flatten();
            theirs.any(|had| had == role || *had == Role::Admin || *role == Role::Viewer)
        };
        self.0.iter().all(|(uri, roles)| roles.iter().all(|role| is_covered(uri, role)))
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
        let roles = self.0.get(*uri).ok_or(NoRole::NotListed)?.clone();
        Ok(Operator { account: (*uri).to_owned(), person: None, roles })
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

#[cfg(test)]
mod tests {
    use super::*;

    const ALICE: &str = "spiffe://example/operator/alice";
    const AUDITOR: &str = "spiffe://example/operator/audit";
    const NODE: &str = "spiffe://example/region/eu-central/node/0123456789abcdef";

    fn roles() -> Roles {
        Roles::new([(ALICE.to_owned(), Role::Admin), (AUDITOR.to_owned(), Role::Viewer)])
    }

    #[test]
    fn a_change_needs_a_certificate_a_login_or_a_given_name() {
        let local = |login: Option<&str>, given| {
            let person = Person::select(login.map(str::to_owned), given);
            Operator::local(0, 0).unwrap().with_person(person.as_ref())
        };
        assert_eq!(local(Some("ops-1"), Some("another")).name(), "login:ops-1");
        assert_eq!(local(None, Some("login:ops-1")).name(), "unverified:login:ops-1");
        assert_eq!(local(None, Some("ops-1")).check_named(), Ok(()));
        for unnamed in [local(None, None), local(None, Some("two\nlines"))] {
            assert_eq!(unnamed.check_named(), Err(UnnamedOperator));
        }
    }

    #[test]
    fn each_role_has_only_its_permissions() {
        use Permission::{Administer, Audit, Deploy, Privacy, Respond, View};
        let all = [View, Deploy, Respond, Privacy, Audit, Administer];
        let table: [(Role, &[Permission]); 6] = [
            (Role::Viewer, &[View]),
            (Role::Deployer, &[View, Deploy]),
            (Role::Responder, &[View, Respond]),
            (Role::Privacy, &[View, Privacy]),
            (Role::Auditor, &[View, Audit]),
            (Role::Admin, &all),
        ];
        assert_eq!(table.map(|(role, _)| role), Role::ALL);
        for (role, expected) in table {
            let found: Vec<_> = all.into_iter().filter(|wanted| role.may(*wanted)).collect();
            assert_eq!(found, expected, "{role}");
        }
    }

    #[test]
    fn several_roles_add_up_but_never_to_admin() {
        let others = Role::ALL.into_iter().filter(|role| *role != Role::Admin);
        let roles = Roles::new(others.map(|role| (ALICE.to_owned(), role)));
        let operator = roles.certified(&[ALICE]).unwrap();
        assert!(operator.may(Permission::Deploy) && operator.may(Permission::Audit));
        assert!(!operator.may(Permission::Administer));
    }

    #[test]
    fn a_role_belongs_to_an_exact_uri() {
        let found =
            |uri: &str| roles().certified(&[uri]).map(|o| (o.name().to_owned(), o.roles().clone()));
        assert_eq!(found(ALICE), Ok((ALICE.to_owned(), [Role::Admin].into())));
        assert_eq!(found(AUDITOR), Ok((AUDITOR.to_owned(), [Role::Viewer].into())));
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
        assert_eq!(listed.certified(&[NODE]).unwrap().roles(), &[Role::Viewer].into());
    }

    #[test]
    fn socket_accepts_only_the_node_user_and_root() {
        let local =
            |uid| Operator::local(uid, 990).map(|o| (o.name().to_owned(), o.roles().clone()));
        assert_eq!(local(990), Ok(("unix:990".to_owned(), [Role::Admin].into())));
        assert_eq!(local(0), Ok(("unix:0".to_owned(), [Role::Admin].into())));
        for uid in [1, 989, 991, u32::MAX] {
            assert_eq!(local(uid), Err(NoRole::OtherUser { uid }));
        }
    }
}
