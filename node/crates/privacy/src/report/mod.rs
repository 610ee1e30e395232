//! Joins the answers of all regions to a copy of one person's data (GDPR Article 15).
//!
//! The lines and the JSON form are for that person. The notes and the faults are for the operator.

mod stored;
#[cfg(test)]
mod tests;
mod text;

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::{PersonRole, RecordPeriods, SubjectPage, SubjectRecord};
use exequatur_core::region::RegionId;
use exequatur_policy::{
    agreement::{Keeping, OnwardTransfer},
    revision::SearchScope,
};
use serde::Serialize;

use crate::{
    accounts::{PersonBlock, ServiceAccount},
    erasures::progress::OpenErasure,
    processing::Processing,
    wording::{UNREADABLE, as_actor, with_names},
};

/// A copy of one person's data. [`ReportDraft::finish`] creates it.
#[derive(Serialize)]
pub struct Report {
    /// The person's id at the issuers.
    id: String,
    /// The issuers under which the person was searched.
    issuers: BTreeSet<String>,
    services: Vec<ServiceUse>,
    /// The blocks in the home region, or `None` if they could not be read.
    blocks: Option<Vec<PersonBlock>>,
    regions: BTreeMap<RegionId, RegionReport>,
    /// The blocks in the person's home regions, if this region has stood in for them and can read them.
    served_blocks: BTreeMap<RegionId, Vec<PersonBlock>>,
    /// The person's erasures that some region has not confirmed.
    open_erasures: Vec<OpenErasure>,
    /// True if this region knows the person only as a user of another one.
    is_guest: bool,
    /// The periods of this region's records of the person as a guest, by home region.
    guest_periods: BTreeMap<RegionId, RecordPeriods>,
    /// The members of the federation that were left out: those that have not answered and to which nothing
    /// points, and for a guest those that only the home region can ask.
    not_searched: BTreeSet<RegionId>,
    /// For a guest, it has only what applies to them.
    processing: Processing,
    /// The terms on which other regions now keep and pass on records of the home region's users.
    terms_abroad: BTreeMap<RegionId, Keeping>,
    /// False if data may be missing in the places that were searched.
    complete: bool,
    /// The issuers of removed providers, which were not searched.
    #[serde(skip)]
    removed: BTreeSet<String>,
    /// The reasons why data of the person may be under another issuer or id.
    #[serde(skip)]
    doubts: BTreeSet<String>,
}

/// A name that a service of the home region has, or would get, for the person.
#[derive(Serialize)]
struct ServiceUse {
    service: String,
    sub: String,
    /// The number of recorded tokens with this name, also of stand-ins. A service may know the person
    /// without any, because records expire.
    records: usize,
    /// True if the service now gets the person's id at the provider.
    gets_provider_id: bool,
}

#[derive(Serialize)]
struct RegionReport {
    reason: Reason,
    #[serde(flatten)]
    found: SubjectPage,
    /// False if the search has not ended, or the region has left the federation and was not asked.
    searched: bool,
    /// True if it is no member of the federation.
    has_left: bool,
    /// The reason why the search has not ended. It is for the operator.
    #[serde(skip)]
    fault: Option<String>,
}

/// The reason why a region may have data of the person.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Reason {
    Home,
    Visited,
    StandIn,
    /// A border or a stand-in is agreed with it, or was.
    Agreed,
    Named,
    /// It has not confirmed an erasure of the person.
    OpenErasure,
    /// Nothing points to it.
    Member,
}

/// The data that only the home region reports.
#[derive(Default)]
pub struct Accounts {
    /// The person's `sub` at each service that is open to them.
    pub services: Vec<ServiceAccount>,
    /// The person's blocks, or `None` if they could not be read.
    pub blocks: Option<Vec<PersonBlock>>,
    /// The blocks of the same id in each region that this one can stand in for.
    pub served_blocks: BTreeMap<RegionId, Vec<PersonBlock>>,
    /// The person's erasures that some region has not confirmed.
    pub erasures: Vec<OpenErasure>,
}

/// The result of all steps in another region.
pub struct RegionAnswer {
    /// The findings, also those of the steps before a failure.
    pub found: SubjectPage,
    /// The reason why the search has not ended.
    pub fault: Option<String>,
}

