//! `--like`: the resources and the gateway of another region's file, for an invited region that runs
//! the same services. An invite does not carry them, because regions may have different services.

use std::{fs, path::Path};

use exequatur_core::remote_text::sanitise;
use exequatur_policy::{client::SecretHash, config::secret_hash_text};
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, Value};

use super::shape::RouteArgument;
use crate::{CliError, Exit};

/// The keys of a resource that list clients. Of these, the new region has only the gateway.
const CLIENT_LISTS: [&str; 2] = ["clients", "introspect_as"];
/// The keys of a resource that permit something to other clients or to other regions.
const PERMISSIONS: [&str; 3] = ["calls", "exchange_as", "introspect_in"];

/// What a new region takes from the file of another one.
pub(super) struct Services {
    /// The `[[resource]]` tables, and the one `[[client]]` that has routes.
    tables: DocumentMut,
    /// The algorithm of access tokens. Many services accept only one.
    pub(super) algorithm: Option<String>,
}

impl Services {
    /// Reads a region file. Each of `routes` replaces the service of the route with its host and path.
    pub(super) fn read(path: &Path, routes: &[RouteArgument]) -> Result<Self, CliError> {
        let text = fs::read_to_string(path).map_err(|error| CliError::unread(path, error))?;
        Self::parse(&text, routes).map_err(|why| {
            let text = format_args!("no file was written, because `{}` {why}", path.display());
            CliError::new(Exit::Local, text)
        })
    }

    fn parse(text: &str, routes: &[RouteArgument]) -> Result<Self, String> {
        let mut tables: DocumentMut = text
            .parse()
            .map_err(|_| "is not TOML: `exequatur config check --config FILE` shows the mistake")?;
        let algorithm = tables
            .get("keys")
            .and_then(|keys| keys.get("access_token")?.get("algorithm")?.as_str());
        let algorithm = algorithm.map(str::to_owned);
        if tables.contains_key("teams") {
            remove_references_to_teams(&mut tables);
        }
        tables.retain(|key, _| ["resource", "client"].contains(&key));
        tables.set_trailing("");
        if let Some(clients) = tables.get_mut("client").and_then(Item::as_array_of_tables_mut) {
            clients.retain(|client| client.get("route").is_some_and(Item::is_array_of_tables));
        }
        let gateways: Vec<_> = tables_at(&mut tables, "client").collect();
        let [gateway] = <[_; 1]>::try_from(gateways).map_err(|found| {
            format!(
                "has {} clients with a `[[client.route]]`, and --like needs one: leave out that \
                 option, and copy the tables by hand",
                found.len()
            )
        })?;
        // A border belongs to the two regions that have approved it.
        if let Some(own) = gateway.get_mut("route").and_then(Item::as_array_of_tables_mut) {
            own.retain(|route| !route.contains_key("border"));
        }
        routes.iter().try_for_each(|route| replace_service(gateway, route))?;
        Ok(Self { tables, algorithm })
    }

    /// Returns each route with its service, as `--route` has them.
    pub(super) fn routes(&mut self) -> Vec<String> {
        tables_at(&mut self.tables, "client").flat_map(routes_of).collect()
    }

    /// Returns the resources that get the provider's id of each user instead of a pseudonym. The operator
    /// must learn of them, because that decision was made for another region, under another law.
    pub(super) fn resources_with_provider_subjects(&mut self) -> Vec<String> {
        tables_at(&mut self.tables, "resource")
            .filter(|resource| text_at(resource, "subject") == "provider")
            .map(|resource| sanitise(text_at(resource, "id")))
            .collect()
    }

    /// Returns the tables, in which the gateway has this id and this secret. No two regions may have a
    /// client with the same id.
    pub(super) fn into_text(mut self, id: &str, secret: &SecretHash) -> String {
        let mut former = String::new();
        for gateway in tables_at(&mut self.tables, "client") {
            text_at(gateway, "id").clone_into(&mut former);
            let hashes = Value::from(Array::from_iter([secret_hash_text(secret)]));
            set(gateway, "id", id);
            set(gateway, "auth", InlineTable::from_iter([("secret_sha256", hashes)]));
        }
        for resource in tables_at(&mut self.tables, "resource") {
            resource.retain(|key, _| !PERMISSIONS.contains(&key));
            for key in CLIENT_LISTS {
                let Some(listed) = resource.get(key).and_then(Item::as_array) else { continue };
                let has_gateway = listed.iter().any(|client| client.as_str() == Some(&former));
                set(resource, key, Array::from_iter(has_gateway.then_some(id)));
            }
        }
        self.tables.to_string()
    }
}

/// Removes from the clients each resource that the file does not have itself, and the routes to it.
fn remove_references_to_teams(tables: &mut Table) {
    let names =
        |resource: &mut Table| ["id", "audience"].map(|key| text_at(resource, key).to_owned());
    let own: Vec<String> = tables_at(tables, "resource").flat_map(names).collect();
    let is_own = |name: &str| own.iter().any(|own| own == name);
    for client in tables_at(tables, "client") {
        if let Some(resources) = client.get_mut("resources").and_then(Item::as_array_mut) {
            resources.retain(|name| name.as_str().is_some_and(is_own));
        }
        if let Some(routes) = client.get_mut("route").and_then(Item::as_array_of_tables_mut) {
            routes.retain(|route| is_own(text_at(route, "resource")));
        }
    }
}

