//! The interface between the worker pool and the device: the operations of a session and their
//! errors. The pool's tests replace the device with a test double.

use exequatur_verify::jose::Algorithm;

use super::super::{Defect, KeyStoreError, Outage, SignError};

/// A slot in which sessions are opened.
pub(super) trait Device: Send + Sync {
    /// Opens a session. Only the worker that requested it uses it.
    fn connect(&self) -> Result<Box<dyn Connection>, DeviceError>;
}

/// A session.
pub(super) trait Connection {
    /// Signs `input` with `key`. The signature has the JOSE format.
    fn sign(&mut self, key: &KeyReference, input: &Input) -> Result<Vec<u8>, DeviceError>;
}

/// Identifies a key in a slot, for any session.
#[derive(Clone, Debug)]
pub(super) struct KeyReference {
    /// The label (`CKA_LABEL`).
    pub(super) label: String,
    /// The id (`CKA_ID`): the bytes of the RFC 7638 thumbprint.
    pub(super) id: [u8; 32],
    /// The only algorithm that the key is used with.
    pub(super) algorithm: Algorithm,
}

/// The input for the device. ECDSA and RSA mechanisms sign any bytes without hashing them, so they
/// must receive digests only.
pub(super) enum Input {
    /// The SHA-256 digest of the message.
    Digest([u8; 32]),
    /// The whole message. Ed25519 hashes it twice itself.
    Message(Vec<u8>),
}

/// The reason why a device operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum DeviceError {
    /// The device reported a failure, or the session, a handle or the login was lost.
    #[error("{0}")]
    Failed(String),
    #[error("it is full")]
    Full,
    #[error("the key is not in the slot")]
    KeyAbsent,
    /// The key could leave the device, or came from outside it.
    #[error("the key is refused because {0}")]
    KeyExposed(&'static str),
    /// The device does not support the mechanism, or not for this key.
    #[error("{0}")]
    MechanismRefused(String),
    /// The slot is locked for its user. It may unlock by itself.
    #[error("the slot is locked for its user")]
    PinLocked,
    /// The PIN was refused, now or earlier in this process.
    #[error("the PIN was refused")]
    PinRefused,
    #[error("it is write-protected")]
    WriteProtected,
}

impl DeviceError {
    /// Returns whether the same call can succeed in a new session.
    pub(super) const fn may_pass(&self) -> bool {
        match self {
            Self::Failed(_) | Self::KeyAbsent => true,
            Self::Full
            | Self::KeyExposed(_)
            | Self::MechanismRefused(_)
            | Self::PinLocked
            | Self::PinRefused
            | Self::WriteProtected => false,
        }
    }
}

impl From<DeviceError> for SignError {
    fn from(error: DeviceError) -> Self {
        match error {
            DeviceError::Failed(_) | DeviceError::Full | DeviceError::WriteProtected => {
                Self::Unavailable(Outage::DeviceFailed)
            }
            DeviceError::KeyAbsent => Self::Unavailable(Outage::KeyAbsent),
            DeviceError::KeyExposed(_) => Self::Unusable(Defect::KeyExposed),
            DeviceError::MechanismRefused(_) => Self::Unusable(Defect::MechanismRefused),
            DeviceError::PinLocked => Self::Unavailable(Outage::SlotLocked),
            DeviceError::PinRefused => Self::Unusable(Defect::PinRefused),
        }
    }
}

impl DeviceError {
    /// Converts the error of an operation on `key` in the slot labelled `slot`.
    pub(super) fn into_key_store_error(self, key: &str, slot: &str) -> KeyStoreError {
        let key = key.to_owned();
        match self {
            Self::Failed(detail) | Self::MechanismRefused(detail) => {
                KeyStoreError::Unavailable { detail }
            }
            Self::Full => KeyStoreError::SlotClosed {
                slot: slot.to_owned(),
                reason: "is full: delete objects that are no longer needed",
            },
            Self::KeyAbsent => KeyStoreError::KeyAbsent { key, place: format!("slot `{slot}`") },
            Self::KeyExposed(attribute) => KeyStoreError::Exposed { key, attribute },
            Self::PinLocked => KeyStoreError::SlotLocked { slot: slot.to_owned() },
            Self::PinRefused => KeyStoreError::Unusable(Defect::PinRefused),
            Self::WriteProtected => KeyStoreError::SlotClosed {
                slot: slot.to_owned(),
                reason: "is write-protected: allow its user to write",
            },
        }
    }
}
