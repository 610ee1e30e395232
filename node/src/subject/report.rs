//! What the regions have found or erased of a person, and what the command does not reach.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    io::{self, Write},
};

use exequatur_audit::{Crossing, PersonRole, Retained, SubjectPage, SubjectRecord};
use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_operator::model::SubjectAnswer;
use exequatur_policy::revision::SearchScope;
use exequatur_server::node::rfc3339;
use serde::Serialize;

use crate::{
    CliError, Exit,
    output::{count_with_noun, escape_controls},
};

#[derive(Serialize)]
pub(super) struct Report {
    /// True if the records without `retained`, the refresh tokens and the stored claims were erased.
    erased: bool,
    /// The issuers under which the person was searched.
    issuers: BTreeSet<String>,
    regions: BTreeMap<RegionId, RegionReport>,
    /// The reasons why data of the person may be under another issuer or id.
    doubts: BTreeSet<String>,
    not_reached: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct RegionReport {
    reason: Reason,
    #[serde(flatten)]
    pub(super) found: SubjectPage,
    /// The reason why the region has not finished its search.
    pub(super) fault: Option<String>,
    /// True if it is no member of the federation, and was not asked.
    pub(super) has_left: bool,
}

/// The reason why a region is asked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    Home,
    Visited,
    StandIn,
    Named,
}

/// The number of records of one kind, and the time of the last one.
type Tally<K> = BTreeMap<K, (u64, UnixTime)>;

fn tally<K: Ord>(records: impl Iterator<Item = (UnixTime, K)>) -> Tally<K> {
    let mut all = Tally::new();
    for (at, kind) in records {
        let (count, last) = all.entry(kind).or_default();
        (*count, *last) = (*count + 1, at.max(*last));
    }
    all
}

/// Returns a sentence that ends with these names, unless there are none.
fn with_names<T: Display>(sentence: &str, names: impl IntoIterator<Item = T>) -> Option<String> {
    let names: BTreeSet<String> = names.into_iter().map(|name| name.to_string()).collect();
    (!names.is_empty()).then(|| format!("{sentence}: {}", Vec::from_iter(names).join(", ")))
}

impl Report {
    pub(super) fn new(
        erased: bool,
        scope: &SubjectAnswer,
        search: &SearchScope,
        regions: BTreeMap<RegionId, RegionReport>,
    ) -> Self {
        let records = || regions.values().flat_map(|region| &region.found.records);
        let leaves =
            |record: &&SubjectRecord| record.border.as_ref().is_some_and(|it| it.to.is_some());
        let outside = regions
            .values()
            .flat_map(RegionReport::crossings)
            .filter(|(_, it)| it.region().is_none());
        let fixed = |text: &str| Some(text.to_owned());
        let places = [
            fixed("the identity provider, and the clients"),
            with_names(
                "records under the issuers of removed providers; `--issuer` searches them",
                &search.removed,
            ),
            with_names(
                "the services that got tokens",
                records().filter(|it| !leaves(it)).map(|it| &it.resource),
            ),
            with_names(
                "servers outside the federation",
                outside.filter_map(|(_, it)| it.to.as_ref()),
            ),
            with_names(
                "visits whose records here are erased, and former stand-ins; `--also` asks the other regions",
                scope.regions.iter().filter(|region| !regions.contains_key(*region)),
            ),
            with_names(
                "regions that have left the federation",
                regions.iter().filter(|(_, it)| it.has_left).map(|(region, _)| region),
            ),
            fixed(
                "the public parts of records, which are pseudonymous, for `audit.records` of each region",
            ),
            fixed("their copies in bundles, and in the archives and streams of each region"),
            with_names(&format!("archives of {} with records", scope.home), &scope.archives),
            with_names(&format!("audit streams of {}", scope.home), &scope.streams),
            fixed("backups, and the free space and write-ahead logs of the databases"),
            fixed(
                "digests of the person in revocations, for up to 400 days, and in tokens until they expire",
            ),
        ];
        Self {
            erased,
            issuers: search.issuers.iter().map(|searched| searched.issuer.clone()).collect(),
            doubts: search.doubts.clone(),
            not_reached: places.into_iter().flatten().collect(),
            regions,
        }
    }

    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut regions: Vec<_> = self.regions.iter().filter(|(_, it)| !it.has_left).collect();
        regions.sort_by_key(|(_, region)| region.reason);
        let mut lines = Vec::new();
        for (name, region) in regions {
            lines.push(format!(
                "{name} ({}): {}",
                region.reason.as_str(),
                region.summary(self.erased)
            ));
            let details = if self.erased { Vec::new() } else { region.tokens() };
            lines.extend(
                details
                    .into_iter()
                    .chain(region.obstacles(self.erased))
                    .map(|it| format!("  {it}")),
            );
        }
        lines.extend(with_names("Searched under", &self.issuers));
        lines.push("Not reached:".to_owned());
        lines.extend(self.not_reached.iter().map(|place| format!("  {place}")));
        // Other regions have written parts of the lines.
        lines
            .iter()
            .try_for_each(|line| writeln!(out, "{}", escape_controls(&line.replace('\n', " "))))
    }

    /// Fails unless every region has finished, one has found something, and no other issuer or id may
    /// have more.
    pub(super) fn check(&self) -> Result<(), CliError> {
        let unfinished = self.regions.iter().filter(|(_, region)| !region.is_finished(self.erased));
        let what = if self.erased { "the erasure" } else { "the report" };
        let incomplete =
            with_names(&format!("{what} is incomplete in"), unfinished.map(|(name, _)| name));
        let asked = self.regions.values().filter(|region| region.reason == Reason::Home);
        let homes =
            asked.flat_map(|it| &it.found.records).filter_map(|record| record.home.as_ref());
        if let Some(text) = with_names(
            "this region has stood in for the person's home: run the command also in",
            homes,
        ) {
            return Err(CliError::new(Exit::Degraded, text));
        }
        let mut faults = Vec::from_iter(match incomplete {
            Some(text) => Some(format!("{text}. Nothing continues by itself: repeat the command when the causes have ended")),
            None => self.regions.values().all(|region| region.found.is_empty()).then(|| {
                "nothing was found: the id is wrong, the person has another home region, or all was erased before"
                    .to_owned()
            }),
        });
        faults.extend(self.doubts.iter().map(|doubt| format!("{what} may be incomplete: {doubt}")));
        if faults.is_empty() {
            Ok(())
        } else {
            Err(CliError::new(Exit::Degraded, faults.join("\n")))
        }
    }
}

