//! `[[transfer]]` and `[[import]]`: the data that a region sends to other regions, and the data
//! that it accepts from them.

use exequatur_core::region::RegionId;

use super::{
    diagnostic::Report,
    federation::Federation,
    table::{At, Table},
    uri,
};
use crate::{
    client::ClientId,
    residency::{
        Destination, ImportRule, LegalBasis, LegalBasisCode, TransferLimits, TransferRule,
        is_protocol_claim,
    },
};

/// The maximum lifetime in seconds of a token that another region issues after a transfer.
const TTL_SECONDS_MAX: u32 = 3_600;

/// Reads one `[[transfer]]` table of the region `here`.
pub(super) fn compile(
    table: &Table<'_>,
    here: Option<&RegionId>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<TransferRule> {
    let to = table.text("to").and_then(|to| destination(&to, federation, report));
    if here.is_some() && to.as_ref().and_then(Destination::region) == here {
        report.error(&table.location_of("to"), "a transfer must go to another region", None);
    }
    let purposes = table.strings("purposes");
    if table.has("purposes") && purposes.is_empty() {
        report.error(&table.location_of("purposes"), "a transfer needs at least one purpose", None);
    }
    let clients = table.pairs("clients").into_iter().filter_map(|(ours, theirs)| {
        Some((ClientId::new(&ours), ClientId::new(theirs.value.as_str()?)))
    });
    let clients = clients.collect();
    let legal_basis = legal_basis(table, here, to.as_ref(), federation, report);
    let limits = limits(table, report);
    Some(TransferRule {
        id: table.text("id")?.value,
        line: report.line(&table.location),
        to: to?,
        clients,
        purposes,
        legal_basis: legal_basis?,
        claims: table.strings("claims"),
        scopes: table.strings("scopes"),
        limits: limits?,
        owner: table.text("owner")?.value,
    })
}

/// Reads a destination: the name of a region, or the issuer of an authorization server outside the
/// federation.
fn destination(
    to: &At<String>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<Destination> {
    if !to.value.contains("://") {
        return federation.region(to, report).map(Destination::Region);
    }
    uri::url(to, report)?;
    let mut regions = federation.regions.iter();
    if let Some((region, _)) = regions.find(|(_, shared)| shared.issuer == to.value) {
        let hint = format!("write to = \"{region}\"");
        report.error(&to.location, "it is the issuer of a region", Some(hint));
        return None;
    }
    Some(Destination::Server(to.value.clone()))
}

/// Reads one `[[import]]` table of the region `here`.
pub(super) fn compile_import(
    table: &Table<'_>,
    here: Option<&RegionId>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<ImportRule> {
    let from = table.text("from").and_then(|from| federation.region(&from, report));
    if from.is_some() && from.as_ref() == here {
        let hint = "name the region that issues the border grants".to_owned();
        report.error(
            &table.location_of("from"),
            "an import must be for another region",
            Some(hint),
        );
    }
    let purposes = table.strings("purposes");
    if table.has("purposes") && purposes.is_empty() {
        let hint = "add a purpose, or remove the table".to_owned();
        report.error(
            &table.location_of("purposes"),
            "an import needs at least one purpose",
            Some(hint),
        );
    }
    for claim in table.texts("claims").iter().filter(|claim| is_protocol_claim(&claim.value)) {
        let message =
            format!("`{}` is a claim of the protocol and cannot be imported", claim.value);
        report.error(&claim.location, message, Some("remove it from `claims`".to_owned()));
    }
    Some(ImportRule {
        purposes: purposes.into_iter().collect(),
        claims: table.strings("claims").into_iter().collect(),
        scopes: table.strings("scopes").into_iter().collect(),
        from: from?,
    })
}

fn legal_basis(
    table: &Table<'_>,
    here: Option<&RegionId>,
    to: Option<&Destination>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<LegalBasis> {
    let basis = table.table("legal_basis")?;
    let code = basis.choice("code", &LegalBasisCode::ALL, LegalBasisCode::as_str)?;
    let jurisdiction = |region: Option<&RegionId>| {
        region.and_then(|r| federation.regions.get(r)).map(|r| r.jurisdiction.clone())
    };
    // The jurisdiction of a server outside the federation is unknown.
    let region = to.and_then(Destination::region);
    if code.value == LegalBasisCode::SameJurisdiction
        && region.is_some()
        && jurisdiction(here) != jurisdiction(region)
    {
        let message = "the two regions are in different jurisdictions";
        report.error(&code.location, message, None);
    }
    Some(LegalBasis { code: code.value, note: basis.text("note").map(|n| n.value) })
}

fn limits(table: &Table<'_>, report: &mut Report<'_>) -> Option<TransferLimits> {
    let limits = table.table("limits")?;
    let ttl = limits.duration("ttl")?;
    if !(1..=TTL_SECONDS_MAX).contains(&ttl.value.seconds()) {
        report.error(&ttl.location, format!("the lifetime must be 1s to {TTL_SECONDS_MAX}s"), None);
    }
    Some(TransferLimits {
        acr: limits.text("acr").map(|a| a.value),
        ttl: ttl.value,
        expires: limits.end_of_day("expires")?,
    })
}
