//! The endpoints for services that verify tokens offline: the URLs of all status lists (Token
//! Status List draft -21, section 9), and the feed of revocations. Both require credentials.

use std::{future::ready, sync::Arc};

use axum::body::Body;
use exequatur_core::refusal;
use exequatur_exchange::{authenticate::AuthenticatedClient, introspection::may_follow};
use exequatur_verify::status_list;
use futures_util::StreamExt as _;
use http::HeaderMap;
use serde_json::json;

use crate::facade::{
    call::Call,
    message::{
        answer::Answer,
        refused::{RequestRefusal, internal_fault},
    },
};

/// The header with the last event that a client has received (WHATWG HTML section 9.2.4).
const LAST_EVENT_ID: &str = "last-event-id";

/// The time in seconds after which a client may retry if too many feeds are open. It is long
/// because feeds stay open for long.
const RETRY_AFTER_SECONDS: u32 = 10;

/// Returns the URLs of all status lists to any client of the region.
pub(crate) async fn lists(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
) -> Result<Answer, RequestRefusal> {
    call.save_replay(client).await?;
    let issuer = &call.policy().issuer;
    let ids = call.shared.lists.ids();
    let addresses: Vec<String> = ids.into_iter().map(|id| status_list::uri(issuer, id)).collect();
    let body = serde_json::to_vec(&json!({ "status_lists": addresses }));
    Ok(Answer::Json(body.map_err(internal_fault("encode the answer"))?))
}

/// Opens the feed of revocations for a client that represents a resource. A feed lasts up to an
/// hour, so the client is checked again before each chunk: if it was blocked or removed, the feed
/// ends.
pub(crate) async fn feed(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    headers: &HeaderMap,
) -> Result<Answer, RequestRefusal> {
    may_follow(call.policy(), client)?;
    call.save_replay(client).await?;
    let last = headers.get(LAST_EVENT_ID).and_then(|value| value.to_str().ok());
    let pieces = call.shared.feed.follow(&client.client().id, last);
    let pieces =
        pieces.map_err(|_| RequestRefusal::until(refusal::TOO_MANY_FEEDS, RETRY_AFTER_SECONDS))?;
    let view = Arc::clone(&call.shared.revocations);
    let clock = Arc::clone(&call.shared.clock);
    let region = call.policy().region_number;
    let number = client.client().id.number();
    let memory = Arc::clone(&call.facade.memory);
    let is_allowed = move || {
        // The request's own policy never changes. Only the latest revision shows a removal.
        memory.latest().is_none_or(|latest| latest.policy.client_numbers.contains(&number))
            && view.current().check_not_blocked(region, number, clock.now()).is_ok()
    };
    let pieces = pieces.take_while(move |_| ready(is_allowed()));
    let pieces = pieces.map(Ok::<_, std::convert::Infallible>);
    Ok(Answer::Events(Body::from_stream(pieces)))
}
