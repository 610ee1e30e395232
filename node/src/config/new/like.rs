//! `--like`: the services of another region's file, for an invited region that runs the same ones. An
//! invite does not carry them, because regions may have different services.
//!
//! A key may be a restriction, so all are copied but those that are listed here, and the operator learns
//! of each that is left out.

use std::{collections::BTreeMap, fmt, io, mem, path::Path};

use exequatur_core::{remote_text::sanitise, user_text};
use exequatur_ledger::membership::RegionInvitation;
use exequatur_membership::{read_file, resolve};
use exequatur_policy::{
    client::SecretHash,
    config::{secret_hash_text, shared_rules, with_users},
};
use serde_json::json;
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, TableLike, Value};

use super::shape::RouteArgument;
use crate::{CliError, Exit, files::parent};

/// Follows the errors of a copy, such as a condition that names a client which is not copied.
pub(super) const NEXT_STEP: &str = "\nIf a copied table names something that only the other region has, \
                                    give --like a copy of its file without that name.";

/// The tables that the invite has.
const OF_INVITE: [&str; 2] = ["provider", "claim"];
/// The tables about the other region itself: its machines, operators, teams, and agreements with regions.
const OF_REGION: [&str; 13] = [
    "admin",
    "border",
    "cluster",
    "folders",
    "inbound_border",
    "keys",
    "listen",
    "proxy",
    "region",
    "roles",
    "stand_in",
    "store",
    "teams",
];
/// The keys of `[audit]` with the destinations and the law of the other region.
const OF_ITS_AUDIT: [&str; 3] = ["archive", "minimum", "stream"];
/// The keys of a resource that list clients. Of these, the new region has only the gateway.
const CLIENT_LISTS: [&str; 2] = ["clients", "introspect_as"];
/// The keys of a resource that permit something to other clients or to other regions.
const PERMISSIONS: [&str; 3] = ["calls", "exchange_as", "introspect_in"];

/// What a new region takes from the file of another one.
pub(super) struct Services {
    /// Of the clients, it has only the one with routes.
    tables: DocumentMut,
    /// The algorithm of access tokens. Many services accept only one.
    pub(super) algorithm: Option<String>,
    /// The names of all that the copy lacks.
    pub(super) left_out: Vec<String>,
}

/// The reason why a file cannot be copied. Its text follows the name of the file.
#[derive(Debug)]
enum Unfit {
    /// The number of clients with routes is not one.
    Gateways(usize),
    /// The table with this name and position is not among the rules of the invite.
    OtherRule(&'static str, usize),
    /// The file of a condition cannot be read.
    Policies(String, io::Error),
    Syntax,
    /// The requests of the route `inner` would go to `outer`.
    Uncovered {
        inner: String,
        outer: String,
    },
    UnknownRoute {
        place: String,
        known: Vec<String>,
    },
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gateways(found) => write!(
                f,
                "has {found} clients with a `[[client.route]]`, and --like needs one: leave out that \
                 option, and copy the tables by hand"
            ),
            Self::OtherRule(name, number) => write!(
                f,
                "differs from the invite in its `[[{name}]]` number {number}, so the same services would \
                 get other tokens here: apply that file, and use an invite that its region writes afterwards"
            ),
            Self::Policies(file, error) => write!(
                f,
                "has a condition in `{file}`, which cannot be read: {error}. Put it where the file names it"
            ),
            Self::Syntax => {
                f.write_str("is not TOML: `exequatur config check --config FILE` shows the mistake")
            }
            Self::Uncovered { inner, outer } => write!(
                f,
                "has the route `{inner}` to a team's resource or across a border, which is not copied. It \
                 lies below `{outer}`, which would get its requests without its requirements: give --like a \
                 copy of the file in which that route has a `[[resource]]` of the file and no `border`, or \
                 which lacks both routes"
            ),
            Self::UnknownRoute { place, known } => write!(
                f,
                "has no route for `{place}`: give --route the host and path of one of {known:?}"
            ),
        }
    }
}

