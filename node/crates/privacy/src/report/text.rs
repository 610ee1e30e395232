//! A report in the form that the person reads. It uses everyday words, and has no advice for operators.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_admin_api::status::text::format_duration;
use exequatur_audit::{PersonRole, RecordPeriods, Retained, SubjectPage, SubjectRecord};
use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_platform::{clock::rfc3339, text::count_with_noun};

use super::{Reason, RegionReport, Report, destination, stored};
use crate::{
    accounts::PersonBlock,
    processing::PermittedClaim,
    wording::{amounts, list, with_names},
};

/// The number of tokens of one kind, and the times of the first and the last.
struct Tally {
    count: u64,
    first: UnixTime,
    last: UnixTime,
}

/// Returns the lines of a report. They are not escaped yet.
pub(super) fn lines(report: &Report) -> Vec<String> {
    let mut lines = vec![
        "A copy of your data at the token service".to_owned(),
        String::new(),
        "When you use an application, the token service turns your login into a token: a short-lived pass".to_owned(),
        "for one service. A claim is a statement about you in a token. All times are in UTC.".to_owned(),
        String::new(),
        format!("Your id: {}", report.id),
        format!("It was given to you by: {}", list(&report.issuers)),
    ];
    if !report.complete {
        lines.push("This copy may be incomplete.".to_owned());
    }
    let mut section = |title: &str, body: Vec<String>| {
        lines.extend([String::new(), title.to_owned()]);
        lines.extend(body.iter().map(|line| format!("  {line}")));
    };
    section("The identifiers by which services know you", services(report));
    section("Blocks of your account", blocks(report));
    if !report.open_erasures.is_empty() {
        section("The erasure of your data", erasures(report));
    }
    let (empty, mut regions): (Vec<_>, Vec<_>) = report.regions.iter().partition(|(_, region)| {
        region.reason == Reason::Member && region.is_whole() && region.found.is_empty()
    });
    regions.sort_by_key(|(_, region)| region.reason);
    for (name, region) in regions {
        section(&format!("Your data in {}", place(report, name)), holdings(report, region));
    }
    let empty = empty.into_iter().map(|(name, _)| place(report, name));
    if let Some(line) = with_names("Nothing was found of you as a guest in", empty) {
        section("Other regions", vec![line]);
    }
    section("Where your data went outside your home region", abroad(report));
    section("Why your data is used, and who may get it", purposes(report));
    section("What this copy does not cover", limits(report));
    section("Your rights", RIGHTS.map(str::to_owned).into());
    lines
}

const RIGHTS: [&str; 3] = [
    "You may ask for your data to be corrected or erased, or for its use to be restricted, and you may",
    "object to its use. Claims come from your identity provider, and are corrected there. You may also",
    "complain to a data protection authority.",
];

/// Returns the name of a region with its jurisdiction.
fn place(report: &Report, region: &RegionId) -> String {
    match report.processing.regions.get(region) {
        Some(Some(jurisdiction)) => format!("{region} ({jurisdiction})"),
        Some(None) | None => region.to_string(),
    }
}

/// Formats the destination of a border like [`place`]. It may be a server outside the federation.
fn destination_place(report: &Report, to: &str) -> String {
    RegionId::new(to).map_or_else(|_| to.to_owned(), |region| place(report, &region))
}

fn services(report: &Report) -> Vec<String> {
    let lines = report.services.iter().map(|service| {
        let used = match service.records {
            0 => "no token on record".to_owned(),
            count => format!("{} on record", count_with_noun(count, "token")),
        };
        let id = if service.gets_provider_id { "; it gets your id" } else { "" };
        format!("{}: {} ({used}){id}", service.service, service.sub)
    });
    let mut lines = or_else(lines.collect(), "No service of this region is open to you.");
    let uncounted = report
        .regions
        .iter()
        .filter(|(_, region)| region.reason != Reason::Home && !region.is_whole());
    lines.extend(with_names(
        "The numbers may lack tokens that these regions gave you as a stand-in",
        uncounted.map(|(name, _)| name),
    ));
    lines
}

