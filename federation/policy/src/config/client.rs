//! `[[client]]`: reads the clients and their authentication methods.

use exequatur_core::time::Ttl;
use exequatur_verify::jose::{JwkError, JwkSet, VerifiableAlgorithm, sha256};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use x509_parser::parse_x509_certificate;

use super::{
    Files,
    diagnostic::Report,
    node::rate,
    secret::parse_secret_hash,
    table::{At, Table},
    upstream::algorithms,
    upstream_ids, uri, workload,
};
use crate::client::{
    ActsAs, AssertionAudience, BoundSubject, CertificateName, Client, ClientAuth, ClientId,
    ClientKeys, Grant, KnownCertificate, REFRESH_FOR_MAX, Rate, SecretHash,
};

/// The maximum length of a client id in bytes. Every audit record contains a client id.
const ID_BYTES_MAX: usize = 128;
/// The range of `refresh_for`: longer than the lifetime of an access token, and at most a day.
const REFRESH_SECONDS_MIN: u32 = 300;
const REFRESH_SECONDS_MAX: u32 = REFRESH_FOR_MAX.seconds();
/// The maximum number of valid secrets of a client: the current one and the next one.
const SECRETS_MAX: usize = 2;
/// The maximum number of valid certificates of a client, for the same reason.
const CERTIFICATES_MAX: usize = 2;
const AUTHORITIES_MAX: usize = 8;
/// The keys that contain a certificate's name.
const NAMES: [&str; 2] = ["dns_name", "uri_name"];
/// The keys that each belong to some authentication methods only.
const DETAILS: [&str; 7] = [
    "algorithms",
    "assertion_audience",
    "dns_name",
    "post",
    "required_claims",
    "subject",
    "uri_name",
];

