//! Identifies the caller of the operator service: by the user id at the other end of the Unix
//! socket, or by the only SAN URI of the client certificate. `exequatur_policy::operator` maps the
//! caller to a role.

use exequatur_platform::{
    login::user_name,
    net::listener::{RemoteOrigin, RemotePeer},
};
use exequatur_policy::operator::{NoRole, Operator, Person, Roles};
use rustls_pki_types::CertificateDer;
use x509_parser::{extensions::GeneralName, prelude::X509Certificate};

/// Returns the operator at the other end of a connection. `given` is the name that it has sent.
pub(super) fn operator(
    remote: &RemotePeer,
    given: Option<&str>,
    roles: &Roles,
    own_uid: u32,
) -> Result<Operator, NoRole> {
    match remote.origin {
        RemoteOrigin::Local { uid, login } => {
            let person = Person::select(login.map(user_name), given);
            Ok(Operator::local(uid, own_uid)?.with_person(person.as_ref()))
        }
        RemoteOrigin::Network(_) => {
            let chain = remote.certificates.as_deref();
            let leaf = chain.and_then(<[_]>::first).ok_or(NoRole::NoCertificate)?;
            with_uris(leaf, |uris| roles.certified(uris))
        }
    }
}

/// Calls `then` with the SAN URIs of a certificate. A malformed certificate has none.
fn with_uris<T>(leaf: &CertificateDer<'_>, then: impl FnOnce(&[&str]) -> T) -> T {
    let Ok((_, leaf)) = x509_parser::parse_x509_certificate(leaf) else { return then(&[]) };
    then(&uris(&leaf))
}

fn uris<'a>(leaf: &'a X509Certificate<'_>) -> Vec<&'a str> {
    let Ok(Some(names)) = leaf.subject_alternative_name() else { return Vec::new() };
    let names = names.value.general_names.iter();
    names
        .filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None })
        .collect()
}
