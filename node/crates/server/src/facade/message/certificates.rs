//! Reads a client's certificate (RFC 8705). The TLS handshake has proved that the client has the
//! private key. `exequatur_exchange` decides which client the certificate belongs to.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_exchange::authenticate::ProvedCertificate;
use exequatur_platform::net::tls::provider;
use exequatur_policy::{
    client::{CertificateName, ClientAuth, ClientId, KnownCertificate},
    region_policy::RegionPolicy,
};
use exequatur_verify::jose::sha256;
use rustls::{
    RootCertStore,
    server::{VerifierBuilderError, WebPkiClientVerifier, danger::ClientCertVerifier},
};
use rustls_pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

/// The verifiers for the CAs that sign clients' certificates, by client. Each client has its own,
/// so a CA that is trusted for one client cannot sign for another.
#[derive(Default)]
pub struct ClientAuthorities(BTreeMap<ClientId, Arc<dyn ClientCertVerifier>>);

/// An error while loading a client's `certificate_authority`.
#[derive(Debug, thiserror::Error)]
#[error("the `certificate_authority` of the client `{client}` cannot be used")]
pub struct AuthorityError {
    client: ClientId,
    source: AuthorityFault,
}

#[derive(Debug, thiserror::Error)]
enum AuthorityFault {
    #[error("it contains no CA certificate")]
    Certificate(#[from] rustls::Error),
    #[error(transparent)]
    Verifier(#[from] VerifierBuilderError),
}

impl AuthorityError {
    /// Returns the client whose `certificate_authority` cannot be used.
    #[must_use]
    pub const fn client(&self) -> &ClientId {
        &self.client
    }
}

impl ClientAuthorities {
    /// Loads the CA certificates that the policy names.
    pub fn load(policy: &RegionPolicy) -> Result<Self, AuthorityError> {
        let mut known = BTreeMap::new();
        for (id, client) in &policy.clients {
            let ClientAuth::Certificate(KnownCertificate::SignedFor { authorities, .. }) =
                &client.auth
            else {
                continue;
            };
            let verifier = verifier(authorities)
                .map_err(|source| AuthorityError { client: id.clone(), source })?;
            known.insert(id.clone(), verifier);
        }
        Ok(Self(known))
    }

    /// Returns whether one of a client's CAs has signed the certificate chain of a connection, leaf
    /// first, and whether the chain is valid now.
    pub(crate) fn has_signed(
        &self,
        client: &ClientId,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> bool {
        let Some((leaf, intermediates)) = chain.split_first() else { return false };
        let at = rustls_pki_types::UnixTime::since_unix_epoch(Duration::from_secs(now.seconds()));
        let authorities = self.0.get(client);
        authorities.is_some_and(|known| known.verify_client_cert(leaf, intermediates, at).is_ok())
    }
}

/// Reads the leaf of a connection's certificate chain, without checking who has signed it. Returns
/// `None` if it cannot be read.
pub(crate) fn read_leaf(chain: &[CertificateDer<'_>]) -> Option<ProvedCertificate> {
    let leaf = chain.first()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(leaf).ok()?;
    let names = parsed.subject_alternative_name().ok()?;
    let names = names.into_iter().flat_map(|names| &names.value.general_names);
    let names = names.filter_map(|name| {
        if let GeneralName::DNSName(name) = name {
            Some(CertificateName::Dns((*name).to_owned()))
        } else if let GeneralName::URI(name) = name {
            Some(CertificateName::Uri((*name).to_owned()))
        } else {
            None
        }
    });
    Some(ProvedCertificate {
        sha256: sha256(leaf),
        names: names.collect(),
        signed_for_client: false,
    })
}

fn verifier(authorities: &[Vec<u8>]) -> Result<Arc<dyn ClientCertVerifier>, AuthorityFault> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(CertificateDer::from(authority.clone()))?;
    }
    Ok(WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).build()?)
}