/// What the node's own region has answered. It determines which other regions are asked.
pub struct ReportDraft {
    /// The person's id at the issuers.
    pub id: String,
    /// The issuers that were searched, and those that were not.
    pub scope: SearchScope,
    /// True if a pseudonym has led to a user of another region.
    pub is_of_guest: bool,
    /// The regions whose answer the operator requires.
    pub also: Vec<RegionId>,
    /// The region's configuration.
    pub processing: Processing,
    /// The terms of its present and former agreements.
    pub transfers: Vec<OnwardTransfer>,
    /// The findings of all steps.
    pub found: SubjectPage,
    /// The rest of the first step's answer.
    pub accounts: Accounts,
}

impl ReportDraft {
    /// Returns the other regions to ask. For a user of this region they are all members, so a report
    /// needs no trace of a visit or of a stand-in.
    #[must_use]
    pub fn hosts(&self) -> Vec<RegionId> {
        let others = self.others().into_keys();
        others.filter(|region| self.processing.regions.contains_key(region)).collect()
    }

    /// Joins the answers of the [hosts](Self::hosts). A host without an entry counts as not searched.
    #[must_use]
    pub fn finish(self, mut answers: BTreeMap<RegionId, RegionAnswer>) -> Report {
        let mut regions = BTreeMap::new();
        for (name, reason) in self.others() {
            let mut region = RegionReport::new(reason);
            region.has_left = !self.processing.regions.contains_key(&name);
            if let Some(answer) = answers.remove(&name) {
                region.add(answer);
            } else if !region.has_left {
                region.fault = Some("it was not asked".to_owned());
            }
            regions.insert(name, region);
        }
        let mut home = RegionReport::new(Reason::Home);
        home.add(RegionAnswer { found: self.found, fault: None });
        regions.insert(self.processing.home.clone(), home);
        let issuers = self.scope.issuers.into_iter().map(|searched| searched.issuer).collect();
        let mut report = Report::new(self.id, issuers, self.accounts, regions, self.processing);
        report.apply_terms(self.transfers);
        report.complete &= self.scope.doubts.is_empty();
        Report { removed: self.scope.removed, doubts: self.scope.doubts, ..report }
    }

    fn others(&self) -> BTreeMap<RegionId, Reason> {
        if self.is_of_guest {
            // Other regions answer about a person only to that person's home.
            return BTreeMap::new();
        }
        let Self { processing, transfers, accounts, also, found, .. } = self;
        reasons(processing, transfers, &accounts.erasures, also, &found.records)
    }
}

/// Returns all other members, and the former ones that may have data, each with the strongest reason.
fn reasons(
    processing: &Processing,
    transfers: &[OnwardTransfer],
    erasures: &[OpenErasure],
    also: &[RegionId],
    records: &[SubjectRecord],
) -> BTreeMap<RegionId, Reason> {
    let mut all = BTreeMap::new();
    let mut add = |reason: Reason, regions: Vec<RegionId>| {
        all.extend(regions.into_iter().map(|region| (region, reason)));
    };
    // A later reason replaces an earlier one, so the weakest comes first.
    add(Reason::Member, processing.regions.keys().cloned().collect());
    add(Reason::OpenErasure, erasures.iter().flat_map(|open| &open.regions).cloned().collect());
    add(Reason::Named, also.to_vec());
    let own = transfers.iter().filter(|transfer| transfer.home == processing.home);
    add(Reason::Agreed, own.map(|transfer| transfer.host.clone()).collect());
    add(Reason::StandIn, processing.stand_ins.iter().cloned().collect());
    add(Reason::Visited, records.iter().filter_map(SubjectRecord::visited).collect());
    all.remove(&processing.home);
    all
}

/// Selects the terms for the users of `home`, by the region that keeps their records.
fn terms_abroad(transfers: Vec<OnwardTransfer>, home: &RegionId) -> BTreeMap<RegionId, Keeping> {
    let own = transfers.into_iter().filter(|transfer| transfer.home == *home);
    own.map(|transfer| (transfer.host, transfer.in_force)).collect()
}

/// Joins the names that the configuration gives a person with those in the records. Only the records have
/// the names at services that were removed or got another sector. `served` are the records of stand-ins.
fn service_uses(
    accounts: Vec<ServiceAccount>,
    records: &[SubjectRecord],
    served: &[&SubjectRecord],
) -> Vec<ServiceUse> {
    let mut counts = BTreeMap::<(String, String), usize>::new();
    let with_id = accounts.iter().filter(|account| account.gets_provider_id);
    let with_id: BTreeSet<String> = with_id.map(|account| account.service.clone()).collect();
    // A stand-in's guest has the services of another region.
    if records.is_empty() || records.iter().any(|record| !record.by_stand_in) {
        counts.extend(accounts.into_iter().map(|account| ((account.service, account.sub), 0)));
    }
    let recorded = records.iter().chain(served.iter().copied());
    for record in recorded.filter(|record| destination(record).is_none()) {
        if let Some(sub) = &record.regional_subject {
            *counts.entry((record.resource.clone(), sub.clone())).or_default() += 1;
        }
    }
    let all = counts.into_iter();
    all.map(|((service, sub), records)| ServiceUse {
        gets_provider_id: with_id.contains(&service),
        service,
        sub,
        records,
    })
    .collect()
}

