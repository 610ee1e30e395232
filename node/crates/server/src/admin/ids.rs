//! Refuses an id that its provider would have spelt otherwise.
//!
//! Ids are compared byte for byte, and the node cannot tell whether one belongs to a user. So the GUID that
//! a database or PowerShell has put into capitals or braces would get a pseudonym, a block or an erasure that
//! matches no one.

use exequatur_admin_api::AdminError;
use exequatur_exchange::revocation::{RevocationTarget, RevokedParty};
use exequatur_policy::{claims::Pointer, region_policy::RegionPolicy, trust::Provider};

/// Checks the id of a user, a service or a session that an operator has named.
pub(super) fn check_target(
    policy: &RegionPolicy,
    target: RevocationTarget<'_>,
) -> Result<(), AdminError> {
    if let RevocationTarget::Subject(party) = target {
        check_party(policy, party)
    } else if let RevocationTarget::Session(party) = target {
        named(policy, party.provider)
            .map_or(Ok(()), |provider| check(provider, &provider.profile.session, party.value))
    } else {
        Ok(())
    }
}

/// Checks the id of a user or a service.
pub(super) fn check_party(
    policy: &RegionPolicy,
    party: RevokedParty<'_>,
) -> Result<(), AdminError> {
    named(policy, party.provider).map_or(Ok(()), |provider| {
        let profile = &provider.profile;
        check(provider, if party.service { &profile.client } else { &profile.subject }, party.value)
    })
}

/// Checks the id of a user at an issuer, if a provider still has that issuer.
pub(super) fn check_user(policy: &RegionPolicy, issuer: &str, id: &str) -> Result<(), AdminError> {
    let found = policy.providers.values().find(|provider| provider.issuer == issuer);
    found.map_or(Ok(()), |provider| check(provider, &provider.profile.subject, id))
}

/// Checks the ids of users of the provider with this name.
pub(super) fn check_users<'a>(
    policy: &RegionPolicy,
    name: &str,
    mut ids: impl Iterator<Item = &'a str>,
) -> Result<(), AdminError> {
    let Some(provider) = named(policy, name) else { return Ok(()) };
    ids.try_for_each(|id| check(provider, &provider.profile.subject, id))
}

/// Returns a provider by its name. All its tenants have the same profile.
fn named<'p>(policy: &'p RegionPolicy, name: &str) -> Option<&'p Provider> {
    policy.providers.values().find(|provider| provider.name == name)
}

fn check(provider: &Provider, claims: &[Pointer], id: &str) -> Result<(), AdminError> {
    let known = &provider.profile.lowercase_guids;
    if claims.is_empty()
        || !claims.iter().all(|claim| known.contains(claim))
        || !is_respelt_guid(id)
    {
        return Ok(());
    }
    Err(AdminError::refused(format_args!(
        "an id is a GUID with capitals, braces or quotation marks, so it would match no one: the provider \
         `{}` writes GUIDs in lower case, and without them. Write it so. If its tokens do have such ids, \
         set `profile.subject` in its `[[provider]]`",
        provider.name
    )))
}

fn is_respelt_guid(id: &str) -> bool {
    let bare = id.trim_matches(|c: char| c.is_whitespace() || "{}()\"'".contains(c));
    let is_guid = bare.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && bare.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    is_guid && (bare != id || bare.bytes().any(|byte| byte.is_ascii_uppercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_guid_in_another_spelling_is_refused() {
        let guid = "08a5019c-17e1-4977-8f42-65a12843ea02";
        for id in [guid.to_uppercase(), format!("{{{guid}}}"), format!("\"{guid}\"\n")] {
            assert!(is_respelt_guid(&id), "{id}");
        }
        for id in [guid, "Ada", &format!("f:{}:Ada", guid.to_uppercase())] {
            assert!(!is_respelt_guid(id), "{id}");
        }
    }
}
