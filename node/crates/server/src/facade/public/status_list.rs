//! `GET /statuslists/{id}`: serves a status list to every client that has its URL (Token Status
//! List draft -21, section 8). Lists are served from memory, even if publication has failed since.
//! Clients detect outdated lists by `exp` and `ttl`.

use std::sync::Arc;

use axum::{
    extract::{Path, Request, State},
    response::{IntoResponse as _, Response},
};
use exequatur_core::refusal;
use exequatur_revocation::ListLookup;
use exequatur_verify::status_list::{self, ListId};
use http::{
    HeaderMap, HeaderValue, StatusCode,
    header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH},
};

use super::refuse;
use crate::facade::state::Facade;

pub(crate) async fn answer(
    State(facade): State<Arc<Facade>>,
    Path(id): Path<String>,
    request: Request,
) -> Response {
    if asks_for_the_past(request.uri().query().unwrap_or_default()) {
        // The region keeps no earlier lists. The current one in their place would mislead the
        // client.
        return refuse(&facade, &request, refusal::STATUS_LIST_HISTORY);
    }
    // The lists of a restored database would show tokens as valid that were revoked since.
    if facade.shared.view_age.is_withheld() {
        return refuse(&facade, &request, refusal::VIEW_STALE);
    }
    // The lists lack what was revoked in a pause. If no newer ones come, their `as_of` says so.
    if let Some(woke) = facade.shared.view_age.recent_wake_time() {
        facade.shared.lists.wait_for(woke).await;
    }
    let lists = &facade.shared.lists;
    let view = facade.shared.view_age.facts();
    let found = match ListId::from_hex(&id) {
        // Services cannot use a list without `as_of`. If the node knows that time by now, the
        // request waits for the next publication.
        Some(list) if view.as_of().is_some() => lists.find_dated(list).await,
        Some(list) => lists.find(list),
        None => ListLookup::Unknown,
    };
    let list = match found {
        ListLookup::Published(list) => list,
        // No publication has succeeded since the list was created, so there is no older version to
        // serve.
        ListLookup::Unsigned => return refuse(&facade, &request, refusal::SIGNING_UNAVAILABLE),
        ListLookup::Undated => return refuse(&facade, &request, refusal::VIEW_STALE),
        ListLookup::Unknown => return refuse(&facade, &request, refusal::STATUS_LIST_UNKNOWN),
    };
    let mut response = if is_known(request.headers(), &list.etag) {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        let mut response = list.body.clone().into_response();
        let media = HeaderValue::from_static(status_list::MEDIA_TYPE);
        response.headers_mut().insert(CONTENT_TYPE, media);
        response
    };
    // A response with status 304 needs these headers too (RFC 9110 section 15.4.5).
    response.headers_mut().insert(ETAG, list.etag.clone());
    response.headers_mut().insert(CACHE_CONTROL, facade.documents.list_cache.clone());
    response
}

/// Returns true if the query has the parameter `time` (draft section 8.4), whatever its value.
fn asks_for_the_past(query: &str) -> bool {
    form_urlencoded::parse(query.as_bytes()).any(|(name, _)| name == "time")
}

/// Returns true if the client has this publication (RFC 9110 section 13.1.2, weak comparison).
fn is_known(headers: &HeaderMap, etag: &HeaderValue) -> bool {
    let mut tags = headers
        .get_all(IF_NONE_MATCH)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|list| list.split(','))
        .map(str::trim);
    tags.any(|tag| {
        tag == "*" || tag.strip_prefix("W/").unwrap_or(tag).as_bytes() == etag.as_bytes()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etag_matches_in_every_header_form() {
        let etag = HeaderValue::from_static("\"abc\"");
        for (value, known) in [
            ("\"abc\"", true),
            ("W/\"abc\"", true),
            ("\"x\", \"abc\"", true),
            ("*", true),
            ("\"abcd\"", false),
            ("abc", false),
            ("", false),
        ] {
            let headers = HeaderMap::from_iter([(IF_NONE_MATCH, value.parse().unwrap())]);
            assert_eq!(is_known(&headers, &etag), known, "{value}");
        }
        assert!(!is_known(&HeaderMap::new(), &etag));
    }

    #[test]
    fn time_parameter_requests_a_historical_list() {
        for query in ["time=1", "a=b&time=", "time", "%74ime=5"] {
            assert!(asks_for_the_past(query), "{query}");
        }
        for query in ["", "times=1", "a=time"] {
            assert!(!asks_for_the_past(query), "{query}");
        }
    }
}
