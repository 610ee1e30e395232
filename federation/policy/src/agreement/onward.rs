//! Agrees on what a stand-in or the receiver of a border, the *host*, does with its records of the users of
//! another region, their *home*.
//!
//! These terms go the other way than [`Terms`]: they follow from the host's file, and home approves them.
//! They also live longer. Records outlast an agreement and an identity key, so the approvals are kept by
//! the region's name, and not in a [`Link`].
//!
//! A host's wider settings come into force at once, but apply to the records of home's users only as far as
//! they are approved. So no border or failover waits for an approval, and neither does a duty of the host
//! towards its own users.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Agreements, Awaited, Link, quoted};
use crate::{
    config::{
        ArchiveContent, ArchiveTarget, Audit, AuditArchive, AuditStream, CompiledConfig,
        period_text,
    },
    content::Fingerprint,
    keeping::{Keeping, Recipient},
    terms::Terms,
};

/// What a [`Statement`](super::Statement) says about records of users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OnwardStatement {
    /// What the sender does with its records of the receiver's users, if it may have any.
    pub keeps: Option<HostTerms>,
    /// What the sender permits for the receiver's records of its own users.
    pub permits: Option<Keeping>,
    /// The id of the receiver's wanted terms, if the sender's operators have rejected them.
    pub rejects: Option<Fingerprint>,
    /// The newest [edition](HostTerms::edition) of the receiver's terms that the sender has seen.
    pub answers: u64,
}

/// What a host does with records of another region's users, and what it would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostTerms {
    /// What applies to these records.
    pub in_force: Keeping,
    /// What its revision has.
    pub wanted: Keeping,
    /// A number that grows with each change of `wanted`. Home sees only the latest statement, and could
    /// otherwise not tell terms that were removed and added again from those that it has approved.
    pub edition: u64,
}

/// The [edition](HostTerms::edition) of this region's terms for one home region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Edition {
    number: u64,
    /// The id of the wanted terms that have this number.
    wanted: Fingerprint,
}

/// What operators of this region have decided about the records of its users at a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Permission {
    permitted: Keeping,
    rejected: Option<Fingerprint>,
    /// See [`OnwardStatement::answers`].
    edition: u64,
}

impl Permission {
    /// What holds before any approval.
    const BASIC: Self = Self { permitted: Keeping::BASIC, rejected: None, edition: 0 };

    /// Reduces the permission to what the host's latest statement still needs.
    fn follow(&mut self, theirs: &HostTerms) {
        // The host has announced that all beyond `in_force` waits. It may have been without that in between.
        let is_new = theirs.edition > self.edition;
        let limit = if is_new { &theirs.in_force } else { &theirs.wanted };
        self.permitted = self.permitted.intersect(limit);
        self.rejected = self.rejected.filter(|id| !is_new && *id == theirs.wanted.id());
        self.edition = self.edition.max(theirs.edition);
    }
}

/// A row of the register: the records that one region may have of the users of another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OnwardTransfer {
    /// The region of the users.
    pub home: RegionId,
    /// The region that keeps the records.
    pub host: RegionId,
    /// What applies to the records. In their home region this is the host's last statement, or else what
    /// was approved last.
    pub in_force: Keeping,
    /// The wider terms of the host's revision, if home's approval is missing.
    pub unapproved: Option<Keeping>,
    /// True if operators of the home region have rejected `unapproved`.
    #[serde(default)]
    pub is_rejected: bool,
    /// False if no border or stand-in is agreed any longer. Earlier records may remain.
    pub is_open: bool,
}

