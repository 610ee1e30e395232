//! What operators change in a region's file, and what clients may therefore expect.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use exequatur_lab::{
    load::request::SecretClient,
    services::{AUTHORIZED_PARTY, BILLING, RESOURCE},
};
use exequatur_policy::config::secret_hash_text;
use rand::{RngExt as _, rngs::SmallRng};

use crate::world::{WorldError, invariants::withdrawn::Withdrawal, time::SeededEntropy};

/// The clients that operators add, change and remove.
const CHANGING: [&str; 3] = ["shop", "desk", "kiosk"];
/// The line of a region file after which the clients of [`Rules`] follow.
const FURTHER_CLIENTS: &str = "\n# further clients\n";

/// A client's secret together with a resource: what one request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::world) struct Access {
    pub(super) client: &'static str,
    /// The number of the secret. The secret follows from it, so a rollback brings the same one back.
    secret: u32,
    pub(super) resource: &'static str,
}

/// The part of a region's file that operators change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::world) struct Rules {
    accesses: BTreeSet<Access>,
    /// The number of changes so far. It is part of every client's rate, so that each change is a revision.
    changes: u32,
    /// The lifetime of tokens across the region's border, in seconds. A longer one needs an approval.
    border_ttl: u32,
}

/// A change of the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    AddClient,
    RemoveClient,
    ReplaceSecret,
    RemoveResource,
    Rate,
    WidenBorder,
}

/// What the applies in one region have promised so far.
#[derive(Debug)]
pub(super) struct Promises {
    /// The rules of the last apply, whatever its outcome. The next change begins with them.
    pub(super) latest: Rules,
    /// The revisions whose number an operator has seen.
    pub(super) revisions: BTreeMap<u64, Rules>,
    /// Every access that any apply has contained.
    known: BTreeSet<Access>,
    /// The accesses that an apply has removed, and that no later one contains.
    pub(super) withdrawn: BTreeMap<Access, Withdrawal>,
    /// The time at which the apply of `latest` has exited with 0.
    pub(super) confirmed_at: Option<Duration>,
    /// The number of the last revision whose apply has exited with 0.
    pub(super) confirmed_revision: u64,
    /// `true` if the stand-in may serve an older copy on purpose, until an apply exits with 0.
    may_have_older_copy: bool,
}

impl Access {
    /// The access that no operator changes. It shows whether a machine serves at all.
    pub(super) const PLAIN: Self = Self { client: "probe", secret: 0, resource: RESOURCE };

    /// Returns the client with its secret in a region.
    pub(super) fn credentials(self, region: usize) -> Result<SecretClient, WorldError> {
        let name = self.client.bytes().fold(0, |sum, byte| sum * 31 + u64::from(byte));
        let seed = name ^ (u64::from(self.secret) << 32) ^ ((region as u64) << 56);
        SecretClient::draw(self.client, &SeededEntropy::new(seed)).map_err(WorldError::prepared)
    }
}

impl Change {
    pub(super) fn draw(draws: &mut SmallRng) -> Self {
        match draws.random_range(0..10_u32) {
            0..2 => Self::AddClient,
            2..4 => Self::RemoveClient,
            4..6 => Self::ReplaceSecret,
            6 => Self::RemoveResource,
            7 => Self::Rate,
            _ => Self::WidenBorder,
        }
    }
}

impl Default for Rules {
    /// Returns the rules with which every region begins.
    fn default() -> Self {
        let accesses = CHANGING.into_iter().take(2).flat_map(|client| full_access(client, 0));
        Self { accesses: accesses.collect(), changes: 0, border_ttl: 200 }
    }
}

fn full_access(client: &'static str, secret: u32) -> [Access; 2] {
    [RESOURCE, BILLING].map(|resource| Access { client, secret, resource })
}

impl Rules {
    pub(super) const fn accesses(&self) -> &BTreeSet<Access> {
        &self.accesses
    }

    /// Returns the rules after a change. If no client fits the change, only the rates differ.
    pub(super) fn with(&self, change: Change) -> Self {
        let mut next = Self { changes: self.changes + 1, ..self.clone() };
        let exists = |client: &&str| self.accesses.iter().any(|access| access.client == *client);
        let in_turn =
            || CHANGING.into_iter().cycle().skip(self.changes as usize).take(CHANGING.len());
        let present = in_turn().find(exists);
        let is_of_other = |access: &Access| Some(access.client) != present;
        let with_new_secret = |client| full_access(client, self.changes + 1);
        match change {
            Change::AddClient => {
                let absent = in_turn().find(|client| !exists(client));
                next.accesses.extend(absent.into_iter().flat_map(with_new_secret));
            }
            Change::RemoveClient => next.accesses.retain(is_of_other),
            Change::ReplaceSecret => {
                next.accesses.retain(is_of_other);
                next.accesses.extend(present.into_iter().flat_map(with_new_secret));
            }
            Change::RemoveResource => {
                next.accesses.retain(|access| is_of_other(access) || access.resource != BILLING);
            }
            Change::Rate => {}
            Change::WidenBorder => next.border_ttl += 1,
        }
        next
    }