impl Services {
    /// Reads a region file. Each of `routes` replaces the service of the route with its host and path.
    pub(super) fn read(
        path: &Path,
        routes: &[RouteArgument],
        invitation: &RegionInvitation,
    ) -> Result<Self, CliError> {
        let text = read_text(path).map_err(|error| CliError::unread(path, error))?;
        let copied = Self::parse(&text, routes, &invitation.rules).and_then(|mut services| {
            services.keep_guarantees_for(&invitation.region.jurisdiction);
            services.include_policies(&parent(path)).map(|()| services)
        });
        copied.map_err(|why| {
            let text = format_args!("no file was written, because `{}` {why}", path.display());
            CliError::new(Exit::Local, text)
        })
    }

    fn parse(text: &str, routes: &[RouteArgument], invited: &str) -> Result<Self, Unfit> {
        exequatur_policy::config::check_nesting(text).map_err(|_| Unfit::Syntax)?;
        let mut tables: DocumentMut = text.parse().map_err(|_| Unfit::Syntax)?;
        let algorithm = tables
            .get("keys")
            .and_then(|keys| keys.get("access_token")?.get("algorithm")?.as_str());
        let algorithm = algorithm.map(str::to_owned);
        // The copy follows other tables, so a key without a header would become one of theirs.
        give_headers(&mut tables, |_| true);
        tables.retain(|_, item| !item.is_value());
        tables.set_trailing("");
        check_rules(&tables.to_string(), invited)?;
        tables.retain(|key, _| !OF_INVITE.contains(&key));

        let has_teams = tables.contains_key("teams");
        let mut left_out = Vec::new();
        remove(tables.as_table_mut(), &OF_REGION, |key| left_out.push(format!("`{key}`")));
        if let Some(audit) = tables.get_mut("audit").and_then(Item::as_table_like_mut) {
            remove(audit, &OF_ITS_AUDIT, |key| left_out.push(format!("`audit.{key}`")));
        }
        let mut own = Vec::new();
        for resource in tables_at(&mut tables, "resource") {
            own.extend(["id", "audience"].map(|key| text_at(resource, key).to_owned()));
            let id = sanitise(text_at(resource, "id"));
            remove(resource, &PERMISSIONS, |key| left_out.push(format!("`{key}` of `{id}`")));
        }
        let is_copied = |resource: &str| !has_teams || own.iter().any(|own| own == resource);
        let gateway = only_gateway(&mut tables, &mut left_out)?;
        if let Some(resources) = gateway.get_mut("resources").and_then(Item::as_array_mut) {
            resources.retain(|name| name.as_str().is_some_and(is_copied));
        }
        // A border belongs to the two regions that have approved it.
        let stays =
            |route: &Table| !route.contains_key("border") && is_copied(text_at(route, "resource"));
        left_out.extend(keep_routes(gateway, stays)?.iter().map(|at| format!("the route `{at}`")));
        routes.iter().try_for_each(|route| replace_service(gateway, route))?;
        Ok(Self { tables, algorithm, left_out })
    }

    /// Removes the guarantees that a region in this jurisdiction would break by reading a token.
    fn keep_guarantees_for(&mut self, jurisdiction: &str) {
        let Some(all) = self.tables.get_mut("never").and_then(Item::as_array_of_tables_mut) else {
            return;
        };
        all.retain(|guarantee| {
            let covers = texts_at(guarantee, "outside").contains(&jurisdiction);
            if !covers {
                let about = ["claims", "classes"].map(|key| texts_at(guarantee, key)).concat();
                let about = sanitise(&about.join(" and "));
                self.left_out
                    .push(format!("the guarantee for {about}, whose `outside` lacks this region"));
            }
            covers
        });
    }

    /// Replaces each file of a condition by its text, because the path is relative to `directory`.
    fn include_policies(&mut self, directory: &Path) -> Result<(), Unfit> {
        for condition in tables_at(&mut self.tables, "condition") {
            let Some(file) = condition.remove("file") else { continue };
            let file = file.as_str().unwrap_or_default();
            let text = read_text(&resolve(directory, file));
            let text = text.map_err(|error| Unfit::Policies(sanitise(file), error))?;
            set(condition, "policies", text.replace("\r\n", "\n"));
        }
        Ok(())
    }

