//! Asks a running node for the keys that it publishes, and checks if it has noticed a change. Some
//! PKCS#11 libraries read a slot only when a process loads them. The node then does not see a key
//! that another process has made.

use std::{net::SocketAddr, time::Duration};

use exequatur_providers::FetchError;
use exequatur_verify::jose::JwkSet;
use serde::Serialize;
use serde_json::Value;
use tokio::time::sleep;

use super::super::{
    CliError, Exit,
    operations::{self, Response},
    run::runtime,
};

/// The interval of the requests. The node reads its key store every five seconds.
const ASK_EVERY: Duration = Duration::from_millis(500);
const ASKED_MAX: u32 = 20;
/// The path of the node's JWK set.
const KEYS: &str = "/jwks";

/// A change of a key, with its id.
#[derive(Clone, Copy, Debug)]
pub(super) enum KeyChange<'a> {
    Made(&'a str),
    Revoked(&'a str),
}

/// The state of the running node after a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "node", rename_all = "snake_case")]
pub(super) enum Effect {
    /// The node publishes the new key, and no longer the revoked one.
    UpToDate,
    /// No node runs at the address. A node reads the keys when it starts.
    NotRunning,
    /// The node publishes its previous keys.
    Outdated,
    /// The node did not return a JWK set.
    Unknown {
        /// The response or error.
        why: String,
    },
}

/// The result of one request to the node.
#[derive(Debug)]
enum Answer {
    /// Ids of the published keys.
    Keys(Vec<String>),
    Refused,
    Unusable(String),
}

/// Polls the node at this address (`listen.operations`) until its JWK set shows this change, for at
/// most ten seconds.
pub(super) fn observe(address: SocketAddr, change: KeyChange<'_>) -> Result<Effect, CliError> {
    Ok(runtime()?.block_on(async {
        let mut asked = 1;
        loop {
            let effect = judge(change, ask(address).await);
            let is_final = matches!(effect, Effect::UpToDate | Effect::NotRunning);
            if is_final || asked >= ASKED_MAX {
                return effect;
            }
            asked += 1;
            sleep(ASK_EVERY).await;
        }
    }))
}

/// Returns the JWK set of the node at this address (`listen.operations`), or `None` if no node runs
/// there.
pub(super) fn fetch_published_keys(address: SocketAddr) -> Result<Option<JwkSet>, CliError> {
    let why = match runtime()?.block_on(operations::get(address, KEYS)) {
        Ok(response) => match JwkSet::parse(&response.body) {
            Ok(set) => return Ok(Some(set)),
            Err(error) => error.to_string(),
        },
        Err(FetchError::ConnectionRefused) => return Ok(None),
        Err(error) => error.to_string(),
    };
    let text = format_args!("the node at `{address}` did not return its JWK set: {why}");
    Err(CliError::new(Exit::Remote, text))
}

impl Effect {
    /// Fails if a node may not have noticed the change.
    ///
    /// # Errors
    /// The node publishes its previous keys, or its state is unknown.
    pub(super) fn require(&self, address: SocketAddr) -> Result<(), CliError> {
        let text = match self {
            Self::UpToDate | Self::NotRunning => return Ok(()),
            Self::Outdated => format!(
                "the node at `{address}` has not noticed the change within 10 s: restart the node"
            ),
            Self::Unknown { why } => format!(
                "the change was made, but the node at `{address}` may not have noticed it ({why}): \
                 restart the node"
            ),
        };
        Err(CliError::new(Exit::Degraded, text))
    }
}

/// Returns the effect that a response shows.
fn judge(change: KeyChange<'_>, answer: Answer) -> Effect {
    match answer {
        Answer::Refused => Effect::NotRunning,
        Answer::Unusable(why) => Effect::Unknown { why },
        Answer::Keys(kids) => {
            let has = |key: &str| kids.iter().any(|kid| kid == key);
            let is_shown = match change {
                KeyChange::Made(key) => has(key),
                KeyChange::Revoked(key) => !has(key),
            };
            if is_shown { Effect::UpToDate } else { Effect::Outdated }
        }
    }
}

async fn ask(address: SocketAddr) -> Answer {
    match operations::get(address, KEYS).await {
        Ok(response) => read(&response),
        Err(FetchError::ConnectionRefused) => Answer::Refused,
        Err(error) => Answer::Unusable(error.to_string()),
    }
}

/// Returns the key ids in an HTTP response with a JWK set.
fn read(response: &Response) -> Answer {
    let set = serde_json::from_slice::<Value>(&response.body).ok();
    let keys = set.as_ref().and_then(|set| set.get("keys")?.as_array());
    let Some(keys) = keys else {
        return Answer::Unusable(format!("it answered `{}` without a JWK set", response.status));
    };
    let kids = keys.iter().filter_map(|key| key.get("kid")?.as_str());
    Answer::Keys(kids.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    fn effect_after(change: KeyChange<'_>, published: &[&str]) -> Effect {
        let keys = published.iter().map(|kid| format!(r#"{{"kid":"{kid}"}}"#)).collect::<Vec<_>>();
        let body = format!(r#"{{"keys":[{}]}}"#, keys.join(",")).into();
        judge(change, read(&Response { status: StatusCode::OK, body }))
    }

    #[test]
    fn a_node_is_up_to_date_once_its_jwk_set_shows_the_change() {
        assert_eq!(effect_after(KeyChange::Made("new"), &["old"]), Effect::Outdated);
        assert_eq!(effect_after(KeyChange::Made("new"), &["old", "new"]), Effect::UpToDate);
        assert_eq!(effect_after(KeyChange::Revoked("old"), &["old", "new"]), Effect::Outdated);
        assert_eq!(effect_after(KeyChange::Revoked("old"), &["new"]), Effect::UpToDate);
    }

    #[test]
    fn only_a_refused_connection_says_that_no_node_runs() {
        let made = KeyChange::Made("new");
        assert_eq!(judge(made, Answer::Refused), Effect::NotRunning);
        let other =
            judge(made, read(&Response { status: StatusCode::NOT_FOUND, body: Vec::new() }));
        let address = SocketAddr::from(([127, 0, 0, 1], 9090));
        let error = other.require(address).unwrap_err().to_string();
        assert!(error.contains("`404 Not Found` without a JWK set"), "{error}");
        assert!(Effect::NotRunning.require(address).is_ok());
    }
}
