//! `auth` of a `[[client]]`: its authentication method, and the files with its keys.

use exequatur_core::user_text;
use exequatur_verify::jose::{JwkError, JwkSet, VerifiableAlgorithm, sha256};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use x509_parser::parse_x509_certificate;

use super::{
    auth_table::AuthTable,
    diagnostic::Report,
    files::{Files, file_text},
    key::{At, Key, KeyState, names, present},
    scalar::PolicyFile,
    secret::parse_secret_hash,
    uri, workload,
};
use crate::client::{
    AssertionAudience, CertificateName, ClientAuth, ClientKeys, KnownCertificate, SecretHash,
};

/// The maximum number of valid secrets of a client: the current one and the next one.
const SECRETS_MAX: usize = 2;
/// The maximum number of valid certificates of a client, for the same reason.
const CERTIFICATES_MAX: usize = 2;
const AUTHORITIES_MAX: usize = 8;

/// Reads the authentication method of a client.
pub(super) fn compile(
    table: &At<AuthTable>,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<ClientAuth> {
    check_method(table, report)?;
    if table.attester.is_set {
        let (attester, algorithms) = public_keys(table, &table.attester, files, report)?;
        Some(ClientAuth::Attested { attester, algorithms })
    } else if table.private_key_jwt.is_set {
        private_key_jwt(table, files, report)
    } else if table.secret_hash_file.is_set {
        let file = file_text(&table.secret_hash_file, files, report)?;
        let lines = file.lines().map(str::trim).filter(|line| !line.is_empty());
        let lines: Vec<At<String>> = lines.map(|line| file.with(line.to_owned())).collect();
        secret(table, &lines, report)
    } else if table.secret_sha256.is_set {
        table.secret_sha256.get()?;
        secret(table, &table.secret_sha256.texts(), report)
    } else if table.certificate.is_set {
        let known = certificates(&table.certificate, CERTIFICATES_MAX, files, report)?;
        let known = known.iter().map(|der| sha256(der)).collect();
        Some(ClientAuth::Certificate(KnownCertificate::Itself(known)))
    } else if table.certificate_authority.is_set {
        signed_for(table, files, report)
    } else {
        workload::compile(table, assertion_audience(table, report)?, report)
    }
}

/// Checks that the table has one method, and only keys that belong to it.
fn check_method(table: &At<AuthTable>, report: &mut Report<'_>) -> Option<()> {
    let AuthTable {
        attester,
        private_key_jwt,
        secret_hash_file,
        secret_sha256,
        certificate,
        certificate_authority,
        dns_name,
        uri_name,
        provider,
        subject,
        subject_prefix,
        required_claims,
        assertion_audience,
        algorithms,
    } = &table.value;
    let methods: [&KeyState; 7] = [
        attester,
        private_key_jwt,
        secret_hash_file,
        secret_sha256,
        certificate,
        certificate_authority,
        provider,
    ];
    let [method] = *present(&methods) else {
        let hint = format!("write one of {}", names(&methods));
        let message = "a client needs exactly one authentication method";
        report.error(&table.location, message, Some(hint));
        return None;
    };
    let details: [(&KeyState, bool); 7] = [
        (algorithms, attester.is_set || private_key_jwt.is_set),
        (assertion_audience, private_key_jwt.is_set || provider.is_set),
        (dns_name, certificate_authority.is_set),
        (required_claims, provider.is_set),
        (subject, provider.is_set),
        (subject_prefix, provider.is_set),
        (uri_name, certificate_authority.is_set),
    ];
    for (key, _) in details.iter().filter(|(key, belongs)| key.is_set && !belongs) {
        let message = format!("`{}` cannot be used with `{}`", key.name, method.name);
        report.error(&key.location, message, None);
    }
    Some(())
}

fn signed_for(
    table: &At<AuthTable>,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<ClientAuth> {
    let name = match (table.dns_name.text(), table.uri_name.text()) {
        (Some(name), None) => CertificateName::Dns(name.value),
        (None, Some(name)) => CertificateName::Uri(name.value),
        (both, _) => {
            let hint = match both {
                Some(_) => "remove the other",
                None => {
                    "without a name, every certificate of the CA would authenticate this client"
                }
            };
            let message = "`certificate_authority` needs exactly one of `dns_name` and `uri_name`";
            report.error(&table.location, message, Some(hint.to_owned()));
            return None;
        }
    };
    let authorities = certificates(&table.certificate_authority, AUTHORITIES_MAX, files, report)?;
    Some(ClientAuth::Certificate(KnownCertificate::SignedFor { authorities, name }))
}

/// Returns the certificates of a PEM file (RFC 7468 section 5) in DER form.
fn certificates(
    key: &Key<PolicyFile>,
    max: usize,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<Vec<Vec<u8>>> {
    let file = file_text(key, files, report)?;
    let read = CertificateDer::pem_slice_iter(file.value.as_bytes());
    let read: Result<Vec<_>, _> = read.map(|der| der.map(|der| der.to_vec())).collect();
    let is_damaged = |der: &Vec<u8>| parse_x509_certificate(der).is_err();
    match read {
        Ok(found) if found.iter().any(is_damaged) => {
            let at = found.iter().position(is_damaged).map_or(0, |before| before + 1);
            let message = format!("certificate {at} of the file cannot be read");
            report.error(&file.location, message, None);
            None
        }
        Ok(found) if (1..=max).contains(&found.len()) => {
            if let Some(why) = lost_certificate(&file.value, found.len()) {
                report.objection(
                    &file.location,
                    format!("a certificate would be lost: {why}"),
                    None,
                );
            }
            Some(found)
        }
        Ok(found) => {
            let message = format!("the file has {} certificates, expected 1 to {max}", found.len());
            report.error(&file.location, message, None);
            None
        }
        Err(error) => {
            report.error(
                &file.location,
                format!("the file is not a valid PEM file: {error}"),
                None,
            );
            None
        }
    }
}

/// Returns why a PEM file has more certificates than the `found` ones. The others are not added, because a
/// stored revision must accept the same clients on every node.
pub(super) fn lost_certificate(text: &str, found: usize) -> Option<String> {
    match user_text::pem(text.as_bytes()) {
        Err(error) => Some(error.to_string()),
        Ok(blocks) => (blocks.matches("-----BEGIN CERTIFICATE-----").count() > found).then(|| {
            "its `-----BEGIN` does not begin a line. Remove the indent or the byte order mark before it"
                .to_owned()
        }),
    }
}

fn private_key_jwt(
    table: &At<AuthTable>,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<ClientAuth> {
    let audience = assertion_audience(table, report)?;
    let (keys, algorithms) = public_keys(table, &table.private_key_jwt, files, report)?;
    Some(ClientAuth::PrivateKeyJwt { keys, algorithms, audience })
}

fn assertion_audience(table: &At<AuthTable>, report: &mut Report<'_>) -> Option<AssertionAudience> {
    let audience = table.assertion_audience.at()?;
    if audience.value == AssertionAudience::IssuerOrTokenEndpoint {
        let message = "assertions for the token endpoint are accepted, which RFC 10070 forbids";
        let hint = "let the client's library send the issuer, then remove this".to_owned();
        report.warning(&audience.location, message, Some(hint));
    }
    Some(audience.value)
}

/// Reads the JWK set that `key` names by file or URL, and the accepted signature algorithms.
fn public_keys(
    table: &At<AuthTable>,
    key: &Key<PolicyFile>,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<(ClientKeys, Vec<VerifiableAlgorithm>)> {
    let listed = table.algorithms.choices();
    if let Some(address) = key.text().filter(|text| text.value.contains("://")) {
        let usable = if listed.is_empty() { VerifiableAlgorithm::ALL.to_vec() } else { listed };
        uri::endpoint(&address, report)?;
        return Some((ClientKeys::Published(address.value), usable));
    }
    let file = file_text(key, files, report)?;
    let keys = match JwkSet::parse(file.value.as_bytes()) {
        Ok(keys) => keys,
        Err(error) => {
            report.error(&file.location, format!("the file holds no usable keys: {error}"), None);
            return None;
        }
    };
    // The file is a part of the configuration, so a damaged or private key in it must be reported.
    if let Some(bad) = keys.ignored().iter().find(|ignored| ignored.cause != JwkError::Unusable) {
        report.error(
            &file.location,
            format!("the file holds a key that cannot be used: {bad}"),
            None,
        );
        return None;
    }
    let can = |a: &VerifiableAlgorithm| keys.keys().iter().any(|key| key.verifies(*a));
    let usable: Vec<VerifiableAlgorithm> = match listed.as_slice() {
        [] => VerifiableAlgorithm::ALL.into_iter().filter(can).collect(),
        listed => listed.iter().copied().filter(can).collect(),
    };
    if usable.is_empty() {
        let message = "no key of the file verifies a signature of a known or listed algorithm";
        report.error(&file.location, message, None);
        return None;
    }
    Some((ClientKeys::Listed(keys), usable))
}

fn secret(
    table: &At<AuthTable>,
    texts: &[At<String>],
    report: &mut Report<'_>,
) -> Option<ClientAuth> {
    if texts.is_empty() || texts.len() > SECRETS_MAX {
        let message =
            format!("a client needs one or two secrets, but this one has {}", texts.len());
        report.error(&table.location, message, None);
        return None;
    }
    let mut hashes: Vec<SecretHash> = Vec::new();
    for text in texts {
        match parse_secret_hash(&text.value) {
            Ok(hash) => hashes.push(hash),
            Err(error) => {
                let hint =
                    "`exequatur config add-client NAME --print` prints a new secret and its hash";
                // The value may be the secret itself, so the report must not show it.
                report.cover(text.location.span.clone());
                report.error(&text.location, error.to_string(), Some(hint.to_owned()));
            }
        }
    }
    (hashes.len() == texts.len()).then_some(ClientAuth::Secret { hashes })
}
