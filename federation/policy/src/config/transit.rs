//! `[keys.transit]`: keys in the Transit secrets engine of Vault or OpenBao.

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    key::{At, Key, KeyState, List, Required, present},
    scalar::{MachineFile, SecretFile},
    settings::{Transit, TransitAuth},
    uri,
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct TransitTable {
    /// URLs of the servers of one cluster, or of its load balancer, as in `https://vault.example:8200`.
    /// The node follows a standby's redirect only to one of them, and uses no proxy.
    pub(super) addresses: Required<List<String>>,
    /// Path of a Transit secrets engine that only this region uses.
    pub(super) mount: Required<String>,
    /// Namespace of the engine and of the auth method.
    pub(super) namespace: Key<String>,
    /// PEM file of CAs that verify the servers' TLS certificates, in place of the system's.
    pub(super) ca_file: Key<MachineFile>,
    /// Logs in with the token of a Kubernetes service account.
    pub(super) kubernetes: Key<KubernetesTable>,
    /// Logs in with AppRole.
    pub(super) approle: Key<AppRoleTable>,
    /// File with a token, in place of a login. The node renews the token, and reads the file again before
    /// each renewal and when the token has ended.
    pub(super) token_file: Key<SecretFile>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct KubernetesTable {
    /// Name of the role in Vault.
    pub(super) role: Required<String>,
    /// File with the token of the service account. The node reads it at each login.
    pub(super) token_file: Required<SecretFile>,
    /// Path of the auth method below `auth/`.
    #[schemars(extend("default" = "kubernetes"))]
    pub(super) mount: Key<String>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct AppRoleTable {
    /// The role ID.
    pub(super) role_id: Required<String>,
    /// File with a secret ID that can be used any number of times. The node reads it at each login.
    pub(super) secret_id_file: Required<SecretFile>,
    /// Path of the auth method below `auth/`.
    #[schemars(extend("default" = "approle"))]
    pub(super) mount: Key<String>,
}

pub(super) fn transit(table: &At<TransitTable>, report: &mut Report<'_>) -> Option<Transit> {
    let addresses = table.addresses.texts();
    if table.addresses.is_set && addresses.is_empty() {
        report.error(&table.addresses.location, "`addresses` must contain at least one URL", None);
    }
    let addresses = addresses.iter().filter_map(|text| address(text, report)).collect();
    let mount = path(&table.mount, report);
    let namespace = path(&table.namespace, report);
    let auth = auth(table, report)?;
    let ca_file = table.ca_file.string();
    Some(Transit { addresses, mount: mount?, namespace, ca_file, auth })
}

fn address(text: &At<String>, report: &mut Report<'_>) -> Option<String> {
    let url = uri::url(text, report)?;
    if url.uri().path() != "/" {
        let hint = "write only scheme, host and port, as in https://vault.example:8200";
        report.error(&text.location, "the address of Vault has a path", Some(hint.to_owned()));
    }
    Some(url.as_str().to_owned())
}

fn auth(table: &At<TransitTable>, report: &mut Report<'_>) -> Option<TransitAuth> {
    let methods: [&KeyState; 3] = [&table.kubernetes, &table.approle, &table.token_file];
    if present(&methods).len() != 1 {
        let message = "`transit` needs exactly one of `kubernetes`, `approle` and `token_file`";
        report.error(&table.location, message, None);
        return None;
    }
    if let Some(KubernetesTable { role, token_file, mount }) = table.kubernetes.get() {
        let mount = path(mount, report)?;
        let role = role.string()?;
        return Some(TransitAuth::Kubernetes { mount, role, token_file: token_file.string()? });
    }
    if let Some(AppRoleTable { role_id, secret_id_file, mount }) = table.approle.get() {
        let mount = path(mount, report)?;
        let role_id = role_id.string()?;
        return Some(TransitAuth::AppRole {
            mount,
            role_id,
            secret_id_file: secret_id_file.string()?,
        });
    }
    let file = table.token_file.text()?;
    if ["hvs.", "hvb."].iter().any(|prefix| file.value.starts_with(prefix)) {
        report.cover(file.location.span.clone());
        report.error(
            &file.location,
            "`token_file` is a token: write it to a file, and name that",
            None,
        );
    }
    Some(TransitAuth::TokenFile(file.value))
}

/// Reads a path in Vault, which prints them with a slash at the end.
fn path<const REQUIRED: bool>(
    key: &Key<String, REQUIRED>,
    report: &mut Report<'_>,
) -> Option<String> {
    let text = key.text()?;
    let path = text.value.trim_matches('/');
    if !uri::is_plain_path(path) {
        let message = format!("`{}` is not a path in Vault", text.value);
        let hint = "write names of letters, digits and `-_.`, separated by `/`".to_owned();
        report.error(&text.location, message, Some(hint));
    }
    Some(path.to_owned())
}
