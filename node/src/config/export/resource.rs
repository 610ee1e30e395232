//! `exequatur config export resource`: the document in which a service names the region that issues its
//! tokens (RFC 9728). The service must serve the document itself, because its address is on the
//! service's own host.

use std::path::PathBuf;

use clap::Args;
use exequatur_core::remote_text::sanitise;
use exequatur_policy::region_policy::{self, RegionPolicy};
use exequatur_providers::{DocumentFetcher as _, Egress, FetchRequest, RemoteUrl};
use exequatur_server::revision::egress;
use exequatur_verify::jose::parse_object;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::{
    CliError, Exit, Output,
    fetcher::fetcher,
    in_force::{Rules, RulesArguments},
    run::runtime,
};

/// The well-known part of the document's address (RFC 9728 section 3).
const WELL_KNOWN: &str = "/.well-known/oauth-protected-resource";
/// The members that [`metadata`] omits if they would be empty or false.
const OPTIONAL: [&str; 3] = [
    "authorization_details_types_supported",
    "dpop_bound_access_tokens_required",
    "scopes_supported",
];

#[derive(Debug, Args)]
#[command(after_help = "\
Clients that know only the address of a service find its region by this document (RFC 9728). The
service serves it on its own host, and names its address in the answer to a request without a token.
With --check, it is fetched and compared. Exit code 2 if it is missing or differs; members that the
region does not know are ignored.

Examples:
  exequatur config export resource orders --write orders.json
  exequatur config export resource https://api.eu.example/orders --check")]
pub(super) struct Metadata {
    /// Id or `audience` of the service.
    #[arg(value_name = "RESOURCE")]
    resource: String,
    /// File for the document. The default is standard output.
    #[arg(long, value_name = "FILE", conflicts_with = "check")]
    write: Option<PathBuf>,
    /// Fetch the document that the service publishes, and compare it.
    #[arg(long)]
    check: bool,
    /// PEM file of certificate authorities for the service's host. The default is those of the
    /// system.
    #[arg(long, value_name = "FILE", requires = "check")]
    ca_file: Option<PathBuf>,
    #[command(flatten)]
    rules: RulesArguments,
}

#[derive(Serialize)]
struct MetadataOutput {
    /// The address at which the service must serve the document.
    address: String,
    /// The `WWW-Authenticate` header of the answer to a request without a token.
    challenge: String,
    metadata: Map<String, Value>,
}

impl Metadata {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let Rules { configured, revision, .. } = self.rules.load()?;
        let policy = &configured.compiled.policy;
        let resource = policy.resource(&self.resource).ok_or_else(|| {
            let text = format_args!(
                "`{}` is not a resource of this region: see `[[resource]]` in its configuration",
                self.resource
            );
            CliError::new(Exit::Local, text)
        })?;
        let address = address(&resource.id)?;
        let published = MetadataOutput {
            challenge: challenge(policy, resource, &address),
            address: address.to_string(),
            metadata: metadata(policy, resource),
        };
        if self.check {
            let ca_file = self.ca_file.as_deref().map(std::path::absolute).transpose();
            let ca_file = ca_file.map_err(|error| CliError::local(&error))?;
            let mut egress = Egress { ca_file: ca_file.as_deref(), ..egress(&configured) };
            if revision.is_some() && !self.rules.connection.is_local() {
                // The region's proxy and the file with its credentials belong to the node's machine.
                egress.proxy = None;
            }
            Self::compare(&egress, &address, &published.metadata)?;
        }
        let document = format!("{:#}\n", Value::Object(published.metadata.clone()));
        if let Some(file) = &self.write {
            std::fs::write(file, &document).map_err(|error| CliError::unwritten(file, error))?;
        }
        output.result(&published, |out| {
            if self.check {
                return writeln!(out, "ok: `{address}` has the metadata of this region");
            }
            if self.write.is_none() {
                write!(out, "{document}")?;
            }
            writeln!(out, "serve it at   {address}")?;
            writeln!(out, "and with 401  WWW-Authenticate: {}", published.challenge)
        })
    }

    /// Compares the document that the service publishes with the expected members.
    fn compare(
        egress: &Egress<'_>,
        address: &RemoteUrl,
        expected: &Map<String, Value>,
    ) -> Result<(), CliError> {
        let remote =
            |fault: String| CliError::new(Exit::Remote, format_args!("`{address}`: {fault}"));
        let fetcher = fetcher(egress)?;
        let body = runtime()?.block_on(fetcher.fetch(address, FetchRequest::Get));
        let body = body.map_err(|error| remote(error.to_string()))?;
        let found = parse_object(&body).map_err(|error| remote(error.to_string()))?;
        let differences = differences(expected, &found);
        if differences.is_empty() { Ok(()) } else { Err(remote(differences.join("; "))) }
    }
}

/// Returns the address of the document: the well-known part stands between host and path (RFC 9728
/// section 3.1).
fn address(id: &str) -> Result<RemoteUrl, CliError> {
    let no_address = |error| {
        CliError::new(Exit::Local, format_args!("the service has no address for metadata: {error}"))
    };
    let url = RemoteUrl::configured(id).map_err(no_address)?;
    let scheme = url.uri().scheme_str().unwrap_or("https");
    let path = if url.uri().path() == "/" { "" } else { url.uri().path() };
    let query = url.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    let text = format!("{scheme}://{}{WELL_KNOWN}{path}{query}", url.authority());
    RemoteUrl::configured(&text).map_err(no_address)
}

