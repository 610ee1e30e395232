//! The interface between the pool of workers and a device.

use std::sync::Arc;

use exequatur_verify::jose::{Algorithm, PublicKey, from_base64url, sha256};

use crate::SignError;

/// Creates the session of a worker, on the worker's thread. It may block.
pub(crate) type OpenSession = Box<dyn Fn() -> Box<dyn SigningSession> + Send + Sync>;

/// One worker's connection to a device. It connects again after a failure.
pub(crate) trait SigningSession {
    /// Returns a signature in the JOSE format, or an error, for each request in its order. Blocks as
    /// long as the device does.
    fn sign(&mut self, requests: &[Request]) -> Vec<Result<Vec<u8>, SignError>>;
}

/// The request for one signature.
pub(crate) struct Request {
    pub(crate) key: Arc<KeyReference>,
    pub(crate) input: Input,
}

/// Identifies a key in a device, for any session.
#[derive(Clone, Debug)]
pub(crate) struct KeyReference {
    /// The key's name in the device.
    pub(crate) label: String,
    /// The bytes of the RFC 7638 thumbprint.
    pub(crate) id: [u8; 32],
    /// The only algorithm that the key is used with.
    pub(crate) algorithm: Algorithm,
}

impl KeyReference {
    /// Returns the reference to the key `label`, whose id is the thumbprint of `public`.
    pub(crate) fn new(label: &str, public: &PublicKey, algorithm: Algorithm) -> Option<Self> {
        let id = from_base64url(public.thumbprint().as_str())?.try_into().ok()?;
        Some(Self { label: label.to_owned(), id, algorithm })
    }
}

/// The input for the device. ECDSA and RSA mechanisms sign any bytes without hashing them, so they
/// must receive digests only.
pub(crate) enum Input {
    /// The SHA-256 digest of the message.
    Digest([u8; 32]),
    /// The whole message. Ed25519 hashes it twice itself.
    Message(Vec<u8>),
}

impl Input {
    /// Returns the input that a device needs to sign a message.
    pub(crate) fn new(algorithm: Algorithm, message: &[u8]) -> Self {
        match algorithm {
            Algorithm::EdDsa => Self::Message(message.to_vec()),
            Algorithm::Es256 | Algorithm::Ps256 | Algorithm::Rs256 => Self::Digest(sha256(message)),
        }
    }
}
