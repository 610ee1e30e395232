//! `exequatur subject report`: gathers a copy of one person's data (GDPR Article 15).
//!
//! Standard output is for that person. Whatever the operator should do goes to standard error.

#[cfg(test)]
mod tests;
mod text;

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::{SubjectPage, SubjectRecord};
use exequatur_core::region::RegionId;
use exequatur_policy::agreement::{Keeping, OnwardTransfer};
use exequatur_server::admin::{
    agreements::ListOnwardTransfers,
    persons::PersonBlock,
    subjects::{Processing, ReportSubject, ServiceAccount},
};
use futures_util::{StreamExt as _, stream};
use serde::Serialize;

use super::{
    Person,
    search::{REGIONS_AT_ONCE, Search},
    wording::{UNREADABLE, degraded_by, with_names, write_lines},
};
use crate::{CliError, Output, operator::note};

#[derive(Serialize)]
struct Report {
    /// The person's id at the issuers.
    id: String,
    /// The issuers under which the person was searched.
    issuers: BTreeSet<String>,
    services: Vec<ServiceUse>,
    /// The blocks in the home region, or `None` if they could not be read.
    blocks: Option<Vec<PersonBlock>>,
    regions: BTreeMap<RegionId, RegionReport>,
    /// The members of the federation that were not asked.
    not_searched: BTreeSet<RegionId>,
    processing: Processing,
    /// The terms on which other regions now keep and pass on records of the home region's users.
    terms_abroad: BTreeMap<RegionId, Keeping>,
    /// False if data may be missing in the places that were searched.
    complete: bool,
}

/// A name that a service of the home region has, or would get, for the person.
#[derive(Serialize)]
struct ServiceUse {
    service: String,
    sub: String,
    /// The number of recorded tokens with this name. A service may know the person without any, because
    /// records expire.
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

/// The reason why a region is asked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Reason {
    Home,
    Visited,
    StandIn,
    Named,
}

/// What only the home region tells.
#[derive(Default)]
struct Accounts {
    services: Vec<ServiceAccount>,
    blocks: Option<Vec<PersonBlock>>,
}

pub(super) fn run(person: &Person, output: &mut Output<'_>) -> Result<(), CliError> {
    let (report, scope) = Search::run(person, "the regions search", async |search: &Search| {
        Ok((gather(search, &person.also).await?, search.scope.clone()))
    })?;
    output.result(&report, |out| write_lines(out, &text::lines(&report)))?;
    let removed = "not searched: the issuers of removed providers; `--issuer` searches them";
    for text in report.notes().into_iter().chain(with_names(removed, &scope.removed)) {
        note(&text);
    }
    let mut faults = report.faults();
    faults
        .extend(scope.doubts.iter().map(|doubt| format!("the report may be incomplete: {doubt}")));
    degraded_by(&faults)
}

/// Asks the home region where the person went, and then those regions.
async fn gather(search: &Search, also: &[RegionId]) -> Result<Report, CliError> {
    let processing = &search.processing;
    let mut home = RegionReport::new(Reason::Home);
    let accounts = ask(search, &processing.home, &mut home.found).await?;
    home.searched = true;
    let mut others = BTreeMap::new();
    others.extend(also.iter().map(|region| (region.clone(), Reason::Named)));
    others.extend(processing.stand_ins.iter().map(|region| (region.clone(), Reason::StandIn)));
    let visited = home.found.records.iter().filter_map(SubjectRecord::visited);
    others.extend(visited.map(|region| (region, Reason::Visited)));
    others.remove(&processing.home);
    let asked = others.into_iter().map(|(region, reason)| ask_host(search, region, reason));
    let mut regions: BTreeMap<_, _> =
        stream::iter(asked).buffer_unordered(REGIONS_AT_ONCE).collect().await;
    regions.insert(processing.home.clone(), home);
    let id = search.id.expose().to_owned();
    let mut report = Report::new(id, search.issuers(), accounts, regions, processing.clone());
    report.terms_abroad =
        terms_abroad(search.send(&ListOnwardTransfers {}).await?, &processing.home);
    report.complete &= search.scope.doubts.is_empty();
    Ok(report)
}

/// Selects the terms for the users of `home`, by the region that keeps their records.
fn terms_abroad(transfers: Vec<OnwardTransfer>, home: &RegionId) -> BTreeMap<RegionId, Keeping> {
    let own = transfers.into_iter().filter(|transfer| transfer.home == *home);
    own.filter_map(|transfer| Some((transfer.host, transfer.in_force?))).collect()
}