/// Reads one `[[client]]` table. `default_rate` applies to clients without their own rate.
pub(super) fn compile(
    table: &Table<'_>,
    default_rate: Rate,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<Client> {
    let id = client_id(table, report);
    let auth = table.table("auth").filter(|_| table.has("auth"));
    let auth = auth.and_then(|auth| compile_auth(&auth, files, report));
    let acts_as = table.choice("acts_as", &[ActsAs::Delegate, ActsAs::Subject], |a| match a {
        ActsAs::Delegate => "delegate",
        ActsAs::Subject => "subject",
    });
    let holders = [BoundSubject::Holder, BoundSubject::Recipient];
    let bound_subject = table.choice("bound_subject", &holders, |b| match b {
        BoundSubject::Holder => "holder",
        BoundSubject::Recipient => "recipient",
    });
    let grants = table.strings("grants").into_iter().filter_map(|name| match name.as_str() {
        "client-credentials" => Some(Grant::ClientCredentials),
        "jwt-bearer" => Some(Grant::JwtBearer),
        "token-exchange" => Some(Grant::TokenExchange),
        _ => None,
    });
    let grants = grants.collect();
    let id = id?;
    let upstream_ids = upstream_ids::compile(table, &id, report);
    Some(Client {
        auth: auth?,
        grants,
        resources: table.strings("resources"),
        scopes: table.strings("scopes"),
        transfers: table.strings("transfers"),
        upstream_ids,
        acts_as: acts_as?.value,
        bound_subject: bound_subject?.value,
        refresh_for: refresh_for(table, report),
        tenant: table.text("tenant").map(|t| t.value),
        rate: if table.has("rate") { rate(table) } else { default_rate },
        id: ClientId::new(&id),
    })
}

fn refresh_for(table: &Table<'_>, report: &mut Report<'_>) -> Option<Ttl> {
    let refresh_for = table.duration("refresh_for")?;
    if !(REFRESH_SECONDS_MIN..=REFRESH_SECONDS_MAX).contains(&refresh_for.value.seconds()) {
        report.error(&refresh_for.location, "`refresh_for` must be 5m to 24h", None);
    }
    if !table.strings("grants").iter().any(|grant| grant == "token-exchange") {
        let message =
            "`refresh_for` needs the grant \"token-exchange\", which this client does not have";
        report.error(&refresh_for.location, message, None);
    }
    Some(refresh_for.value)
}

fn client_id(table: &Table<'_>, report: &mut Report<'_>) -> Option<String> {
    let id = table.text("id")?;
    // RFC 6749 appendix A.1 allows any visible character, but HTTP Basic uses the colon as
    // separator.
    let plain = |b: u8| b.is_ascii_graphic() && !b"\":\\".contains(&b);
    if id.value.len() > ID_BYTES_MAX || !id.value.bytes().all(plain) {
        let message = format!(
            "`{}` cannot be a client id: use up to {ID_BYTES_MAX} visible ASCII characters \
             without : \" \\",
            id.value
        );
        report.error(&id.location, message, None);
        return None;
    }
    Some(id.value)
}

fn compile_auth(
    table: &Table<'_>,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<ClientAuth> {
    let ways = [
        "attester",
        "private_key_jwt",
        "secret_hash_file",
        "secret_sha256",
        "certificate",
        "certificate_authority",
        "upstream",
    ];
    let [way] = table.present(&ways).try_into().unwrap_or([""]);
    let own: &[&str] = match way {
        "attester" => &["algorithms"],
        "private_key_jwt" => &["assertion_audience", "algorithms"],
        "certificate" => &[],
        "certificate_authority" => &NAMES,
        "upstream" => &["subject", "required_claims", "assertion_audience"],
        "" => &DETAILS,
        _ => &["post"],
    };
    for key in table.present(&DETAILS).into_iter().filter(|key| !own.contains(key)) {
        report.error(&table.location_of(key), format!("`{key}` cannot be used with `{way}`"), None);
    }
    match way {
        "attester" => {
            let (attester, algorithms) = public_keys(table, "attester", files, report)?;
            Some(ClientAuth::Attested { attester, algorithms })
        }
        "private_key_jwt" => private_key_jwt(table, files, report),
        "secret_hash_file" => {
            let file = file_text(table, "secret_hash_file", files, report)?;
            let lines = file.value.lines().map(str::trim).filter(|l| !l.is_empty());
            let lines = lines.map(|l| At { value: l.to_owned(), location: file.location.clone() });
            let lines: Vec<At<String>> = lines.collect();
            secret(table, &lines, report)
        }
        "secret_sha256" => secret(table, &table.texts("secret_sha256"), report),
        "certificate" => {
            let known = certificates(table, "certificate", CERTIFICATES_MAX, files, report)?;
            let known = known.iter().map(|der| sha256(der)).collect();
            Some(ClientAuth::Certificate(KnownCertificate::Itself(known)))
        }
        "certificate_authority" => signed_for(table, files, report),
        "upstream" => workload::compile(table, assertion_audience(table, report)?, report),
        _ => {
            let hint = format!("write one of {}", ways.join(", "));
            report.error(
                &table.location,
                "a client needs exactly one authentication method",
                Some(hint),
            );
            None
        }
    }
}

fn signed_for(table: &Table<'_>, files: &Files<'_>, report: &mut Report<'_>) -> Option<ClientAuth> {
    let name = match (table.text("dns_name"), table.text("uri_name")) {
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
    let authorities = certificates(table, "certificate_authority", AUTHORITIES_MAX, files, report)?;
    Some(ClientAuth::Certificate(KnownCertificate::SignedFor { authorities, name }))
}

/// Returns the certificates of a PEM file (RFC 7468 section 5) in DER form.
fn certificates(
    table: &Table<'_>,
    key: &str,
    max: usize,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<Vec<Vec<u8>>> {
    let file = file_text(table, key, files, report)?;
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
        Ok(found) if (1..=max).contains(&found.len()) => Some(found),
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

fn private_key_jwt(
    table: &Table<'_>,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<ClientAuth> {
    let audience = assertion_audience(table, report)?;
    let (keys, algorithms) = public_keys(table, "private_key_jwt", files, report)?;
    Some(ClientAuth::PrivateKeyJwt { keys, algorithms, audience })
}

fn assertion_audience(table: &Table<'_>, report: &mut Report<'_>) -> Option<AssertionAudience> {
    let both = [AssertionAudience::Issuer, AssertionAudience::IssuerOrTokenEndpoint];
    let audience = table.choice("assertion_audience", &both, |a| match a {
        AssertionAudience::Issuer => "issuer",
        AssertionAudience::IssuerOrTokenEndpoint => "issuer-or-token-endpoint",
    });
    let audience = audience?;
    if audience.value == AssertionAudience::IssuerOrTokenEndpoint {
        let message = "assertions for the token endpoint are accepted, which RFC 10070 forbids";
        let hint = "let the client's library send the issuer, then remove this".to_owned();
        report.warning(&audience.location, message, Some(hint));
    }
    Some(audience.value)
}

/// Reads the JWK set that `key` names by file or URL, and the accepted signature algorithms.
fn public_keys(
    table: &Table<'_>,
    key: &str,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<(ClientKeys, Vec<VerifiableAlgorithm>)> {
    let listed = algorithms(table);
    if let Some(address) = table.text(key).filter(|text| text.value.contains("://")) {
        let usable = if listed.is_empty() { VerifiableAlgorithm::ALL.to_vec() } else { listed };
        uri::url(&address, report)?;
        return Some((ClientKeys::Published(address.value), usable));
    }
    let file = file_text(table, key, files, report)?;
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

fn secret(table: &Table<'_>, texts: &[At<String>], report: &mut Report<'_>) -> Option<ClientAuth> {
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
                let hint = "run `exequatur client secret`, which prints a new secret and its hash";
                // The value may be the secret itself, so the report must not show it.
                report.cover(text.location.span.clone());
                report.error(&text.location, error.to_string(), Some(hint.to_owned()));
            }
        }
    }
    (hashes.len() == texts.len()).then(|| ClientAuth::Secret { hashes, post: table.flag("post") })
}

/// Reads the file that `key` names. Errors are reported at the key.
pub(super) fn file_text(
    table: &Table<'_>,
    key: &str,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<At<String>> {
    let path = table.text(key)?;
    let text = files
        .read(&path.value)
        .and_then(|bytes| String::from_utf8(bytes).map_err(|_| "it is not UTF-8 text".to_owned()));
    match text {
        Ok(text) => Some(path.map(|_| text)),
        Err(error) => {
            report.error(&path.location, format!("cannot read `{}`: {error}", path.value), None);
            None
        }
    }
}