/// Returns the document. Members without a value are omitted (RFC 9728 section 3.2).
fn metadata(policy: &RegionPolicy, resource: &region_policy::Resource) -> Map<String, Value> {
    let mut members = Map::new();
    let mut put = |name: &str, value: Value| members.insert(name.to_owned(), value);
    put("resource", json!(resource.id));
    put("authorization_servers", json!([policy.issuer]));
    put("bearer_methods_supported", json!(["header"]));
    if !resource.scopes.is_empty() {
        put("scopes_supported", json!(resource.scopes));
    }
    let details: Vec<&str> = resource.details.iter().map(|(name, _)| name).collect();
    if !details.is_empty() {
        put("authorization_details_types_supported", json!(details));
    }
    if needs_dpop(policy, resource) {
        put("dpop_bound_access_tokens_required", json!(true));
    }
    members
}

/// Returns whether every token of a service is bound by DPoP. If clients can connect to the region
/// with certificates, a token may be bound to one instead.
const fn needs_dpop(policy: &RegionPolicy, resource: &region_policy::Resource) -> bool {
    resource.require_sender_constraint && policy.certificate_base.is_none()
}

/// Returns the `WWW-Authenticate` header for a request without a token (RFC 9728 section 5.1).
fn challenge(
    policy: &RegionPolicy,
    resource: &region_policy::Resource,
    address: &RemoteUrl,
) -> String {
    let scheme = if needs_dpop(policy, resource) { "DPoP" } else { "Bearer" };
    let scope = resource.scopes.first().map(|scope| format!("scope=\"{scope}\", "));
    format!("{scheme} {}resource_metadata=\"{address}\"", scope.unwrap_or_default())
}

/// Returns the expected members that a document lacks or has otherwise, and those that it should no
/// longer have. A service may accept tokens of other authorization servers too.
fn differences(expected: &Map<String, Value>, found: &Map<String, Value>) -> Vec<String> {
    let is_in = |all: Option<&Value>, one: &Value| {
        all.and_then(Value::as_array).is_some_and(|all| all.contains(one))
    };
    let agrees = |name: &str, value: &Value| match value.as_array() {
        None => found.get(name) == Some(value),
        Some(values) => {
            let count = found.get(name).and_then(Value::as_array).map_or(0, Vec::len);
            let may_have_more = name == "authorization_servers";
            values.iter().all(|value| is_in(found.get(name), value))
                && (may_have_more || count == values.len())
        }
    };
    let others = expected.iter().filter(|(name, value)| !agrees(name, value));
    let others = others.map(|(name, value)| match found.get(name) {
        None => format!("`{name}` is missing; it should be {value}"),
        Some(other) => format!("`{name}` is {}, not {value}", sanitise(&other.to_string())),
    });
    let omitted = OPTIONAL.into_iter().filter(|name| !expected.contains_key(*name));
    let outdated = omitted.filter_map(|name| {
        let value = found.get(name)?;
        let is_empty =
            value.as_bool() == Some(false) || value.as_array().is_some_and(Vec::is_empty);
        (!is_empty)
            .then(|| format!("`{name}` is {}; it should be omitted", sanitise(&value.to_string())))
    });
    others.chain(outdated).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn well_known_segment_goes_between_host_and_path() {
        for host in ["https://api.example", "http://127.0.0.1:81"] {
            let well_known = format!("{host}/.well-known/oauth-protected-resource");
            for (path, expected) in
                [("", ""), ("/", ""), ("/?x=1", "?x=1"), ("/a/b", "/a/b"), ("/a/", "/a/")]
            {
                let address = address(&format!("{host}{path}")).unwrap();
                assert_eq!(address.as_str(), format!("{well_known}{expected}"));
            }
        }
        for id in ["urn:example:orders", "http://api.example/orders"] {
            let error = address(id).unwrap_err().to_string();
            assert!(error.contains("no address for metadata"), "{error}");
        }
    }

    #[test]
    fn only_members_that_the_region_knows_are_compared() {
        let map = |value: Value| value.as_object().unwrap().clone();
        let expected = map(json!({
            "resource": "urn:x:a", "authorization_servers": ["urn:x:eu"],
            "scopes_supported": ["a", "b"],
        }));
        let compared = |found: Value| {
            let mut found = differences(&expected, &map(found));
            found.sort();
            found
        };
        let same = json!({
            "resource": "urn:x:a", "authorization_servers": ["urn:x:us", "urn:x:eu"],
            "scopes_supported": ["b", "a"], "resource_name": "Orders",
        });
        assert_eq!(compared(same), Vec::<String>::new());
        let other = json!({
            "resource": "urn:x:b", "authorization_servers": "urn:x:eu",
            "scopes_supported": ["a", "b", "c"],
        });
        assert_eq!(
            compared(other),
            [
                r#"`authorization_servers` is "urn:x:eu", not ["urn:x:eu"]"#,
                r#"`resource` is "urn:x:b", not "urn:x:a""#,
                r#"`scopes_supported` is ["a","b","c"], not ["a","b"]"#,
            ]
        );
        let missing = "`resource` is missing; it should be \"urn:x:a\"";
        assert!(compared(json!({})).contains(&missing.to_owned()));
    }

    #[test]
    fn a_member_that_is_no_longer_expected_is_a_difference() {
        for (name, outdated, empty) in [
            ("dpop_bound_access_tokens_required", json!(true), json!(false)),
            ("scopes_supported", json!(["a"]), json!([])),
            ("authorization_details_types_supported", json!(["a"]), json!([])),
        ] {
            let compared = |value: Value| {
                differences(&Map::new(), &Map::from_iter([(name.to_owned(), value)]))
            };
            let expected = format!("`{name}` is {outdated}; it should be omitted");
            assert_eq!(compared(outdated), [expected]);
            assert_eq!(compared(empty), Vec::<String>::new());
        }
    }
}
