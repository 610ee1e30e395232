//! Combines the claims of a stored login with those of a newer token of its session.

use exequatur_policy::{
    claims::{GlobalClaims, Pointer, elements},
    trust::Provider,
};
use serde_json::{Map, Value};

type Claims = Map<String, Value>;

/// The members that describe one token and its grant, and not the user. A login keeps its own, so that a
/// newer token neither dates it after a cut-off nor lifts a restriction.
const OF_GRANT: [&str; 18] = [
    "act",
    "at_hash",
    "aud",
    "auth_time",
    "authorization_details",
    "azp",
    "c_hash",
    "client_id",
    "cnf",
    "exp",
    "iat",
    "iss",
    "jti",
    "may_act",
    "nbf",
    "nonce",
    "token_use",
    "typ",
];

/// Returns the members of a token that a login may take from it.
pub(super) fn of_user(token: &GlobalClaims) -> Claims {
    let members = token.members().iter().filter(|(name, _)| !OF_GRANT.contains(&name.as_str()));
    members.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns whether a claim describes the user, and is thus the same for every application that gets it.
pub(super) fn is_of_user(provider: &Provider, at: &Pointer) -> bool {
    let is_own = |name: &String| OF_GRANT.contains(&name.as_str()) || name == "amr";
    !at.members().first().is_some_and(is_own) && !of_application(provider).any(|own| own == at)
}

/// Returns the claims of a login after a newer token of the same application. The login does not become
/// stronger: a step-up is for the token that it has yielded, and not for whoever has the refresh token.
pub(super) fn replaced(provider: &Provider, own: &GlobalClaims, newer: &Claims) -> GlobalClaims {
    let mut claims = newer.clone();
    for name in OF_GRANT {
        put(&mut claims, &[name], own.members().get(name));
    }
    if let Some((before, after)) = Option::zip(own.members().get("amr"), newer.get("amr")) {
        if before != after {
            let both = elements(after).iter().filter(|method| elements(before).contains(method));
            claims.insert("amr".to_owned(), both.cloned().collect());
        }
    } else {
        claims.remove("amr");
    }
    let newer = GlobalClaims::new(newer.clone());
    let [before, after] = [own, &newer].map(|claims| provider.context_class(claims));
    let rank = |class| provider.acr_order.iter().position(|known| Some(known.as_str()) == class);
    // Of two classes that the provider does not rank, neither is known to be the weaker one.
    if before != after && rank(after) >= rank(before) {
        let weaker = (rank(after) > rank(before)).then_some(own);
        for at in &provider.profile.acr {
            put(&mut claims, at.members(), weaker.and_then(|own| own.at(at)));
        }
    }
    GlobalClaims::new(claims)
}

/// Returns the claims of a login with what another application's token says of the user. A member that this
/// token lacks stays, because the application may never get it. With `adds`, the result also has the members
/// that the login lacks.
pub(super) fn overlaid(
    provider: &Provider,
    own: &GlobalClaims,
    other: &Claims,
    adds: bool,
) -> GlobalClaims {
    let mut claims = own.members().clone();
    let taken = other.iter().filter(|(name, _)| adds || own.members().contains_key(*name));
    claims.extend(taken.map(|(name, value)| (name.clone(), value.clone())));
    put(&mut claims, &["amr"], own.members().get("amr"));
    for at in of_application(provider) {
        put(&mut claims, at.members(), own.at(at));
    }
    GlobalClaims::new(claims)
}

/// Returns the places of a provider's claims that differ between the applications of one session.
fn of_application(provider: &Provider) -> impl Iterator<Item = &Pointer> {
    let profile = &provider.profile;
    [&profile.acr, &profile.audience, &profile.client, &profile.scope].into_iter().flatten()
}

/// Sets the member at a path through objects, or removes it.
fn put(claims: &mut Claims, path: &[impl AsRef<str>], value: Option<&Value>) {
    match (path, value) {
        ([], _) => {}
        ([name], Some(value)) => drop(claims.insert(name.as_ref().to_owned(), value.clone())),
        ([name], None) => drop(claims.remove(name.as_ref())),
        ([name, rest @ ..], _) => {
            if value.is_some() {
                claims.entry(name.as_ref()).or_insert_with(|| Map::new().into());
            }
            if let Some(Value::Object(inner)) = claims.get_mut(name.as_ref()) {
                put(inner, rest, value);
            }
        }
    }
}
