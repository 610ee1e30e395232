//! The actor of a request, which acts for the subject (RFC 8693 sections 4.1 and 4.4).
//!
//! Only the outermost `act` and the top-level claims of a token grant anything; inner ones are
//! history, although [their revocation](super::acting) ends the token. `may_act` restricts the
//! actor token's party or, without an actor token, the client.

use exequatur_core::refusal::{self, Refusal};
use exequatur_policy::{
    client::{Client, ClientId},
    trust::Provider,
};
use serde_json::{Map, Value, json};

use crate::{
    party::{KnownParty, Pseudonyms},
    verified::{AdmittedToken, SUBJECT_BYTES_MAX},
};

/// Longest accepted chain of actors. Longer chains are refused, not truncated.
pub(super) const ACTORS_MAX: usize = 4;

/// Members of `may_act` that name the actor. `iss` alone would allow every party of an issuer.
const IDENTIFYING: [&str; 3] = ["azp", "client_id", "sub"];

/// Checks `may_act` of the subject token against the actor's party or the client.
///
/// Names in `may_act` belong to the issuer that it names, or else to the subject token's issuer. A
/// party of another issuer with the same name is a different party.
pub(crate) fn check_may_act(
    client: &Client,
    subject: &AdmittedToken<'_>,
    actor: Option<&AdmittedToken<'_>>,
) -> Result<(), Refusal> {
    // `may_act` is optional. Without it, the provider does not restrict the actors.
    let Some(may_act) = subject.token.claims().members().get("may_act") else { return Ok(()) };
    let Some(actor) = actor else { return check_client(client, subject.provider, may_act) };
    let is_same = actor.provider.issuer == subject.provider.issuer;
    if names(may_act, actor.provider, is_same, |name, wanted| actor_is(actor, name, wanted)) {
        return Ok(());
    }
    let text = "`may_act` of the subject token does not match the actor token";
    Err(refusal::ACTOR_NOT_ALLOWED.because(text))
}

/// Checks `may_act` of a global token against a client that acts without an actor token. The claim
/// restricts every client in a chain of calls.
pub(crate) fn check_client(
    client: &Client,
    provider: &Provider,
    may_act: &Value,
) -> Result<(), Refusal> {
    let is_client = |name: &str, wanted: &str| client_is(client, &provider.name, name, wanted);
    if names(may_act, provider, true, is_client) {
        return Ok(());
    }
    let text = "`may_act` of the global token does not match the client";
    Err(refusal::ACTOR_NOT_ALLOWED.because(text))
}

/// Returns whether `may_act` names a party of this issuer. `is_same` is true if the subject token
/// is from the same issuer, and `is` compares a member with the party.
fn names(
    may_act: &Value,
    issuer: &Provider,
    is_same: bool,
    is: impl Fn(&str, &str) -> bool,
) -> bool {
    may_act.as_object().is_some_and(|members| {
        let is_named = IDENTIFYING.iter().any(|name| members.contains_key(*name));
        let fits = |(name, wanted): (&String, &Value)| {
            let Some(wanted) = wanted.as_str() else { return false };
            if name == "iss" { issuer.is_named(wanted) } else { is(name, wanted) }
        };
        is_named && (is_same || members.contains_key("iss")) && members.iter().all(fits)
    })
}

/// Returns whether a member of `may_act` matches the actor. An unknown member never matches,
/// because it may be a restriction.
fn actor_is(actor: &AdmittedToken<'_>, name: &str, wanted: &str) -> bool {
    match name {
        "sub" => actor.token.claims().members().get("sub").and_then(Value::as_str) == Some(wanted),
        "client_id" | "azp" => actor.authorized_party() == Some(wanted),
        _ => false,
    }
}

/// Compares the client's names at the provider, because its id here may belong to another party
/// there.
fn client_is(client: &Client, provider: &str, name: &str, wanted: &str) -> bool {
    IDENTIFYING.contains(&name)
        && match client.provider_ids.at(provider) {
            None => client.id.as_str() == wanted,
            Some(names) => names.iter().any(|name| name == wanted),
        }
}

/// The actors of a token, the latest first. Each service gets other names for them.
#[derive(Clone, Default)]
pub(crate) struct Actors(Vec<KnownParty>);

