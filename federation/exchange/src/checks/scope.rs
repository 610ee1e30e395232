//! Restricts scopes: a granted scope was requested, is known to the resource, and is in the subject
//! token (RFC 6749 section 3.3).

use exequatur_core::refusal::{self, Refusal, RefusalId};
use exequatur_policy::trust::ScopeRule;

use crate::{cause, verified::AdmittedToken};

/// Maximum number of scopes in a request.
const SCOPES_MAX: usize = 64;
/// Scopes that many libraries add to every request (OpenID Connect Core sections 3.1.2.1 and 11).
/// They ask for an ID token and a refresh token, and permit nothing at a service.
pub(crate) const LOGIN_SCOPES: [&str; 2] = ["openid", "offline_access"];

/// Checks that a scope parameter follows the grammar of RFC 6749.
pub(crate) fn check_grammar(scope: Option<&str>) -> Result<(), RefusalId> {
    let legal = |name: &str| {
        !name.is_empty() && name.bytes().all(|b| matches!(b, 0x21 | 0x23..=0x5b | 0x5d..=0x7e))
    };
    let is_legal = scope
        .is_none_or(|scope| scope.split(' ').count() <= SCOPES_MAX && scope.split(' ').all(legal));
    if is_legal { Ok(()) } else { Err(refusal::SCOPE_MALFORMED) }
}

/// Returns the granted scopes, in the target's order. `known` are the target's scopes, and
/// `carried` those that the presented token allows. A requested scope that cannot be granted causes
/// a refusal and is never omitted silently. A request without scopes is granted all carried ones.
///
/// The exception is [`LOGIN_SCOPES`], which are left out unless the target has such a scope. The
/// answer names the granted scopes (RFC 6749 section 3.3).
pub(crate) fn narrow(
    requested: Option<&str>,
    known: &[String],
    mut carried: Vec<&str>,
) -> Result<String, Refusal> {
    if let Some(requested) = requested {
        let is_left_out =
            |name: &str| LOGIN_SCOPES.contains(&name) && !known.iter().any(|scope| scope == name);
        // Such a request must not count as one without scopes, which gets all of them.
        if requested.split(' ').all(is_left_out) {
            return Err(not_granted(requested, known, &carried));
        }
        let mut names = requested.split(' ');
        if let Some(beyond) = names.find(|name| !is_left_out(name) && !carried.contains(name)) {
            return Err(not_granted(beyond, known, &carried));
        }
        carried.retain(|name| is_named(name, requested));
    }
    // Only a service that defines no scopes gets tokens without any.
    if carried.is_empty() && !known.is_empty() {
        let text = format!(
            "the request may get none of the target's scopes: {}",
            cause::format_names(known)
        );
        return Err(refusal::SCOPE_NOT_ALLOWED.because(text));
    }
    Ok(carried.join(" "))
}

/// Returns the refusal of a requested scope. The cause names the scope only if the target has it.
fn not_granted(requested: &str, known: &[String], carried: &[&str]) -> Refusal {
    // The cause is logged, so it takes the name from the configuration and not from the request.
    match known.iter().find(|name| *name == requested) {
        Some(name) => refusal::SCOPE_NOT_ALLOWED.because(format!(
            "`{name}` was requested; the subject token or the client allows {}",
            cause::format_names(carried)
        )),
        None => refusal::SCOPE_UNKNOWN
            .because(format!("the scopes of the target are {}", cause::format_names(known))),
    }
}

/// Says how the provider adds a scope, if [`narrow`] has refused one that its token lacks.
pub(crate) fn with_remedy(refusal: Refusal, subject: &AdmittedToken<'_>) -> Refusal {
    let lacks_scope = refusal.id == refusal::SCOPE_NOT_ALLOWED;
    refusal.with_remedy(if lacks_scope { subject.provider.remedies.scope } else { "" })
}

/// Returns the target's scopes that a list names.
pub(crate) fn named_scopes<'k>(known: &'k [String], list: &str) -> Vec<&'k str> {
    known.iter().map(String::as_str).filter(|name| is_named(name, list)).collect()
}

/// Returns whether a list names the scope.
pub(crate) fn is_named(name: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

/// Returns the target's scopes that the subject token carries.
pub(crate) fn carried_scopes<'k>(known: &'k [String], subject: &AdmittedToken<'_>) -> Vec<&'k str> {
    let known = known.iter().map(String::as_str);
    let map = match &subject.provider.scopes {
        ScopeRule::ByPolicy => return known.collect(),
        ScopeRule::FromToken(map) => map,
    };
    let in_token = subject.scopes();
    let mapped = |name: &str| {
        in_token.iter().any(|global| match map.get(*global) {
            Some(regional) => regional.iter().any(|r| r == name),
            None => *global == name,
        })
    };
    known.filter(|name| mapped(name)).collect()
}
