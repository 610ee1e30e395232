//! Who may make which revision.
//!
//! A `deployer` may change clients and rules. Some keys would give a deployer more than that role has,
//! so only an `admin` may change them. The node checks this for every revision and every candidate.
//!
//! No author may break a guarantee. To weaken one, every author needs a [`WeakeningConsent`].

use exequatur_core::time::{Ttl, UnixTime};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    config::CompiledConfig,
    content::Fingerprint,
    flows::FlowPath,
    guarantee::{Breach, new_breaches},
    operator::{Operator, Permission, Roles},
};

/// The time for which a consent waits for its revision. It is long enough for a review, and a consent that
/// was forgotten does not stay open.
const CONSENT_LIFETIME: Ttl = Ttl::from_seconds(7 * 86_400);

/// The party that makes a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author<'a> {
    /// The node's user or root, on the node's socket.
    Socket,
    /// The node itself, which applies its files under `run --watch` or after SIGHUP.
    Watch,
    /// The holder of a certificate with this SAN URI.
    Certified(&'a str),
}

/// The reason why an author may not make a revision. The messages name no operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum AuthorRefusal {
    #[error(
        "the revision in force has `[roles]`, but these files do not: `exequatur config show` prints the \
         table. To take all roles away, write an empty table"
    )]
    DropsRoles,
    #[error(
        "the roles in force no longer permit you to apply: ask an operator with the role `admin`"
    )]
    NoDeployer,
    #[error(
        "this changes {}, which needs the role `admin`: let an admin apply that change, and then plan \
         again",
        .0.join(" and ")
    )]
    NeedsAdmin(Vec<String>),
    #[error(
        "this leaves no operator with the role `admin`: give that role to one in `[roles]`, or run \
         `exequatur apply` on a machine of the region, without --address"
    )]
    LastAdmin,
    #[error(
        "the files give an operator a role, which a watch or SIGHUP never does: an operator with the role \
         `admin` must run `exequatur apply`"
    )]
    GrantByWatch,
    #[error("{breach}{}: {remedy}", describe_further(*.further))]
    Breaks { breach: String, further: usize, remedy: String },
    #[error(
        "this weakens a guarantee, and no consent covers exactly this change: {weakening}{}",
        describe_further(*.further)
    )]
    Weakens { weakening: String, further: usize },
    #[error(
        "you have consented to this weakening yourself, so another operator with the role `deployer` must \
         apply it"
    )]
    OwnConsent,
}

/// The consent of an operator with the role `privacy` to the ways in which one revision weakens guarantees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WeakeningConsent {
    /// The digest of the sentences that the operator has read.
    pub weakenings: Fingerprint,
    /// The number of the revision that may use it. The ledger remembers the numbers of revisions, so a
    /// restored database does not make a used consent valid again.
    pub revision: u64,
    /// The operator's SAN URI, or `unix:<uid>`.
    pub account: String,
    /// The operator's name in the audit log.
    pub operator: String,
    /// The time at which it was given.
    pub at: UnixTime,
}

fn describe_further(count: usize) -> String {
    if count == 0 { String::new() } else { format!(" (and {count} more)") }
}

fn refuse_breaches(breaches: &[&Breach]) -> Result<(), AuthorRefusal> {
    let [first, further @ ..] = breaches else { return Ok(()) };
    Err(AuthorRefusal::Breaks {
        breach: first.to_string(),
        further: further.len(),
        remedy: first.remedy(),
    })
}

impl WeakeningConsent {
    /// Creates the consent to these [weakenings](crate::guarantee::weakenings) in the revision with this
    /// number.
    #[must_use]
    pub fn new(weakenings: &[String], revision: u64, operator: &Operator, at: UnixTime) -> Self {
        Self {
            weakenings: Fingerprint::of_json(&weakenings),
            revision,
            account: operator.account().to_owned(),
            operator: operator.name().to_owned(),
            at,
        }
    }

    /// Returns the time at which it ends if no revision is made.
    #[must_use]
    pub const fn expires_at(&self) -> UnixTime {
        self.at.plus(CONSENT_LIFETIME)
    }

    /// Returns whether the revision with the number `next` can use it at `now`.
    #[must_use]
    pub fn is_open(&self, next: u64, now: UnixTime) -> bool {
        self.revision == next && now < self.expires_at()
    }