fn blocks(report: &Report) -> Vec<String> {
    let describe = |block: &PersonBlock| {
        let by = if block.source == "operator" { "an operator" } else { "your identity provider" };
        format!("Blocked by {by} at {}, until {}.", rfc3339(block.since), rfc3339(block.until))
    };
    let mut lines: Vec<String> = report.blocks.iter().flatten().map(describe).collect();
    if report.blocks.is_none() {
        lines.push("They could not be read.".to_owned());
    } else if lines.is_empty() && !report.is_guest {
        lines.push("None is in force in this region.".to_owned());
    }
    for home in report.guest_homes() {
        let own = match report.served_blocks.get(home) {
            Some(blocks) => or_else(blocks.iter().map(describe).collect(), "None is in force."),
            None => vec!["Only that region can tell.".to_owned()],
        };
        let place = place(report, home);
        lines.extend(own.iter().map(|line| format!("As a user of {place}: {line}")));
    }
    lines
}

fn erasures(report: &Report) -> Vec<String> {
    let lines = report.open_erasures.iter().map(|erasure| {
        format!(
            "The erasure of your data up to {} is not confirmed yet in: {}. Data may still be there.",
            rfc3339(erasure.at),
            list(erasure.regions.iter().map(|region| place(report, region)))
        )
    });
    // Each issuer has an erasure of its own.
    lines.collect::<BTreeSet<_>>().into_iter().collect()
}

fn holdings(report: &Report, region: &RegionReport) -> Vec<String> {
    if region.has_left {
        return vec!["This region is no longer connected, and was not searched.".to_owned()];
    }
    let SubjectPage { records, refresh_tokens, stored_claims, .. } = &region.found;
    let is_whole = region.is_whole();
    let mut lines = Vec::new();
    if !is_whole {
        lines.push("This region could not be searched completely.".to_owned());
    }
    if region.found.is_empty() {
        let nothing = if region.reason == Reason::Home {
            "Nothing was found."
        } else {
            "Nothing was found of you as a guest from your home region."
        };
        lines.extend(is_whole.then(|| nothing.to_owned()));
        return lines;
    }
    lines.push(format!(
        "It has {}.",
        amounts(records.len() as u64, *refresh_tokens, *stored_claims)
    ));
    lines.extend(tokens(records));
    if region.reason != Reason::Home {
        lines.extend(names_abroad(records));
    }
    lines.extend(stored::lines(&region.found.stored));
    let untold = region.found.entries_without_claims();
    if untold > 0 {
        let tokens = count_with_noun(untold, "token");
        lines
            .push(format!("This region has not told the values of the stored claims of {tokens}."));
    }
    lines.extend(periods(region.found.periods));
    if region.reason == Reason::Home {
        let all = report.guest_periods.iter();
        for (home, approved) in all.filter(|(_, approved)| Some(**approved) != region.found.periods)
        {
            lines.push(format!("For your records as a user of {}:", place(report, home)));
            lines.extend(periods(Some(*approved)).iter().map(|line| format!("  {line}")));
        }
    }
    lines.extend(retained(records));
    lines
}

/// Returns a line for each kind of token.
fn tokens(records: &[SubjectRecord]) -> Vec<String> {
    let kinds = records.iter().map(|record| {
        let place = destination(record).unwrap_or(record.resource.as_str());
        let roles = (record.role, record.has_actor);
        (record.at, (roles, place, &record.client, &record.scope, &record.claims))
    });
    let lines = tally(kinds).into_iter().map(|((roles, place, client, scope, claims), tally)| {
        let (role, has_actor) = roles;
        let count = count_with_noun(tally.count, "token");
        let mut parts = vec![format!("{count} for {place}, requested by {client}"), tally.when()];
        parts
            .extend((role == PersonRole::Actor).then(|| "you acted for another person".to_owned()));
        // Who that was is another person's data (GDPR Article 15(4)).
        parts.extend(has_actor.then(|| "another party acted for you".to_owned()));
        parts.extend(with_names("permissions", scope.split_whitespace()));
        parts.extend(with_names("claims", claims));
        parts.join("; ")
    });
    lines.collect()
}

/// Returns a line for each name that another region has given a service for the person.
fn names_abroad(records: &[SubjectRecord]) -> Vec<String> {
    let own = records.iter().filter(|record| record.role == PersonRole::Subject);
    let names: BTreeSet<_> =
        own.map(|record| (&record.resource, &record.regional_subject)).collect();
    let lines = names.into_iter().map(|(service, sub)| match sub {
        Some(sub) => format!("Your identifier at {service}: {sub}"),
        None => format!("This region has not told your identifier at {service}."),
    });
    lines.collect()
}

