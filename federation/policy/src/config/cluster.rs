//! Reads `[cluster]` and `[admin]`, and checks `[listen]` and `federation.toml` against them.

use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

use exequatur_core::region::RegionId;

use super::{
    diagnostic::Report,
    federation::Federation,
    nodes,
    settings::{Admin, AdminAddress, ClusterSettings, Listen, NodeSettings, StoreEngine, TlsFiles},
    table::Table,
};
use crate::operator::{Role, Roles};

/// The maximum number of operators. A longer list should be replaced by one certificate for a
/// group.
const ROLES_MAX: usize = 256;

/// Reads `[cluster]`.
pub(super) fn cluster(root: &Table<'_>, report: &mut Report<'_>) -> Option<ClusterSettings> {
    let table = root.table("cluster")?;
    let (directory, anchor) = (table.text("directory"), table.text("anchor"));
    if let (Some(directory), Some(anchor)) = (&directory, &anchor)
        && lies_in(&anchor.value, &directory.value)
    {
        let message = "the anchor is inside the cluster's directory, so both would be lost or \
                       restored together";
        let hint = "choose a file outside the directory, preferably on another disk".to_owned();
        report.error(&anchor.location, message, Some(hint));
    }
    let address = table.text("address").and_then(|text| nodes::address(text, report));
    let tls = if table.has("tls") { Some(tls(&table)?) } else { None };
    Some(ClusterSettings { directory: directory?.value, anchor: anchor?.value, address, tls })
}

/// Puts files of the node next to an SQLite database if the region file does not place them. The
/// node may write there, but possibly not next to the region file.
pub(super) fn place_beside_database(root: &Table<'_>, settings: &mut NodeSettings) {
    let NodeSettings { store, cluster, listen, .. } = settings;
    let StoreEngine::Sqlite(database) = &store.engine else { return };
    let Some((location, _)) = database.rsplit_once('/') else { return };
    let is_default = |table: &str, key| root.table(table).is_some_and(|table| !table.has(key));
    let beside = |file: &str| format!("{location}/{file}");
    if is_default("cluster", "directory") {
        cluster.directory = beside(&cluster.directory);
    }
    if is_default("cluster", "anchor") {
        cluster.anchor = beside(&cluster.anchor);
    }
    if let AdminAddress::Unix(socket) = &mut listen.admin
        && is_default("listen", "admin")
    {
        *socket = beside(socket);
    }
}

/// Reads `[admin]`. Returns `Some(None)` if the file has no such table.
pub(super) fn admin(root: &Table<'_>, report: &mut Report<'_>) -> Option<Option<Admin>> {
    if !root.has("admin") {
        return Some(None);
    }
    let table = root.table("admin")?;
    let mut roles = BTreeMap::new();
    for (name, role) in table.pairs("roles") {
        if !name.starts_with("spiffe://") {
            let message = format!("`{name}` is not the SAN URI of an operator's certificate");
            let hint = "use a URI such as \"spiffe://example/operator/audit\"".to_owned();
            report.error(&role.location, message, Some(hint));
        }
        let role = Role::ALL.into_iter().find(|known| role.value.as_str() == Some(known.as_str()));
        roles.extend(role.map(|role| (name, role)));
    }
    if table.has("roles") && roles.is_empty() {
        let message = "`roles` is empty, so every operator would be refused";
        report.error(&table.location_of("roles"), message, None);
    }
    if roles.len() > ROLES_MAX {
        let message = format!("`roles` has more than {ROLES_MAX} names");
        report.error(&table.location_of("roles"), message, None);
    }
    let (tls, client_ca) = (tls(&table), table.text("client_ca"));
    Some(Some(Admin { tls: tls?, client_ca: client_ca?.value, roles: Roles::new(roles) }))
}

fn tls(table: &Table<'_>) -> Option<TlsFiles> {
    let tls = table.table("tls")?;
    Some(TlsFiles {
        certificate: tls.text("certificate")?.value,
        private_key: tls.text("private_key")?.value,
    })
}