fn replace_service(gateway: &mut Table, new: &RouteArgument) -> Result<(), String> {
    let known = routes_of(gateway);
    // A path matches by whole segments, so a slash at its end has no meaning.
    let is_same = |route: &&mut Table| {
        text_at(route, "host").eq_ignore_ascii_case(&new.host)
            && text_at(route, "path").trim_end_matches('/') == new.path.trim_end_matches('/')
    };
    let route = tables_at(gateway, "route").find(is_same).ok_or_else(|| {
        let place = sanitise(&format!("{}{}", new.host, new.path));
        format!("has no route for `{place}`: give --route the host and path of one of {known:?}")
    })?;
    set(route, "service", new.service.as_str());
    Ok(())
}

fn routes_of(gateway: &mut Table) -> Vec<String> {
    let describe = |route: &mut Table| {
        let [host, path, service] = ["host", "path", "service"].map(|key| text_at(route, key));
        sanitise(&format!("{host}{path}={service}"))
    };
    tables_at(gateway, "route").map(describe).collect()
}

fn tables_at<'t>(table: &'t mut Table, key: &str) -> impl Iterator<Item = &'t mut Table> + use<'t> {
    let tables = table.get_mut(key).and_then(Item::as_array_of_tables_mut);
    tables.into_iter().flat_map(|tables| tables.iter_mut())
}

fn text_at<'t>(table: &'t Table, key: &str) -> &'t str {
    table.get(key).and_then(Item::as_str).unwrap_or_default()
}

/// Unlike `insert`, this keeps the blanks that align the key.
fn set(table: &mut Table, key: &str, value: impl Into<Value>) {
    *table.entry(key).or_insert(Item::None) = toml_edit::value(value);
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
[keys]
access_token = { algorithm = "RS256" }

[[resource]]
id            = "shop"
introspect_as = ["job", "gateway"]
clients       = ["job"]
exchange_as   = ["job"]
introspect_in = ["us"]

[[client]]
id = "job"

[[client]]
id      = "gateway"
auth    = { secret_hash_file = "gateway.hash" }

[[client.route]]
host    = "api.example"
path    = "/orders/"
service = "http://127.0.0.1:1"

[[client.route]]
host   = "api.example"
path   = "/reports/"
border = { to = "us" }

[[border]]
id = "reports"
"#;

    fn parse(text: &str, route: &str) -> Result<Services, String> {
        Services::parse(text, &[RouteArgument::parse(route).unwrap()])
    }

    #[test]
    fn nothing_is_copied_that_belongs_to_other_clients_or_to_a_border() {
        let mut services = parse(FILE, "api.example/orders=http://127.0.0.1:2").unwrap();
        assert_eq!(services.algorithm.as_deref(), Some("RS256"));
        assert_eq!(services.routes(), ["api.example/orders/=http://127.0.0.1:2"]);
        let secret = SecretHash::compute([0; 16], "a secret");
        let expected = format!(
            r#"
[[resource]]
id            = "shop"
introspect_as = ["us-gateway"]
clients       = []

[[client]]
id      = "us-gateway"
auth    = {{ secret_sha256 = ["{}"] }}

[[client.route]]
host    = "api.example"
path    = "/orders/"
service = "http://127.0.0.1:2"
"#,
            secret_hash_text(&secret)
        );
        assert_eq!(services.into_text("us-gateway", &secret), expected);
    }

    #[test]
    fn the_resources_of_teams_stay_behind_with_their_routes() {
        let file = "[teams]\n[[resource]]\nid = 'urn:shop'\naudience = 'shop'\n\
                    [[client]]\nresources = ['urn:shop', 'payments']\n\
                    [[client.route]]\nhost = 'a'\nresource = 'shop'\n\
                    [[client.route]]\nhost = 'b'\nresource = 'payments'\n";
        let mut services = parse(file, "a=http://127.0.0.1:2").unwrap();
        assert_eq!(services.routes(), ["a=http://127.0.0.1:2"]);
        let text = services.into_text("us-gateway", &SecretHash::compute([0; 16], "a secret"));
        assert!(text.contains("resources = ['urn:shop']") && !text.contains("payments"), "{text}");
    }

    #[test]
    fn a_resource_without_pseudonyms_is_named() {
        let file = format!("{FILE}[[resource]]\nid = 'accounts'\nsubject = 'provider'\n");
        let mut services = Services::parse(&file, &[]).unwrap();
        assert_eq!(services.resources_with_provider_subjects(), ["accounts"]);
    }

    #[test]
    fn a_file_needs_one_gateway_with_the_named_routes() {
        let two = format!("{FILE}[[client]]\n[[client.route]]\n");
        for (text, fault) in [
            ("[", "is not TOML"),
            ("[[client]]", "has 0 clients with"),
            (two.as_str(), "has 2 clients with"),
            (FILE, "has no route for `api.example/reports/`"),
        ] {
            let found = parse(text, "api.example/reports/=http://127.0.0.1:2").err().unwrap();
            assert!(found.contains(fault), "{found}");
        }
    }
}
