//! Decides whether a token for a resource has the user's id at the provider.
//!
//! Only the grants that issue access tokens ask this module, and only about the subject. So border
//! grants, identity assertions and `act` always have pseudonyms. An actor may be a user of another
//! region, or a client whose id equals a user's.

use exequatur_core::refusal::{self, Refusal};
use exequatur_policy::{
    provider_subjects::is_usable_id,
    region_policy::Resource,
    subject::{Subject, SubjectForm},
};

use crate::{
    context::IssueContext,
    verified::{AdmittedToken, Party, SUBJECT_BYTES_MAX},
};

/// Returns the id that a token for `resource` has of a person whose home is this region.
///
/// # Errors
/// The id would be `sub`, and could be taken for another party's name.
pub(crate) fn of_resident(
    context: &IssueContext<'_>,
    resource: &Resource,
    person: &Subject<'_>,
) -> Result<Option<String>, Refusal> {
    let is_given = resource.gets_provider_id(person, context.now);
    if is_given && is_usable_id(person.value) {
        return Ok(Some(person.value.to_owned()));
    }
    // If `sub` is a pseudonym, the id can be left out: the user then has no earlier account.
    if resource.subject != SubjectForm::Provider {
        return Ok(None);
    }
    let cause = if is_given {
        "the id begins like the name of a client, or has a control character"
    } else {
        "the service has the ids of another issuer or tenant"
    };
    Err(refusal::SUBJECT_ID_UNUSABLE.because(cause))
}

/// Returns the provider's own id of a service account, if its token has one that could be `sub`.
///
/// Many providers write the client id there. The owner of a client can often choose that id, and so
/// take a person's (RFC 9700 section 4.15). Such an account keeps its name with the prefix `client:`.
pub(crate) fn account_id(subject: &AdmittedToken<'_>) -> Option<String> {
    let Party::Service(name) = &subject.party else { return None };
    let claims = subject.token.claims();
    let profile = &subject.provider.profile;
    let id = claims.first_text(&profile.subject)?;
    let clients = profile.client.iter().filter_map(|at| claims.at(at)?.as_str());
    let is_client_id = clients.chain([name.as_str()]).any(|client| client.eq_ignore_ascii_case(id));
    let is_usable = (1..=SUBJECT_BYTES_MAX).contains(&id.len()) && is_usable_id(id);
    (is_usable && !is_client_id).then(|| id.to_owned())
}

/// Returns the id that a token for `resource` has of a service account. `id` is its [`account_id`].
pub(crate) fn of_service(
    context: &IssueContext<'_>,
    resource: &Resource,
    service: &Subject<'_>,
    id: Option<String>,
) -> Option<String> {
    id.filter(|_| resource.keeps_service_subject && resource.gets_provider_id(service, context.now))
}

/// Checks that a user of another region may get a token for `resource`.
///
/// A pseudonym would be among ids of any form there. A user who can choose an id at the provider could
/// choose the visitor's pseudonym, and the service could not tell the two apart.
pub(crate) fn admit_visitor(resource: &Resource) -> Result<(), Refusal> {
    if resource.subject == SubjectForm::Provider {
        return Err(refusal::TARGET_FOR_RESIDENTS.into());
    }
    Ok(())
}