    /// Returns each route with its service, as `--route` has them.
    pub(super) fn routes(&mut self) -> Vec<String> {
        tables_at(&mut self.tables, "client").flat_map(routes_of).collect()
    }

    /// Returns the resources that get the provider's id of each user. The operator must learn of them,
    /// because that decision was made for another region, under another law.
    pub(super) fn resources_with_provider_subjects(&mut self) -> Vec<String> {
        tables_at(&mut self.tables, "resource")
            .filter(|resource| {
                text_at(resource, "subject") == "provider"
                    || resource.contains_key("provider_subject_until")
            })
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
            // Its default is the id, and the provider still knows the former one.
            if !gateway.contains_key("provider_ids") {
                set(gateway, "provider_ids", Array::from_iter([former.as_str()]));
            }
        }
        for resource in tables_at(&mut self.tables, "resource") {
            for key in CLIENT_LISTS {
                let Some(listed) = resource.get(key).and_then(Item::as_array) else { continue };
                let has_gateway = listed.iter().any(|client| client.as_str() == Some(&former));
                set(resource, key, Array::from_iter(has_gateway.then_some(id)));
            }
        }
        // Another spelling of the former id is an unknown client, which the check of the file refuses.
        let [before, after] = [former.as_str(), id].map(|id| format!("Client::{id:?}"));
        for condition in tables_at(&mut self.tables, "condition") {
            let policies = text_at(condition, "policies");
            if policies.contains(&before) {
                let policies = policies.replace(&before, &after);
                set(condition, "policies", policies);
            }
        }
        self.tables.to_string()
    }
}

fn read_text(path: &Path) -> io::Result<String> {
    user_text::decode(&read_file(path)?).map_err(io::Error::other)
}

/// Writes the selected tables and arrays of tables with headers, if they are inline or dotted.
fn give_headers(table: &mut Table, is_selected: fn(&str) -> bool) {
    for (mut key, item) in table.iter_mut().filter(|(key, _)| is_selected(key.get())) {
        if item.is_value() {
            key.fmt();
        }
        *item = match mem::take(item).into_array_of_tables() {
            Ok(tables) => Item::ArrayOfTables(tables),
            Err(other) => other.into_table().map_or_else(|value| value, Item::Table),
        };
        if let Some(table) = item.as_table_mut().filter(|table| table.is_dotted()) {
            table.set_dotted(false);
            key.fmt();
        }
    }
}

fn remove(table: &mut dyn TableLike, keys: &[&str], mut on_removal: impl FnMut(&str)) {
    for key in keys {
        if table.remove(key).is_some() {
            on_removal(key);
        }
    }
}

/// Checks that the invite has each provider and claim rule of the file, apart from the region's users and
/// its way to the provider's keys.
fn check_rules(file: &str, invited: &str) -> Result<(), Unfit> {
    let [mut own, mut invited] = [file, invited]
        .map(|text| with_users(&shared_rules(text), "").parse::<DocumentMut>().unwrap_or_default());
    let described = |table: &mut Table| {
        table.remove("jwks_uri");
        content(&Value::InlineTable(mem::take(table).into_inline_table()))
    };
    for name in OF_INVITE {
        let known: Vec<_> = tables_at(&mut invited, name).map(described).collect();
        if let Some(index) =
            tables_at(&mut own, name).position(|own| !known.contains(&described(own)))
        {
            return Err(Unfit::OtherRule(name, index + 1));
        }
    }
    Ok(())
}

/// Returns a value without its spelling and its comments.
fn content(value: &Value) -> serde_json::Value {
    match value {
        Value::Array(items) => items.iter().map(content).collect(),
        Value::Boolean(flag) => json!(flag.value()),
        Value::Datetime(time) => json!(time.value().to_string()),
        Value::Float(number) => json!(number.value()),
        Value::InlineTable(table) => {
            json!(
                table.iter().map(|(key, value)| (key, content(value))).collect::<BTreeMap<_, _>>()
            )
        }
        Value::Integer(number) => json!(number.value()),
        Value::String(text) => json!(text.value()),
    }
}

