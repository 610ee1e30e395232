//! `home_region` of an `[[upstream]]`: which of the provider's users and services belong to this
//! region.

use std::collections::BTreeMap;

use exequatur_core::region::RegionId;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    federation::Federation,
    key::{At, Key, List},
};
use crate::{
    claims::Pointer,
    federation::Users,
    trust::{ServicesHome, UserHome},
};

/// Claims that users usually edit themselves: their profile (OpenID Connect Core section 5.1), and
/// Auth0's `user_metadata`.
const EDITABLE: [&str; 14] = [
    "address",
    "email",
    "family_name",
    "given_name",
    "locale",
    "middle_name",
    "name",
    "nickname",
    "phone_number",
    "preferred_username",
    "profile",
    "user_metadata",
    "website",
    "zoneinfo",
];
/// Claims whose values a request to the provider selects. Keycloak takes the organization from the
/// scope, and Auth0 from a parameter.
const SELECTABLE: [&str; 10] = [
    "acr",
    "aud",
    "azp",
    "client_id",
    "nonce",
    "org_id",
    "org_name",
    "organization",
    "scope",
    "scp",
];

#[derive(Deserialize, JsonSchema)]
pub(super) struct HomeTable {
    /// The claim that names a user's home region. All regions use the same one for a provider.
    /// Without it, every user of the provider belongs to this region. The claim is a text, an array of
    /// texts, or an object with an object for each value. Several values must all belong to one region.
    /// Users must be able neither to edit it, nor to select it in a request.
    pub(super) from: Key<Pointer>,
    /// The values of that claim whose users belong to this region. A further one needs the approval
    /// of every region. With `[]` and without `from`, no user belongs here.
    pub(super) values: Key<List<String>>,
    /// Whether users without the claim belong to this region. Only one region can have "here".
    #[schemars(extend("default" = "refuse"))]
    pub(super) missing: Key<Missing>,
    /// Home region of services: "here" (the region that receives the request), a region's name, or
    /// "refuse".
    #[schemars(extend("default" = "refuse"))]
    pub(super) services: Key<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Missing {
    Here,
    Refuse,
}

/// Reads the users that the file gives this region. The issuer of a platform for jobs has none.
pub(super) fn users(
    table: &At<HomeTable>,
    is_for_jobs: bool,
    report: &mut Report<'_>,
) -> Option<Users> {
    let values = table.values.strings();
    let missing = table.missing.get() == Some(&Missing::Here);
    if !table.from.is_set {
        if !values.is_empty() || missing {
            let hint = "write { from = \"/claim\", values = [\"value\"] }".to_owned();
            report.error(&table.location, "`values` and `missing` need `from`", Some(hint));
        }
        return (!table.values.is_set && !is_for_jobs).then_some(Users::All);
    }
    if !table.values.is_set {
        let hint = "write values = [\"value\"] for the users of this region".to_owned();
        report.error(&table.from.location, "`from` needs `values`", Some(hint));
    }
    warn_of_chosen_home(table, report);
    let from = table.from.get().filter(|_| missing || !values.is_empty())?.as_str().to_owned();
    Some(Users::Claim { from, values: values.into_iter().collect(), missing })
}

/// Warns of a claim with which users could move to a region where their blocks do not apply.
fn warn_of_chosen_home(table: &HomeTable, report: &mut Report<'_>) {
    let Some(from) = table.from.get() else { return };
    let claim = from.members().first().map_or("", String::as_str);
    let (danger, hint) = if EDITABLE.contains(&claim) {
        ("users can usually edit", "use a claim that only administrators can change")
    } else if SELECTABLE.contains(&claim) {
        (
            "a request to the provider can select a value of",
            "give no user values of two regions, or use an attribute of the user that only \
             administrators can change",
        )
    } else {
        return;
    };
    let message =
        format!("{danger} `{from}`, and so choose the home region, with its rules and blocks");
    report.warning(&table.from.location, message, Some(hint.to_owned()));
}

/// Returns the home of an issuer's users. This region has those that both `own` and the document give
/// it.
pub(super) fn people(issuer: &str, own: Option<&Users>, federation: &Federation) -> UserHome {
    let others = federation
        .others()
        .filter_map(|(name, region)| Some((name, region.profile.users.get(issuer)?.clone())));
    let mut regions: BTreeMap<&RegionId, Users> = others.collect();
    // Further users need the approval of every region, but the file alone can give users up.
    let own = match federation.approved() {
        Some(approved) => own.and_then(|own| own.intersect(approved.profile.users.get(issuer)?)),
        None => own.cloned(),
    };
    regions.extend(federation.here.as_ref().zip(own));
    Users::homes(&regions)
}

pub(super) fn services(
    table: &At<HomeTable>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<ServicesHome> {
    let text = table.services.text()?;
    match text.value.as_str() {
        "here" => Some(ServicesHome::Here),
        "refuse" => Some(ServicesHome::Refuse),
        _ => federation.region(&text, report).map(ServicesHome::Region),
    }
}
