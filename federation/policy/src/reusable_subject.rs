//! Recognises subjects that a provider may give to another person later.
//!
//! A pseudonym is derived from the provider's subject, so that person would inherit the first one's
//! pseudonyms, and with them the data that services keep. OpenID Connect Core section 2 forbids such a
//! reuse, but some providers use a name as the subject. A later change of `profile.subject` changes every
//! pseudonym, so the warning must come before the first token.

use serde_json::{Map, Value};

use crate::{claims::Pointer, trust::Provider, user_api::directory_in_id};

/// Claims with a name of the user, which can change and be given to another person.
pub(crate) const NAME_CLAIMS: [&str; 6] =
    ["/cognito:username", "/email", "/preferred_username", "/unique_name", "/upn", "/username"];

/// The length of 128 random bits in base64.
const GENERATED_BYTES_MIN: usize = 22;

const CONSEQUENCE: &str = "a person who gets a former user's name also gets that user's pseudonyms";

/// Returns a warning if the subject in the `claims` of a person's token looks like a name. The warning
/// has no value of the token. One token cannot show that a subject is never reused.
#[must_use]
pub fn warning(provider: &Provider, claims: &Map<String, Value>) -> Option<String> {
    let mut locations = provider.profile.subject.iter();
    let (at, subject) = locations.find_map(|at| Some((at, at.select(claims)?.as_str()?)))?;
    if directory_in_id(subject).is_some() {
        return Some(of_keycloak());
    }
    let mut names =
        NAME_CLAIMS.iter().filter_map(|at| claims.get(at.trim_start_matches('/'))?.as_str());
    // Some providers repeat a generated id as the user name.
    let is_name = !is_uuid(subject) && names.any(|name| name.eq_ignore_ascii_case(subject));
    let is_address = subject.split_once('@').is_some_and(|(_, domain)| domain.contains('.'));
    // A token need not have the name a second time. A generated id is long, or has a digit.
    let is_word = subject.len() < GENERATED_BYTES_MIN
        && subject.chars().all(|letter| letter.is_alphabetic() || "._-".contains(letter));
    (is_name || is_address || is_word).then(|| of_name(at))
}

/// Returns the warning for a subject that is a name.
pub(crate) fn of_name(at: &Pointer) -> String {
    format!(
        "the subject `{at}` is a user name or an e-mail address, so {CONSEQUENCE}. If names can be \
         reused, set `profile.subject` to a claim that is never reused, before the first token: a later \
         change gives every user other pseudonyms"
    )
}

/// Returns the warning for a user whom Keycloak does not import from a directory.
pub(crate) fn of_keycloak() -> String {
    format!(
        "the subject has the form `f:PROVIDER:NAME`, so {CONSEQUENCE}. Before the first token, let \
         Keycloak import its users. Or let it put the attribute `LDAP_ID` into the claim `ldap_id`, and \
         set `profile.subject = [\"/ldap_id\", \"/sub\"]`, and in `user_api` also `id_claim = \"/sub\"`"
    )
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}