fn periods(periods: Option<RecordPeriods>) -> Vec<String> {
    let Some(RecordPeriods { personal, public, minimum }) = periods else {
        return vec!["This region has not told how long it keeps records.".to_owned()];
    };
    let time = |period: Ttl| format_duration(period.seconds().into());
    let mut lines = vec![format!(
        "A record names you for {}. Without your id, it is kept for {} in all.",
        time(personal),
        time(public)
    )];
    lines.extend(minimum.map(|minimum| {
        format!("For its first {}, a record is not erased on request.", time(minimum))
    }));
    lines
}

/// Describes the records that must be kept. The name of a legal hold is left out: it may be that of a
/// case about another person.
fn retained(records: &[SubjectRecord]) -> Option<String> {
    let held = records.iter().filter(|record| matches!(record.retained, Some(Retained::Hold(_))));
    let held = held.count();
    (held > 0).then(|| {
        format!(
            "For legal reasons, {} must be kept until further notice.",
            count_with_noun(held, "record")
        )
    })
}

fn abroad(report: &Report) -> Vec<String> {
    let records = report.regions.values().flat_map(|region| &region.found.records);
    let crossings = records.filter_map(|record| {
        let crossing = record.border.as_ref()?;
        let to = crossing.to.as_deref()?;
        let terms = (&crossing.purpose, &crossing.legal_basis);
        Some((record.at, (to, terms, &record.regional_subject, &record.claims)))
    });
    let mut lines = Vec::new();
    for ((to, (purpose, legal_basis), sub, claims), times) in tally(crossings) {
        lines.push(format!("To {}, {}:", destination_place(report, to), times.how_often()));
        lines.push(format!("  purpose: {purpose}; legal basis: {}", basis(legal_basis)));
        lines.extend(sub.iter().map(|sub| format!("  your identifier there: {sub}")));
        lines.push(format!("  {}", claims_or_none(claims)));
    }
    for (name, region) in &report.regions {
        lines.extend(stays(report, name, region));
    }
    let otherwise = if report.complete && report.erasing().is_empty() {
        "The records that were found show no such place."
    } else {
        "This is not known: records may be missing from this copy, or were erased."
    };
    or_else(lines, otherwise)
}

/// Returns what a region's own records say about the person as its guest.
fn stays(report: &Report, name: &RegionId, region: &RegionReport) -> Vec<String> {
    let is_here = region.reason == Reason::Home;
    let place = place(report, name);
    let records = region.found.records.iter().filter(|record| !is_here || record.home.is_some());
    let mut lines = Vec::new();
    let served = records.clone().filter(|record| record.by_stand_in);
    for tally in tally(served.map(|record| (record.at, ()))).into_values() {
        lines.push(format!("{place} stood in for your home region, {}:", tally.how_often()));
        lines.push(
            "  a stand-in gets the whole token of your identity provider, with your id and all its claims"
                .to_owned(),
        );
    }
    // For a visited region, the records of the home region already list the crossings.
    if region.reason != Reason::Visited {
        let arrivals = records.filter_map(|record| {
            let crossing = record.border.as_ref().filter(|crossing| crossing.to.is_none())?;
            Some((record.at, (&crossing.purpose, &crossing.legal_basis)))
        });
        for ((purpose, legal_basis), times) in tally(arrivals) {
            lines.push(format!("To {place}, {}:", times.how_often()));
            lines.push(format!("  purpose: {purpose}; legal basis: {}", basis(legal_basis)));
        }
        let has_data =
            if is_here { !report.guest_homes().is_empty() } else { !region.found.is_empty() };
        if has_data && lines.is_empty() {
            lines.push(format!("{place} has data of you as a guest."));
        }
    }
    if !is_here && (region.reason == Reason::Visited || !region.found.records.is_empty()) {
        lines.extend(passed_on(report, name));
    }
    lines
}

/// Returns who else gets the records that another region has written about the person.
fn passed_on(report: &Report, host: &RegionId) -> Vec<String> {
    let place = place(report, host);
    let Some(terms) = report.terms_abroad.get(host) else {
        return vec![format!("{place} has not told who else gets its records.")];
    };
    let archives = terms.archives.iter().map(|archive| ("archive", archive));
    let streams = terms.streams.iter().map(|stream| ("monitoring system", stream));
    let lines = archives.chain(streams).map(|(kind, recipient)| {
        format!(
            "{place} gives its records, without your id, to the {kind} {} ({}).",
            recipient.name, recipient.jurisdiction
        )
    });
    lines.collect()
}

