//! Decides whether a stand-in serves by its copy of another region's configuration.
//!
//! A copy has the number of its revision. The home region announces a *minimum revision*: the last one
//! that has withdrawn something, such as a client. Every copy from that revision on may be served, so a
//! change that only adds something never stops a stand-in.
//!
//! A node with a fixed configuration has no revisions, so its copies have no number. A stand-in then
//! serves only the copy whose digest the home region has announced last.

use exequatur_core::{fixed::Digest, region::RegionNumber, time::Ttl};

use super::{AnnounceConfig, ConfigScope, FailoverRules, Ledger, PolicyVersion};

/// The reason why a region does not serve the users of another region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoStandIn {
    /// The other region is in service, or has another stand-in.
    #[error("this region is not the stand-in of the other region")]
    NotAsked,
    /// The copy may have something that the other region has withdrawn since.
    #[error("this region's copy of the other region's configuration is out of date")]
    Outdated,
}

/// What identifies a copy of a region's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyVersion {
    /// The digest that the region announces for this configuration.
    pub digest: Digest,
    /// The number of its revision; `None` for a fixed configuration.
    pub revision: Option<u64>,
}

impl Ledger {
    /// Returns the oldest revision of `home` whose copy a stand-in may serve. It is `None` for a region
    /// that has never had a stand-in.
    #[must_use]
    pub fn minimum_revision(&self, home: RegionNumber) -> Option<u64> {
        self.state.failovers.get(&home).map(|row| row.rules.minimum_revision)
    }

    /// Returns the time after which other regions evacuate `home` by themselves once it is lost, or
    /// `None` if that needs an operator.
    #[must_use]
    pub fn failover_after(&self, home: RegionNumber) -> Option<Ttl> {
        self.state.failovers.get(&home)?.rules.after
    }

    /// Returns the region that must serve the users of `home` now.
    #[must_use]
    pub fn serving_stand_in(&self, home: RegionNumber) -> Option<RegionNumber> {
        self.state.serving_stand_in(home)
    }

    /// Returns whether operators may have ended the stand-in of `home` because they distrust its last
    /// revision: it is out of service without a stand-in, and its tokens were revoked.
    ///
    /// The ledger does not record why a region has no stand-in, so this is also true if it had none when it
    /// was revoked.
    #[must_use]
    pub fn distrusts_copies(&self, home: RegionNumber) -> bool {
        self.region(home).is_none_or(|row| {
            !row.serves() && row.stand_in.is_none() && (row.revoked || row.cutoff.is_some())
        })
    }

    /// Returns whether `home` has withdrawn nothing since it made a copy, as far as the ledger knows.
    #[must_use]
    pub fn is_current_copy(&self, home: RegionNumber, copy: CopyVersion) -> bool {
        let Some(announced) = self.config(home).and_then(|row| row.own) else { return false };
        let Some(revision) = copy.revision else { return announced.digest == copy.digest };
        // A region whose database was restored may use a number again that the ledger never learned.
        if revision == announced.version {
            return announced.digest == copy.digest;
        }
        revision >= self.minimum_revision(home).unwrap_or(announced.version)
    }

    /// Returns whether an operator's acceptance of an older copy of `home` still counts. `accepted_minimum`
    /// is the minimum revision at the time of that decision, which cannot cover later withdrawals.
    #[must_use]
    pub fn acceptance_counts(&self, home: RegionNumber, accepted_minimum: u64) -> bool {
        self.minimum_revision(home).is_none_or(|minimum| minimum <= accepted_minimum)
    }

    /// Checks whether region `here` currently serves the users of region `home` by a copy.
    /// `accepts_older` is true if the copy counts although it is not current. That never makes a
    /// region ready for a later failover, because serving an older copy is a decision about one outage.
    ///
    /// # Errors
    /// Returns [`NoStandIn::Outdated`] if the copy is out of date, and [`NoStandIn::NotAsked`] if
    /// `home` is in service, has another stand-in, or has withdrawn this one.
    pub fn stands_in(
        &self,
        here: RegionNumber,
        home: RegionNumber,
        copy: CopyVersion,
        accepts_older: bool,
    ) -> Result<(), NoStandIn> {
        let is_current = self.is_current_copy(home, copy);
        match self.serving_stand_in(home) == Some(here) {
            true if is_current || accepts_older => Ok(()),
            false if is_current => Err(NoStandIn::NotAsked),
            true | false => Err(NoStandIn::Outdated),
        }
    }

    /// Returns whether a stand-in replaces the copy that it has of `home` by one that is offered.
    ///
    /// A machine that was restored from a backup may offer an older copy before it has learned that
    /// it is behind. The copy that the ledger names is always accepted, so that a federation that
    /// was founded again can number its revisions from 1.
    #[must_use]
    pub fn takes_copy(&self, home: RegionNumber, held: CopyVersion, offered: CopyVersion) -> bool {
        let announced = self.config(home).and_then(|row| row.own);
        let is_named = |copy: CopyVersion| {
            announced.is_some_and(|announced| {
                announced.digest == copy.digest
                    && copy.revision.is_none_or(|revision| revision == announced.version)
            })
        };
        let is_later = match (held.revision, offered.revision) {
            (Some(held), Some(offered)) => offered >= held,
            (None, Some(offered)) => announced.is_none_or(|announced| offered >= announced.version),
            (Some(_) | None, None) => !is_named(held),
        };
        is_later || is_named(offered)
    }

    /// Returns the command with which `home` announces the failover rules of a revision, or `None` if
    /// the ledger has them, knows a later revision, or needs none.
    #[must_use]
    pub fn failover_announcement(
        &self,
        home: RegionNumber,
        revision: PolicyVersion,
        rules: FailoverRules,
    ) -> Option<AnnounceConfig> {
        let announced = self.config(home).and_then(|row| row.own);
        let is_latest =
            announced.is_none_or(|own| own.version < revision.version || own == revision);
        let is_missing = match self.state.failovers.get(&home) {
            Some(row) => row.revision < revision.version,
            None => self.stand_ins(home).next().is_some(),
        };
        (is_latest && is_missing)
            .then_some(AnnounceConfig { policy: revision, scope: ConfigScope::Failover(rules) })
    }
}
