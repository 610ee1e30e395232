//! `[[audit.archive]]`: copies of the audit logs in a folder or a bucket.

use std::collections::BTreeSet;

use exequatur_core::region::Jurisdiction;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    aws::{self, AwsCredentialsSetting},
    diagnostic::Report,
    folders::check_name,
    key::{At, Key, List, Required},
    legal_basis::LegalBasisTable,
    scalar::{AuthoritiesFile, Name, OneOf, Period, SecretFile, Variants},
    schema::Mark,
    settings::{ArchiveContent, ArchiveTarget, AuditArchive, Bucket, BucketFlaw, Encryption},
    uri,
};
use crate::residency::LegalBasisCode;

#[derive(Deserialize, JsonSchema)]
pub(super) struct ArchiveTable {
    /// Name of the archive in logs and health checks.
    #[schemars(transform = Mark::Id)]
    pub(super) name: Required<Name>,
    /// `file:NAME` for a folder in `folders.archives`, or `s3://bucket` with an optional prefix. Several
    /// regions may name the same place.
    pub(super) to: Required<String>,
    /// The jurisdiction in which that place is.
    pub(super) jurisdiction: Required<String>,
    /// Only checkpoints and salted hashes (`hashes`), or the records too (`records`), which are
    /// pseudonymous personal data. Personal parts are never archived.
    #[schemars(extend("default" = "hashes"))]
    pub(super) content: Key<ArchiveContent>,
    /// The legal basis for records in another jurisdiction than the region's.
    pub(super) legal_basis: Key<LegalBasisTable>,
    /// Interval at which new records are archived; 1s to 1h.
    #[schemars(extend("default" = "5m"))]
    pub(super) every: Key<Period>,
    /// The server of a bucket.
    pub(super) s3: Key<S3Table>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct S3Table {
    /// URL of the server, without the bucket, as in `https://s3.eu-central-1.amazonaws.com`.
    pub(super) endpoint: Required<String>,
    /// The server's name for the bucket's region, which signatures contain.
    #[schemars(extend("default" = "us-east-1"))]
    pub(super) region: Key<String>,
    /// `default-chain` takes credentials from the `AWS_*` variables, or from the role of the pod, task or
    /// instance. Write either this key or `credentials_file`.
    pub(super) credentials: Key<AwsCredentialsSetting>,
    /// File in `folders.secrets` with `ACCESS_KEY_ID:SECRET_ACCESS_KEY`, or in the format of `~/.aws/credentials`, which can have
    /// a session token. The node reads it again for each request.
    pub(super) credentials_file: Key<SecretFile>,
    /// PEM file of CAs that verify the TLS certificate of the server in addition to the system's. It does
    /// not apply to STS, for which the node reads `AWS_CA_BUNDLE`.
    pub(super) ca_file: Key<AuthoritiesFile>,
    /// Server-side encryption that each upload asks for: `sse-s3` or `sse-kms`. Without it, the bucket's
    /// default applies.
    pub(super) encryption: Key<Encryption>,
    /// Id, alias or ARN of the key for `sse-kms`. Without it, the server chooses the key.
    pub(super) kms_key_id: Key<String>,
    /// Flaws of the bucket of which `status` does not warn: `no-lock`, and `overwrites` for a server that
    /// ignores `If-None-Match`.
    pub(super) accept: Key<List<OneOf<BucketFlaw>>>,
}

impl Variants for BucketFlaw {
    const VARIANTS: &'static [Self] = &Self::ALL;
    const NAME: fn(Self) -> &'static str = Self::as_str;
}

/// Reads an archive of a region in the jurisdiction `here`.
pub(super) fn archive(
    table: &At<ArchiveTable>,
    here: Option<&str>,
    report: &mut Report<'_>,
) -> Option<AuditArchive> {
    let to = target(table, report);
    let every = table.every.duration()?;
    if !(1..=3_600).contains(&every.value.seconds()) {
        report.error(&every.location, "`every` must be 1s to 1h", None);
    }
    let there = table.jurisdiction.text()?;
    let content = table.content.cloned()?;
    let jurisdiction = Jurisdiction::new(&there.value)
        .inspect_err(|error| report.error(&there.location, error.to_string(), None));
    let legal_basis = table.legal_basis.at().and_then(|basis| basis.code.cloned());
    if let Some(here) = here.filter(|here| *here != there.value)
        && content == ArchiveContent::Records
        && legal_basis.is_none_or(|code| code == LegalBasisCode::SameJurisdiction)
    {
        let message = format!(
            "records are pseudonymous personal data, and need a legal basis to go from {here} to {}",
            there.value
        );
        let hint = "name one for another jurisdiction, as in `legal_basis = { code = \"standard-clauses\" }`, or archive only \
                    hashes";
        report.error(&table.content.location, message, Some(hint.to_owned()));
    }
    let name = table.name.string()?;
    let every = every.value;
    Some(AuditArchive {
        name,
        to: to?,
        jurisdiction: jurisdiction.ok()?,
        content,
        legal_basis,
        every,
        withheld: BTreeSet::new(),
    })
}

fn target(table: &At<ArchiveTable>, report: &mut Report<'_>) -> Option<ArchiveTarget> {
    let to = table.to.text()?;
    let folder = to.value.strip_prefix("file:");
    let place = to.value.strip_prefix("s3://").map(|place| place.trim_end_matches('/'));
    let hint = match (folder, place.filter(|path| uri::is_plain_path(path)), table.s3.at()) {
        (Some(name), _, None) if !name.is_empty() => {
            check_name(name, "archives", &to.location, report);
            return Some(ArchiveTarget::Folder(name.to_owned()));
        }
        (_, Some(place), Some(s3)) => {
            let (name, prefix) = place.split_once('/').unwrap_or((place, ""));
            let encryption = s3.encryption.cloned();
            if s3.kms_key_id.is_set && encryption != Some(Encryption::SseKms) {
                let hint = "add `encryption = \"sse-kms\"`, or remove the key".to_owned();
                report.error(
                    &s3.kms_key_id.location,
                    "only `sse-kms` has a `kms_key_id`",
                    Some(hint),
                );
            }
            let credentials = aws::credentials(&s3.credentials, &s3.credentials_file, report);
            return Some(ArchiveTarget::Bucket(Bucket {
                name: name.to_owned(),
                prefix: prefix.to_owned(),
                endpoint: uri::url(&s3.endpoint.text()?, report)?.as_str().to_owned(),
                region: s3.region.string()?,
                credentials: credentials?,
                ca_file: s3.ca_file.string(),
                encryption,
                kms_key_id: s3.kms_key_id.string(),
                accepted: s3.accept.choices(),
            }));
        }
        (_, Some(_), None) => {
            "a bucket needs `s3 = { endpoint = \"…\", credentials_file = \"…\" }`"
        }
        _ => "write file:NAME without `s3`, or s3://bucket/prefix of letters, digits and `-_.`",
    };
    report.error(&to.location, "this is no place for an archive", Some(hint.to_owned()));
    None
}
