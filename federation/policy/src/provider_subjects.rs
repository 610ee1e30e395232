//! The provider's ids of users, for services whose accounts are older than the region.
//!
//! A pseudonym is unique by construction. An id is unique only at its provider, and the provider
//! chooses its form. So a resource gets the ids of exactly one issuer and tenant, and no id that
//! could be taken for another party's name.

use exequatur_core::time::{Ttl, UnixTime};

use crate::{
    region_policy::{RegionPolicy, Resource},
    residency::{expiry_notice, last_day},
    subject::{PairwiseKey, Subject, SubjectForm},
};

/// The claim with the provider's id. Tokens whose `sub` is that id have it too, so a service never
/// has to guess from the form of `sub` what it is.
pub const PROVIDER_SUBJECT_CLAIM: &str = "provider_sub";

/// How far ahead `provider_subject_until` may be set: two years. The key is for a migration, and a
/// distant day would make it permanent without saying so.
const MIGRATION_MAX: Ttl = Ttl::from_seconds(732 * 86_400);

/// The beginnings of the names of clients and services in `sub`.
const SERVICE_PREFIXES: [&str; 2] = ["client:", "client-sha256:"];

/// The users whose ids at the provider a resource gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderSubjects {
    /// The issuer that the users belong to. Its aliases have the same users.
    pub issuer: String,
    /// The tenant, if the issuer's provider has several.
    pub tenant: Option<String>,
    /// The JSON Pointer of the id: the first of `profile.subject`. Only a preset may have further ones,
    /// which hold the same id.
    pub claim: String,
    /// The first second at which new tokens lack the id, if they have it in addition to the
    /// pseudonym. `None` if the id is `sub`.
    pub until: Option<UnixTime>,
}

impl ProviderSubjects {
    /// Returns whether `user` belongs to the issuer and tenant. A visitor never does, because the
    /// issuer of a visitor is the home region.
    #[must_use]
    pub fn covers(&self, user: &Subject<'_>) -> bool {
        self.issuer == user.issuer && self.tenant.as_deref() == user.tenant
    }

    /// Returns whether tokens that are issued at `now` still get the ids.
    #[must_use]
    pub fn are_released(&self, now: UnixTime) -> bool {
        self.until.is_none_or(|until| now < until)
    }

    /// Returns the last day on which tokens get the id in addition to the pseudonym (UTC), as
    /// `YYYY-MM-DD`.
    #[must_use]
    pub fn last_day(&self) -> Option<String> {
        self.until.map(last_day)
    }
}

/// Returns whether a service can safely get an id in place of a pseudonym.
///
/// At some providers users choose their id, so it could be the name of a client. A service may cut a
/// text at a control character, and so take one id for another. Databases often ignore case.
#[must_use]
pub fn is_usable_id(id: &str) -> bool {
    let begins_with = |prefix: &&str| {
        id.get(..prefix.len()).is_some_and(|beginning| beginning.eq_ignore_ascii_case(prefix))
    };
    !SERVICE_PREFIXES.iter().any(begins_with) && !id.contains(char::is_control)
}

/// Returns a warning if the tokens for `resource` lose the id at `until` within 30 days of `now`, or have
/// lost it. Unlike a border, the key has no use after its day, so the warning stays.
#[must_use]
pub fn migration_warning(resource: &str, until: UnixTime, now: UnixTime) -> Option<String> {
    if until <= now {
        return Some(format!(
            "tokens for {resource} have had no `{PROVIDER_SUBJECT_CLAIM}` since the end of {}: remove \
             `provider_subject_until`, or set a later day if the service still needs the claim",
            last_day(until)
        ));
    }
    let notice = expiry_notice(until, now)?;
    Some(format!(
        "the claim `{PROVIDER_SUBJECT_CLAIM}` for {resource} {notice}: convert the service's accounts \
         with `exequatur subject map`, or set a later `provider_subject_until`"
    ))
}

impl Resource {
    /// Returns a user's pseudonym in the sector and form of this resource, also while its tokens have
    /// the provider's id as `sub`. It is then base64url.
    #[must_use]
    pub fn pseudonym(&self, key: &PairwiseKey, user: &Subject<'_>) -> String {
        match self.subject {
            SubjectForm::Base64url | SubjectForm::Provider => key.subject(&self.sector, user),
            SubjectForm::Lowercase => key.lowercase_subject(&self.sector, user),
        }
    }