    /// Returns the file of a machine of `region` with these rules in place of its own.
    pub(in crate::world) fn apply_to(
        &self,
        file: &str,
        region: usize,
    ) -> Result<String, WorldError> {
        let own = file.split(FURTHER_CLIENTS).next().unwrap_or(file);
        let limits =
            format!("limits      = {{ ttl = \"{}s\", expires = 2099-12-31 }}", self.border_ttl);
        let lines =
            own.lines().map(|line| if line.starts_with("limits ") { &limits } else { line });
        let mut text = lines.collect::<Vec<_>>().join("\n") + FURTHER_CLIENTS;
        let clients = self.accesses.iter().filter(|access| access.resource == RESOURCE);
        for access in clients.chain([&Access::PLAIN]) {
            let secret = secret_hash_text(access.credentials(region)?.hash());
            let bills = self.accesses.contains(&Access { resource: BILLING, ..*access });
            let billing = if bills { format!(", \"{BILLING}\"") } else { String::new() };
            text += &format!(
                r#"
[[client]]
id           = "{}"
auth         = {{ secret_sha256 = ["{secret}"] }}
rate         = {{ per_second = {}, burst = 10000 }}
grants       = ["token-exchange"]
resources    = ["{RESOURCE}"{billing}]
provider_ids = ["{AUTHORIZED_PARTY}"]
acts_as      = "subject"
"#,
                access.client,
                1_000 + self.changes,
            );
        }
        Ok(text)
    }
}

impl Default for Promises {
    fn default() -> Self {
        let latest = Rules::default();
        Self {
            revisions: [(1, latest.clone())].into(),
            known: latest.accesses.clone(),
            latest,
            withdrawn: BTreeMap::new(),
            confirmed_at: None,
            confirmed_revision: 1,
            may_have_older_copy: false,
        }
    }
}

impl Promises {
    /// Notes that an apply begins. Whatever its outcome, its accesses may work from now on, and all others
    /// may stop working.
    pub(super) fn begin(&mut self, rules: &Rules) {
        self.known.extend(&rules.accesses);
        self.withdrawn.retain(|access, _| !rules.accesses.contains(access));
        // After a rollback, the next change must differ from those that it has undone.
        self.latest = Rules { changes: rules.changes.max(self.latest.changes), ..rules.clone() };
        self.confirmed_at = None;
    }

    /// Forgets the revisions that may be lost with the database. Other rules may get their numbers.
    pub(super) fn forget_unconfirmed_revisions(&mut self) {
        self.revisions.retain(|number, _| *number <= self.confirmed_revision);
    }

    /// Notes that the stand-in's operator may accept an older copy. It has what only an apply with the exit code
    /// 4 has removed.
    pub(super) fn accept_older_copy(&mut self) {
        self.withdrawn.retain(|_, withdrawal| withdrawal.is_confirmed);
        self.may_have_older_copy = true;
    }

    /// Notes that the apply which has begun last is in force. Returns the accesses about which that makes a
    /// new promise.
    pub(super) fn withdraw(&mut self, withdrawal: Withdrawal) -> Vec<Access> {
        self.may_have_older_copy &= !withdrawal.is_confirmed;
        if self.may_have_older_copy {
            return Vec::new();
        }
        let is_news = |access: &&Access| match self.withdrawn.get(access) {
            Some(earlier) => withdrawal.is_confirmed && !earlier.is_confirmed,
            None => true,
        };
        let absent = self.known.difference(&self.latest.accesses);
        let news: Vec<Access> = absent.filter(is_news).copied().collect();
        self.withdrawn.extend(news.iter().map(|access| (*access, withdrawal)));
        news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_access_is_withdrawn_until_a_rollback_begins() {
        let mut promises = Promises::default();
        let first = promises.latest.clone();
        promises.begin(&first.with(Change::ReplaceSecret));
        let withdrawn = promises.withdraw(Withdrawal { since: Duration::ZERO, is_confirmed: true });
        assert_eq!(
            withdrawn,
            [BILLING, RESOURCE].map(|resource| Access { client: "shop", secret: 0, resource })
        );
        promises.begin(&first);
        assert!(promises.withdrawn.is_empty());
    }
}