    /// Returns whether it was given to exactly these weakenings. A part of them is not covered, because one
    /// may have been acceptable only together with another.
    #[must_use]
    pub fn covers(&self, weakenings: &[String]) -> bool {
        self.weakenings == Fingerprint::of_json(&weakenings)
    }
}

impl Author<'_> {
    /// Checks that the author may make a change with these [weakenings](crate::guarantee::weakenings).
    /// `consent` is the one that is [open](WeakeningConsent::is_open), if there is one.
    ///
    /// # Errors
    /// [`AuthorRefusal::Weakens`] or [`AuthorRefusal::OwnConsent`].
    pub fn check_weakenings(
        self,
        weakenings: &[String],
        consent: Option<&WeakeningConsent>,
    ) -> Result<(), AuthorRefusal> {
        let [first, further @ ..] = weakenings else { return Ok(()) };
        let Some(consent) = consent.filter(|consent| consent.covers(weakenings)) else {
            return Err(AuthorRefusal::Weakens {
                weakening: first.clone(),
                further: further.len(),
            });
        };
        match self {
            Self::Certified(uri) if uri == consent.account => Err(AuthorRefusal::OwnConsent),
            // A local operator can give any name, so a second one would prove nothing.
            Self::Certified(_) | Self::Socket | Self::Watch => Ok(()),
        }
    }
}

/// A change from the configuration in force to the next one. Both have the settings of one machine.
#[derive(Clone, Copy, Debug)]
pub struct Succession<'c> {
    /// The configuration in force.
    pub old: &'c CompiledConfig,
    /// The next one.
    pub new: &'c CompiledConfig,
}

impl Succession<'_> {
    /// Checks what no author may do.
    ///
    /// # Errors
    /// [`AuthorRefusal::DropsRoles`]. An empty table removes all roles.
    pub const fn check(self) -> Result<(), AuthorRefusal> {
        if self.old.settings.roles.is_some() && self.new.settings.roles.is_none() {
            return Err(AuthorRefusal::DropsRoles);
        }
        Ok(())
    }

    /// Checks that the change breaks no guarantee. It may keep a breach whose path is closed already.
    ///
    /// # Errors
    /// [`AuthorRefusal::Breaks`].
    pub fn check_breaches(self) -> Result<(), AuthorRefusal> {
        refuse_breaches(&new_breaches(self.old, self.new))
    }

    /// Checks the same for the files of a new region. They may name a region whose jurisdiction is unknown
    /// because it has not joined yet. That path stays closed until it has.
    ///
    /// # Errors
    /// [`AuthorRefusal::Breaks`].
    pub fn check_first_breaches(first: &CompiledConfig) -> Result<(), AuthorRefusal> {
        let is_certain = |breach: &&Breach| {
            breach.flow.receiver.jurisdiction.is_some()
                || breach.flow.path == FlowPath::IdentityAssertion
        };
        refuse_breaches(&Vec::from_iter(first.breaches.iter().filter(is_certain)))
    }

    /// Returns the keys that change, and that only an `admin` may change.
    #[must_use]
    pub fn admin_keys(self) -> Vec<String> {
        let Self { old, new } = self;
        let is_shorter = |period: fn(&CompiledConfig) -> Option<Ttl>| period(new) < period(old);
        let keys = [
            ("`[roles]`", old.settings.roles != new.settings.roles),
            // The holder of such a CA can pose as a node of the region towards all other nodes.
            ("`region.ca`", old.description.roles.ca != new.description.roles.ca),
            // A shorter period deletes records, also those of what the deployer has done.
            ("`audit.keep`", is_shorter(|config| Some(config.settings.audit.keep))),
            ("`audit.minimum`", is_shorter(|config| config.settings.audit.minimum)),
            ("`audit.records.requests`", is_shorter(|config| Some(config.settings.audit.requests))),
            ("`audit.records.changes`", is_shorter(|config| Some(config.settings.audit.changes))),
        ];
        keys.into_iter().filter(|(_, changes)| *changes).map(|(key, _)| key.to_owned()).collect()
    }

    /// Checks that an author may make the change. A certificate counts with its roles in the
    /// configuration in force, which may be newer than those with which its request began.
    ///
    /// # Errors
    /// The first rule that the change breaks.
    pub fn check_author(self, author: Author<'_>) -> Result<(), AuthorRefusal> {
        self.check()?;
        let before = self.old.settings.effective_roles();
        let after = self.new.settings.effective_roles();
        match author {
            // The socket needs no role, so it is the way back if no admin is left.
            Author::Socket => return Ok(()),
            // No operator reads the plan of a watch, and an old file must not bring an operator
            // back.
            Author::Watch if !after.is_within(&before) => return Err(AuthorRefusal::GrantByWatch),
            Author::Watch => {}
            // The roles before the change decide, so a revision cannot authorise itself.
            Author::Certified(uri) => self.check_certified(&before, uri)?,
        }
        if before.has_admin() && !after.has_admin() {
            Err(AuthorRefusal::LastAdmin)
        } else {
            Ok(())
        }
    }

    fn check_certified(self, roles: &Roles, uri: &str) -> Result<(), AuthorRefusal> {
        if !roles.permits(uri, Permission::Deploy) {
            return Err(AuthorRefusal::NoDeployer);
        }
        let keys = self.admin_keys();
        if keys.is_empty() || roles.permits(uri, Permission::Administer) {
            return Ok(());
        }
        Err(AuthorRefusal::NeedsAdmin(keys))
    }
}