/// Removes all clients but the one with routes, and returns that.
fn only_gateway<'t>(
    tables: &'t mut Table,
    left_out: &mut Vec<String>,
) -> Result<&'t mut Table, Unfit> {
    for client in tables_at(tables, "client") {
        give_headers(client, |key| key == "route");
    }
    if let Some(clients) = tables.get_mut("client").and_then(Item::as_array_of_tables_mut) {
        clients.retain(|client| {
            let is_gateway = client.get("route").is_some_and(Item::is_array_of_tables);
            if !is_gateway {
                left_out.push(format!("the client `{}`", sanitise(text_at(client, "id"))));
            }
            is_gateway
        });
    }
    let gateways: Vec<_> = tables_at(tables, "client").collect();
    let [gateway] = <[_; 1]>::try_from(gateways).map_err(|found| Unfit::Gateways(found.len()))?;
    let auth = gateway.get("auth").and_then(Item::as_table_like);
    if auth.is_some_and(|auth| auth.iter().any(|(key, _)| !key.starts_with("secret_"))) {
        left_out
            .push("the gateway's key or certificate in `auth`: it has only a secret".to_owned());
    }
    Ok(gateway)
}

/// Removes the routes that do not stay, and returns their hosts and paths.
fn keep_routes(gateway: &mut Table, stays: impl Fn(&Table) -> bool) -> Result<Vec<String>, Unfit> {
    let Some(routes) = gateway.get_mut("route").and_then(Item::as_array_of_tables_mut) else {
        return Ok(Vec::new());
    };
    let place = |route: &Table| sanitise(&["host", "path"].map(|key| text_at(route, key)).concat());
    let (kept, dropped): (Vec<&Table>, Vec<&Table>) = routes.iter().partition(|route| stays(route));
    for inner in &dropped {
        if let Some(outer) = kept.iter().find(|outer| extent(inner).starts_with(&extent(outer))) {
            return Err(Unfit::Uncovered { inner: place(inner), outer: place(outer) });
        }
    }
    let dropped = dropped.into_iter().map(place).collect();
    routes.retain(stays);
    Ok(dropped)
}

/// Returns the start of the URLs that a route may get. Many gateways ignore the port, and many servers the
/// case of a path.
fn extent(route: &Table) -> String {
    let host = text_at(route, "host");
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let name = name.map_or(host, |(name, _)| name).trim_end_matches('.');
    format!("{name}{}/", text_at(route, "path").trim_end_matches('/')).to_ascii_lowercase()
}

fn replace_service(gateway: &mut Table, new: &RouteArgument) -> Result<(), Unfit> {
    let known = routes_of(gateway);
    // A path matches by whole segments, so a slash at its end has no meaning.
    let is_same = |route: &&mut Table| {
        text_at(route, "host").eq_ignore_ascii_case(&new.host)
            && text_at(route, "path").trim_end_matches('/') == new.path.trim_end_matches('/')
    };
    let place = sanitise(&format!("{}{}", new.host, new.path));
    let route =
        tables_at(gateway, "route").find(is_same).ok_or(Unfit::UnknownRoute { place, known })?;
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

fn texts_at<'t>(table: &'t Table, key: &str) -> Vec<&'t str> {
    let items = table.get(key).and_then(Item::as_array).into_iter().flatten();
    items.filter_map(Value::as_str).collect()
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
        Services::parse(text, &[RouteArgument::parse(route).unwrap()], "")
            .map_err(|e| e.to_string())
    }

    #[test]
    fn nothing_is_copied_that_belongs_to_other_clients_or_to_a_border() {
        let mut services = parse(FILE, "api.example/orders=http://127.0.0.1:2").unwrap();
        assert_eq!(services.algorithm.as_deref(), Some("RS256"));
        assert_eq!(services.routes(), ["api.example/orders/=http://127.0.0.1:2"]);
        assert_eq!(
            services.left_out.join(", "),
            "`border`, `keys`, `exchange_as` of `shop`, `introspect_in` of `shop`, the client `job`, \
             the route `api.example/reports/`"
        );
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
provider_ids = ["gateway"]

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
        let mut services = Services::parse(&file, &[], "").unwrap();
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
