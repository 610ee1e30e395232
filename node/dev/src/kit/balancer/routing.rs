//! Decides where a region's balancer sends a request, by the rules of `node/docs/reference/balancer.md`.

/// The path of OpenID Connect Discovery section 4, which follows the issuer's path.
const OPENID_METADATA: &str = "/.well-known/openid-configuration";
/// The path of RFC 8414 section 3.1, which precedes the issuer's path.
const OAUTH_METADATA: &str = "/.well-known/oauth-authorization-server";
/// The endpoints for which a stand-in may answer, in their exact spelling.
const FORWARDED: [&str; 13] = [
    "/authorize",
    "/challenge",
    "/events",
    "/global-token-revocation",
    "/in-service",
    "/introspect",
    "/jwks",
    "/jwks/status-lists",
    "/logout",
    "/revoke",
    "/statuslists",
    "/token",
    "/verify",
];
/// The beginnings of those whose path goes on.
const FORWARDED_BELOW: [&str; 3] = ["/errors/", "/statuslists/", "/verify/"];
/// The beginning of every refresh token of a region.
const REFRESH_TOKEN_PREFIX: &str = "exr_";

/// The result of the latest check of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Check {
    /// The first check has not ended yet.
    #[default]
    Pending,
    /// The server has answered with a success.
    Passed,
    /// The server has answered otherwise, or not in time.
    Failed,
}

/// The checks of one node of the home region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeChecks {
    /// `/readyz` on its operations listener.
    pub ready: Check,
    /// `ISSUER/in-service`.
    pub in_service: Check,
}

/// All that a balancer knows of its servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checks {
    /// The nodes of the home region.
    pub nodes: Vec<NodeChecks>,
    /// `/in-service` at the address of each stand-in.
    pub stand_ins: Vec<Check>,
}

/// The kinds of requests that a balancer must tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A request for metadata. Verifiers read it once, so a stand-in's would outlast the return.
    Metadata,
    /// A request with a refresh token, one for `/jwks/home`, or one for an unknown path.
    HomeOnly,
    /// Any other request.
    Other,
}

/// Where a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// To the node with this index in [`Checks::nodes`].
    Home(usize),
    /// To the stand-in with this index in [`Checks::stand_ins`].
    StandIn(usize),
    /// Nowhere: the balancer answers with its copy of the home region's metadata.
    SavedMetadata,
    /// Nowhere: the balancer answers 503.
    Unavailable,
}

impl RequestKind {
    /// Classifies a request. `issuer_path` is empty or begins with a slash, and `path` has no query.
    #[must_use]
    pub fn of(issuer_path: &str, path: &str, body: &[u8]) -> Self {
        if metadata_paths(issuer_path).iter().any(|metadata| metadata == path) {
            return Self::Metadata;
        }
        let endpoint = path.strip_prefix(issuer_path).filter(|rest| rest.starts_with('/'));
        if endpoint.is_some_and(may_go_to_stand_in) && !has_refresh_token(body) {
            Self::Other
        } else {
            Self::HomeOnly
        }
    }
}

/// Returns the route of a request. Of several servers that qualify, the first is chosen.
#[must_use]
pub fn route(kind: RequestKind, checks: &Checks) -> Route {
    // A stand-in's word alone is not enough, because a dishonest one always claims to serve. A check
    // that is pending does not count either: a balancer that has just started knows nothing yet.
    let is_home_out = checks.nodes.iter().all(|node| node.in_service == Check::Failed);
    let serving = checks.stand_ins.iter().position(|check| *check == Check::Passed);
    // The nodes learn of a return at different times, and one that is only ready still refuses tokens.
    // It is the last choice, because it may publish keys and accept revocations.
    let is_ready = |node: &NodeChecks| node.ready == Check::Passed;
    let is_in_service = |node: &NodeChecks| node.in_service == Check::Passed;
    let nodes = || checks.nodes.iter();
    let home = nodes()
        .position(|node| is_ready(node) && is_in_service(node))
        .or_else(|| nodes().position(is_in_service))
        .or_else(|| nodes().position(is_ready));
    match (serving.filter(|_| is_home_out), home, kind) {
        (None, Some(node), _) => Route::Home(node),
        (Some(stand_in), _, RequestKind::Other) => Route::StandIn(stand_in),
        (_, _, RequestKind::Metadata) => Route::SavedMetadata,
        (_, _, RequestKind::HomeOnly | RequestKind::Other) => Route::Unavailable,
    }
}

/// Returns the paths at which a region serves the same metadata.
pub(super) fn metadata_paths(issuer_path: &str) -> [String; 4] {
    [
        format!("{issuer_path}{OPENID_METADATA}"),
        format!("{issuer_path}{OAUTH_METADATA}"),
        format!("{OPENID_METADATA}{issuer_path}"),
        format!("{OAUTH_METADATA}{issuer_path}"),
    ]
}

/// Returns whether a stand-in may answer for this path below the issuer's.
fn may_go_to_stand_in(endpoint: &str) -> bool {
    // With `..`, a request would leave the stand-in's address. URL parsers also decode the dots.
    let decoded = endpoint.to_lowercase().replace("%2e", ".");
    let climbs = decoded.split(['/', '\\']).any(|segment| segment == "..");
    FORWARDED.contains(&endpoint)
        || (!climbs && FORWARDED_BELOW.iter().any(|prefix| endpoint.starts_with(prefix)))
}

