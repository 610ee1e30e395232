//! The refusals that a gateway gives by itself, in the form of the region's.

use exequatur_core::refusal;
use serde::Serialize;

/// A refusal, for the templates and for `exequatur help`. No text that a template gets has a quotation
/// mark, an apostrophe, `$` or `%`, so the templates need not escape one.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct OwnError {
    pub(crate) id: &'static str,
    pub(crate) status: u16,
    pub(crate) code: &'static str,
    pub(crate) sentence: &'static str,
    #[serde(skip)]
    pub(crate) remedy: &'static str,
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
        id: "gateway_no_route",
        status: 404,
        code: "invalid_request",
        sentence: "The gateway has no route for this host and path. Check the URL.",
        remedy: "Compare the URL with each `[[client.route]]` of the gateway. A proxy in front of \
                 the gateway must pass `Host` on. After a change of the routes, export the \
                 gateway's file again.",
    },
    path_ambiguous: OwnError {
        id: "gateway_path_ambiguous",
        status: 400,
        code: "invalid_request",
        sentence: "A service could read this path as another one. Send it without dot segments, \
                   encoded slashes or needless escapes, and in the spelling of its route.",
        remedy: "Change the URL in the client. The gateway corrects no path, because the service \
                 must get the path for which the token was checked.",
    },
    home_unknown: OwnError {
        id: refusal::HOME_REGION_ELSEWHERE.as_str(),
        status: 403,
        code: "insufficient_scope",
        sentence: "The user belongs to another region, whose address this gateway does not know.",
        remedy: refusal::HOME_REGION_ELSEWHERE.remedy(),
    },
    region_unreachable: OwnError {
        id: "gateway_region_unreachable",
        status: 503,
        code: "temporarily_unavailable",
        sentence: "The gateway got no decision about the token from its region. Try again later.",
        remedy: "Repeat the request after `Retry-After`. If the error stays, check that the region \
                 answers at the address in the gateway's file, with a certificate that `--ca-file` \
                 of the export covers. nginx writes the cause to its error log.",
    },
    service_unreachable: OwnError {
        id: "gateway_service_unreachable",
        status: 502,
        code: "temporarily_unavailable",
        sentence: "The gateway got no answer from the service, or from the gateway of the home \
                   region. The request may have arrived there.",
        remedy: "Repeat the request if it may take effect twice. If the error stays, check that \
                 the service or the other gateway answers, with a certificate that `--ca-file` of \
                 the export covers. nginx writes the cause to its error log.",
    },
};

/// Returns the refusals whose ids are not in the region's catalogue, because no region answers with them.
pub(crate) fn gateway_errors() -> impl Iterator<Item = OwnError> {
    let OwnErrors {
        no_route,
        path_ambiguous,
        home_unknown,
        region_unreachable,
        service_unreachable,
    } = OWN_ERRORS;
    let all = [no_route, path_ambiguous, home_unknown, region_unreachable, service_unreachable];
    all.into_iter().filter(|error| refusal::RefusalId::find(error.id).is_none())
}