/// Returns the region or outside server to which a token has taken the person.
fn destination(record: &SubjectRecord) -> Option<&str> {
    record.border.as_ref()?.to.as_deref()
}

impl Report {
    fn new(
        id: String,
        issuers: BTreeSet<String>,
        accounts: Accounts,
        mut regions: BTreeMap<RegionId, RegionReport>,
        processing: Processing,
    ) -> Self {
        let is_guest = regions.get(&processing.home).is_some_and(|here| {
            let records = &here.found.records;
            !records.is_empty() && records.iter().all(|record| record.home.is_some())
        });
        regions.retain(|_, region| {
            let is_unrelated = region.reason == Reason::Member;
            let is_needless = is_guest || (is_unrelated && !region.searched);
            region.reason == Reason::Home || !region.found.is_empty() || !is_needless
        });
        let home = regions.get(&processing.home);
        let records = home.map(|home| home.found.records.as_slice()).unwrap_or_default();
        let left_out = processing.regions.keys().filter(|region| !regions.contains_key(*region));
        let not_searched = left_out.cloned().collect();
        let hosts = regions.values().filter(|region| region.reason != Reason::Home);
        let served: Vec<_> = hosts
            .flat_map(|region| &region.found.records)
            .filter(|record| record.by_stand_in)
            .collect();
        let services = service_uses(accounts.services, records, &served);
        let complete = accounts.blocks.is_some()
            && records.iter().all(|record| record.home.is_none())
            && regions.values().all(|region| region.obstacles().is_empty());
        // In another region than their home, the same id may be another person.
        let mut served_blocks = accounts.served_blocks;
        served_blocks.retain(|home, _| {
            records.iter().any(|record| record.by_stand_in && record.home.as_ref() == Some(home))
        });
        Self {
            id,
            issuers,
            services,
            blocks: accounts.blocks,
            regions,
            served_blocks,
            open_erasures: accounts.erasures,
            is_guest,
            guest_periods: BTreeMap::new(),
            not_searched,
            processing,
            terms_abroad: BTreeMap::new(),
            complete,
            removed: BTreeSet::new(),
            doubts: BTreeSet::new(),
        }
    }

    /// Applies the terms that are in force. This region's own settings apply to a guest only as far
    /// as the guest's home has approved them.
    fn apply_terms(&mut self, transfers: Vec<OnwardTransfer>) {
        let here = self.processing.home.clone();
        // Without terms, the settings apply as they are.
        let terms: BTreeMap<RegionId, Option<&Keeping>> = self
            .guest_homes()
            .into_iter()
            .map(|home| {
                let row = transfers.iter().find(|row| row.host == here && row.home == *home);
                (home.clone(), row.map(|row| &row.in_force))
            })
            .collect();
        let own = self.processing.periods;
        for (home, approved) in &terms {
            let periods = approved.map_or(own, |approved| approved.limit(own));
            self.guest_periods.insert(home.clone(), periods);
        }
        if self.is_guest {
            let approved: Option<Vec<&Keeping>> = terms.into_values().collect();
            let widest = approved.into_iter().flatten().cloned().reduce(|all, one| all.union(&one));
            self.narrow_to_guest(widest.as_ref());
        }
        self.terms_abroad = terms_abroad(transfers, &here);
    }

    /// Removes from `processing` what applies only to this region's own users.
    fn narrow_to_guest(&mut self, terms: Option<&Keeping>) {
        let Some(here) = self.regions.get_mut(&self.processing.home) else { return };
        let processing = &mut self.processing;
        processing.borders.clear();
        processing.stand_ins.clear();
        processing.forwarded_by.clear();
        // A stand-in issues tokens for the services of the home region.
        if here.found.records.iter().all(|record| record.by_stand_in) {
            processing.services.clear();
        }
        let Some(terms) = terms else { return };
        processing.periods = terms.limit(processing.periods);
        here.found.periods = Some(processing.periods);
        processing
            .archives
            .retain(|own| terms.archives.iter().any(|archive| archive.name == own.name));
        processing.streams.retain(|own| terms.streams.iter().any(|stream| stream.name == *own));
    }