impl OnwardStatement {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Terms {
    /// Returns whether the receiver records users of the sender. An introspection names no user.
    fn makes_records(&self) -> bool {
        !self.borders.is_empty() || self.stand_in.is_some()
    }
}

fn archive_recipient(archive: &AuditArchive) -> Option<Recipient> {
    (archive.content == ArchiveContent::Records).then(|| Recipient {
        name: archive.name.clone(),
        jurisdiction: archive.jurisdiction.to_string(),
        // Credentials and encryption can change without a change of the place.
        place: Some(match &archive.to {
            ArchiveTarget::Folder(path) => Fingerprint::of_json(path),
            ArchiveTarget::Bucket(bucket) => {
                Fingerprint::of_json(&[&bucket.endpoint, &bucket.name, &bucket.prefix])
            }
        }),
        legal_basis: archive.legal_basis.map(|code| code.as_str().to_owned()),
    })
}

fn stream_recipient(stream: &AuditStream, compiled: &CompiledConfig) -> Recipient {
    let jurisdiction = stream.jurisdiction.as_ref().unwrap_or(&compiled.policy.jurisdiction);
    Recipient {
        name: stream.name.clone(),
        jurisdiction: jurisdiction.to_string(),
        place: None,
        legal_basis: None,
    }
}

impl Keeping {
    /// Returns what a region's files do with all records.
    #[must_use]
    pub fn from_config(compiled: &CompiledConfig) -> Self {
        let audit = &compiled.settings.audit;
        let streams = audit.streams.iter().map(|stream| stream_recipient(stream, compiled));
        Self {
            keep: audit.keep.seconds(),
            minimum: audit.minimum.map(Ttl::seconds),
            requests: audit.requests.seconds(),
            changes: audit.changes.seconds(),
            archives: audit.archives.iter().filter_map(archive_recipient).collect(),
            streams: streams.collect(),
        }
    }

    /// Describes the terms in sentences about "it", the host, and "them", the records.
    #[must_use]
    pub fn describe(&self) -> Vec<String> {
        let [keep, requests, changes] = [self.keep, self.requests, self.changes].map(period);
        let mut words = vec![
            format!(
                "it keeps personal parts for {keep}, records of requests for {requests}, and records \
                 of changes for {changes}"
            ),
            match self.minimum {
                Some(minimum) => format!("it refuses an erasure for {}", period(minimum)),
                None => "no minimum period delays an erasure".to_owned(),
            },
        ];
        let recipients = self.recipients().map(|recipient| format!("{recipient} gets them"));
        words.extend(recipients);
        if self.archives.is_empty() && self.streams.is_empty() {
            words.push("no archive or stream gets them".to_owned());
        }
        words
    }

    fn recipients(&self) -> impl Iterator<Item = String> {
        let archives = self.archives.iter().map(|archive| ("archive", archive));
        let streams = self.streams.iter().map(|stream| ("stream", stream));
        archives.chain(streams).map(
            |(kind, Recipient { name, jurisdiction, place, legal_basis })| {
                let place = place.map(|digest| format!(" (place {:.8})", digest.to_string()));
                let place = place.unwrap_or_default();
                let basis =
                    legal_basis.as_ref().map(|code| format!(" (legal basis {})", quoted([code])));
                let basis = basis.unwrap_or_default();
                format!("the {kind} {} in {}{place}{basis}", quoted([name]), quoted([jurisdiction]))
            },
        )
    }

    /// Names each setting that is wider than the `approved` terms.
    fn beyond(&self, approved: &Self) -> Vec<String> {
        let periods = [
            ("keep", Some(self.keep), Some(approved.keep)),
            ("minimum", self.minimum, approved.minimum),
            ("records.requests", Some(self.requests), Some(approved.requests)),
            ("records.changes", Some(self.changes), Some(approved.changes)),
        ];
        let longer = periods.into_iter().filter(|(_, own, approved)| own > approved);
        let longer = longer.map(|(key, own, approved)| {
            let [own, approved] = [own, approved].map(|seconds| seconds.map(period));
            let approved = approved.unwrap_or_else(|| "none".to_owned());
            format!("`audit.{key}` of {} instead of {approved}", own.unwrap_or_default())
        });
        let further = Self {
            archives: &self.archives - &approved.archives,
            streams: &self.streams - &approved.streams,
            ..Self::BASIC
        };
        longer.chain(further.recipients()).collect()
    }
}

fn period(seconds: u32) -> String {
    period_text(Ttl::from_seconds(seconds))
}

impl CompiledConfig {
    /// Returns `[audit]` as the node applies it. `hosted` is [`Agreements::hosted`], which may be older than
    /// this revision.
    #[must_use]
    pub fn approved_audit(&self, hosted: &BTreeMap<RegionId, Keeping>) -> Audit {
        let lacking = |has: &dyn Fn(&Keeping) -> bool| -> BTreeSet<String> {
            let homes = hosted.iter().filter(|(_, approved)| !has(approved));
            homes.map(|(home, _)| home.to_string()).collect()
        };
        let mut audit = self.settings.audit.clone();
        for archive in &mut audit.archives {
            if let Some(recipient) = archive_recipient(archive) {
                archive.withheld =
                    lacking(&|approved: &Keeping| approved.archives.contains(&recipient));
            }
        }
        for stream in &mut audit.streams {
            let recipient = stream_recipient(stream, self);
            stream.withheld = lacking(&|approved: &Keeping| approved.streams.contains(&recipient));
        }
        let wanted = Keeping::from_config(self);
        for (home, approved) in hosted {
            audit.guests.insert(home.to_string(), approved.intersect(&wanted));
        }
        audit
    }