/// Returns whether a form is a refresh (RFC 6749 section 6), or has a refresh token for another purpose,
/// such as its revocation.
fn has_refresh_token(body: &[u8]) -> bool {
    form_urlencoded::parse(body).any(|(name, value)| {
        name == "refresh_token"
            || (name == "grant_type" && value == "refresh_token")
            || value.starts_with(REFRESH_TOKEN_PREFIX)
    })
}

#[cfg(test)]
mod tests {
    use super::{
        Check::{Failed, Passed, Pending},
        RequestKind::{HomeOnly, Metadata, Other},
        *,
    };

    /// Each node is a pair of `/readyz` and `/in-service`.
    fn checks(nodes: &[(Check, Check)], stand_ins: &[Check]) -> Checks {
        let nodes = nodes.iter().map(|&(ready, in_service)| NodeChecks { ready, in_service });
        Checks { nodes: nodes.collect(), stand_ins: stand_ins.to_vec() }
    }

    #[test]
    fn stand_in_is_chosen_only_if_every_node_fails_and_it_passes() {
        let lost = (Failed, Failed);
        let cases = [
            (checks(&[lost, lost], &[Failed, Passed]), Route::StandIn(1)),
            // An evacuated region whose node runs.
            (checks(&[(Passed, Failed)], &[Passed]), Route::StandIn(0)),
            // A stand-in that lies, or one in the seconds after the return.
            (checks(&[lost, (Passed, Passed)], &[Passed]), Route::Home(1)),
            (checks(&[(Failed, Passed)], &[Passed]), Route::Home(0)),
            // Between the loss and the evacuation.
            (checks(&[lost], &[Failed]), Route::Unavailable),
            (checks(&[(Passed, Failed)], &[Failed]), Route::Home(0)),
            // After the balancer's start.
            (checks(&[lost, (Pending, Pending)], &[Passed]), Route::Unavailable),
            (checks(&[lost], &[Pending]), Route::Unavailable),
        ];
        for (checks, expected) in cases {
            assert_eq!(route(Other, &checks), expected, "{checks:?}");
        }
    }

    #[test]
    fn a_node_in_service_is_preferred_to_one_that_is_only_ready() {
        // The first node has not learnt of the return yet, or has not been checked.
        for late in [(Passed, Failed), (Passed, Pending)] {
            let checks = checks(&[late, (Failed, Passed), (Passed, Passed)], &[Passed]);
            for kind in [Metadata, HomeOnly, Other] {
                assert_eq!(route(kind, &checks), Route::Home(2), "{checks:?}");
            }
        }
        // The balancer has found the node in service, and not yet ready.
        let checks = checks(&[(Passed, Failed), (Failed, Passed)], &[Passed]);
        assert_eq!(route(Other, &checks), Route::Home(1));
    }

    #[test]
    fn metadata_and_refreshes_go_to_the_home_region_or_nowhere() {
        let routes = |checks: Checks| [Metadata, HomeOnly].map(|kind| route(kind, &checks));
        let nowhere = [Route::SavedMetadata, Route::Unavailable];
        assert_eq!(routes(checks(&[(Passed, Passed)], &[Passed])), [Route::Home(0); 2]);
        assert_eq!(routes(checks(&[(Failed, Failed)], &[Failed])), nowhere);
        assert_eq!(routes(checks(&[(Failed, Failed)], &[Passed])), nowhere);
        assert_eq!(routes(checks(&[(Passed, Failed)], &[Passed])), nowhere);
    }

    #[test]
    fn requests_are_classified_in_any_spelling() {
        let cases = [
            ("/eu/.well-known/openid-configuration", "", Metadata),
            ("/.well-known/oauth-authorization-server/eu", "", Metadata),
            ("/eu/.well-known/oauth-authorization-server", "", Metadata),
            ("/eu//.well-known/openid-configuration", "", HomeOnly),
            ("/eu/jwks/home", "", HomeOnly),
            ("/eu/jwks/./%48ome/", "", HomeOnly),
            ("/eu/token", "grant_type=refresh_token", HomeOnly),
            ("/eu/token", "a=b&grant%5Ftype=refresh%5ftoken", HomeOnly),
            ("/eu/token", "grant_type=client_credentials&refresh_token=x", HomeOnly),
            ("/eu/revoke", "token=exr_abc", HomeOnly),
            ("/eu/verify/%2E./jwks/home", "", HomeOnly),
            ("/eu/for/us-east/token", "", HomeOnly),
            ("/europe/token", "", HomeOnly),
            ("/eu/jwks", "", Other),
            ("/eu/statuslists/7", "", Other),
            ("/eu/jwks/status-lists", "", Other),
            ("/eu/token", "grant_type=client_credentials&scope=refresh_token", Other),
        ];
        for (path, body, expected) in cases {
            assert_eq!(RequestKind::of("/eu", path, body.as_bytes()), expected, "{path} {body}");
        }
        assert_eq!(RequestKind::of("", "/token", b""), Other);
    }
}
