//! The name of a node in its certificate: `spiffe://<federation>/region/<region>/node/<id>`.
//!
//! Each node has exactly one spelling of its name, and each certificate exactly one name, so names
//! are compared byte by byte.

use exequatur_core::region::RegionId;
use exequatur_ledger::membership::NodeId;
use rustls_pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

/// The name of a node in its certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerName {
    /// The region of the node.
    pub region: RegionId,
    /// The id of the node.
    pub node: NodeId,
}

/// Reasons why a certificate does not belong to a node of this federation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum PeerNameError {
    #[error("the certificate cannot be parsed")]
    Malformed,
    #[error("the certificate has {got} URI names, expected exactly one")]
    Count { got: usize },
    #[error("the certificate is for `{got}`, expected a node name such as `{expected}`")]
    Form { got: String, expected: String },
    #[error("the certificate has no extended key usage of {usage} authentication")]
    Usage { usage: &'static str },
    #[error("the certificate is for `{got}`, expected `{expected}`")]
    Other { got: String, expected: String },
}

/// The end of a connection for which a certificate must be valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Usage {
    /// The node that accepts the connection.
    Server,
    /// The node that opens the connection.
    Client,
}

impl PeerName {
    /// Returns the URI in the node's certificate.
    #[must_use]
    pub fn uri(&self, federation: &str) -> String {
        format!("spiffe://{federation}/region/{}/node/{}", self.region, self.node)
    }

    /// Reads the name in a certificate, which must be valid for this end of a connection. This does
    /// not verify the certificate.
    pub(super) fn from_certificate(
        certificate: &CertificateDer<'_>,
        federation: &str,
        usage: Usage,
    ) -> Result<Self, PeerNameError> {
        let (rest, parsed) = x509_parser::parse_x509_certificate(certificate)
            .map_err(|_| PeerNameError::Malformed)?;
        if !rest.is_empty() {
            return Err(PeerNameError::Malformed);
        }
        let names = parsed.subject_alternative_name().map_err(|_| PeerNameError::Malformed)?;
        let names = names.map(|extension| &extension.value.general_names);
        let uris: Vec<&str> = names
            .into_iter()
            .flatten()
            .filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None })
            .collect();
        // The name selects the CA and identifies the node, so a certificate with several names
        // would be ambiguous.
        let &[uri] = uris.as_slice() else { return Err(PeerNameError::Count { got: uris.len() }) };
        let name = Self::parse(uri, federation)?;
        // rustls does not reject a certificate without any extended key usage, so this function
        // does.
        let usages = parsed.extended_key_usage().map_err(|_| PeerNameError::Malformed)?;
        let meant = usages.is_some_and(|usages| match usage {
            Usage::Server => usages.value.server_auth,
            Usage::Client => usages.value.client_auth,
        });
        let text = match usage {
            Usage::Server => "server",
            Usage::Client => "client",
        };
        if meant { Ok(name) } else { Err(PeerNameError::Usage { usage: text }) }
    }

    fn parse(uri: &str, federation: &str) -> Result<Self, PeerNameError> {
        let parts = || {
            let path = uri.strip_prefix("spiffe://")?.strip_prefix(federation)?;
            let (region, node) = path.strip_prefix("/region/")?.split_once("/node/")?;
            Some(Self { region: RegionId::new(region).ok()?, node: NodeId::from_hex(node)? })
        };
        // The URI comes from a peer that is not verified yet, so the error quotes only its
        // beginning.
        parts().ok_or_else(|| PeerNameError::Form {
            got: uri.chars().take(256).collect(),
            expected: format!("spiffe://{federation}/region/<region>/node/<id>"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_name_is_canonical() {
        let uri = "spiffe://example/region/eu-central/node/0123456789abcdef";
        let name = PeerName::parse(uri, "example").unwrap();
        assert_eq!(name.uri("example"), uri);
        for other in [
            "spiffe://example/region/eu-central/node/0123456789ABCDEF",
            "spiffe://example/region/eu-central/node/123456789abcdef",
            "spiffe://example/region/eu-central/node/0000000000000000",
            "spiffe://example/region/eu-central/node/0123456789abcdef/",
            "spiffe://example/region/EU/node/0123456789abcdef",
            "spiffe://example/region//node/0123456789abcdef",
            "spiffe://example.org/region/eu-central/node/0123456789abcdef",
            "spiffe://Example/region/eu-central/node/0123456789abcdef",
            "SPIFFE://example/region/eu-central/node/0123456789abcdef",
            "https://example/region/eu-central/node/0123456789abcdef",
            "spiffe://example/operator/alice",
            "",
        ] {
            assert!(PeerName::parse(other, "example").is_err(), "{other}");
        }
    }
}