async fn ask_host(search: &Search, region: RegionId, reason: Reason) -> (RegionId, RegionReport) {
    let mut report = RegionReport::new(reason);
    report.has_left = !search.processing.regions.contains_key(&region);
    if !report.has_left {
        let asked = ask(search, &region, &mut report.found).await;
        report.searched = asked.is_ok();
        report.fault = asked.err().map(|error| error.to_string());
    }
    (region, report)
}

/// Runs all steps in one region. `found` has the results of the steps before a failure.
async fn ask(
    search: &Search,
    region: &RegionId,
    found: &mut SubjectPage,
) -> Result<Accounts, CliError> {
    let first = search.send(&ReportSubject(search.step(region, None))).await?;
    found.extend(first.page);
    let mut after = first.next;
    while after.is_some() {
        let answer = search.send(&ReportSubject(search.step(region, after))).await?;
        found.extend(answer.page);
        after = answer.next;
    }
    found.records.sort_by_key(|record| record.at);
    Ok(Accounts { services: first.services, blocks: first.blocks })
}

/// Joins the names that the configuration gives a person with those in the records. Only the records have
/// the names at services that were removed or got another sector.
fn service_uses(accounts: Vec<ServiceAccount>, records: &[SubjectRecord]) -> Vec<ServiceUse> {
    let mut counts = BTreeMap::<(String, String), usize>::new();
    let with_id = accounts.iter().filter(|account| account.gets_provider_id);
    let with_id: BTreeSet<String> = with_id.map(|account| account.service.clone()).collect();
    // A stand-in's guest has the services of another region.
    if records.is_empty() || records.iter().any(|record| record.by_stand_in != Some(true)) {
        counts.extend(accounts.into_iter().map(|account| ((account.service, account.sub), 0)));
    }
    for record in records.iter().filter(|record| destination(record).is_none()) {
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
        regions: BTreeMap<RegionId, RegionReport>,
        processing: Processing,
    ) -> Self {
        let home = regions.get(&processing.home);
        let records = home.map(|home| home.found.records.as_slice()).unwrap_or_default();
        let unasked = processing.regions.keys().filter(|region| !regions.contains_key(*region));
        let not_searched = unasked.cloned().collect();
        let services = service_uses(accounts.services, records);
        let complete = accounts.blocks.is_some()
            && records.iter().all(|record| record.home.is_none())
            && regions.values().all(|region| region.obstacles().is_empty());
        let blocks = accounts.blocks;
        let terms_abroad = BTreeMap::new();
        Self {
            id,
            issuers,
            services,
            blocks,
            regions,
            not_searched,
            processing,
            terms_abroad,
            complete,
        }
    }

    fn home_records(&self) -> &[SubjectRecord] {
        let home = self.regions.get(&self.processing.home);
        home.map(|home| home.found.records.as_slice()).unwrap_or_default()
    }

    /// Returns what the operator may have to search besides.
    fn notes(&self) -> Vec<String> {
        let others = self.processing.regions.keys().filter(|name| **name != self.processing.home);
        let notes = [
            with_names(
                "not searched: former stand-ins, and visits whose records here are gone; `--also` asks \
                 the other regions",
                &self.not_searched,
            ),
            with_names(
                "not searched: former home regions; run the command there, if the person's home has \
                 been one of",
                others,
            ),
        ];
        notes.into_iter().flatten().collect()
    }

    /// Returns the reasons why the operator should not hand out the report as it is.
    fn faults(&self) -> Vec<String> {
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
                .filter(move |record| (record.by_stand_in == Some(false)) == is_visitor)
                .filter_map(|record| record.home.as_ref())
        };
        faults.extend(with_names(
            "this region has stood in for the person's home: with the report's id and --upstream, run \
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
        faults
    }
}

impl RegionReport {
    fn new(reason: Reason) -> Self {
        let found = SubjectPage::default();
        Self { reason, found, searched: false, has_left: false, fault: None }
    }

    /// Returns the reasons why the region's part is incomplete, for the operator.
    fn obstacles(&self) -> Vec<String> {
        let untold = "it has not told the values of all stored claims, as a node of 0.2.0 does not: \
                      repeat the command after its update, or when those tokens have expired";
        let reasons = [
            self.fault.clone(),
            (self.found.unreadable > 0).then(|| UNREADABLE.to_owned()),
            (self.found.entries_without_claims() > 0).then(|| untold.to_owned()),
        ];
        reasons.into_iter().flatten().collect()
    }
}
