//! Reads what a gateway asks if it cannot send a query: `/verify/resource=R;scope=S`,
//! `/verify/route=NAME`, or `/verify/-` for the service at the request's host.
//!
//! Envoy appends the path and the query of its caller to a configured prefix. So only the first
//! segment is the gateway's. The rest is neither read nor normalised, because `..` or a second
//! `resource` there would let the caller choose what is checked.
//!
//! A caller's path begins with `/`, or is `*`. Any other query directly after the first segment is
//! therefore the operator's. It is refused, because ignoring it would drop a requirement.
//!
//! With the prefix `/verify` alone, even the first segment is the caller's, and the region cannot tell.
//! It must therefore begin with `resource=` or `route=`, as no ordinary path does: such a gateway lets no request
//! through, and its operator notices before an attacker does.

use exequatur_core::refusal::{self, Refusal};
use exequatur_policy::gateway::{GatewayRequirements, HostName};
use percent_encoding::percent_decode_str;

use crate::authenticate::AuthenticatedClient;

/// Stands in place of the resource if the host of the request selects it.
const BY_HOST: &str = "-";
/// The text in front of the resource.
const RESOURCE: &str = "resource=";
/// The text in front of the name of a route.
const ROUTE: &str = "route=";
/// The maximum number of parameters, as in a query.
const PARAMETERS_MAX: usize = 64;

/// A gateway's question in the path of a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathQuestion {
    client_id: Option<String>,
    about: Topic,
}

/// The source of a question's requirements.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Topic {
    /// The question itself.
    Resource(GatewayRequirements),
    /// The route with this name.
    Route(String),
    /// The route of the request's host.
    Host,
}

impl PathQuestion {
    /// Returns the question about the service at the request's host, without `client_id`.
    #[must_use]
    pub const fn by_host() -> Self {
        Self { client_id: None, about: Topic::Host }
    }

    /// Returns whether a segment of a path begins as a question does. [`Self::parse`] refuses all others.
    #[must_use]
    pub fn begins(segment: &str) -> bool {
        segment.starts_with(RESOURCE)
            || segment.starts_with(ROUTE)
            || segment.split(';').next() == Some(BY_HOST)
    }

    /// Reads what follows `/verify/`, up to the first `/` or `?`:
    /// `resource=RESOURCE[;scope=S][;role=R][;exchange=true][;client_id=ID]`, `route=NAME[;client_id=ID]`
    /// or `-[;client_id=ID]`.
    /// Values are percent-encoded (RFC 3986 section 2.1), and `scope` and `role` may repeat.
    /// `text` includes the query. One that directly follows the question must be empty, be `*`, or
    /// begin with `/`.
    ///
    /// # Errors
    /// Returns a refusal that blames the gateway, and contains nothing of the text.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let (segment, appended) = text.split_at(text.find(['/', '?']).unwrap_or(text.len()));
        let mut parts = segment.split(';');
        let first = parts.next().unwrap_or_default();
        let mut about = match (first.strip_prefix(RESOURCE), first.strip_prefix(ROUTE)) {
            (Some(resource), _) => {
                let resource = decode(resource)?;
                Topic::Resource(GatewayRequirements { resource, ..GatewayRequirements::default() })
            }
            (None, Some(name)) => Topic::Route(decode(name)?),
            (None, None) if first == BY_HOST => Topic::Host,
            (None, None) => {
                return Err(not_accepted(
                    "the path after `/verify/` begins with none of `resource=`, `route=` and `-`, so it may be \
                     that of the gateway's caller. Set the gateway's prefix to \
                     `/verify/resource=RESOURCE?` or `/verify/-?`",
                ));
            }
        };
        let is_of_caller = |query: &str| matches!(query, "" | "*") || query.starts_with('/');
        if !appended.strip_prefix('?').is_none_or(is_of_caller) {
            return Err(not_accepted(
                "a query follows the question in the path, and its parameters would not count. \
                 Separate them with `;`, as in `/verify/resource=RESOURCE;scope=SCOPE?`. For \
                 `/verify/-?`, requirements are in `[[client.route]]`",
            ));
        }
        let mut client_id = None;
        let mut exchange = None;
        for (position, part) in parts.enumerate() {
            if position == PARAMETERS_MAX {
                return Err(not_accepted("the path has too many parameters"));
            }
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let value = decode(value)?;
            match (name, &mut about) {
                ("client_id", _) => set_once(&mut client_id, "client_id", value)?,
                (_, Topic::Route(_) | Topic::Host) => return Err(only_client_id()),
                ("scope", Topic::Resource(needs)) => {
                    needs.scopes.extend(value.split(' ').map(str::to_owned));
                }
                ("role", Topic::Resource(needs)) => needs.roles.push(value),
                ("exchange", Topic::Resource(_)) => set_once(&mut exchange, "exchange", value)?,
                // A misspelt parameter must not drop a requirement.
                (_, Topic::Resource(_)) => {
                    return Err(not_accepted(
                        "only `scope`, `role`, `exchange` and `client_id` may follow the resource in the path",
                    ));
                }
            }
        }
        if let Topic::Resource(needs) = &mut about {
            needs.exchange = read_exchange(exchange.as_deref())?;
        }
        Ok(Self { client_id, about })
    }

    /// Returns the client that the gateway claims to be.
    #[must_use]
    pub fn client_id(&self) -> Option<&str> {
        self.client_id.as_deref()
    }

    /// Returns what the request needs to pass. `hosts` are the values of `X-Forwarded-Host`, which
    /// count only if the path names neither a resource nor a route.
    ///
    /// # Errors
    /// Returns [`refusal::PARAMETER_MISSING`] if a host is needed and the gateway has sent none, and
    /// [`refusal::GATEWAY_ROUTE_UNKNOWN`] unless it has named one route that its client lists.
    pub fn requirements(
        &self,
        gateway: &AuthenticatedClient<'_>,
        hosts: &[&[u8]],
    ) -> Result<GatewayRequirements, Refusal> {
        match &self.about {
            Topic::Resource(requirements) => return Ok(requirements.clone()),
            Topic::Route(name) => return of_route(gateway, name),
            Topic::Host => {}
        }
        // The caller chooses the host, so no cause repeats it.
        let unknown = |cause: &'static str| refusal::GATEWAY_ROUTE_UNKNOWN.because(cause);
        let host = match hosts {
            [] => return Err(missing_header("x-forwarded-host")),
            [host] => std::str::from_utf8(host).ok().and_then(HostName::parse),
            // The gateway may have added its value to one of its caller.
            _ => {
                return Err(unknown(
                    "the request has several `X-Forwarded-Host` headers: let the gateway replace its caller's",
                ));
            }
        };
        let host = host.ok_or_else(|| unknown("the host is not one name with an optional port"))?;
        let listed = gateway.client().route_of_host(&host).ok_or_else(|| {
            unknown(
                "no `[[client.route]]` of the client has the host, or one with the host has a `path` or a `border`: \
                 the gateway must then ask with `route=`",
            )
        })?;
        Ok(listed.requirements.clone())
    }
}