#[cfg(test)]
mod tests {
    use super::{AuthorRefusal::*, *};
    use crate::config::{SourceFile, compile, keep_roles};

    const BASE: &str = r#"
[region]
name = "eu-central"
jurisdiction = "EU"
issuer = "https://eu-central.id.example"
[listen]
plain_http = true
[keys]
store = "software"
software = { file = "keys", passphrase_file = "passphrase" }
[store]
url = "sqlite:region.db"
[admin]
tls = { certificate = "c", private_key = "k" }
client_ca = "ca"
"#;
    const ROLES: &str = "[roles]\n'spiffe://x/lead' = 'admin'\n'spiffe://x/ci' = 'deployer'\n";
    const LEAD: Author<'_> = Author::Certified("spiffe://x/lead");
    const CI: Author<'_> = Author::Certified("spiffe://x/ci");

    fn compiled(text: String) -> CompiledConfig {
        let source = SourceFile { name: "region.toml".to_owned(), text };
        compile(&source, None, &|_| Err("no file".to_owned())).unwrap()
    }

    fn with(tables: &str) -> CompiledConfig {
        compiled(format!("{BASE}{tables}"))
    }

    fn judge(old: &str, new: &str, author: Author<'_>) -> Result<(), AuthorRefusal> {
        Succession { old: &with(old), new: &with(new) }.check_author(author)
    }

    fn needs_admin(key: &str) -> Result<(), AuthorRefusal> {
        Err(NeedsAdmin(vec![format!("`{key}`")]))
    }

    /// Returns a guarantee for `/email`, and a rule that keeps that claim.
    fn guarded(tables: &str) -> CompiledConfig {
        with(&format!(
            "[[provider]]\nname = 'global'\npreset = 'keycloak'\n\
             issuer = 'https://login.example.com/realms/global'\naudience = ['https://exequatur.example']\n\
             home_region = {{ from = '/region', values = ['eu'] }}\n\
             [[claim]]\nfrom = '/email'\nclass = 'contact'\naction = 'keep'\n\
             [[resource]]\nid = 'https://api.example'\nclaims = ['email']\n\
             [[client]]\nid = 'gateway'\ngrants = ['token-exchange']\nresources = ['https://api.example']\n\
             auth.secret_sha256 = ['sha256:{}:{}']\n\
             [[never]]\nclaims = ['/email']\noutside = ['EU']\n{tables}",
            "A".repeat(22),
            "A".repeat(43),
        ))
    }

    /// Returns a border of `email`. `to` has the lines that name its destination.
    fn border(id: &str, to: &str) -> String {
        format!(
            "[[border]]\nid = '{id}'\n{to}\nclients.gateway = 'ours'\npurposes = ['{id}']\n\
             legal_basis.code = 'contract'\nclaims = ['email']\nlimits.expires = 2099-12-31\n\
             owner = 'privacy-office'\n"
        )
    }

