//! `[[resource]]`: services that accept this region's tokens.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{oauth::TYPS_ACCESS_TOKEN, region::RegionId, time::Ttl};
use exequatur_verify::jose::Algorithm;

use super::{
    calls,
    diagnostic::Report,
    federation::Federation,
    freshness,
    keys::ACCESS_TOKEN_SECONDS_MAX,
    table::{At, Table, pairs_of, texts_of},
    uri,
};
use crate::{
    client::ClientId,
    details::{DetailTypes, is_free},
    freshness::Bounds,
    region_policy::{RegionPolicy, Resource, TokenForm},
    subject::SubjectForm,
};

/// Reads one `[[resource]]` table. If the region's freshness bounds are invalid, the resource's
/// bounds are not checked against them.
pub(super) fn compile(
    table: &Table<'_>,
    region: Option<&Bounds>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<Resource> {
    let id = table.text("id");
    if let Some(id) = id.as_ref().filter(|id| !uri::is_resource_uri(&id.value)) {
        let message = format!("`{}` is not an absolute URI without fragment", id.value);
        let hint = "write, for example, https://api.example/orders (RFC 8707), and a short name \
                    in `audience`";
        report.error(&id.location, message, Some(hint.to_owned()));
    }
    for scope in table.texts("scopes").iter().filter(|s| !is_scope_token(&s.value)) {
        let message =
            format!("`{}` is not a valid scope: space, \" and \\ are not allowed", scope.value);
        report.error(&scope.location, message, None);
    }
    let ttl = table.duration("ttl").and_then(|ttl| token_ttl(&ttl, report));
    let introspect_as = table.strings("introspect_as");
    // The module `references` checks that these regions exist.
    let introspect_in = table.strings("introspect_in");
    let algorithm = table.text("algorithm").map(|name| name.value);
    let form = form(table, introspect_as.is_empty(), introspect_in.is_empty(), report);
    Some(Resource {
        id: id?.value,
        audience: table.text("audience").map(|a| a.value),
        form,
        typ: table.choice("typ", &TYPS_ACCESS_TOKEN, |typ| typ)?.value,
        algorithm: algorithm
            .and_then(|name| Algorithm::ALL.into_iter().find(|a| a.as_str() == name)),
        scopes: table.strings("scopes"),
        details: details(table, report),
        claims: table.strings("claims"),
        introspect_as: introspect_as.iter().map(|id| ClientId::new(id)).collect(),
        exchange_as: table.strings("exchange_as").iter().map(|id| ClientId::new(id)).collect(),
        calls: calls::compile(table, federation),
        introspect_in: introspect_in.iter().filter_map(|id| RegionId::new(id).ok()).collect(),
        sector: table.text("sector")?.value,
        subject: table.choice("subject", &SubjectForm::ALL, SubjectForm::as_str)?.value,
        tenant: table.text("tenant").map(|t| t.value),
        ttl,
        acr: table.text("acr").map(|a| a.value),
        auth_age_max: table.duration("auth_age_max").map(|d| d.value),
        require_sender_constraint: table.flag("require_sender_constraint"),
        freshness: freshness::resource(table, region, report),
    })
}

/// Reads the authorization details that a resource supports.
fn details(table: &Table<'_>, report: &mut Report<'_>) -> DetailTypes {
    let mut types = BTreeMap::new();
    for (kind, of) in table.pairs("authorization_details") {
        if !is_free(&kind) {
            let message = format!("`{kind}` is reserved for the regions");
            report.error(&of.location, message, Some("choose another name".to_owned()));
        }
        let mut members = BTreeMap::new();
        for (name, values) in pairs_of(&of) {
            let location = values.location.clone();
            let values: BTreeSet<String> =
                texts_of(&values).into_iter().map(|text| text.value).collect();
            if name == "type" || values.is_empty() {
                let message = format!("`{name}` of the type `{kind}` is not valid");
                let hint = "list the allowed values, as in actions = [\"read\"]";
                report.error(&location, message, Some(hint.to_owned()));
            }
            members.insert(name, values);
        }
        types.insert(kind, members);
    }
    DetailTypes::new(types)
}

/// Returns the algorithms that services request in addition to the region's own. A request for the
/// region's own algorithm is removed.
pub(super) fn algorithms<'a>(
    policies: impl Iterator<Item = &'a mut RegionPolicy>,
    own: Algorithm,
) -> BTreeSet<Algorithm> {
    let mut asked = BTreeSet::new();
    for resource in policies.flat_map(|policy| policy.resources.values_mut()) {
        resource.algorithm = resource.algorithm.filter(|algorithm| *algorithm != own);
        asked.extend(resource.algorithm);
    }
    asked
}

/// Reads the form of a service's tokens. If they do not contain all claims, a client must be able
/// to introspect them.
fn form(
    table: &Table<'_>,
    no_readers: bool,
    no_readers_abroad: bool,
    report: &mut Report<'_>,
) -> TokenForm {
    let chosen = table.text("token");
    let form = match chosen.as_ref().map(|chosen| chosen.value.as_str()) {
        Some("opaque") => TokenForm::Opaque,
        Some("wrapped") => TokenForm::Wrapped,
        _ => TokenForm::Jwt,
    };
    let Some(chosen) = chosen.filter(|_| form != TokenForm::Jwt) else { return form };
    if no_readers {
        let message =
            format!("no client could introspect {} tokens for this service", form.as_str());
        let hint = "list the client that the service uses for introspection in `introspect_as`";
        report.error(&chosen.location, message, Some(hint.to_owned()));
    }
    if form == TokenForm::Opaque && !no_readers_abroad {
        let message = "other regions cannot introspect opaque tokens".to_owned();
        let hint = "remove `introspect_in`, or choose \"wrapped\"".to_owned();
        report.error(&chosen.location, message, Some(hint));
    }
    form
}

/// Returns a lifetime of access tokens, or reports that it is out of range.
pub(super) fn token_ttl(ttl: &At<Ttl>, report: &mut Report<'_>) -> Option<Ttl> {
    if (1..=ACCESS_TOKEN_SECONDS_MAX).contains(&ttl.value.seconds()) {
        return Some(ttl.value);
    }
    let message = format!("the lifetime of a token must be 1s to {ACCESS_TOKEN_SECONDS_MAX}s");
    let hint = "services that verify offline accept a revoked token until it expires".to_owned();
    report.error(&ttl.location, message, Some(hint));
    None
}

/// Checks the syntax of a scope (RFC 6749 section 3.3).
fn is_scope_token(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_graphic() && !b"\"\\".contains(&b))
}
