//! `[[border]]` and `[[inbound_border]]`: the data that a region sends to other regions, and the data
//! that it accepts from them.

use exequatur_core::region::{Jurisdiction, RegionId};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    federation::{Federation, parsed},
    key::{At, Key, List, Map, Required},
    legal_basis::LegalBasisTable,
    scalar::{Day, Name, Period},
    schema::Mark,
    uri,
};
use crate::{
    client::ClientId,
    residency::{
        BorderLimits, BorderRule, Destination, InboundBorder, LegalBasis, LegalBasisCode,
        is_protocol_claim,
    },
};

/// The maximum lifetime in seconds of a token that another region issues after a border crossing.
const TTL_SECONDS_MAX: u32 = 3_600;

#[derive(Deserialize, JsonSchema)]
pub(super) struct BorderTable {
    /// The rule's name in audit records and suspensions. By default the region in `to`.
    #[schemars(transform = Mark::Id)]
    pub(super) id: Key<Name>,
    /// The destination: a region, or the issuer of an authorization server outside the federation
    /// that accepts identity assertions (ID-JAG).
    #[schemars(transform = Mark::Label)]
    pub(super) to: Required<String>,
    /// For a server outside the federation: its jurisdiction. Without it, the border breaks every
    /// `[[never]]`.
    pub(super) jurisdiction: Key<String>,
    /// Clients that may use the rule. Maps the client's id in this region to the client's id at the
    /// destination.
    pub(super) clients: Required<Map<String>>,
    /// Purposes that a client may request.
    pub(super) purposes: Required<List<Name>>,
    /// The legal basis of the transfer.
    pub(super) legal_basis: Required<LegalBasisTable>,
    /// Claims that are sent, by their names in this region. None by default.
    pub(super) claims: Key<List<String>>,
    /// Scopes that are sent, by their names at the destination. Without any, users get no token
    /// there for services that have scopes.
    pub(super) scopes: Key<List<String>>,
    /// For a server outside the federation: the services behind it that a client may name as
    /// `resource`. Each identity assertion is then for one of them. None by default.
    pub(super) resources: Key<List<String>>,
    /// Limits of the border.
    pub(super) limits: Required<BorderLimitsTable>,
    /// The role that is responsible for the rule. Never a person's name.
    pub(super) owner: Required<Name>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct BorderLimitsTable {
    /// Weakest accepted authentication context class.
    pub(super) acr: Key<String>,
    /// Lifetime of the token that the destination issues, counted from the grant. For identity
    /// assertions, the lifetime of the assertion.
    #[schemars(extend("default" = "300s"))]
    pub(super) ttl: Key<Period>,
    /// Last day on which the rule is valid (UTC).
    pub(super) expires: Required<Day>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct InboundBorderTable {
    /// The region that issues the border grants. `exequatur approve` writes this table, and removing
    /// it withdraws the approval.
    #[schemars(transform = Mark::Id)]
    pub(super) from: Required<String>,
    /// Purposes that are accepted. None by default: that region's tokens can then only be introspected
    /// here.
    pub(super) purposes: Key<List<Name>>,
    /// Claims that are accepted. Their names are the same in both regions. None by default.
    pub(super) claims: Key<List<String>>,
    /// Scopes that are accepted: of border grants, and of that region's tokens that are
    /// introspected here. None by default. Without any, users get no token for services that have
    /// scopes.
    pub(super) scopes: Key<List<String>>,
}

/// Reads one `[[border]]` table of the region `here`.
pub(super) fn compile(
    table: &At<BorderTable>,
    here: Option<&RegionId>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<BorderRule> {
    let to = table.to.text().and_then(|to| destination(&to, federation, report));
    if here.is_some() && to.as_ref().and_then(Destination::region) == here {
        report.error(&table.to.location, "a border must go to another region", None);
    }
    if !table.id.is_set && matches!(to, Some(Destination::Server(_))) {
        report.error(
            &table.to.location,
            "a border to a server outside the federation needs an `id`",
            None,
        );
    }
    let purposes = table.purposes.strings();
    if table.purposes.is_set && purposes.is_empty() {
        report.error(&table.purposes.location, "a border needs at least one purpose", None);
    }
    if table.resources.is_set && to.as_ref().and_then(Destination::region).is_some() {
        let message = "`resources` is only for servers outside the federation";
        let hint = "remove it: the other region decides about its own services".to_owned();
        report.error(&table.resources.location, message, Some(hint));
    }
    for resource in
        table.resources.items().iter().filter(|resource| !uri::is_resource_uri(resource))
    {
        let message = format!("`{}` is not an absolute URI without fragment", resource.value);
        report.error(&resource.location, message, None);
    }
    let clients = table.clients.entries();
    let clients =
        clients.map(|(ours, theirs)| (ClientId::new(ours), ClientId::new(theirs))).collect();
    let there = jurisdiction(table, to.as_ref(), federation, report);
    let legal_basis = legal_basis(table, here, there.as_ref(), federation, report);
    let limits = limits(table, report);
    Some(BorderRule {
        id: id(table)?,
        line: report.line(&table.location),
        to: to?,
        clients,
        purposes,
        legal_basis: legal_basis?,
        claims: table.claims.strings(),
        scopes: table.scopes.strings(),
        resources: table.resources.strings(),
        limits: limits?,
        owner: table.owner.string()?,
    })
}

/// Returns the name of a rule.
pub(super) fn id(table: &BorderTable) -> Option<String> {
    table.id.string().or_else(|| table.to.string())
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
    // A border to an outside server needs no approval and is not reached by revocations, so a
    // region must not be named as one.
    if let Some((region, _)) = regions.find(|(_, shared)| shared.issuer == to.value) {
        let hint = format!("write to = \"{region}\"");
        report.error(&to.location, "it is the issuer of a region", Some(hint));
        return None;
    }
    Some(Destination::Server(to.value.clone()))
}

/// Reads one `[[inbound_border]]` table of the region `here`.
pub(super) fn compile_inbound_border(
    table: &At<InboundBorderTable>,
    here: Option<&RegionId>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<InboundBorder> {
    let from = table.from.text().and_then(|from| federation.region(&from, report));
    if from.is_some() && from.as_ref() == here {
        let hint = "name the region that issues the border grants".to_owned();
        report.error(
            &table.from.location,
            "an inbound border must be for another region",
            Some(hint),
        );
    }
    let purposes = table.purposes.strings();
    for claim in table.claims.texts().iter().filter(|claim| is_protocol_claim(&claim.value)) {
        let message =
            format!("`{}` is a claim of the protocol and cannot cross a border", claim.value);
        report.error(&claim.location, message, Some("remove it from `claims`".to_owned()));
    }
    Some(InboundBorder {
        purposes: purposes.into_iter().collect(),
        claims: table.claims.strings().into_iter().collect(),
        scopes: table.scopes.strings().into_iter().collect(),
        from: from?,
        approved: None,
    })
}

/// Returns the jurisdiction of the destination, if it is known.
fn jurisdiction(
    table: &At<BorderTable>,
    to: Option<&Destination>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<Jurisdiction> {
    let Some(region) = to?.region() else {
        return parsed(table.jurisdiction.at()?, Jurisdiction::new, report);
    };
    if table.jurisdiction.is_set {
        let message = "`jurisdiction` is only for servers outside the federation";
        let hint = "remove it: the federation document has the jurisdiction of a region".to_owned();
        report.error(&table.jurisdiction.location, message, Some(hint));
    }
    Some(federation.regions.get(region)?.jurisdiction.clone())
}

fn legal_basis(
    table: &At<BorderTable>,
    here: Option<&RegionId>,
    there: Option<&Jurisdiction>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<LegalBasis> {
    let basis = table.legal_basis.at()?;
    let code = basis.code.at()?;
    let own = here.and_then(|here| federation.regions.get(here)).map(|own| &own.jurisdiction);
    if code.value == LegalBasisCode::SameJurisdiction && there.is_some() && own != there {
        let message = "the region and the destination are in different jurisdictions";
        let hint = "write another `code` in `legal_basis` than \"same-jurisdiction\", or remove the border";
        report.error(&code.location, message, Some(hint.to_owned()));
    }
    Some(LegalBasis { code: code.value, note: basis.note.string() })
}

fn limits(table: &At<BorderTable>, report: &mut Report<'_>) -> Option<BorderLimits> {
    let limits = table.limits.at()?;
    let ttl = limits.ttl.duration()?;
    if !(1..=TTL_SECONDS_MAX).contains(&ttl.value.seconds()) {
        report.error(&ttl.location, format!("the lifetime must be 1s to {TTL_SECONDS_MAX}s"), None);
    }
    Some(BorderLimits {
        acr: limits.acr.string(),
        approved_acr: None,
        ttl: ttl.value,
        expires: limits.expires.get()?.end(),
    })
}
