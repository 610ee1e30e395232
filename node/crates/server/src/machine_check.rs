//! Finds faults of the machine that would prevent the node from starting: in its key store and
//! secrets, in its certificate for other nodes, in its database, and at the place of its socket for operators.

use std::sync::Arc;

use exequatur_admin_api::check_socket_path;
use exequatur_membership::{
    LoadedConfig, MemberMachine as _, SecretsError, StoredSecrets, admin_socket,
    check_peer_certificate, location, log_binding, node_id,
};
use exequatur_platform::{error_chain::with_causes, seams::Seams};
use exequatur_policy::config::{KeyStoreSettings, Listen, StoreEngine};
use exequatur_store::{Binding, LogId, OpenError, OpenMode, open};

use crate::{
    node::{Host, StartError, revision_builder},
    revision::{FileFault, FileFaultKind, PrepareError},
};

/// Finds the faults of this machine. Call this only on the machine of the node. `files` are the
/// faults of the named files. If there are any, keys and secrets are not loaded, because that would
/// report the same faults again.
pub async fn check_machine(
    configured: &LoadedConfig,
    files: &[FileFault],
    seams: Seams,
) -> Vec<FileFault> {
    let settings = &configured.compiled.settings;
    let fault =
        |key, value, message| FileFault { key, value, kind: FileFaultKind::Unusable, message };
    let mut faults = Vec::new();
    let database = open_database(configured).await;
    if files.is_empty()
        && let (Some(tls), Ok(node)) = (&settings.cluster.tls, node_id(configured))
        && let Err(error) = check_peer_certificate(configured, node, Arc::clone(&seams.clock)).await
    {
        faults.push(fault("certificate", tls.certificate.clone(), with_causes(&error)));
    }
    if files.is_empty()
        && let Err(error) = load_keys(configured, seams).await
        // A fault of the database is reported below.
        && !(database.is_err() && matches!(error, StartError::Secrets(SecretsError::Database(_))))
    {
        let (key, value) = faulty_setting(configured, &error);
        faults.push(fault(key, value.to_owned(), with_causes(&error)));
    }
    if let Err(error) = check_socket_path(&admin_socket(&configured.state)) {
        faults.push(fault(
            "name",
            configured.compiled.policy.region.to_string(),
            with_causes(&error),
        ));
    }
    let Listen { public, mtls, peer, admin, operations, .. } = settings.listen;
    let public = [("public", public), ("mtls", mtls), ("operations", Some(operations))];
    for (key, address) in public.into_iter().chain([("peer", peer), ("admin", admin)]) {
        // The running node may occupy the port, so port 0 tests only the address.
        if let Some(address) = address
            && let Err(error) = std::net::TcpListener::bind((address.ip(), 0))
        {
            let message = format!("this machine cannot listen on {}: {error}", address.ip());
            faults.push(fault(key, address.to_string(), message));
        }
    }
    if let Err(error) = database {
        let url = match &settings.store.engine {
            StoreEngine::Postgres(url) => url.clone(),
            StoreEngine::Sqlite(path) => format!("sqlite:{path}"),
        };
        faults.push(fault("url", url, with_causes(&error)));
    }
    faults
}

/// Loads keys and secrets as a node does at its start. This changes nothing and takes no lock.
async fn load_keys(configured: &LoadedConfig, seams: Seams) -> Result<(), StartError> {
    let host = Arc::new(Host::new(seams));
    let keys = host.open_keys(configured)?;
    let secrets = StoredSecrets::read(configured).await?.open(keys.as_ref())?;
    revision_builder(host, keys, secrets).prepare(configured.clone(), None)?;
    Ok(())
}

/// Returns the key and the value in the region file at which an error of [`load_keys`] is shown.
fn faulty_setting<'c>(configured: &'c LoadedConfig, error: &StartError) -> (&'static str, &'c str) {
    let secret = configured.compiled.files.iter().find(|file| file.key == "secret_file");
    let is_elsewhere = matches!(error, StartError::Secrets(SecretsError::Undecryptable { .. }));
    match (secret, &configured.compiled.settings.keys.store) {
        (Some(file), _) if matches!(error, StartError::Revision(PrepareError::Introspector(_))) => {
            (file.key, &file.path)
        }
        (_, KeyStoreSettings::AwsKms(kms)) if is_elsewhere => {
            ("alias_prefix", kms.alias_prefix.as_str())
        }
        (_, KeyStoreSettings::AwsKms(_)) => ("store", "aws-kms"),
        (_, KeyStoreSettings::Pkcs11 { .. }) => ("store", "pkcs11"),
        (_, KeyStoreSettings::Software { .. }) => ("store", "software"),
        (_, KeyStoreSettings::Transit(_)) => ("store", "transit"),
    }
}

/// Opens the region's database for reading, which is possible while the node runs, and closes it.
async fn open_database(configured: &LoadedConfig) -> Result<(), OpenError> {
    let region = &configured.compiled.policy.region;
    // Without a node, the database has no log for it, which the error says.
    let binding = match node_id(configured) {
        Ok(node) => log_binding(region, node),
        Err(_) => Binding::for_node(region.clone(), LogId(0)),
    };
    let place = location(&configured.compiled.settings, &configured.directory);
    match open(&place, &binding, OpenMode::Read).await {
        Ok(store) => {
            store.close().await;
            Ok(())
        }
        Err(error) if error.is_older_schema() => Ok(()),
        Err(error) => Err(error),
    }
}
