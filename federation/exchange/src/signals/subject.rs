//! Subject identifiers (RFC 9493, Shared Signals Framework 1.0 section 3), also in the forms of
//! earlier drafts that transmitters still send.

use exequatur_policy::trust::{Provider, SubjectFormat, Transmitter};
use serde_json::Value;

use super::SignalFault;
use crate::verified::SUBJECT_BYTES_MAX;

/// The id with which Keycloak names all sessions of a user.
const ALL_SESSIONS: &str = "ALL";

/// What the subjects of an event name, by the values that the provider's tokens have.
#[derive(Default)]
pub(super) struct EventSubject<'a> {
    pub(super) user: Option<&'a str>,
    pub(super) session: Option<&'a str>,
    /// True if a subject is an opaque id alone, which can be that of a user or of a session.
    pub(super) is_ambiguous: bool,
}

impl<'a> EventSubject<'a> {
    /// Reads the subjects of one event. An identifier in a format that the region cannot compare
    /// with tokens is left out.
    pub(super) fn read(
        subjects: [Option<&'a Value>; 2],
        provider: &Provider,
        transmitter: &Transmitter,
    ) -> Result<Self, SignalFault> {
        let mut found = Self::default();
        for subject in subjects.into_iter().flatten() {
            let (user, session) = match format(subject) {
                None | Some("complex") => (subject.get("user"), subject.get("session")),
                Some("opaque") => {
                    found.is_ambiguous = true;
                    (Some(subject), Some(subject))
                }
                Some(_) => (Some(subject), None),
            };
            for identifier in user.map(aliases).unwrap_or_default() {
                agree(&mut found.user, user_id(identifier, provider, transmitter)?)?;
            }
            let session = session
                .filter(|session| transmitter.session_ids && format(session) == Some("opaque"));
            agree(&mut found.session, session.and_then(|session| text(session, "id")))?;
        }
        found.session = found.session.filter(|id| *id != ALL_SESSIONS);
        Ok(found)
    }
}

fn user_id<'a>(
    identifier: &'a Value,
    provider: &Provider,
    transmitter: &Transmitter,
) -> Result<Option<&'a str>, SignalFault> {
    let (format, member) = match format(identifier) {
        Some("email") => (SubjectFormat::Email, "email"),
        Some("opaque") => (SubjectFormat::Opaque, "id"),
        // The last two are Google's.
        Some("iss_sub" | "iss-sub" | "id_token_claims") => (SubjectFormat::IssSub, "sub"),
        Some(_) | None => return Ok(None),
    };
    if !transmitter.subject_formats.contains(&format) {
        return Ok(None);
    }
    let issuer = identifier.get("iss").and_then(Value::as_str);
    let is_own =
        issuer.is_some_and(|issuer| issuer == transmitter.issuer || provider.is_named(issuer));
    // A `sub` is unique only for its issuer, so that of another issuer may equal the id of an
    // unrelated user here.
    if format == SubjectFormat::IssSub && !is_own {
        return Err(SignalFault::ForeignSubject);
    }
    Ok(text(identifier, member).filter(|id| id.len() <= SUBJECT_BYTES_MAX))
}

fn aliases(identifier: &Value) -> &[Value] {
    let all = identifier.get("identifiers").filter(|_| format(identifier) == Some("aliases"));
    all.and_then(Value::as_array).map_or(std::slice::from_ref(identifier), Vec::as_slice)
}

fn format(identifier: &Value) -> Option<&str> {
    text(identifier, "format").or_else(|| text(identifier, "subject_type"))
}

fn text<'a>(identifier: &'a Value, member: &str) -> Option<&'a str> {
    identifier.get(member)?.as_str().filter(|text| !text.is_empty())
}

fn agree<'a>(known: &mut Option<&'a str>, other: Option<&'a str>) -> Result<(), SignalFault> {
    if known.zip(other).is_some_and(|(known, other)| known != other) {
        return Err(SignalFault::Disagreement);
    }
    *known = known.or(other);
    Ok(())
}
