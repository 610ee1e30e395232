//! What a client reads in the body of an answer.

use std::time::Duration;

use exequatur_verify::{
    jose::UnverifiedJws,
    status_list::{ARRAY_BYTES_MAX, StatusArray},
};
use serde_json::Value;

use crate::world::time::since_epoch;

/// Returns the token or grant in a response of the token endpoint.
pub(super) fn token_in(body: &[u8]) -> String {
    member(body, "access_token").unwrap_or_default()
}

/// Returns a string member of a JSON response.
pub(in crate::world) fn member(body: &[u8], name: &str) -> Option<String> {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    body.get(name)?.as_str().map(str::to_owned)
}

/// Returns the `error_id` of a response.
pub(in crate::world) fn error_in(body: &[u8]) -> String {
    member(body, "error_id").unwrap_or_default()
}

/// Returns `sub` of the token in a response of the token endpoint.
pub(in crate::world) fn subject_in(body: &[u8]) -> Option<String> {
    let jws = UnverifiedJws::parse(&token_in(body)).ok()?;
    jws.payload().get("sub")?.as_str().map(str::to_owned)
}

/// Returns the end of a token, since the world began.
pub(in crate::world) fn expiry_of(token: &str) -> Option<Duration> {
    Some(since_epoch(UnverifiedJws::parse(token).ok()?.payload().get("exp")?.as_u64()?))
}

/// Returns whether a token is dated so long after `now` that no correct clock can have dated it.
pub(super) fn is_postdated(token: &str, now: Duration) -> bool {
    let issued =
        UnverifiedJws::parse(token).ok().and_then(|jws| jws.payload().get("iat")?.as_u64());
    issued.is_some_and(|issued| since_epoch(issued) > now + Duration::from_mins(2))
}

/// Returns the path of a token's status list, and the token's index in the list.
pub(super) fn place_in_list(token: &str) -> Option<(String, u64)> {
    let jws = UnverifiedJws::parse(token).ok()?;
    let status = jws.payload().get("status")?.get("status_list")?;
    let (_, path) = status.get("uri")?.as_str()?.strip_prefix("https://")?.split_once('/')?;
    Some((format!("/{path}"), status.get("idx")?.as_u64()?))
}

/// Returns whether a published status list marks an index.
pub(super) fn is_marked(list: &str, place: u64) -> Option<bool> {
    let jws = UnverifiedJws::parse(list).ok()?;
    let list = jws.payload().get("status_list")?;
    let bits = list.get("bits")?.as_u64()?;
    let text = list.get("lst")?.as_str()?;
    let statuses = StatusArray::decode(bits, text, ARRAY_BYTES_MAX).ok()?;
    Some(statuses.status(place)? != 0)
}
