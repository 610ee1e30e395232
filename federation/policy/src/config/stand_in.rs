//! `[[stand_in]]`: other regions whose users this region serves while they are out of service. Each
//! table names a copy of such a region's file.
//!
//! Other people write that copy. So its paths are only names, which `files` maps to files of this
//! region. It selects no credential, and has no effect on the providers of other regions.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use exequatur_core::region::RegionId;
use exequatur_verify::jose::Algorithm;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    CompiledConfig, ConfigFile, ConfigPart, FileContent, Files, NamedFile, SourceFile, cluster,
    compile_with,
    diagnostic::{Report, Severity},
    federation::{Federation, region_id},
    key::{At, Key, List, Map, Required},
    region::RegionFile,
    scalar::{BearerTokenFile, PolicyFile, SecretFile},
    schema::Mark,
    settings::{KeyLocation, NodeSettings, UpstreamFetch, UpstreamIntrospection},
};
use crate::{
    client::{Client, ClientAuth, ClientId},
    region_policy::RegionPolicy,
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct StandInTable {
    /// The other region, whose `stand_ins` in federation.toml name this one.
    #[schemars(transform = Mark::Id)]
    pub(super) region: Required<String>,
    /// An unchanged copy of that region's file. The node opens no path that the copy names.
    pub(super) file: Required<PolicyFile>,
    /// Table from each path that the copy names for clients, conditions, `ca_file` and `jwks_file` to the
    /// file that this region reads in its place. None by default.
    pub(super) files: Key<Map<PolicyFile>>,
    /// For providers that have `bearer_token_file` in the copy: table from their `jwks_uri`, or else
    /// their issuer, to the file with this region's own token for that server.
    pub(super) bearer_token_files: Key<Map<BearerTokenFile>>,
    /// This region's own credentials at the provider that has `introspection` in the copy.
    pub(super) introspection: Key<CredentialsTable>,
    /// Resources of the copy that this region, or another one that it stands in for, has too. The
    /// copy then decides who gets tokens for them that this region's key signs. By default such a
    /// resource is an error.
    pub(super) shared_resources: Key<List<String>>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct CredentialsTable {
    /// The only URL that gets the secret. The copy must name the same.
    pub(super) endpoint: Required<String>,
    /// This region's client id at the provider.
    pub(super) client_id: Required<String>,
    /// File with the client's secret, for its owner alone.
    pub(super) secret_file: Required<SecretFile>,
}

/// Reads the policies of these regions as this region applies them, and adds their providers to
/// the settings.
pub(super) fn compile(
    root: &At<RegionFile>,
    here: &RegionPolicy,
    settings: &mut NodeSettings,
    federation: &Federation,
    source: &SourceFile,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Vec<RegionPolicy> {
    let mut homes: Vec<(&At<StandInTable>, RegionPolicy)> = Vec::new();
    for table in root.stand_in.items() {
        let region = region_id(table.region.text(), report);
        let (Some(region), Some(file)) = (region, table.file.text()) else { continue };
        let Some(CompiledConfig { policy, settings: theirs, .. }) =
            their_policy(table, &file, source, files, report)
        else {
            continue;
        };
        let location = &table.region.location;
        if let Some((message, hint)) = objection(&region, &policy, here, federation) {
            report.error(location, message, Some(hint));
        } else if homes.iter().any(|(_, known)| known.region == region) {
            report.error(location, format!("`{region}` is listed twice"), None);
        } else {
            let upstreams = localise(theirs.upstreams, table, report);
            settings.stand_in_upstreams.insert(region.clone(), upstreams);
            let bring = |client: &Client| matches!(client.auth, ClientAuth::Certificate(_));
            if here.certificate_base.is_none() && policy.clients.values().any(bring) {
                let message = format!(
                    "this region cannot serve clients of `{region}` that authenticate with \
                    certificates"
                );
                let hint = "set `mtls` under [listen] to an address and port".to_owned();
                report.warning(location, message, Some(hint));
            }
            let mut policy = policy.served_by(here);
            // Services of the other region may only support its signature algorithm.
            let rsa = [Algorithm::Ps256, Algorithm::Rs256].contains(&theirs.keys.algorithm);
            for resource in policy.resources.values_mut().filter(|_| rsa) {
                resource.algorithm = resource.algorithm.or(Some(theirs.keys.algorithm));
            }
            homes.push((table, policy));
        }
    }
    check_resources(&homes, here, report);
    if let Some(table) = root.stand_in.items().first().filter(|_| !cluster::has_peers(root)) {
        let message =
            "`[[stand_in]]` needs `listen.peer`: the regions decide when a stand-in takes over";
        report.error(&table.location, message, None);
    }
    homes.into_iter().map(|(_, policy)| policy).collect()
}

/// Returns the files of this region that replace `ca_file` and `jwks_file` of the copies.
pub(super) fn named_files(settings: &NodeSettings) -> Vec<NamedFile> {
    let mut files = Vec::new();
    for fetch in settings.stand_in_upstreams.values().flat_map(BTreeMap::values) {
        let keys = if let KeyLocation::File(path) = &fetch.keys { Some(path) } else { None };
        for (key, path, content) in [
            ("ca_file", fetch.ca_file.as_ref(), FileContent::Authorities),
            ("jwks_file", keys, FileContent::KeySet),
        ] {
            let Some(path) = path.cloned() else { continue };
            let (named_in, part) = (ConfigFile::Region, ConfigPart::Revision);
            let file = NamedFile { named_in, key, path, content, part };
            if !files.contains(&file) {
                files.push(file);
            }
        }
    }
    files
}

/// Warns of clients with secrets in a region that has stand-ins.
pub(super) fn warn_of_secrets(
    root: &At<RegionFile>,
    policy: &RegionPolicy,
    report: &mut Report<'_>,
) {
    if policy.stand_in_issuers.is_empty() {
        return;
    }
    for table in root.client.items() {
        let client = table.id.text().and_then(|id| policy.clients.get(&ClientId::new(&id.value)));
        if let Some(Client { id, auth: ClientAuth::Secret { .. }, .. }) = client {
            let message =
                format!("`{id}` sends its secret to a stand-in, which can then use it here");
            let hint = "use `private_key_jwt`: an assertion is valid at one issuer only".to_owned();
            report.warning(&table.id.location, message, Some(hint));
        }
    }
}

/// Refuses resources that belong to several regions, unless this region's file permits it. The
/// same key signs the tokens for all of them.
fn check_resources(
    homes: &[(&At<StandInTable>, RegionPolicy)],
    here: &RegionPolicy,
    report: &mut Report<'_>,
) {
    for (table, home) in homes {
        let shared = table.shared_resources.strings();
        for id in home.resources.keys().filter(|id| !shared.contains(id)) {
            let mut all = std::iter::once(here).chain(homes.iter().map(|(_, other)| other));
            let has_it = |other: &&RegionPolicy| {
                other.region != home.region && other.resources.contains_key(id)
            };
            let Some(other) = all.find(has_it) else { continue };
            let (home, other) = (&home.region, &other.region);
            let message = format!("the resource `{id}` of `{home}` is also one of `{other}`");
            let hint = format!(
                "give it another id in one region. If `{home}` may decide who gets tokens for it \
                 here, add it to `shared_resources`"
            );
            report.error(&table.file.location, message, Some(hint));
        }
    }
}

/// Returns the reason why this region may not serve another region's users, with a hint.
fn objection(
    region: &RegionId,
    policy: &RegionPolicy,
    here: &RegionPolicy,
    federation: &Federation,
) -> Option<(String, String)> {
    if policy.region != *region {
        let hint = format!("name the file of `{region}`");
        return Some((format!("the file is for the region `{}`", policy.region), hint));
    }
    let regions = federation.settings.as_ref().map(|settings| &settings.regions);
    let declared = regions.and_then(|regions| regions.get(region)).map(|of| &of.stand_ins);
    if !declared.is_some_and(|stand_ins| stand_ins.contains(&here.region)) {
        let message = format!("`{}` is not a stand-in of `{region}`", here.region);
        let hint = "add it to `stand_ins` of that region in federation.toml, and activate that policy \
                    first. If it is in force, copy `policy.toml` of `cluster.directory` over federation.toml";
        return Some((message, hint.to_owned()));
    }
    if !policy.may_be_served_under(&here.jurisdiction) {
        let (theirs, ours) = (&policy.jurisdiction, &here.jurisdiction);
        let message =
            format!("users of `{region}` are under the jurisdiction {theirs}, not {ours}");
        let hint = format!(
            "write `served_under = [\"{ours}\"]` under [region] in the file of that region"
        );
        return Some((message, hint));
    }
    None
}

fn their_policy(
    table: &At<StandInTable>,
    file: &At<String>,
    federation: &SourceFile,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<CompiledConfig> {
    let At { value: file, location } = file;
    let text = (files.read)(file)
        .and_then(|bytes| String::from_utf8(bytes).map_err(|_| "it is not UTF-8 text".to_owned()));
    let text = match text {
        Ok(text) => text,
        Err(error) => {
            report.error(location, format!("`{file}` cannot be read: {error}"), None);
            return None;
        }
    };
    let region = SourceFile { name: file.to_owned(), text };
    let unlisted = RefCell::new(BTreeSet::new());
    let read = |name: &str| {
        let Some(path) = local_path(table, name) else {
            unlisted.borrow_mut().insert(name.to_owned());
            return Err("it is not in `files`".to_owned());
        };
        let bytes = (files.read)(&path).map_err(|error| format!("`{path}`: {error}"))?;
        files.values.borrow_mut().add_file("file", &path, Some(&bytes));
        Ok(bytes)
    };
    let findings = match compile_with(&region, federation, &read, false) {
        Ok(compiled) => {
            let prefix = format!("{file:?}: ");
            files.values.borrow_mut().add_document(&prefix, &region.text, ConfigFile::Region);
            return Some(compiled);
        }
        Err(findings) => findings,
    };
    let unlisted = unlisted.into_inner();
    for name in &unlisted {
        report_unlisted(table, name, report);
    }
    if unlisted.is_empty() {
        let first = findings.iter().find(|finding| finding.severity == Severity::Error);
        let first = first.map(|finding| finding.message.clone());
        let message = format!("`{file}` has errors: {}", first.unwrap_or_default());
        let hint = "run `exequatur config check` in that region, and copy its files again";
        report.error(location, message, Some(hint.to_owned()));
    }
    None
}

/// Returns the file of this region that replaces a path of the copy.
fn local_path(table: &At<StandInTable>, name: &str) -> Option<String> {
    Some(table.files.get()?.get(name)?.text().value)
}

fn report_unlisted(table: &At<StandInTable>, name: &str, report: &mut Report<'_>) {
    let message = format!("the copy names the file {name:?}, which is not in `files`");
    let hint = format!("get the file from that region, and add `files.{name:?} = \"PATH\"`");
    report.error(&table.file.location, message, Some(hint));
}

/// Returns the providers of a copy with this region's files and credentials.
fn localise(
    mut upstreams: BTreeMap<String, UpstreamFetch>,
    table: &At<StandInTable>,
    report: &mut Report<'_>,
) -> BTreeMap<String, UpstreamFetch> {
    let mut unlisted = BTreeSet::new();
    for fetch in upstreams.values_mut() {
        let keys = if let KeyLocation::File(path) = &mut fetch.keys { Some(path) } else { None };
        for path in fetch.ca_file.iter_mut().chain(keys) {
            match local_path(table, path) {
                Some(local) => *path = local,
                None => drop(unlisted.insert(std::mem::take(path))),
            }
        }
        let server = fetch.bearer_token_file.take().and(fetch.keys.url());
        fetch.bearer_token_file = server.and_then(|url| bearer_token_file(table, url, report));
        let theirs = fetch.introspection.take();
        fetch.introspection = theirs.and_then(|theirs| credentials(table, &theirs, report));
    }
    for name in &unlisted {
        report_unlisted(table, name, report);
    }
    upstreams
}

/// Returns the file with this region's token for the server that a copy fetches keys from.
fn bearer_token_file(
    table: &At<StandInTable>,
    url: &str,
    report: &mut Report<'_>,
) -> Option<String> {
    let file = table.bearer_token_files.get().and_then(|files| files.get(url));
    if file.is_none() {
        let message = format!("the copy sends a token to `{url}`, for which this table has none");
        let hint = format!(
            "if that is the region's provider, get a token for this region there, and write \
             `bearer_token_files.{url:?} = \"PATH\"`"
        );
        report.error(&table.location, message, Some(hint));
    }
    file.map(|file| file.text().value)
}

/// Returns this region's credentials for the introspection endpoint of a copy.
fn credentials(
    table: &At<StandInTable>,
    theirs: &UpstreamIntrospection,
    report: &mut Report<'_>,
) -> Option<UpstreamIntrospection> {
    let UpstreamIntrospection { endpoint, post, .. } = theirs;
    let own = table.introspection.get();
    if own.and_then(|own| own.endpoint.get()) != Some(endpoint) {
        let message = format!(
            "the copy introspects tokens at `{endpoint}`, for which this table has no credentials"
        );
        let hint = format!(
            "if that is the region's provider, register this region there, and write \
             `introspection = {{ endpoint = {endpoint:?}, client_id = \"…\", secret_file = \"…\" }}`"
        );
        let at = own.map_or(&table.location, |own| &own.endpoint.location);
        report.error(at, message, Some(hint));
        return None;
    }
    let own = own?;
    Some(UpstreamIntrospection {
        endpoint: endpoint.clone(),
        client_id: own.client_id.string()?,
        secret_file: own.secret_file.string()?,
        post: *post,
    })
}