impl Reason {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Home => "this region",
            Self::Visited => "visited",
            Self::StandIn => "stand-in",
            Self::Named => "named",
        }
    }
}

impl RegionReport {
    pub(super) fn new(reason: Reason) -> Self {
        Self { reason, found: SubjectPage::default(), fault: None, has_left: false }
    }

    /// Returns the crossings by which the person has left the region.
    pub(super) fn crossings(&self) -> impl Iterator<Item = (UnixTime, &Crossing)> {
        let all = self.found.records.iter().filter_map(|it| Some((it.at, it.border.as_ref()?)));
        all.filter(|(_, crossing)| crossing.to.is_some())
    }

    pub(super) fn is_finished(&self, erases: bool) -> bool {
        let retains = erases && self.found.records.iter().any(|record| record.retained.is_some());
        self.fault.is_none() && self.found.unreadable == 0 && !retains
    }

    fn summary(&self, erased: bool) -> String {
        let SubjectPage { records, refresh_tokens, stored_claims, .. } = &self.found;
        if self.found.is_empty() {
            return if self.fault.is_some() { "unknown" } else { "nothing found" }.to_owned();
        }
        let count = records.iter().filter(|record| !erased || record.retained.is_none()).count();
        format!(
            "{}{}, {}, the stored claims of {}",
            if erased { "erased the personal part of " } else { "" },
            count_with_noun(count, "record"),
            count_with_noun(*refresh_tokens, "refresh token"),
            count_with_noun(*stored_claims, "token")
        )
    }

    /// Returns a line for each kind of token.
    fn tokens(&self) -> Vec<String> {
        let kinds = self.found.records.iter();
        let kinds =
            kinds.map(|it| (it.at, (it.role, &it.client, &it.resource, &it.border, &it.claims)));
        let lines = tally(kinds).into_iter().map(
            |((role, client, resource, border, claims), (count, last))| {
                let place = border.as_ref().and_then(|it| it.to.as_ref()).unwrap_or(resource);
                let mut parts =
                    vec![format!("{} for {place} by {client}", count_with_noun(count, "token"))];
                parts.extend(border.iter().map(|it| {
                    format!("across a border for `{}` ({})", it.purpose, it.legal_basis)
                }));
                parts.extend(
                    (role == PersonRole::Actor).then(|| "acting for somebody else".to_owned()),
                );
                parts.push(format!("last at {}", rfc3339(last)));
                parts.extend(with_names("claims", claims));
                parts.join("; ")
            },
        );
        lines.collect()
    }

    /// Returns a line for each reason why the region does not finish.
    fn obstacles(&self, erased: bool) -> Vec<String> {
        let kept = if erased { "kept" } else { "an erasure would keep" };
        let retained = self.found.records.iter().filter_map(|record| {
            Some(match record.retained.as_ref()? {
                Retained::Minimum(until) => (*until, Retained::Minimum(UnixTime::default())),
                other @ (Retained::Hold(_) | Retained::Crossing) => (record.at, other.clone()),
            })
        });
        let lines = tally(retained).into_iter().map(|(reason, (count, last))| {
            let why = match reason {
                Retained::Hold(Some(name)) => format!("the hold `{name}` wins over an erasure"),
                Retained::Hold(None) => "a hold of that region wins over an erasure".to_owned(),
                Retained::Minimum(_) => {
                    format!("`audit.minimum` wins over an erasure, until {}", rfc3339(last))
                }
                Retained::Crossing => {
                    "the trace of a visit to a region that has not finished".to_owned()
                }
            };
            format!("{kept} {}: {why}", count_with_noun(count, "record"))
        });
        let unreadable = (self.found.unreadable > 0).then(|| {
            format!(
                "{} cannot be read, and may be the person's: in that region, restart nodes that lack a new \
                 `trailer` key, and run `exequatur audit verify`",
                count_with_noun(self.found.unreadable, "item")
            )
        });
        let fault = self.fault.iter().map(|fault| format!("not finished: {fault}"));
        lines.chain(unreadable).chain(fault).collect()
    }
}