    /// Returns the regions as whose user this region has records of the person.
    fn guest_homes(&self) -> BTreeSet<&RegionId> {
        self.home_records().iter().filter_map(|record| record.home.as_ref()).collect()
    }

    /// Returns the regions that have not confirmed an erasure of the person.
    fn erasing(&self) -> BTreeSet<&RegionId> {
        self.open_erasures.iter().flat_map(|erasure| &erasure.regions).collect()
    }

    fn home_records(&self) -> &[SubjectRecord] {
        let home = self.regions.get(&self.processing.home);
        home.map(|home| home.found.records.as_slice()).unwrap_or_default()
    }

    /// Returns the report as the person reads it. Providers, clients and other regions have written parts
    /// of the lines, so escape their line feeds and control characters.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        text::lines(self)
    }

    /// Returns notes on where else the operator may have to search.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let others = self.processing.regions.keys().filter(|name| **name != self.processing.home);
        let records = self.regions.values().flat_map(|region| &region.found.records);
        let acted = records.filter(|record| record.role == PersonRole::Actor).count();
        let notes = [
            as_actor(acted as u64),
            with_names(
                "not searched: regions that have not answered, and with which no agreement is known",
                self.not_searched.iter().filter(|_| !self.is_guest),
            ),
            with_names(
                "not searched: regions that have left the federation; ask their operators",
                self.regions.iter().filter(|(_, region)| region.has_left).map(|(name, _)| name),
            ),
            with_names(
                "an erasure of the person is open, as `exequatur status` shows, in",
                self.erasing(),
            ),
            with_names(
                "not searched: former home regions; run the command there, if the person's home has \
                 been one of",
                others,
            ),
            with_names(
                "not searched: the issuers of removed providers; `--issuer` searches them",
                &self.removed,
            ),
        ];
        notes.into_iter().flatten().collect()
    }

    /// Returns the reasons why the operator should not hand out the report as it is.
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for (name, region) in &self.regions {
            let obstacles = region.obstacles().into_iter();
            faults
                .extend(obstacles.map(|why| format!("the report is incomplete in {name}: {why}")));
        }
        if self.blocks.is_none() {
            faults.push(
                "the report has no blocks, because the node's view of revocations is stale: see \
                 `exequatur status`, and repeat the command"
                    .to_owned(),
            );
        }
        let homes = |is_visitor: bool| {
            let records = self.home_records().iter();
            records
                .filter(move |record| record.by_stand_in != is_visitor)
                .filter_map(|record| record.home.as_ref())
        };
        faults.extend(with_names(
            "this region has stood in for the person's home: with the report's id and --provider, run \
             the command also in",
            homes(false),
        ));
        faults.extend(with_names(
            "the person is a visitor here: with the report's id and --pseudonym, run the command also in",
            homes(true),
        ));
        let is_empty = self.regions.values().all(|region| region.found.is_empty())
            && self.blocks.as_ref().is_some_and(Vec::is_empty);
        if is_empty && faults.is_empty() {
            faults.push(
                "nothing was found in the regions that were searched: the id is wrong, the person has \
                 another home region, or all was erased before"
                    .to_owned(),
            );
        }
        let doubts = self.doubts.iter();
        faults.extend(doubts.map(|doubt| format!("the report may be incomplete: {doubt}")));
        faults
    }
}

impl RegionReport {
    fn new(reason: Reason) -> Self {
        let found = SubjectPage::default();
        Self { reason, found, searched: false, has_left: false, fault: None }
    }

    fn add(&mut self, answer: RegionAnswer) {
        self.found = answer.found;
        self.found.records.sort_by_key(|record| record.at);
        self.searched = answer.fault.is_none();
        self.fault = answer.fault;
    }

    /// Returns whether the search has ended, and could read everything.
    const fn is_whole(&self) -> bool {
        self.searched && self.found.unreadable == 0
    }

    /// Returns the reasons why the region's part is incomplete, for the operator.
    fn obstacles(&self) -> Vec<String> {
        let untold = "it has not told the values of all stored claims, as happens when a token is \
                      deleted during the search: repeat the command";
        let reasons = [
            self.fault.clone(),
            (self.found.unreadable > 0).then(|| UNREADABLE.to_owned()),
            (self.found.entries_without_claims() > 0).then(|| untold.to_owned()),
        ];
        reasons.into_iter().flatten().collect()
    }
}
