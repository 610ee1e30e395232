//! The refusals that a gateway gives by itself, in the form of the region's.

use serde::Serialize;

/// No text has a quotation mark, an apostrophe, `$` or `%`, so the templates need not escape one.
#[derive(Debug, Serialize)]
struct OwnError {
    code: &'static str,
    id: &'static str,
    sentence: &'static str,
}

#[derive(Debug, Serialize)]
pub(super) struct OwnErrors {
    no_route: OwnError,
    path_ambiguous: OwnError,
    home_unknown: OwnError,
    region_unreachable: OwnError,
    service_unreachable: OwnError,
}

pub(super) const OWN_ERRORS: OwnErrors = OwnErrors {
    no_route: OwnError {
        code: "invalid_request",
        id: "gateway_no_route",
        sentence: "The gateway has no route for this host and path. Check the URL.",
    },
    path_ambiguous: OwnError {
        code: "invalid_request",
        id: "gateway_path_ambiguous",
        sentence: "A service could read this path as another one. Send it without dot segments, \
                   encoded slashes or needless escapes, and in the spelling of its route.",
    },
    home_unknown: OwnError {
        code: "insufficient_scope",
        id: "home_region_elsewhere",
        sentence: "The user belongs to another region, whose address this gateway does not know.",
    },
    region_unreachable: OwnError {
        code: "temporarily_unavailable",
        id: "gateway_region_unreachable",
        sentence: "The gateway got no decision about the token from its region. Try again later.",
    },
    service_unreachable: OwnError {
        code: "temporarily_unavailable",
        id: "gateway_service_unreachable",
        sentence: "The gateway got no answer from the service, or from the gateway of the home \
                   region. The request may have arrived there.",
    },
};