    #[test]
    fn a_change_adds_no_breach_but_may_keep_one() {
        let to = |id| border(id, &format!("to = 'https://{id}.example'\njurisdiction = 'US'"));
        let judge = |old: &str, new: &str| {
            Succession { old: &guarded(old), new: &guarded(new) }.check_breaches()
        };
        let both = to("one") + &to("two");
        let refusal = judge("", &both).unwrap_err().to_string();
        for words in ["`/email`", "https://one.example (US)", "(and 1 more)", "do not send `email`"]
        {
            assert!(refusal.contains(words), "{words}: {refusal}");
        }
        assert!(matches!(judge(&to("one"), &both), Err(Breaks { further: 0, .. })));
        assert_eq!(judge(&both, &to("two")), Ok(()));
    }

    #[test]
    fn a_new_region_breaks_no_guarantee_but_may_name_a_region_that_has_not_joined() {
        let judge = |to: &str| Succession::check_first_breaches(&guarded(&border("out", to)));
        assert_eq!(judge("to = 'eu-west'"), Ok(()));
        for to in ["to = 'https://a.example'", "to = 'https://a.example'\njurisdiction = 'US'"] {
            assert!(matches!(judge(to), Err(Breaks { .. })), "{to}");
        }
    }

    fn consent_of(uri: &str, weakenings: &[String]) -> WeakeningConsent {
        let operator = with(ROLES).settings.effective_roles().certified(&[uri]).unwrap();
        WeakeningConsent::new(weakenings, 5, &operator, UnixTime::from_seconds(1_000))
    }

    #[test]
    fn every_author_needs_a_consent_to_exactly_the_weakenings() {
        let all = ["first", "second", "third"].map(str::to_owned);
        let consent = consent_of("spiffe://x/lead", &all[..2]);
        for author in [Author::Socket, Author::Watch, CI] {
            assert_eq!(author.check_weakenings(&[], None), Ok(()));
            assert_eq!(author.check_weakenings(&all[..2], Some(&consent)), Ok(()));
            let unasked = Err(Weakens { weakening: "first".to_owned(), further: 1 });
            assert_eq!(author.check_weakenings(&all[..2], None), unasked);
            for other in [&all[..1], &all[1..], &all[..]] {
                let judged = author.check_weakenings(other, Some(&consent));
                assert!(matches!(judged, Err(Weakens { .. })), "{other:?}");
            }
        }
    }

    #[test]
    fn only_on_the_socket_one_operator_consents_and_applies() {
        let weakenings = ["one".to_owned()];
        let own = consent_of("spiffe://x/lead", &weakenings);
        assert_eq!(LEAD.check_weakenings(&weakenings, Some(&own)), Err(OwnConsent));
        let root = Operator::local(0, 0).unwrap();
        let local = WeakeningConsent::new(&weakenings, 5, &root, UnixTime::default());
        assert_eq!(Author::Socket.check_weakenings(&weakenings, Some(&local)), Ok(()));
    }

    #[test]
    fn a_consent_is_for_one_revision_and_seven_days() {
        let consent = consent_of("spiffe://x/lead", &["one".to_owned()]);
        let after = |seconds: u64| UnixTime::from_seconds(1_000 + seconds);
        assert!(consent.is_open(5, after(7 * 86_400 - 1)));
        assert!(!consent.is_open(5, after(7 * 86_400)));
        assert!(!consent.is_open(6, after(0)));
    }

    #[test]
    fn only_an_admin_changes_roles() {
        for next in [
            ROLES.replace("'deployer'", "'admin'"),
            ROLES.replace("'deployer'", "['deployer', 'auditor']"),
            format!("{ROLES}'spiffe://x/new' = 'viewer'\n"),
            ROLES.replace("'spiffe://x/ci' = 'deployer'\n", ""),
        ] {
            assert_eq!(judge(ROLES, &next, CI), needs_admin("[roles]"), "{next}");
            assert_eq!(judge(ROLES, &next, LEAD), Ok(()), "{next}");
        }
        let other_notation = ROLES.replace("'deployer'", "['deployer']");
        assert_eq!(judge(ROLES, &other_notation, CI), Ok(()));
    }

    #[test]
    fn only_the_socket_gives_the_first_roles_and_nobody_drops_the_table() {
        assert_eq!(judge("", "", CI), Err(NoDeployer));
        assert_eq!(judge("", ROLES, LEAD), Err(NoDeployer), "a revision cannot vouch for itself");
        assert_eq!(judge("", ROLES, Author::Watch), Err(GrantByWatch));
        assert_eq!(judge("", ROLES, Author::Socket), Ok(()));
        for author in [Author::Socket, Author::Watch, LEAD] {
            assert_eq!(judge(ROLES, "", author), Err(DropsRoles));
        }
    }