    /// Says for a plan what of this revision would wait for which region. `hosted` is [`Agreements::hosted`].
    #[must_use]
    pub fn awaited_approvals(&self, hosted: &BTreeMap<RegionId, Keeping>) -> Vec<String> {
        let wanted = Keeping::from_config(self);
        let waits = |(home, approved): (&RegionId, &Keeping)| {
            let beyond = wanted.beyond(approved);
            (!beyond.is_empty()).then(|| {
                format!(
                    "for the records of users of {home}, this waits for `exequatur approve {}` in \
                     {home}: {}. For all other records it applies at once",
                    self.policy.region,
                    beyond.join("; ")
                )
            })
        };
        hosted.iter().filter_map(waits).collect()
    }
}

impl Link {
    fn their_keeping(&self) -> Option<&HostTerms> {
        self.theirs()?.onward.keeps.as_ref()
    }

    /// Returns what the other region has decided, unless it has yet to see this edition of the terms.
    fn answer_to(&self, edition: u64) -> Option<&OnwardStatement> {
        self.theirs().map(|theirs| &theirs.onward).filter(|onward| onward.answers >= edition)
    }

    /// Returns whether the other region has yet to approve what this one would do with records of its users.
    pub(super) fn awaited_keeping(&self) -> Option<Awaited> {
        let HostTerms { in_force, wanted, edition } = self.onward.keeps.as_ref()?;
        let rejects = self.answer_to(*edition).and_then(|answer| answer.rejects);
        let is_rejected = rejects == Some(wanted.id());
        let awaited = if is_rejected { Awaited::Rejected } else { Awaited::Approval };
        (in_force != wanted).then_some(awaited)
    }
}

impl Agreements {
    /// Settles the terms in both directions, after the links.
    pub(super) fn settle_onward(&mut self, compiled: &CompiledConfig, now: UnixTime) {
        let wanted = Keeping::from_config(compiled);
        for (other, link) in &self.links {
            let (_, receives) = link.own_approvals();
            if receives.makes_records() {
                self.hosted.entry(other.clone()).or_insert(Keeping::BASIC);
            }
        }
        self.number_editions(wanted.id(), now);
        for (other, link) in &mut self.links {
            let edition = self.editions.get(other).map_or(0, |edition| edition.number);
            // Home's statement only adds. After a recovery it may have less than was approved, and an
            // archive must not lose records by that.
            let permits = link.answer_to(edition).and_then(|answer| answer.permits.as_ref());
            if let Some((approved, permits)) = self.hosted.get_mut(other).zip(permits) {
                *approved = approved.union(permits);
            }
            if let Some(theirs) = link.their_keeping() {
                self.permissions.entry(other.clone()).or_insert(Permission::BASIC).follow(theirs);
            }
            let keeps = self.hosted.get(other).map(|approved| HostTerms {
                in_force: approved.intersect(&wanted),
                wanted: wanted.clone(),
                edition,
            });
            let permission = self.permissions.get(other);
            link.onward = OnwardStatement {
                keeps,
                permits: permission.map(|permission| permission.permitted.clone()),
                rejects: permission.and_then(|permission| permission.rejected),
                answers: permission.map_or(0, |permission| permission.edition),
            };
        }
        // The result is stored, so a setting that is narrowed and widened again needs a new
        // approval.
        for approved in self.hosted.values_mut() {
            *approved = approved.intersect(&wanted);
        }
    }

