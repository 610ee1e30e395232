//! `[[stand_in]]`: other regions whose users this region serves while they are out of service. Each
//! table names the file of such a region.

use std::path::Path;

use exequatur_core::region::RegionId;
use exequatur_verify::jose::Algorithm;

use super::{
    Compiled, Files, SourceFile, cluster, compile_with,
    diagnostic::{Location, Report, Severity},
    federation::{Federation, region_id},
    settings::{NodeSettings, UpstreamFetch, UpstreamIntrospection},
    table::Table,
};
use crate::{
    client::{Client, ClientAuth},
    region_policy::RegionPolicy,
};

/// Reads the policies of these regions as this region applies them, and adds their providers to
/// this region's providers.
pub(super) fn compile(
    root: &Table<'_>,
    here: &RegionPolicy,
    settings: &mut NodeSettings,
    federation: &Federation,
    source: &SourceFile,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Vec<RegionPolicy> {
    let mut policies: Vec<RegionPolicy> = Vec::new();
    for table in root.tables("stand_in") {
        let region = region_id(table.text("region"), report);
        let (Some(region), Some(file)) = (region, table.text("file")) else { continue };
        let Some(Compiled { policy, settings: theirs, .. }) =
            their_policy(&file.value, &file.location, source, files, report)
        else {
            continue;
        };
        let location = table.location_of("region");
        if let Some((message, hint)) = objection(&region, &policy, here, federation) {
            report.error(&location, message, Some(hint));
        } else if policies.iter().any(|known| known.region == region) {
            report.error(&location, format!("`{region}` is listed twice"), None);
        } else {
            for (issuer, fetch) in theirs.upstreams {
                let fetch = moved(fetch, &file.value);
                let asked = fetch.introspection.is_some();
                let ours = settings.upstreams.entry(issuer).or_insert(fetch);
                if ours.introspection.is_some() != asked {
                    let message = format!(
                        "only one of `{region}` and this region uses `introspection` for `{}`",
                        ours.name
                    );
                    report.error(
                        &location,
                        message,
                        Some("use it in both regions or in neither".to_owned()),
                    );
                }
            }
            let bring = |client: &Client| matches!(client.auth, ClientAuth::Certificate(_));
            if here.certificate_base.is_none() && policy.clients.values().any(bring) {
                let message = format!(
                    "this region cannot serve clients of `{region}` that authenticate with \
                    certificates"
                );
                let hint = "set `mtls` under [listen] to an address and port".to_owned();
                report.warning(&location, message, Some(hint));
            }
            let mut policy = policy.served_by(here);
            // Services of the other region may only support its signature algorithm.
            let rsa = [Algorithm::Ps256, Algorithm::Rs256].contains(&theirs.keys.algorithm);
            for resource in policy.resources.values_mut().filter(|_| rsa) {
                resource.algorithm = resource.algorithm.or(Some(theirs.keys.algorithm));
            }
            policies.push(policy);
        }
    }
    if let Some(table) = root.tables("stand_in").first().filter(|_| !cluster::has_peers(root)) {
        let message =
            "`[[stand_in]]` needs `listen.peer`: the regions decide when a stand-in takes over";
        report.error(&table.location, message, None);
    }
    policies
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
        let hint = "add it to `stand_ins` of that region in federation.toml, and activate that policy first";
        return Some((message, hint.to_owned()));
    }
    if policy.jurisdiction != here.jurisdiction && !policy.served_under.contains(&here.jurisdiction)
    {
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
    file: &str,
    location: &Location,
    federation: &SourceFile,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<Compiled> {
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
    let read = |path: &str| (files.read)(&beside(file, path));
    match compile_with(&region, federation, &read, false) {
        Ok(compiled) => Some(compiled),
        Err(findings) => {
            let first = findings.iter().find(|finding| finding.severity == Severity::Error);
            let first = first.map(|finding| finding.message.clone());
            let message = format!("`{file}` has errors: {}", first.unwrap_or_default());
            let hint = format!("`exequatur config check --config {file}` shows all of them");
            report.error(location, message, Some(hint));
            None
        }
    }
}

fn moved(fetch: UpstreamFetch, file: &str) -> UpstreamFetch {
    let ca_file = fetch.ca_file.map(|path| beside(file, &path));
    let introspection = fetch.introspection.map(|asked| {
        let secret_file = beside(file, &asked.secret_file);
        UpstreamIntrospection { secret_file, ..asked }
    });
    UpstreamFetch { ca_file, introspection, ..fetch }
}

/// Returns a path that `file` names as a path relative to this region's file.
fn beside(file: &str, path: &str) -> String {
    let folder = Path::new(file).parent().unwrap_or(Path::new(""));
    folder.join(path).display().to_string()
}
