//! Reads `[cluster]` and `[admin]`.

use std::path::{Component, Path, PathBuf};

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    key::{At, Key, Required},
    listen::TlsTable,
    scalar::AuthoritiesFile,
    schema::Mark,
    settings::{Admin, ClusterSettings, StoreEngine, StoreSettings},
};
use crate::machine::{MachineName, MachineNameError};

/// The maximum length of a host name (RFC 1035 section 2.3.4).
const HOST_BYTES_MAX: usize = 253;

#[derive(Deserialize, JsonSchema)]
pub(super) struct ClusterTable {
    /// Name of this machine in `exequatur status`, commands and metrics: up to 64 letters, digits,
    /// `-`, `.` and `_`. The default is the name of the host, which in Kubernetes is that of the pod.
    /// Other regions see it.
    pub(super) name: Key<String>,
    /// Directory of the Raft log, the snapshots and the node's key, created by `exequatur init`. Do
    /// not include it in backups: a node with an older directory is refused. The default is in the
    /// directory of an SQLite database, or else of the region file. For a region file in /etc/exequatur
    /// and PostgreSQL it is in /var/lib/exequatur.
    #[schemars(extend("default" = "cluster"), transform = Mark::BesideDatabase)]
    pub(super) directory: Key<String>,
    /// File that shows whether the directory was wiped or restored. It must be outside that
    /// directory, preferably on another disk. The default is next to the default directory.
    #[schemars(extend("default" = "cluster.rollback_guard"), transform = Mark::BesideDatabase)]
    pub(super) rollback_guard: Key<String>,
    /// Host and port at which other machines and regions reach this one. The default is
    /// `listen.peer`, or for `0.0.0.0` the address from which the machine reaches the database. If
    /// machines share one file, the environment variable `EXEQUATUR_CLUSTER_ADDRESS` overrides this key.
    pub(super) address: Key<String>,
    /// This node's certificate for other nodes, with the SAN URI
    /// `spiffe://FEDERATION/region/REGION/node/ID`. A CA in `region.ca` must have signed it.
    /// Without it, the region's identity key signs the certificate.
    pub(super) tls: Key<TlsTable>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct AdminTable {
    /// Certificate of the admin API.
    pub(super) tls: Required<TlsTable>,
    /// PEM file of the CA that signs operators' certificates.
    pub(super) client_ca: Required<AuthoritiesFile>,
}

/// Reads `[cluster]`.
pub(super) fn cluster(key: &Key<ClusterTable>, report: &mut Report<'_>) -> Option<ClusterSettings> {
    let table = key.at()?;
    let directory = table.directory.text();
    let rollback_guard = table.rollback_guard.text();
    if let (Some(directory), Some(rollback_guard)) = (&directory, &rollback_guard)
        && lies_in(&rollback_guard.value, &directory.value)
    {
        let message = "the rollback guard is inside the cluster's directory, so both would be lost or \
                       restored together";
        let hint = "choose a file outside the directory, preferably on another disk".to_owned();
        report.error(&rollback_guard.location, message, Some(hint));
    }
    let address = table.address.text().and_then(|text| address(text, report));
    let tls = if table.tls.is_set { Some(table.tls.get()?.files()?) } else { None };
    let name = table.name.text().and_then(|text| machine_name(&text, report));
    Some(ClusterSettings {
        name,
        directory: directory?.value,
        rollback_guard: rollback_guard?.value,
        is_directory_unplaced: false,
        is_guard_unplaced: false,
        address,
        tls,
    })
}

fn machine_name(text: &At<String>, report: &mut Report<'_>) -> Option<MachineName> {
    let refuse = |error: &MachineNameError| {
        let hint = "write, for example, eu-2, or remove the key to use the host's name".to_owned();
        report.error(&text.location, format!("`{}` is not valid: {error}", text.value), Some(hint));
    };
    MachineName::new(&text.value).inspect_err(refuse).ok()
}

/// Puts files of the node next to an SQLite database if the region file does not place them. The
/// node may write there, but possibly not next to the region file.
pub(super) fn place_beside_database(
    key: &Key<ClusterTable>,
    store: &StoreSettings,
    cluster: &mut ClusterSettings,
) {
    let Some(table) = key.get() else { return };
    let StoreEngine::Sqlite(database) = &store.engine else {
        cluster.is_directory_unplaced = !table.directory.is_set;
        cluster.is_guard_unplaced = !table.rollback_guard.is_set;
        return;
    };
    let Some((location, _)) = database.rsplit_once('/') else { return };
    let beside = |file: &str| format!("{location}/{file}");
    if !table.directory.is_set {
        cluster.directory = beside(&cluster.directory);
    }
    if !table.rollback_guard.is_set {
        cluster.rollback_guard = beside(&cluster.rollback_guard);
    }
}

/// Reads `[admin]`. Returns `Some(None)` if the file has no such table.
pub(super) fn admin(key: &Key<AdminTable>) -> Option<Option<Admin>> {
    if !key.is_set {
        return Some(None);
    }
    let table = key.at()?;
    let tls = table.tls.get()?.files()?;
    let client_ca = table.client_ca.string()?;
    Some(Some(Admin { tls, client_ca }))
}

/// Returns why a text is not a host and port. An IPv6 address needs brackets.
#[must_use]
pub fn address_fault(text: &str) -> Option<&'static str> {
    match text.rsplit_once(':') {
        Some((host, port)) if is_host(host) => {
            let digits = port.bytes().all(|b| b.is_ascii_digit());
            let is_port = digits && port.parse::<u16>().is_ok_and(|port| port != 0);
            (!is_port).then_some("the port is not a number from 1 to 65535")
        }
        Some(_) => Some("the host is neither a name nor an address"),
        None => Some("the port is missing"),
    }
}

fn address(text: At<String>, report: &mut Report<'_>) -> Option<String> {
    let Some(fault) = address_fault(&text.value) else { return Some(text.value) };
    let message = format!("`{}` is not a valid node address: {fault}", text.value);
    let hint =
        "write, for example, eu1.example:8445, 192.0.2.7:8445 or [2001:db8::7]:8445".to_owned();
    report.error(&text.location, message, Some(hint));
    None
}

fn is_host(text: &str) -> bool {
    if let Some(inner) = text.strip_prefix('[').and_then(|t| t.strip_suffix(']')) {
        return inner.parse::<std::net::Ipv6Addr>().is_ok();
    }
    let plain = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'.';
    let sized = !text.is_empty() && text.len() <= HOST_BYTES_MAX;
    sized && text.bytes().all(plain) && !text.starts_with(['.', '-'])
}

/// Returns whether a path is inside a directory, judged by the text alone. A relative and an
/// absolute path cannot be compared.
fn lies_in(path: &str, directory: &str) -> bool {
    let path = plain(path);
    let directory = plain(directory);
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
