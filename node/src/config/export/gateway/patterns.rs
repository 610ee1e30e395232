//! The regular expressions by which a gateway chooses a route. PCRE and RE2 read them alike.
//!
//! The service gets the path as the client has sent it, and may read it in another way than the
//! gateway: Tomcat drops `;x`, Express ignores case, and most decode and resolve `%2e%2e`. A token for
//! `/orders/` could then reach `/orders/admin/`. So a path has a route only if all these readings
//! agree, and is refused otherwise.

use std::{cmp::Reverse, collections::BTreeSet};

use exequatur_policy::gateway::Route;
use serde::Serialize;

/// The start of a path that has no route, whatever the routes are.
pub(super) const UNCLEAR_PATH: &str = concat!(
    // A URL parser takes what follows `//` for a host.
    r"//|[^?]*(?i:",
    // A dot segment, also encoded or with parameters.
    r"/(?:\.|%2e){1,2}(?:[/;?]|%20|%3b|$)",
    // A backslash, a fragment, or an encoded slash, backslash or control character.
    r"|[\x5c#]|%(?:2f|5c|[01][0-9a-f])",
    // A slash, backslash or dot that is encoded twice.
    r"|%25(?:2e|2f|5c)",
    // An encoded letter or digit, which no client produces (RFC 3986 section 2.3).
    r"|%(?:3[0-9]|[46][1-9a-f]|[57][0-9a]))",
);

/// What a gateway does with the requests whose host and start of the path match.
#[derive(Debug, Serialize)]
pub(super) struct Rule {
    host: String,
    path: String,
    /// The number of the route, from 1. `None` refuses the request.
    route: Option<usize>,
}

/// Returns the rules for these routes. The first one that matches a request decides.
pub(super) fn rules(routes: &[Route]) -> Vec<Rule> {
    let depth = |route: &Route| segments(route).count();
    let rule = |route: &Route, path, number| Rule {
        host: format!("(?i:{})(?::[0-9]+)?", escape(route.host.name())),
        path,
        route: number,
    };
    let depths: BTreeSet<_> = routes.iter().map(|route| Reverse(depth(route))).collect();
    let mut rules = Vec::new();
    for Reverse(level) in depths {
        let of_level = || routes.iter().zip(1..).filter(|(route, _)| depth(route) == level);
        rules.extend(of_level().map(|(route, number)| rule(route, exact(route), Some(number))));
        if level > 0 {
            rules.extend(of_level().map(|(route, _)| rule(route, lookalike(route), None)));
        }
    }
    rules
}

/// Returns the pattern for the names of oauth2-proxy's cookies: the session, its parts if it is split,
/// and those against CSRF.
pub(super) fn cookie_names(sessions: &BTreeSet<String>) -> String {
    let names: Vec<_> = sessions.iter().map(|name| escape(name)).collect();
    format!("(?:{})(?:_[0-9]+|(?:_[^=;]*)?_csrf[^=;]*)?", names.join("|"))
}

/// Returns the pattern for a host, a path, an origin or a cookie's name that has been checked.
pub(super) fn escape(text: &str) -> String {
    text.replace('.', r"\.").replace('[', r"\[").replace(']', r"\]")
}

fn segments(route: &Route) -> impl Iterator<Item = &str> {
    route.path.split('/').filter(|segment| !segment.is_empty())
}

fn exact(route: &Route) -> String {
    match route.path.trim_end_matches('/') {
        "" => "/".to_owned(),
        path => format!("{}(?:[/?]|$)", escape(path)),
    }
}

/// Returns the pattern for the paths that some service reads as one of this route.
fn lookalike(route: &Route) -> String {
    const SLASHES: &str = "(?:(?:(?:;|%3b)[^/?]*)?/)+";
    let spellings = |c: char| match c {
        'a'..='z' | 'A'..='Z' | '0'..='9' => c.to_string(),
        _ => format!("(?:{}|%{:x})", escape(&c.to_string()), u32::from(c)),
    };
    let segment = |text: &str| text.chars().map(spellings).collect::<String>();
    let segments: Vec<_> = segments(route).map(segment).collect();
    format!("(?i:{SLASHES}{}(?:[/;?]|%(?:20|23|3b|3f)|$))", segments.join(SLASHES))
}
