//! Names the places to which a recovered node will write. Its revision comes from a backup, so an operator
//! may not expect them.

use exequatur_membership::{LoadedConfig, resolve};
use exequatur_policy::config::{ArchiveTarget, KeyStoreSettings, StoreEngine, StreamTarget};

/// What the plan of a rehearsal says of the places that the real region writes to.
const NOT_IN_REHEARSAL: &str =
    "nothing else: no archive, stream, collector, provider or other region";

/// Returns one line for each place, besides the node's own directories.
pub(super) fn describe(configured: &LoadedConfig, is_rehearsal: bool) -> Vec<String> {
    let mut places = storage(configured).to_vec();
    if is_rehearsal {
        places.push(NOT_IN_REHEARSAL.to_owned());
        return places;
    }
    places.extend(audit_copies(configured));
    places.extend(servers(configured));
    places.push("the collector of traces, if the node's environment names one".to_owned());
    places
}

fn path(configured: &LoadedConfig, name: &str) -> String {
    format!("`{}`", resolve(&configured.directory, name).display())
}

fn storage(configured: &LoadedConfig) -> [String; 2] {
    let settings = &configured.compiled.settings;
    let database = match &settings.store.engine {
        // The URL of a valid file has no password.
        StoreEngine::Postgres(url) => format!("`{url}`"),
        StoreEngine::Sqlite(file) => path(configured, file),
    };
    let keys = match &settings.keys.store {
        KeyStoreSettings::AwsKms(kms) => {
            format!("`alias/{}` in AWS KMS, {}", kms.alias_prefix, kms.region)
        }
        KeyStoreSettings::Pkcs11 { module, .. } => {
            format!("the HSM of {}", path(configured, module))
        }
        KeyStoreSettings::Software { file, .. } => path(configured, file),
        KeyStoreSettings::Transit(transit) => {
            format!("the mount `{}` at {}", transit.mount, transit.addresses.join(", "))
        }
    };
    [format!("the database: {database}"), format!("the key store: {keys}")]
}

fn audit_copies(configured: &LoadedConfig) -> Vec<String> {
    let audit = &configured.compiled.settings.audit;
    let archives = audit.archives.iter().map(|archive| {
        let place = match &archive.to {
            ArchiveTarget::Bucket(bucket) => {
                format!("`s3://{}/{}` at {}", bucket.name, bucket.prefix, bucket.endpoint)
            }
            ArchiveTarget::Folder(folder) => format!("`file:{folder}`"),
        };
        format!("the archive `{}`: {place}", archive.name)
    });
    let streams = audit.streams.iter().map(|stream| {
        let place = match &stream.to {
            StreamTarget::File(file) => format!("`file:{file}`"),
            StreamTarget::StandardOutput => "standard output".to_owned(),
        };
        format!("the audit stream `{}`: {place}", stream.name)
    });
    archives.chain(streams).collect()
}

fn servers(configured: &LoadedConfig) -> Vec<String> {
    let compiled = &configured.compiled;
    let mut places = Vec::new();
    for (name, region) in &compiled.federation.regions {
        if *name != compiled.policy.region && region.identity.is_some() {
            places.push(format!("the nodes of the region {name}"));
        }
    }
    for (issuer, provider) in &compiled.policy.providers {
        // A provider is listed under each of its aliases too.
        if *issuer != provider.issuer {
            continue;
        }
        let fetch = compiled.settings.providers.get(issuer);
        if fetch.is_some_and(|fetch| fetch.introspection.is_some()) {
            places.push(format!("the introspection endpoint of {issuer}"));
        }
        if provider.user_api.is_some() {
            places.push(format!("the user API of {issuer}"));
        }
        let forwarded = provider.forward_logouts.keys();
        places.extend(forwarded.map(|region| format!("{region}, with the logouts of {issuer}")));
    }
    places
}