fn purposes(report: &Report) -> Vec<String> {
    let processing = &report.processing;
    let mut lines = vec![
        "Your data comes from your identity provider. It is used to give you access to services, and to".to_owned(),
        "prove later who got access. Fixed rules decide automatically whether you get a token.".to_owned(),
    ];
    let served = report.home_records().iter().filter(|record| record.by_stand_in);
    lines.extend(with_names(
        "As a stand-in, this region has given you tokens for",
        served.map(|record| destination(record).unwrap_or(record.resource.as_str())),
    ));
    lines.extend(with_names(
        "You are a guest here. Your home region can tell who else may get your data",
        report.guest_homes(),
    ));
    lines.extend(processing.services.iter().map(|(service, claims)| {
        format!("The service {service} may get an identifier for you; {}", claims_or_none(claims))
    }));
    lines.extend(processing.borders.iter().map(|border| {
        let claims: Vec<String> = border.claims.iter().map(claim_with_source).collect();
        format!(
            "{} may get an identifier for you; {}; purposes: {}; legal basis: {}",
            destination_place(report, &border.to),
            claims_or_none(&claims),
            list(&border.purposes),
            basis(&border.legal_basis)
        )
    }));
    lines.extend(processing.stand_ins.iter().map(|region| {
        format!("{} may stand in while your home region is out of service.", place(report, region))
    }));
    lines.extend(processing.forwarded_by.iter().map(|region| {
        format!(
            "{} may forward your requests to your home region, and then sees your provider's whole token.",
            place(report, region)
        )
    }));
    lines.extend(processing.archives.iter().map(|archive| {
        let legal =
            archive.legal_basis.iter().map(|code| format!("; legal basis: {}", basis(code)));
        format!(
            "The archive {} ({}) gets the records without your id{}",
            archive.name,
            archive.jurisdiction,
            legal.collect::<String>()
        )
    }));
    lines.extend(with_names(
        "Monitoring systems get the records without your id",
        &processing.streams,
    ));
    lines
}

fn limits(report: &Report) -> Vec<String> {
    let mut lines = vec![
        "What your identity provider, the applications and the services have themselves."
            .to_owned(),
        "Backups, ended logins, and records that no longer name you.".to_owned(),
        "The values of claims in past tokens: a record has only their names.".to_owned(),
    ];
    if report.processing.regions.len() > 1 {
        lines.push("What another region has from a time when it was your home region.".to_owned());
        lines.push(
            "Blocks in other regions, and your identifiers at their services for which no record is left."
                .to_owned(),
        );
        lines.push(
            "A token that an application has sent to a wrong region: that region could read it, but it leaves \
             no trace in this copy."
                .to_owned(),
        );
    }
    lines.extend(with_names("These regions were not searched", &report.not_searched));
    lines
}

fn claim_with_source(claim: &PermittedClaim) -> String {
    let PermittedClaim { name, source, action } = claim;
    match (source, action.as_str()) {
        (None, _) => format!("{name} (a fixed value)"),
        (Some(source), "keep") => format!("{name} (your {source}, unchanged)"),
        (Some(source), "when") => format!("{name} (depends on your {source})"),
        (Some(source), _) => format!("{name} (made from your {source}: {action})"),
    }
}

fn claims_or_none(claims: &[String]) -> String {
    with_names("claims", claims).unwrap_or_else(|| "no claims".to_owned())
}

/// Returns the code of a legal basis in words.
fn basis(code: &str) -> &str {
    match code {
        "adequacy-decision" => "an adequacy decision",
        "binding-corporate-rules" => "binding corporate rules",
        "consent" => "your consent",
        "contract" => "a contract with you",
        "same-jurisdiction" => "the same jurisdiction",
        "standard-clauses" => "standard contractual clauses",
        other => other,
    }
}

fn or_else(lines: Vec<String>, otherwise: &str) -> Vec<String> {
    if lines.is_empty() { vec![otherwise.to_owned()] } else { lines }
}

fn tally<K: Ord>(tokens: impl Iterator<Item = (UnixTime, K)>) -> BTreeMap<K, Tally> {
    let mut all = BTreeMap::new();
    for (at, kind) in tokens {
        let tally = all.entry(kind).or_insert(Tally { count: 0, first: at, last: at });
        tally.count += 1;
        tally.first = tally.first.min(at);
        tally.last = tally.last.max(at);
    }
    all
}

impl Tally {
    fn when(&self) -> String {
        if self.first == self.last {
            return format!("at {}", rfc3339(self.last));
        }
        format!("from {} to {}", rfc3339(self.first), rfc3339(self.last))
    }

    fn how_often(&self) -> String {
        format!("{} {}", count_with_noun(self.count, "time"), self.when())
    }
}