    #[test]
    fn only_the_socket_removes_the_last_admin() {
        for next in [&ROLES.replace("'admin'", "'viewer'"), "[roles]\n"] {
            assert_eq!(judge(ROLES, next, LEAD), Err(LastAdmin));
            assert_eq!(judge(ROLES, next, Author::Watch), Err(LastAdmin));
            assert_eq!(judge(ROLES, next, Author::Socket), Ok(()));
        }
        assert_eq!(judge(ROLES, &ROLES.replace("lead", "successor"), LEAD), Ok(()));
        let without_admin = "[roles]\n'spiffe://x/ci' = 'deployer'\n";
        assert_eq!(judge(without_admin, without_admin, CI), Ok(()));
    }

    #[test]
    fn a_watch_takes_roles_away_but_gives_none() {
        let watch = |old: &str, new: &str| judge(old, new, Author::Watch);
        let two_admins = ROLES.replace("'deployer'", "'admin'");
        assert_eq!(watch(&two_admins, ROLES), Ok(()));
        assert_eq!(watch(ROLES, &ROLES.replace("'deployer'", "'viewer'")), Ok(()));
        for next in [
            two_admins,
            ROLES.replace("'deployer'", "'auditor'"),
            format!("{ROLES}'spiffe://x/new' = 'viewer'\n"),
        ] {
            assert_eq!(watch(ROLES, &next), Err(GrantByWatch), "{next}");
        }
    }

    #[test]
    fn only_an_admin_shortens_a_period_of_the_audit_log() {
        let old = "[audit]\nkeep = '100d'\nminimum = '20d'\nrecords = { requests = '200d', changes = '300d' }\n";
        let old = &format!("{ROLES}{old}");
        for (key, from, shorter, longer) in [
            ("audit.keep", "100d", "99d", "101d"),
            ("audit.minimum", "20d", "19d", "21d"),
            ("audit.records.requests", "200d", "199d", "201d"),
            ("audit.records.changes", "300d", "299d", "301d"),
        ] {
            assert_eq!(judge(old, &old.replace(from, shorter), CI), needs_admin(key));
            assert_eq!(judge(old, &old.replace(from, shorter), LEAD), Ok(()));
            assert_eq!(judge(old, &old.replace(from, longer), CI), Ok(()));
        }
    }

    #[test]
    fn only_an_admin_changes_the_ca_of_the_nodes() {
        let old = with(ROLES);
        let mut new = old.clone();
        new.description.roles.ca = Some("the deployer's own CA".to_owned());
        let succession = Succession { old: &old, new: &new };
        assert_eq!(succession.check_author(CI), needs_admin("region.ca"));
        assert_eq!(succession.check_author(LEAD), Ok(()));
    }

    #[test]
    fn a_rollback_gets_the_present_roles_in_any_notation() {
        let inline = "roles = { 'spiffe://x/gone' = 'admin' }\n";
        let forms = [BASE.to_owned(), format!("{BASE}{ROLES}"), format!("{inline}{BASE}")];
        for earlier in &forms {
            for present in &forms {
                let earlier = format!("{earlier}[limits] # kept\naccess_token_ttl = '1m'\n");
                let text = keep_roles(&earlier, present).unwrap();
                assert!(text.contains("[limits] # kept"), "{text}");
                assert_eq!(compiled(text).settings.roles, compiled(present.clone()).settings.roles);
            }
        }
    }

    #[test]
    fn roles_change_no_digest_that_other_regions_see() {
        assert_eq!(with(ROLES).policy.own_digest, with("").policy.own_digest);
        assert_ne!(with(ROLES).policy.values.digest(), with("").policy.values.digest());
        let content =
            crate::revision::RevisionContent { region: format!("{BASE}{ROLES}"), files: [].into() };
        let copy = serde_json::to_string(&crate::config::StandInCopy::new(&content)).unwrap();
        let rule = "[[claim]]\nfrom = '/a'\n";
        let invite = crate::config::shared_rules(&format!("{BASE}{rule}{ROLES}{rule}"));
        assert!(!copy.contains("spiffe") && invite == rule.repeat(2), "{copy} {invite}");
    }
}
