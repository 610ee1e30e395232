//! The TLS configuration of every listener: rustls on aws-lc-rs, TLS 1.2 and 1.3, HTTP/2 or
//! HTTP/1.1 by ALPN (RFC 7301).
//!
//! Early data is disabled because it can be replayed, which must not happen to token requests.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::{KeyShareSelection, KeyShareSelector};
use rustls::crypto::{
    CryptoProvider, SupportedKxGroup, WebPkiSupportedAlgorithms,
    aws_lc_rs::{self, kx_group},
    verify_tls12_signature, verify_tls13_signature,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ServerSessionMemoryCache, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, NamedGroup, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, UnixTime};

use crate::net::certificate::CurrentCertificate;

pub(crate) const ALPN_HTTP2: &[u8] = b"h2";

const ALPN_HTTP11: &[u8] = b"http/1.1";

/// The maximum number of intermediate certificates that a client may send.
const INTERMEDIATES_MAX: usize = 3;
/// The maximum size of a client's certificate chain in bytes. The chains of 4,096 sessions use at
/// most 32 MiB.
const CHAIN_BYTES_MAX: usize = 8 * 1024;

/// The maximum number of TLS sessions that clients can resume, which saves them half a handshake. A
/// session has less than 2 KiB, so all of them use at most 8 MiB.
const RESUMABLE_SESSIONS_MAX: usize = 4_096;

/// The TLS mode of a listener.
#[derive(Clone, Debug)]
pub enum Tls {
    /// No TLS. The configuration allows it on loopback only, except for health and metrics.
    Plain,
    /// TLS with this configuration.
    Terminate(Arc<ServerConfig>),
}

impl Tls {
    /// Returns a configuration that uses the current certificate for each handshake, and `clients`
    /// to verify client certificates.
    ///
    /// # Errors
    /// The cryptographic provider does not support one of the protocol versions.
    pub fn terminate(
        certificate: Arc<CurrentCertificate>,
        clients: Arc<dyn ClientCertVerifier>,
    ) -> Result<Self, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13, &TLS12])?
            .with_client_cert_verifier(clients)
            .with_cert_resolver(certificate);
        config.alpn_protocols = vec![ALPN_HTTP2.to_vec(), ALPN_HTTP11.to_vec()];
        config.max_early_data_size = 0;
        config.session_storage = ServerSessionMemoryCache::new(RESUMABLE_SESSIONS_MAX);
        Ok(Self::Terminate(Arc::new(config)))
    }
}

/// Returns a verifier for listeners whose clients authenticate in HTTP.
#[must_use]
pub fn no_client_certificates() -> Arc<dyn ClientCertVerifier> {
    WebPkiClientVerifier::no_client_auth()
}

/// Returns a verifier for listeners whose clients authenticate with a certificate (RFC 8705). Each
/// client must present a certificate and prove possession of its key. The client's configuration
/// decides later whether the certificate is valid.
#[must_use]
pub fn any_client_certificate() -> Arc<dyn ClientCertVerifier> {
    Arc::new(AnyCertificate(provider().signature_verification_algorithms))
}

#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ClientCertVerifier for AnyCertificate {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        // The certificates of an unknown client are stored with the session and searched when a
        // client is identified, so their number and size are limited.
        let bytes = intermediates.iter().fold(end_entity.len(), |sum, der| sum + der.len());
        if intermediates.len() > INTERMEDIATES_MAX || bytes > CHAIN_BYTES_MAX {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// Returns the cryptographic provider for connections with other software. As a client it offers the
/// hybrid key exchange last, because its share of 1.2 KB splits the first message, which some middleboxes
/// then drop. As a server it follows the client's order.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    // The default order of rustls changes between its releases.
    let kx_groups =
        vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1, kx_group::X25519MLKEM768];
    Arc::new(CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() })
}

/// Lets a client send a post-quantum key share only if its provider puts that group first. By default, rustls
/// 0.23.49 sends one wherever the group stands, which would undo the order of [`provider`].
#[derive(Debug)]
pub struct PreferredShares;

impl KeyShareSelector for PreferredShares {
    fn select_key_shares(
        &self,
        hint: Option<usize>,
        supported: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        // The hint is the group that the server chose last time.
        if let Some(hint) = hint {
            return KeyShareSelection::new().with(hint);
        }
        let classical = supported.iter().position(|group| !group.name().post_quantum_secure());
        KeyShareSelection::new().with(0).with(classical.unwrap_or(0))
    }
}

/// Returns the provider for connections between this project's own programs, and to Vault and KMS. It puts
/// X25519MLKEM768 first: permanent secrets travel there, and recorded traffic must not yield them to a
/// later quantum computer.
#[must_use]
pub fn hybrid_first_provider() -> Arc<CryptoProvider> {
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519MLKEM768);
    Arc::new(provider)
}

/// Returns a provider with no other key exchange than X25519MLKEM768. A server of rustls follows the
/// client's order, so it can prefer a group only by having no other.
#[must_use]
pub fn hybrid_only_provider() -> Arc<CryptoProvider> {
    let kx_groups = vec![kx_group::X25519MLKEM768];
    Arc::new(CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() })
}

#[cfg(test)]
mod tests {
    use rustls::ClientConnection;

    use super::*;
    use crate::net::roots::TrustRoots;

    /// Returns the length of a client's first message, and its most and least preferred groups.
    fn first_message(provider: Arc<CryptoProvider>) -> (usize, [NamedGroup; 2]) {
        let groups = [provider.kx_groups.first(), provider.kx_groups.last()]
            .map(|group| group.unwrap().name());
        let config = TrustRoots::none().client_config_with(provider).unwrap();
        let name = "provider.example".try_into().unwrap();
        let mut client = ClientConnection::new(Arc::new(config), name).unwrap();
        (client.write_tls(&mut Vec::new()).unwrap(), groups)
    }

    /// The public key of ML-KEM-768 (FIPS 203, table 3).
    const POST_QUANTUM_BYTES: usize = 1_184;

    #[test]
    fn other_software_is_offered_the_hybrid_key_exchange_last_and_without_a_share() {
        let (bytes, groups) = first_message(provider());
        assert_eq!(groups, [NamedGroup::X25519, NamedGroup::X25519MLKEM768]);
        assert!(bytes < POST_QUANTUM_BYTES, "{bytes}");
    }

    #[test]
    fn a_key_store_gets_the_hybrid_share_at_once() {
        let (bytes, [first, _]) = first_message(hybrid_first_provider());
        assert_eq!(first, NamedGroup::X25519MLKEM768);
        assert!(bytes > POST_QUANTUM_BYTES, "{bytes}");
    }
}
