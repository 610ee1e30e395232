//! `subject = "provider"` and `provider_subject_until` of `[[resource]]`: decides whose ids a service
//! gets, and refuses a file in which they could collide, or reach others than that service.

use std::collections::BTreeSet;

use super::{
    diagnostic::{Location, Report},
    key::At,
    preset::preset,
    resource::ResourceTable,
    scalar::Day,
    tables::Tables,
};
use crate::{
    provider_subjects::{PROVIDER_SUBJECT_CLAIM, ProviderSubjects},
    region_policy::{Resource, TokenForm},
    subject::SubjectForm,
};

/// The sector of the resources that name none.
pub(crate) const DEFAULT_SECTOR: &str = "default";

/// Sets [`Resource::provider_subjects`] of the resources that ask for them.
pub(super) fn compile(tables: &mut Tables<'_>, report: &mut Report<'_>) {
    let mut found = Vec::new();
    for (table, resource) in &tables.resources {
        found.push(asking_key(table).and_then(|location| {
            check_readers(table, resource, report);
            check_migration(table, resource, tables, report);
            let (issuer, tenant) = only_source(resource, tables, location, report)?;
            let claim = only_claim(&issuer, tables, location, report)?;
            let until = table.provider_subject_until.get().map(Day::end);
            Some(ProviderSubjects { issuer, tenant, claim, until })
        }));
    }
    for ((_, resource), ids) in tables.resources.iter_mut().zip(found) {
        resource.provider_subjects = ids;
    }
}

/// Returns the location of the key with which a resource asks for the provider's ids.
fn asking_key(table: &At<ResourceTable>) -> Option<&Location> {
    if table.subject.get() == Some(&SubjectForm::Provider) {
        return Some(&table.subject.location);
    }
    table.provider_subject_until.at().map(|day| &day.location)
}

/// Returns the only issuer and tenant whose users can get tokens for a resource.
///
/// It counts the users that the file asks for, not those that the federation has approved, so that a
/// later approval cannot add a second source.
fn only_source(
    resource: &Resource,
    tables: &Tables<'_>,
    location: &Location,
    report: &mut Report<'_>,
) -> Option<(String, Option<String>)> {
    let with_users = tables.providers.iter().filter(|(_, compiled)| compiled.users.is_some());
    let mut sources: BTreeSet<(String, Option<String>)> = with_users
        .flat_map(|(_, compiled)| &compiled.providers)
        .filter(|provider| resource.tenant.is_none() || provider.tenant == resource.tenant)
        .map(|provider| (provider.issuer.clone(), provider.tenant.clone()))
        .collect();
    if sources.len() > 1 {
        let issuers: Vec<String> =
            sources.iter().take(2).map(|(issuer, _)| format!("{issuer:?}")).collect();
        let message = format!(
            "users of {} can get tokens for this service, and two of them could have the same id",
            issuers.join(" and of ")
        );
        let hint = "the ids must come from one issuer: set `tenant` of the resource, keep only one \
                    `[[provider]]` with users in this region, or give the service pseudonyms";
        report.error(location, message, Some(hint.to_owned()));
        return None;
    }
    // A provider with an error of its own is missing from the tables.
    if sources.is_empty() && !report.has_errors() {
        let message = "no `[[provider]]` has users who can get tokens for this service";
        let hint = "add the provider whose ids the service knows, or remove this key";
        report.error(location, message, Some(hint.to_owned()));
    }
    sources.pop_first()
}

/// Returns the claim that has the ids of an issuer's users.
///
/// With several claims, one user's first could equal another's second. The lists of presets are exempt:
/// Okta and Azure AD B2C put one id into different claims, depending on the kind of token.
fn only_claim(
    issuer: &str,
    tables: &Tables<'_>,
    location: &Location,
    report: &mut Report<'_>,
) -> Option<String> {
    let (table, provider) = tables.providers.iter().find_map(|(table, compiled)| {
        Some((table, compiled.providers.iter().find(|provider| provider.issuer == issuer)?))
    })?;
    let claims = &provider.profile.subject;
    if claims.len() > 1 && *claims != preset(table.preset.cloned()).profile.subject {
        let message = format!(
            "`profile.subject` of the provider `{}` has {} claims, so two users could have the same id, \
             each in another claim",
            provider.name,
            claims.len()
        );
        let hint = "list only the claim under which the service has its accounts, or give the service \
                    pseudonyms";
        report.error(location, message, Some(hint.to_owned()));
        return None;
    }
    claims.first().map(|claim| claim.as_str().to_owned())
}

/// Checks that the id reaches only the service, and that nothing else can pose as the id.
fn check_readers(table: &At<ResourceTable>, resource: &Resource, report: &mut Report<'_>) {
    let is_wrapped = resource.form == TokenForm::Wrapped;
    if is_wrapped && resource.subject == SubjectForm::Provider {
        let message =
            "a wrapped token hides personal data, but would show the provider's id in `sub`";
        let hint = "choose \"opaque\" to hide the id, or \"jwt\"";
        report.error(&table.token.location, message, Some(hint.to_owned()));
    }
    if !is_wrapped && !resource.introspect_in.is_empty() {
        let message =
            "other regions would read the provider's id in the tokens that they introspect";
        let hint = "remove `introspect_in` while the service gets the provider's ids";
        report.error(&table.introspect_in.location, message, Some(hint.to_owned()));
    }
    if resource.claims.iter().any(|claim| claim == PROVIDER_SUBJECT_CLAIM) {
        let message = format!(
            "the region writes `{PROVIDER_SUBJECT_CLAIM}` for this service, so no rule or inbound border can"
        );
        report.error(&table.claims.location, message, Some("remove it from `claims`".to_owned()));
    }
}

/// Checks `provider_subject_until`. A service that has both names of a user can translate the
/// pseudonyms of its whole sector, so no service there may rely on them. One with an earlier last day
/// would, from that day on.
fn check_migration(
    table: &At<ResourceTable>,
    resource: &Resource,
    tables: &Tables<'_>,
    report: &mut Report<'_>,
) {
    let Some(day) = table.provider_subject_until.at() else { return };
    if resource.subject == SubjectForm::Provider {
        let message = "`provider_subject_until` adds the provider's id to a pseudonym, but `sub` is \
                       that id already";
        let hint = "remove `subject` to move on to pseudonyms, or remove this key";
        report.error(&day.location, message, Some(hint.to_owned()));
        return;
    }
    let relying = tables.resources.iter().find(|(other_table, other)| {
        let until = other_table.provider_subject_until.get().map(Day::end);
        other.sector == resource.sector
            && other.subject != SubjectForm::Provider
            && until.is_none_or(|until| until < day.value.end())
    });
    let message = match relying {
        Some((_, other)) => format!(
            "this service could tell who is behind the pseudonyms of {}, which has the same `sector`",
            other.id
        ),
        // Every service that is added later would be in it.
        None if resource.sector == DEFAULT_SECTOR => {
            "`provider_subject_until` needs a `sector` of the service's own".to_owned()
        }
        None => return,
    };
    let hint = "write sector = \"NAME\", with a name that no other service has. Resources of one service \
                may share it, with the same `provider_subject_until`";
    report.error(&day.location, message, Some(hint.to_owned()));
}
