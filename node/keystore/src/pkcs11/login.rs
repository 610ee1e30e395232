//! Logs in to a slot. If the slot refuses the PIN, this process never tries it again, because the
//! slot could lock. Only a slot that is locked already is tried again later, because a TPM unlocks
//! by itself.

use std::{path::Path, time::Duration};

use cryptoki::{
    error::{Error, RvError},
    session::{Session, SessionState, UserType},
    types::AuthPin,
};
use exequatur_pkcs11_calls::Token;
use exequatur_platform::private_file::{self, PrivateFileError};

use super::{PinRefusal, Pkcs11OpenError, context::LiveSession, device::DeviceError};

/// The minimum and maximum length of a PIN in bytes. Devices accept PINs of 4 to about 255 bytes.
const PIN_BYTES_MIN: usize = 4;
const PIN_BYTES_MAX: usize = 256;
/// The time after which the PIN of a locked slot is tried again. A TPM unlocks by itself, usually
/// within half an hour, and does not count attempts before that.
const LOCKED_PAUSE: Duration = Duration::from_secs(300);

/// The login state of a token in this process.
#[derive(Default)]
pub(super) struct Login {
    /// The reason for which the slot refused the PIN, and the time.
    refusal: Option<(PinRefusal, Duration)>,
    /// An unused session that keeps the login while workers close and open their sessions.
    pub(super) anchor: Option<LiveSession>,
}

impl Login {
    /// Logs in, unless a session of this process is logged in already.
    pub(super) fn log_in(
        &mut self,
        session: &Session,
        token: &Token,
        pin: &AuthPin,
        now: Duration,
    ) -> Result<(), DeviceError> {
        if let Some((refusal, at)) = self.refusal
            && (refusal != PinRefusal::Locked || now.saturating_sub(at) < LOCKED_PAUSE)
        {
            return Err(refusal.into());
        }
        let state = session.get_session_info()?.session_state();
        if matches!(state, SessionState::RoUser | SessionState::RwUser) {
            return Ok(());
        }
        self.refusal = None;
        let error = match session.login(UserType::User, Some(pin)) {
            Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => return Ok(()),
            Err(error) => error,
        };
        let Some(refusal) = refusal(&error, token) else { return Err(error.into()) };
        self.refusal = Some((refusal, now));
        Err(refusal.into())
    }

    /// Returns the reason for which the slot refused the PIN.
    pub(super) fn refusal(&self) -> Option<PinRefusal> {
        self.refusal.map(|(refusal, _)| refusal)
    }
}

/// Returns the reason for which `C_Login` refused the PIN, or `None` for any other failure.
fn refusal(error: &Error, token: &Token) -> Option<PinRefusal> {
    let Error::Pkcs11(code, _) = error else { return None };
    let reasons = [
        (RvError::PinExpired, PinRefusal::Expired),
        (RvError::PinIncorrect, PinRefusal::Incorrect),
        (RvError::PinInvalid, PinRefusal::Invalid),
        (
            RvError::PinLenRange,
            PinRefusal::Length { min: token.pin_bytes_min, max: token.pin_bytes_max },
        ),
        (RvError::PinLocked, PinRefusal::Locked),
        (RvError::UserPinNotInitialized, PinRefusal::Unset),
    ];
    reasons.into_iter().find(|(known, _)| known == code).map(|(_, reason)| reason)
}

impl From<PinRefusal> for DeviceError {
    fn from(refusal: PinRefusal) -> Self {
        if refusal == PinRefusal::Locked { Self::PinLocked } else { Self::PinRefused }
    }
}

/// Reads the PIN. An obviously malformed PIN is not tried, because a slot locks after a few
/// failures.
pub(super) fn read_pin(path: &Path) -> Result<AuthPin, Pkcs11OpenError> {
    let bytes = private_file::read(path, PIN_BYTES_MIN, PIN_BYTES_MAX);
    if let Err(PrivateFileError::Missing { path }) = bytes {
        return Err(Pkcs11OpenError::PinMissing { path });
    }
    let bytes = bytes?;
    let text = std::str::from_utf8(bytes.trim_ascii_end()).ok();
    let text = text.filter(|text| !text.contains(['\r', '\n']));
    let text = text.ok_or_else(|| Pkcs11OpenError::PinMalformed { path: path.to_owned() })?;
    Ok(AuthPin::from(text))
}
