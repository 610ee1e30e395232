//! Token requests to one region, each with the expected refusal. The tests of decisions use all of
//! them, and the node's tests send one for each outcome over HTTP.

mod actors;
mod clients;
pub(crate) mod jwt;
pub(crate) mod keys;
mod parties;
pub(crate) mod region;
mod subject_claims;
mod subject_headers;
mod subject_texts;
mod targets;
pub(crate) mod workloads;

use exequatur_exchange::{authenticate::ClientCredentials, request::ExchangeRequest};
use serde_json::{Value, json};

pub(crate) use self::{clients::authentications, parties::Parties};

/// The value of every field that an attacker can write. It must not appear in any response or
/// record.
pub(crate) const MARKER: &str = "Zq7planted";

/// A named request with its expected result.
pub(crate) struct Case {
    pub(crate) name: String,
    pub(crate) request: Request,
    /// The id of the refusal; empty if a token is granted.
    pub(crate) refusal: &'static str,
}

/// A token request, in the form that a decision reads.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) credentials: ClientCredentials,
    pub(crate) parameters: ExchangeRequest,
    pub(crate) subject_token: String,
    pub(crate) actor_token: Option<String>,
}

/// Replaced members of a token, with the expected refusal; `null` removes a member.
type Changes = Vec<(Value, &'static str)>;

/// Returns requests of authenticated clients.
pub(crate) fn exchanges(at: &Parties) -> Vec<Case> {
    [
        subject_claims::cases(at),
        subject_headers::cases(at),
        subject_texts::cases(at),
        actors::cases(at),
        targets::cases(at),
        workloads::exchanges(at),
    ]
    .into_iter()
    .flatten()
    .collect()
}

impl<N: Into<String>> From<(N, Request, &'static str)> for Case {
    fn from((name, request, refusal): (N, Request, &'static str)) -> Self {
        Self { name: name.into(), request, refusal }
    }
}

/// Returns changes with the same expected refusal.
fn all(refusal: &'static str, changes: Value) -> Changes {
    let Value::Array(changes) = changes else { panic!("{changes} is no array") };
    changes.into_iter().map(|change| (change, refusal)).collect()
}

/// Returns values of one member with the same expected refusal.
fn each(member: &str, refusal: &'static str, values: Value) -> Changes {
    let values = all(refusal, values).into_iter();
    values.map(|(value, refusal)| (json!({ member: value }), refusal)).collect()
}

/// Returns a case for each change, and names it after the change.
fn changed(
    token: &str,
    changes: impl IntoIterator<Item = (Value, &'static str)>,
    request: impl Fn(&Value) -> Request,
) -> impl Iterator<Item = Case> {
    changes.into_iter().map(move |(change, refusal)| {
        (format!("{token} with {:.99}", change.to_string()), request(&change), refusal).into()
    })
}

/// Returns a case that exchanges each token unchanged.
fn presented<N: Into<String>>(
    at: &Parties,
    tokens: impl IntoIterator<Item = (N, String, &'static str)>,
) -> impl Iterator<Item = Case> {
    tokens.into_iter().map(|(name, token, refusal)| (name, at.exchange(&token), refusal).into())
}

impl Request {
    /// Changes the parameters.
    pub(crate) fn asking(mut self, change: impl FnOnce(&mut ExchangeRequest)) -> Self {
        change(&mut self.parameters);
        self
    }

    /// Names other targets.
    pub(crate) fn to(self, resource: &[&str], audience: &[&str]) -> Self {
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        self.asking(|parameters| {
            parameters.resource = owned(resource);
            parameters.audience = owned(audience);
        })
    }

    /// Authenticates with the secret that all clients with a secret share.
    pub(crate) fn by(mut self, client: &str) -> Self {
        self.credentials = clients::secret(client, region::SECRET, false);
        self
    }
}