    /// Begins a new edition for each home region, also one without a link, if the `wanted` terms have changed.
    fn number_editions(&mut self, wanted: Fingerprint, now: UnixTime) {
        for home in self.hosted.keys() {
            let edition =
                self.editions.entry(home.clone()).or_insert(Edition { number: 0, wanted });
            // After a recovery of this region, home knows a later number, or else the time is beyond it.
            let theirs = self.links.get(home).and_then(Link::theirs);
            edition.number = edition.number.max(theirs.map_or(0, |theirs| theirs.onward.answers));
            if edition.wanted != wanted {
                let number = edition.number.saturating_add(1).max(now.seconds());
                *edition = Edition { number, wanted };
            }
        }
    }

    /// Returns the terms of a host that wait for an operator of this region.
    pub(super) fn unapproved_keeping(
        &self,
        compiled: &CompiledConfig,
        host: &RegionId,
    ) -> Option<&Keeping> {
        let wanted = &self.link(compiled, host)?.their_keeping()?.wanted;
        let permitted = &self.permissions.get(host)?.permitted;
        (!wanted.is_within(permitted)).then_some(wanted)
    }

    /// Describes the [unapproved terms](Self::unapproved_keeping) of a host.
    pub(super) fn describe_keeping(
        &self,
        compiled: &CompiledConfig,
        host: &RegionId,
        wanted: &Keeping,
    ) -> Vec<String> {
        let policy = &compiled.policy;
        let place = policy.region_jurisdictions.get(host).map(|name| format!(" ({name})"));
        let mut words = vec![format!(
            "{host}{} keeps records of users of {}, also earlier ones, on these terms:",
            place.unwrap_or_default(),
            policy.region
        )];
        words.extend(wanted.describe().iter().map(|line| format!("  {line}")));
        let permitted = self.permissions.get(host).map(|known| &known.permitted);
        let beyond = permitted.map(|permitted| wanted.beyond(permitted).join("; "));
        words.extend(beyond.map(|beyond| format!("  not approved so far: {beyond}")));
        words
    }

    /// Returns whether operators of this region have rejected these terms of a host.
    pub(super) fn has_rejected_keeping(&self, host: &RegionId, wanted: &Keeping) -> bool {
        self.permissions.get(host).is_some_and(|known| known.rejected == Some(wanted.id()))
    }

    /// Approves or rejects the [unapproved terms](Self::unapproved_keeping) of a host.
    pub(super) fn decide_keeping(&mut self, host: &RegionId, wanted: Keeping, approves: bool) {
        let Some(permission) = self.permissions.get_mut(host) else { return };
        if approves {
            permission.permitted = wanted;
            permission.rejected = None;
        } else {
            permission.rejected = Some(wanted.id());
        }
    }

    /// Returns the terms for this region's users at other regions, and then those for their users here.
    #[must_use]
    pub fn onward_transfers(&self, compiled: &CompiledConfig) -> Vec<OnwardTransfer> {
        let here = &compiled.policy.region;
        let abroad = self.permissions.iter().map(|(host, permission)| {
            let link = self.link(compiled, host);
            let stated = link.and_then(Link::their_keeping).map(|theirs| &theirs.in_force);
            let unapproved = self.unapproved_keeping(compiled, host);
            OnwardTransfer {
                home: here.clone(),
                host: host.clone(),
                in_force: stated.unwrap_or(&permission.permitted).clone(),
                unapproved: unapproved.cloned(),
                is_rejected: unapproved.is_some_and(|terms| self.has_rejected_keeping(host, terms)),
                is_open: link.is_some_and(|link| link.outgoing().makes_records()),
            }
        });
        let wanted = Keeping::from_config(compiled);
        let hosted = self.hosted.iter().map(|(home, approved)| {
            let link = self.link(compiled, home);
            OnwardTransfer {
                home: home.clone(),
                host: here.clone(),
                in_force: approved.intersect(&wanted),
                unapproved: (!wanted.is_within(approved)).then(|| wanted.clone()),
                // The link may not have followed the revision yet.
                is_rejected: link.is_some_and(|link| {
                    link.awaited_keeping() == Some(Awaited::Rejected)
                        && link.onward.keeps.as_ref().is_some_and(|own| own.wanted == wanted)
                }),
                is_open: self.copies.contains_key(home)
                    || link.is_some_and(|link| link.own_approvals().1.makes_records()),
            }
        });
        abroad.chain(hosted).collect()
    }
}
