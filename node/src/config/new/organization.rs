//! The claims that say in which organization or tenant the rights of a token hold. Many services check such
//! a claim only if it is present, so a token without it would have its rights everywhere.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_policy::{claims::elements, residency::is_linking_claim};
use serde_json::{Map, Value};

use super::{
    draft::commented,
    sample::Sample,
    shape::{ENTITLEMENTS, KeptClaim, toml_list},
};

/// The names of such claims, in small letters and without `_` and `-`. Providers put a URL or a prefix
/// such as `custom:` before them.
const NAMES: [&str; 17] = [
    "hd",
    "org",
    "organisation",
    "organisationid",
    "organization",
    "organizationid",
    "organizationname",
    "organizations",
    "orgcode",
    "orgid",
    "orgname",
    "orgslug",
    "teamid",
    "tenant",
    "tenantid",
    "tenants",
    "tid",
];
/// Keycloak's claim. It is a name, an array of names, or an object with an object for each name.
const OF_KEYCLOAK: &str = "organization";
/// What Keycloak's mappers write into the object of an organization, besides its attributes.
const MEMBERS: [&str; 3] = ["/groups", "/id", "/realm_access/roles"];

/// The members that name an organization. Like rights, they are kept. Any other one may be about a person.
const IDS: [&str; 4] = ["code", "id", "name", "slug"];

/// The claims, each with the members that are kept if it has an object for each organization.
pub(super) struct Organizations(BTreeMap<KeptClaim, BTreeSet<String>>);

impl Organizations {
    /// Finds those of the sample, and those that the product gives only to some users or requests.
    /// `rights` are the token's own claims with rights, which Keycloak also writes for each organization.
    pub(super) fn find(
        preset: Option<&str>,
        sample: Option<&Sample>,
        rights: &BTreeSet<KeptClaim>,
    ) -> Self {
        let rights = rights.iter().map(KeptClaim::pointer);
        let of_each: BTreeSet<String> =
            MEMBERS.map(str::to_owned).into_iter().chain(rights).collect();
        let usual: &[&str] = match preset {
            Some("auth0") => &["org_id", "org_name"],
            Some("entra") => &["tid"],
            Some("google") => &["hd"],
            Some("keycloak") => &[OF_KEYCLOAK],
            Some(_) => &[],
            None => &["org_id", "org_name", OF_KEYCLOAK],
        };
        let mut claims = BTreeMap::new();
        for &name in usual {
            let members = of_each.iter().filter(|_| name == OF_KEYCLOAK).cloned();
            claims.insert(KeptClaim::new(&[name]), members.collect::<BTreeSet<_>>());
        }
        let found = sample.into_iter().flat_map(|sample| sample.token.payload());
        for (name, value) in found.filter(|(name, _)| is_organization(name)) {
            let whole = KeptClaim::new(&[name.as_str()]);
            if let Some(one) = value.as_object().filter(|one| !one.values().all(Value::is_object)) {
                claims.remove(&whole);
                let members = leaves(&[name.as_str()], one, true).into_iter();
                claims.extend(members.map(|member| (member, BTreeSet::new())));
                continue;
            }
            let members = claims.entry(whole).or_default();
            let entries = elements(value).iter().filter_map(Value::as_object).flat_map(Map::values);
            for entry in entries.filter_map(Value::as_object) {
                members.extend(of_each.clone());
                members.extend(leaves(&[], entry, true).iter().map(KeptClaim::pointer));
            }
        }
        Self(claims)
    }

    /// Returns their names in `claims` of a resource.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.0.keys().map(KeptClaim::name)
    }

    /// Returns their `[[claim]]` tables.
    pub(super) fn rules(&self) -> String {
        let header =
            commented("[[claim]]", "where the rights hold: list it wherever they are listed");
        let rule = |(claim, members): (&KeptClaim, &BTreeSet<String>)| {
            let line = format!("members   = {}", toml_list(members.iter().map(String::as_str)));
            let line = commented(&line, "of each organization, if the claim is an object") + "\n";
            claim.rule(&header, "organisation", if members.is_empty() { "" } else { &line })
        };
        self.0.iter().map(rule).collect()
    }
}

fn is_organization(name: &str) -> bool {
    let plain = name.to_ascii_lowercase().replace(['_', '-'], "");
    let mut parts = plain.rsplit(['/', ':', '.']);
    let last = parts.next().unwrap_or_default();
    // ZITADEL writes `urn:zitadel:iam:org:id` and `urn:zitadel:iam:user:resourceowner:id`.
    let is_id_of = |owner: &str| last == "id" && ["org", "resourceowner"].contains(&owner);
    NAMES.contains(&last) || parts.next().is_some_and(is_id_of)
}

/// Returns the places of the names and the rights in an object at `path`.
fn leaves(path: &[&str], object: &Map<String, Value>, is_outermost: bool) -> Vec<KeptClaim> {
    let below = |(name, value): (&String, &Value)| {
        let path = [path, &[name.as_str()]].concat();
        let is_kept =
            ENTITLEMENTS.contains(&name.as_str()) || is_outermost && IDS.contains(&name.as_str());
        match value.as_object() {
            Some(inner) => leaves(&path, inner, false),
            None => Vec::from_iter(is_kept.then(|| KeptClaim::new(&path))),
        }
    };
    object.iter().filter(|(name, _)| !is_linking_claim(name)).flat_map(below).collect()
}