/// Returns the requirements of the gateway's route with this name.
///
/// # Errors
/// Returns [`refusal::GATEWAY_ROUTE_UNKNOWN`] if the gateway's client has no such route.
pub fn of_route(
    gateway: &AuthenticatedClient<'_>,
    name: &str,
) -> Result<GatewayRequirements, Refusal> {
    let route = gateway.client().route(name).ok_or_else(|| {
        refusal::GATEWAY_ROUTE_UNKNOWN.because(
            "`route` is not the host, path and border of a `[[client.route]]` of the client: export \
             the gateway's file again",
        )
    })?;
    Ok(route.requirements.clone())
}

/// Returns the refusal of a question about a route that has requirements of its own.
#[must_use]
pub fn only_client_id() -> Refusal {
    not_accepted(
        "a question about a route takes only `client_id`: the rest is in `[[client.route]]`",
    )
}

/// Reads the parameter `exchange`, which is false if it is missing.
///
/// # Errors
/// Returns [`refusal::PARAMETER_NOT_ACCEPTED`] for another value than `true` or `false`.
pub fn read_exchange(value: Option<&str>) -> Result<bool, Refusal> {
    match value {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => Err(not_accepted("`exchange` is neither `true` nor `false`")),
    }
}

/// Returns the refusal of a question that lacks one of the headers `X-Forwarded-…`. The log has no
/// hints, so the cause names the header too.
#[must_use]
pub fn missing_header(name: &str) -> Refusal {
    let missing = refusal::PARAMETER_MISSING;
    let text =
        format!("the gateway sent no readable `{name}`: let it set that header in each question");
    Refusal { hint: missing.for_parameter(name).hint, ..missing.because(text) }
}

fn not_accepted(cause: &'static str) -> Refusal {
    refusal::PARAMETER_NOT_ACCEPTED.because(cause)
}

fn set_once(slot: &mut Option<String>, name: &'static str, value: String) -> Result<(), Refusal> {
    if slot.replace(value).is_none() {
        return Ok(());
    }
    let repeated = refusal::PARAMETER_REPEATED;
    let hint = repeated.for_parameter(name).hint;
    Err(Refusal { hint, ..repeated.because(format!("the path has `{name}` twice")) })
}