impl Actors {
    /// Returns the actors of a token for a global token: the actor token's party or the delegating
    /// client, and the actors that the subject token names.
    pub(crate) fn for_exchange(
        subject: &AdmittedToken<'_>,
        actor: Option<&AdmittedToken<'_>>,
        client: Option<&ClientId>,
    ) -> Result<Self, Refusal> {
        let latest = match (actor, client) {
            (Some(actor), _) => Some(KnownParty::from_token(actor)),
            (None, Some(client)) => Some(KnownParty::Client(client.clone())),
            (None, None) => None,
        };
        // The new token does not show the actor's own actors, but a block of one must not be missed.
        if let Some(actor) = actor {
            named_actors(actor, refusal::ACTOR_TOKEN_CLAIMS)?;
        }
        Ok(Self(
            latest
                .into_iter()
                .chain(named_actors(subject, refusal::SUBJECT_TOKEN_CLAIMS)?)
                .collect(),
        ))
    }

    /// Returns the actors of a token for a border grant: the delegating client, and the last actor
    /// in the region with this issuer.
    pub(crate) fn for_grant(client: Option<&ClientId>, issuer: &str, last: Option<&str>) -> Self {
        let client = client.map(|client| KnownParty::Client(client.clone()));
        let last = last.map(|name| KnownParty::Person {
            issuer: issuer.to_owned(),
            tenant: None,
            value: name.to_owned(),
        });
        Self(client.into_iter().chain(last).collect())
    }

    /// Returns the actors of the next token in a chain of calls. The client that exchanges the
    /// token is always among them.
    pub(crate) fn then(&self, client: &ClientId) -> Self {
        let client = KnownParty::Client(client.clone());
        Self(std::iter::once(client).chain(self.0.iter().cloned()).collect())
    }

    /// Returns the name of the latest actor for one service.
    pub(crate) fn latest(&self, pseudonyms: &Pseudonyms<'_>) -> Option<String> {
        self.0.first().map(|actor| pseudonyms.known(actor))
    }

    /// Returns the `act` claim with the names for one service.
    pub(crate) fn claim(&self, pseudonyms: &Pseudonyms<'_>) -> Option<Value> {
        self.0.iter().rev().fold(None, |earlier, actor| {
            let mut claim = Map::from_iter([("sub".to_owned(), json!(pseudonyms.known(actor)))]);
            if let Some(earlier) = earlier {
                claim.insert("act".to_owned(), earlier);
            }
            Some(Value::Object(claim))
        })
    }

    /// Returns the data to store.
    pub(crate) fn to_stored(&self) -> Value {
        self.0.iter().map(KnownParty::to_stored).collect()
    }

    /// Reads stored data; `None` if it does not describe actors.
    pub(crate) fn from_stored(stored: &Value) -> Option<Self> {
        stored.as_array()?.iter().map(KnownParty::from_stored).collect::<Option<_>>().map(Self)
    }
}

/// Returns the actor that a member `act` of a global token names, by its name at the provider.
fn named_actor(subject: &AdmittedToken<'_>, act: &Value) -> Option<KnownParty> {
    let members = act.as_object()?;
    let text = |name: &str| match members.get(name) {
        None => Some(None),
        Some(Value::String(text)) if (1..=SUBJECT_BYTES_MAX).contains(&text.len()) => {
            Some(Some(text.as_str()))
        }
        Some(_) => None,
    };
    let value = text("sub")?.or(text("client_id")?)?;
    let issuer = text("iss")?.filter(|named| !subject.provider.is_named(named));
    let issuer = issuer.unwrap_or(&subject.provider.issuer);
    Some(KnownParty::Person {
        issuer: issuer.to_owned(),
        tenant: subject.provider.tenant.clone(),
        value: value.to_owned(),
    })
}

/// Returns the chain in `act` of a token, or the refusal `unreadable`.
fn named_actors(
    token: &AdmittedToken<'_>,
    unreadable: refusal::RefusalId,
) -> Result<Vec<KnownParty>, Refusal> {
    let chain =
        std::iter::successors(token.token.claims().members().get("act"), |act| act.get("act"));
    let actors: Option<Vec<_>> =
        chain.take(ACTORS_MAX + 1).map(|act| named_actor(token, act)).collect();
    actors.filter(|actors| actors.len() <= ACTORS_MAX).ok_or_else(|| {
        unreadable.because(format!("`act` is not a chain of at most {ACTORS_MAX} named actors"))
    })
}
