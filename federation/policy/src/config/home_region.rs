//! `home_region` of a `[[provider]]`: which of the provider's users and services belong to this
//! region.

use std::{collections::BTreeMap, iter::once};

use exequatur_core::region::RegionId;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    federation::Federation,
    key::{At, Key, List, Required},
    schema::Mark,
};
use crate::{
    claims::Pointer,
    federation::{ClaimValues, Users},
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
/// Claims whose values a request to the provider selects.
const SELECTABLE: [&str; 7] = ["acr", "aud", "azp", "client_id", "nonce", "scope", "scp"];
/// Claims with an organization. A request selects one of those that administrators have given the user, or
/// none. Keycloak takes it from the scope, and Auth0 from a parameter.
const MEMBERSHIPS: [&str; 3] = ["org_id", "org_name", "organization"];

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
    /// Further claims, such as a country. Each one counts only if the token lacks `from` and all
    /// earlier ones: a value that no region lists, or that cannot be read, is refused. All regions
    /// name these claims in the same order, but may leave out the last ones.
    pub(super) otherwise: Key<List<FurtherClaimTable>>,
    /// Whether users without any of these claims belong to this region. Only one region can have "here",
    /// and it must name all claims that the others name. A user who gets a value of another region
    /// later moves there, with another `sub` and without blocks.
    #[schemars(extend("default" = "refuse"))]
    pub(super) missing: Key<Missing>,
    /// Home region of services without these claims: "here" (the region that receives the request), or a
    /// region's name. A service that has one of the claims follows it. "refuse" refuses all services.
    #[schemars(extend("default" = "refuse"))]
    pub(super) services: Key<String>,
    /// Those of these claims with which no user can reach a second region, although their names suggest it:
    /// a `/locale` that only administrators edit, or an `/organization` that no request can leave out, if all
    /// organizations of a user are in one region. None by default.
    #[schemars(transform = Mark::NotInCopy)]
    pub(super) users_cannot_choose: Key<List<Pointer>>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct FurtherClaimTable {
    /// The claim, in one of the forms of `home_region.from`. Users must be able neither to edit it, nor
    /// to leave an earlier one out of their token.
    pub(super) from: Required<Pointer>,
    /// The values of that claim whose users belong to this region, or `[]`.
    pub(super) values: Required<List<String>>,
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
    if table.users_cannot_choose.is_set {
        report.needs_level_2(&table.users_cannot_choose.location);
    }
    if !table.from.is_set {
        if !values.is_empty() || missing {
            let hint = "write { from = \"/claim\", values = [\"value\"] }".to_owned();
            report.error(&table.location, "`values` and `missing` need `from`", Some(hint));
        }
        if table.otherwise.is_set {
            let hint = "write the claim that counts first in `from`, with its `values`".to_owned();
            report.error(&table.otherwise.location, "`otherwise` needs `from`", Some(hint));
        }
        return (!table.values.is_set && !is_for_jobs).then_some(Users::All);
    }
    if !table.values.is_set {
        let hint = "write values = [\"value\"] for the users of this region".to_owned();
        report.error(&table.from.location, "`from` needs `values`", Some(hint));
    }
    let further = table.otherwise.items().iter();
    let further = further.filter_map(|claim| Some((claim.from.at()?, claim.values.strings())));
    let mut earlier: Vec<&Pointer> = Vec::new();
    let mut chain = Vec::new();
    for (from, values) in once((table.from.at()?, values)).chain(further) {
        if !table.users_cannot_choose.values().contains(&from.value) {
            let has_fallback = missing || chain.len() < table.otherwise.items().len();
            check_choice(from, has_fallback, report);
        }
        check_reached(from, &earlier, report);
        earlier.push(&from.value);
        let from = from.value.as_str().to_owned();
        chain.push(ClaimValues { from, values: values.into_iter().collect() });
    }
    Users::from_chain(chain, missing)
}

/// Reports a claim that no token has without an earlier one, so that it never counts.
fn check_reached(from: &At<Pointer>, earlier: &[&Pointer], report: &mut Report<'_>) {
    if let Some(outer) = earlier.iter().find(|outer| from.members().starts_with(outer.members())) {
        let message =
            format!("`{}` never counts, because a token with it also has `{outer}`", from.value);
        let hint = "name another claim, or move these values to the earlier one".to_owned();
        report.error(&from.location, message, Some(hint));
    }
}

/// Reports a claim with which users could move to a region where their blocks do not apply. With
/// `has_fallback`, users without the claim have a home too.
fn check_choice(from: &At<Pointer>, has_fallback: bool, report: &mut Report<'_>) {
    let At { value: from, location } = from;
    // Auth0 puts a URL before the name.
    let claim = from.members().first().and_then(|name| name.rsplit('/').next()).unwrap_or_default();
    let describe = |danger: &str, remedy: &str| {
        let message =
            format!("{danger} `{from}`, and so choose the home region, with its rules and blocks");
        let hint = format!(
            "{remedy}. If your provider prevents that choice, write users_cannot_choose = [{:?}] in \
             `home_region`",
            from.as_str()
        );
        (message, Some(hint))
    };
    let remedy = "use a claim that only administrators can change";
    let (message, hint) = if EDITABLE.contains(&claim) {
        describe("users can usually edit", remedy)
    } else if SELECTABLE.contains(&claim) {
        describe("a request to the provider can select a value of", remedy)
    } else if !MEMBERSHIPS.contains(&claim) {
        return;
    } else if has_fallback {
        describe(
            "a request to the provider can leave out",
            "remove `missing`, and the claims in `otherwise` after this one",
        )
    } else {
        // Administrators have given such a user both regions, and every other user has no choice.
        let (message, hint) = describe(
            "a member of organizations in two regions can select a value of",
            "keep all organizations of a user in one region",
        );
        return report.warning(location, message, hint);
    };
    report.objection(location, message, hint);
}

/// Returns whether this region has only users with listed values in some of `claims`.
pub(super) fn lists_only(table: &HomeTable, claims: &[&str]) -> bool {
    let further = table.otherwise.items().iter().map(|claim| claim.from.get());
    let mut chain = once(table.from.get()).chain(further);
    table.missing.get() != Some(&Missing::Here)
        && chain.all(|from| from.is_some_and(|from| claims.contains(&from.as_str())))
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
