//! Who may make which revision.
//!
//! A `deployer` may change clients and rules. Some keys would give a deployer more than that role has,
//! so only an `admin` may change them. The node checks this for every revision and every candidate.

use exequatur_core::time::Ttl;

use crate::{
    config::CompiledConfig,
    operator::{Permission, Roles},
};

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
provider = "software"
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
