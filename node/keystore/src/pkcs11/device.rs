//! The operations of a session in a slot, their errors, and which of them are tried again. The pool's
//! tests replace the slot with a test double.

use std::sync::Arc;

use crate::{
    Defect, KeyStoreError, Outage, SignError,
    remote::{Input, KeyReference, OpenSession, Request, SigningSession},
};

/// A slot in which sessions are opened.
pub(crate) trait Device: Send + Sync {
    /// Opens a session. Only the worker that requested it uses it.
    fn connect(&self) -> Result<Box<dyn Connection>, DeviceError>;
}

/// A session.
pub(crate) trait Connection {
    /// Signs `input` with `key`. The signature has the JOSE format.
    fn sign(&mut self, key: &KeyReference, input: &Input) -> Result<Vec<u8>, DeviceError>;
}

/// The session of a worker, which is replaced after a failure.
struct WorkerSession {
    device: Arc<dyn Device>,
    connection: Option<Box<dyn Connection>>,
}

/// Returns the sessions of a pool in this slot.
pub(crate) fn sessions(device: Arc<dyn Device>) -> OpenSession {
    Box::new(move || {
        Box::new(WorkerSession { connection: device.connect().ok(), device: Arc::clone(&device) })
    })
}

impl SigningSession for WorkerSession {
    fn sign(&mut self, requests: &[Request]) -> Vec<Result<Vec<u8>, SignError>> {
        let signatures = requests.iter().map(|Request { key, input }| {
            sign(&*self.device, &mut self.connection, key, input).map_err(|error| {
                tracing::warn!(key = %key.label, %error, "the HSM failed to sign");
                error.into()
            })
        });
        signatures.collect()
    }
}

/// Signs `input`. A temporary failure causes one retry with a new session.
fn sign(
    device: &dyn Device,
    connection: &mut Option<Box<dyn Connection>>,
    key: &KeyReference,
    input: &Input,
) -> Result<Vec<u8>, DeviceError> {
    let mut attempt = || {
        let session = match connection.take() {
            Some(session) => session,
            None => device.connect()?,
        };
        // A session is not used again after a failure.
        let session = connection.insert(session);
        session.sign(key, input).inspect_err(|_| *connection = None)
    };
    match attempt() {
        Err(error) if error.may_pass() => attempt(),
        outcome => outcome,
    }
}

/// The reason why a device operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DeviceError {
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