/// Decodes a resource or a value. Unlike in a query, `+` is itself.
fn decode(text: &str) -> Result<String, Refusal> {
    // An unset variable in the gateway's configuration must not drop a requirement.
    if text.is_empty() {
        return Err(not_accepted("the path lacks the resource, or the value of a parameter"));
    }
    // The library would keep a `%` that begins no escape.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) if text.split('%').skip(1).all(is_escape) && !decoded.contains('\0') => {
            Ok(decoded.into_owned())
        }
        Ok(_) | Err(_) => Err(not_accepted(
            "the path has a value that is not percent-encoded UTF-8: write `%` itself as `%25`",
        )),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reads_the_resource_and_each_parameter() {
        let text = "resource=https%3A%2F%2Fa.example%2Fb;scope=a%20b;role=c+d;scope=e;role=f%3Bg;exchange=true;client_id=h";
        let question = PathQuestion::parse(text).unwrap();
        let expected = GatewayRequirements {
            resource: "https://a.example/b".to_owned(),
            scopes: ["a", "b", "e"].map(str::to_owned).into(),
            roles: ["c+d", "f;g"].map(str::to_owned).into(),
            exchange: true,
            border: None,
        };
        assert_eq!(question.client_id(), Some("h"));
        assert_eq!(question.about, Topic::Resource(expected));
        let by_route = PathQuestion::parse("route=a.example%2Fb%2F;client_id=c?/d").unwrap();
        assert_eq!(by_route.about, Topic::Route("a.example/b/".to_owned()));
        for by_host in ["-", "-/orders", "-?", "-?*", "-?/a?resource=orders"] {
            assert_eq!(PathQuestion::parse(by_host), Ok(PathQuestion::by_host()), "{by_host}");
        }
        let about = PathQuestion::parse("resource=-").unwrap().about;
        assert!(matches!(about, Topic::Resource(needs) if needs.resource == "-"));
    }

    #[test]
    fn an_ordinary_path_is_no_question_and_the_cause_names_the_prefix() {
        for text in [
            "",
            "orders",
            "orders/7",
            "orders;resource=orders",
            "scope=a;resource=orders",
            "/resource=orders",
            "?resource=orders",
            "Resource=orders",
            "resource%3Dorders",
            "-orders",
            "%2D",
        ] {
            let cause = PathQuestion::parse(text).unwrap_err().cause.unwrap().to_text();
            assert!(cause.contains("prefix to `/verify/resource=RESOURCE?`"), "{text}: {cause}");
        }
    }

    #[test]
    fn a_doubtful_path_is_refused_with_a_cause_for_the_log() {
        let many = format!("a{}", ";role=b".repeat(PARAMETERS_MAX + 1));
        for text in [
            "",
            "/a",
            "?a",
            ";scope=a",
            "a;",
            "a;scope",
            "a;role=",
            "a;Role=b",
            "a;resource=b",
            "a;exchange=1",
            "a;exchange=true;exchange=true",
            "a;client_id=b;client_id=b",
            "a%",
            "a%2",
            "a%+1",
            "a%00",
            "a%ff",
            many.as_str(),
        ] {
            let refused = PathQuestion::parse(&format!("resource={text}")).unwrap_err();
            assert!(refused.cause.is_some(), "{text}");
        }
        for text in ["-;scope=a", "-;role=a", "-;exchange=false", "-;resource=a", "route=a;role=b"]
        {
            assert!(PathQuestion::parse(text).unwrap_err().cause.is_some(), "{text}");
        }
    }

    #[test]
    fn a_query_that_is_no_callers_path_is_refused_and_the_cause_names_the_separator() {
        for question in ["resource=orders", "resource=orders;role=a", "-", "-;client_id=a"] {
            for query in ["scope=a", "scope=a/orders", "scope=a?/orders", "*a", "?", "%2F"] {
                let text = format!("{question}?{query}");
                let cause = PathQuestion::parse(&text).unwrap_err().cause.unwrap().to_text();
                assert!(cause.contains("Separate them with `;`"), "{text}: {cause}");
            }
        }
    }

    proptest! {
        #[test]
        fn nothing_that_a_caller_appends_changes_the_question(
            prefix in "(resource=orders|route=a%2F|-)(;scope=a|;role=b|;exchange=true|;client_id=c){0,3}",
            appended in "\\?\\*?|\\??/(/|\\.\\.|%2[Ff]|%|;exchange=true|;client_id=x|[?&]resource=bank|\\PC){0,8}",
        ) {
            let whole = PathQuestion::parse(&format!("{prefix}{appended}"));
            prop_assert_eq!(whole, PathQuestion::parse(&prefix));
        }
    }
}
