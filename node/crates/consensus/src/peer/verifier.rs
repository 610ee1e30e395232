//! Verifies the certificate of a node. The region in its name determines the CA that must have
//! signed it; no other CA is accepted. rustls verifies the chain.

use std::sync::Arc;

use exequatur_ledger::membership::CertifiedNode;
use exequatur_platform::net::tls::provider;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature},
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::{
    credentials::{Authorities, CurrentCredentials},
    name::{PeerName, PeerNameError, Usage},
};

/// Verifies that the server is the expected node.
#[derive(Debug)]
pub(super) struct DialledNodeVerifier {
    pub(super) name: PeerName,
    pub(super) authorities: Arc<Authorities>,
}

/// Verifies the certificate of a client, which may be that of any node of the federation.
#[derive(Debug)]
pub(super) struct PeerCertificateVerifier {
    pub(super) credentials: Arc<CurrentCredentials>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl PeerCertificateVerifier {
    pub(super) fn new(credentials: Arc<CurrentCredentials>, provider: &CryptoProvider) -> Self {
        Self { credentials, algorithms: provider.signature_verification_algorithms }
    }
}

impl Authorities {
    /// Verifies that a chain ends in the CA of the region that the leaf certificate names, and that
    /// the leaf certificate is valid for its end of the connection.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<(PeerName, CertifiedNode), Error> {
        let name = PeerName::from_certificate(leaf, &self.federation, usage).map_err(not_a_node)?;
        // With one trust store for all regions, the CA of any region could certify nodes of the
        // others.
        let authority = self.regions.get(&name.region);
        let authority = authority.ok_or(CertificateError::UnknownIssuer)?;
        let roots = &authority.roots;
        match usage {
            Usage::Server => verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(leaf)?,
                roots,
                intermediates,
                now,
                provider().signature_verification_algorithms.all,
            )?,
            Usage::Client => {
                WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider())
                    .build()
                    .map_err(|error| Error::General(error.to_string()))?
                    .verify_client_cert(leaf, intermediates, now)?;
            }
        }
        let certified = CertifiedNode { region: authority.number, node: name.node };
        Ok((name, certified))
    }
}

fn not_a_node(error: PeerNameError) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))))
}

/// Returns the error for TLS 1.2, which is never negotiated.
fn no_tls12() -> Error {
    Error::General("nodes do not accept TLS 1.2".to_owned())
}

impl ServerCertVerifier for DialledNodeVerifier {
    /// Verifies that the URI in the certificate is that of the expected node. The server name of
    /// TLS is ignored, because nodes have no DNS name.
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let federation = &self.authorities.federation;
        let name = PeerName::from_certificate(end_entity, federation, Usage::Server)
            .map_err(not_a_node)?;
        if name != self.name {
            let got = name.uri(federation);
            let expected = self.name.uri(federation);
            return Err(not_a_node(PeerNameError::Other { got, expected }));
        }
        self.authorities.verify(end_entity, intermediates, Usage::Server, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for PeerCertificateVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // The node has only one certificate.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let credentials = self.credentials.load();
        credentials.authorities.verify(end_entity, intermediates, Usage::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