/// Checks that the tables required by the listeners exist.
pub(super) fn check_listeners(root: &Table<'_>, listen: &Listen, report: &mut Report<'_>) {
    let Some(table) = root.table("listen") else { return };
    if has_certificate(root) && listen.peer.is_none() {
        let message = "`cluster.tls` needs `listen.peer`: other nodes could not reach this one";
        let hint = "write peer = \"0.0.0.0:8445\" under [listen]".to_owned();
        report.error(&root.location_of("cluster"), message, Some(hint));
    }
    if matches!(listen.admin, AdminAddress::Tcp(_)) && !root.has("admin") {
        let message =
            "the operator's service would listen on the network, but `[admin]` is missing";
        let hint = "add the table `[admin]`, or listen on \"unix:/path\"".to_owned();
        report.error(&table.location_of("admin"), message, Some(hint));
    }
}

/// Checks the region's file against the region's entry in `federation.toml`.
pub(super) fn check_federation(
    root: &Table<'_>,
    here: &RegionId,
    federation: &Federation,
    report: &mut Report<'_>,
) {
    let Some(settings) = &federation.settings else { return };
    let Some(region) = settings.regions.get(here) else { return };
    let nodes: usize = settings.regions.values().map(|region| region.nodes.len()).sum();
    let store = root.table("store").and_then(|store| store.text("url"));
    if let Some(url) = store.filter(|url| url.value.starts_with("sqlite:"))
        && has_peers(root)
        && settings.is_alone(here)
    {
        let message = "no other machine can use this database, so `listen.peer` has no effect yet";
        let hint =
            "use PostgreSQL to run the region on several machines, or invite another region \
                    with `exequatur region invite`"
                .to_owned();
        report.warning(&url.location, message, Some(hint));
    }
    if !has_peers(root) && nodes > region.nodes.len().min(1) {
        let message = "federation.toml lists other nodes, but this one has no `listen.peer` for \
                       connections with them";
        let hint = "write peer = \"0.0.0.0:8445\" under [listen]".to_owned();
        report.error(&root.location_of("region"), message, Some(hint));
    }
    // Before `exequatur init`, the region has no identity key, and possibly no CA either.
    if has_peers(root) && has_certificate(root) && region.identity.is_some() && region.ca.is_none()
    {
        let message = format!(
            "other nodes would refuse the certificate in `cluster.tls`: `{here}` has no `ca` in \
             federation.toml"
        );
        let hint = "write ca = \"FILE\" in its [[region]], or remove `cluster.tls`".to_owned();
        report.error(&root.location_of("cluster"), message, Some(hint));
    }
    if region.number.is_none() && settings.regions.values().any(|other| other.number.is_some()) {
        let message = format!("`{here}` has no `number` in federation.toml");
        let hint = "write number = … in its [[region]]. If the region was on a single machine, the \
                    number is 1";
        report.error(&root.location_of("region"), message, Some(hint.to_owned()));
    }
}

/// Returns whether the node connects with others. A region on a single machine does not.
pub(super) fn has_peers(root: &Table<'_>) -> bool {
    root.table("listen").is_some_and(|listen| listen.has("peer"))
}

/// Returns whether the node has a certificate of its region's CA for connections with others.
fn has_certificate(root: &Table<'_>) -> bool {
    root.table("cluster").is_some_and(|cluster| cluster.has("tls"))
}

/// Returns whether a path is inside a directory, judged by the text alone. A relative and an
/// absolute path cannot be compared.
fn lies_in(path: &str, directory: &str) -> bool {
    let (path, directory) = (plain(path), plain(directory));
    path.is_absolute() == directory.is_absolute() && path.starts_with(directory)
}

/// Removes `.` from a path, and `..` where the text allows it.
fn plain(path: &str) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in Path::new(path).components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if plain.file_name().is_some() => {
                plain.pop();
            }
            Component::ParentDir
            | Component::Normal(_)
            | Component::Prefix(_)
            | Component::RootDir => plain.push(part),
        }
    }
    plain
}