    /// Returns the `sub` that a user has in the tokens for this resource, if the user gets any.
    #[must_use]
    pub fn subject_of(&self, key: &PairwiseKey, user: &Subject<'_>) -> String {
        let is_covered = self.provider_subjects.as_ref().is_some_and(|ids| ids.covers(user));
        if self.subject == SubjectForm::Provider && is_covered {
            return user.value.to_owned();
        }
        self.pseudonym(key, user)
    }

    /// Returns whether a token that is issued at `now` has the user's id at the provider.
    ///
    /// A token of the last hour keeps its lifetime. A shorter one would take nothing back from the
    /// service, and would expire on its way there.
    #[must_use]
    pub fn gets_provider_id(&self, user: &Subject<'_>, now: UnixTime) -> bool {
        (self.provider_subjects.as_ref())
            .is_some_and(|ids| ids.covers(user) && ids.are_released(now))
    }

    /// Returns the end of `provider_subject_until`.
    #[must_use]
    pub fn migration_end(&self) -> Option<UnixTime> {
        self.provider_subjects.as_ref()?.until
    }

    /// Returns the [warning](migration_warning) about `provider_subject_until`, if it is due.
    #[must_use]
    pub fn migration_warning(&self, now: UnixTime) -> Option<String> {
        migration_warning(&self.id, self.migration_end()?, now)
    }

    /// Returns an error message if `provider_subject_until` is more than two years after `now`.
    #[must_use]
    pub fn migration_fault(&self, now: UnixTime) -> Option<String> {
        let latest = now.plus(MIGRATION_MAX);
        let until = self.migration_end().filter(|until| *until > latest)?;
        Some(format!(
            "`provider_subject_until` of {} is {}, which is more than two years ahead: set {} or an \
             earlier day. You can extend it later",
            self.id,
            last_day(until),
            last_day(latest.minus(Ttl::from_seconds(86_400)))
        ))
    }
}

impl RegionPolicy {
    /// Returns the resources that get the provider's ids by this policy, and did not by `old`.
    pub fn new_readers_of_ids<'p>(&'p self, old: &'p Self) -> impl Iterator<Item = &'p Resource> {
        let readers =
            self.resources.values().filter(|resource| resource.provider_subjects.is_some());
        readers.filter(move |resource| old.provider_subjects_of(resource).is_none())
    }

    /// Returns the ids that this policy gives to a resource of another revision.
    fn provider_subjects_of(&self, resource: &Resource) -> Option<&ProviderSubjects> {
        // A service that gets another `id` is recognised by its short name.
        let by_audience = || self.resource(resource.audience.as_deref()?);
        self.resource_by_id(&resource.id).or_else(by_audience)?.provider_subjects.as_ref()
    }

    /// Checks what the compilation of one file cannot: that this policy may follow `old` at `now`.
    ///
    /// # Errors
    /// A service would get the ids of another issuer or claim than before, with which a user could open
    /// another's account. Or a new `provider_subject_until` is too far ahead.
    pub fn check_provider_subjects(&self, old: &Self, now: UnixTime) -> Result<(), String> {
        for resource in self.resources.values() {
            let Some(ids) = &resource.provider_subjects else { continue };
            let before = old.provider_subjects_of(resource);
            // The issuer has the tenant filled in, so it alone says whose ids these are.
            if let Some(before) = before
                && before.issuer != ids.issuer
            {
                return Err(format!(
                    "{} knows its users by their ids at {:?}, and would get those of {:?}, where the \
                     same id can be another person's. If the provider has moved with its ids, keep \
                     `issuer`, and add the new name to `issuer_aliases`. Otherwise first move the \
                     service to pseudonyms",
                    resource.id, before.issuer, ids.issuer
                ));
            }
            if let Some(before) = before
                && before.claim != ids.claim
            {
                return Err(format!(
                    "{} knows its users by the claim {:?}, and would get {:?}, where the same value \
                     can be another person's. Keep `profile.subject` and `preset` of the \
                     `[[provider]]`, or first move the service to pseudonyms",
                    resource.id, before.claim, ids.claim
                ));
            }
            // A day that is in force already must not hold up an urgent change of something else.
            if before != Some(ids)
                && let Some(fault) = resource.migration_fault(now)
            {
                return Err(fault);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
