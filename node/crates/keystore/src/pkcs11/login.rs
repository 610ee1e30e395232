//! Logs in to a slot. A slot locks after a few wrong PINs, so this process tries a wrong PIN only
//! once, unless an operator asks for another attempt. A changed PIN is tried at once. A refusal that
//! the slot does not count is tried again after a pause, because its cause can end in the slot.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use cryptoki::{
    error::{Error, RvError},
    session::{Session, SessionState, UserType},
    types::AuthPin,
};
use exequatur_core::user_text;
use exequatur_pkcs11_calls::Token;
use exequatur_platform::private_file::{self, PrivateFileError};
use exequatur_verify::jose::sha256;
use zeroize::Zeroizing;

use super::{PinRefusal, Pkcs11OpenError, context::LiveSession, device::DeviceError};

/// The minimum and maximum length of a PIN's file in bytes. Devices accept PINs of 4 to about 255 bytes,
/// and UTF-16 doubles that.
const PIN_BYTES_MIN: usize = 4;
const PIN_BYTES_MAX: usize = 1_024;
/// The time after which a PIN is tried again that the slot has refused without calling it wrong. A
/// TPM unlocks by itself, usually within half an hour, and does not count attempts before that.
const REFUSED_PAUSE: Duration = Duration::from_secs(300);

/// The file with the PIN, and the PIN that was last read from it.
pub(super) struct PinFile {
    path: PathBuf,
    pin: AuthPin,
    /// The SHA-256 of the PIN.
    digest: [u8; 32],
}

/// The login state of a token in this process.
#[derive(Default)]
pub(super) struct Login {
    /// The last login, if it was refused.
    refusal: Option<Refusal>,
    /// The SHA-256 of the PIN that the slot has accepted, unless it has called a PIN wrong since.
    accepted: Option<[u8; 32]>,
    /// True if the last login has failed with a code that may or may not mean a wrong PIN.
    pub(super) is_in_doubt: bool,
    /// An unused session that keeps the login while workers close and open their sessions.
    pub(super) anchor: Option<LiveSession>,
}

struct Refusal {
    reason: PinRefusal,
    /// The SHA-256 of the PIN.
    pin: [u8; 32],
    at: Duration,
}

impl Login {
    /// Logs in, unless a session of this process is logged in already.
    pub(super) fn log_in(
        &mut self,
        session: &Session,
        token: &Token,
        file: &mut PinFile,
        now: Duration,
    ) -> Result<(), DeviceError> {
        // In PKCS#11, all sessions of an application with a token share one login state.
        let state = session.get_session_info()?.session_state();
        if matches!(state, SessionState::RoUser | SessionState::RwUser) {
            return Ok(());
        }
        file.reread();
        if let Some(last) = &self.refusal
            && last.pin == file.digest
            && (is_wrong(last.reason) || now.saturating_sub(last.at) < REFUSED_PAUSE)
        {
            return Err(DeviceError::PinRefused { reason: last.reason });
        }
        // The last attempt is spent only on a PIN that the slot has accepted before.
        if token.is_at_final_try && self.accepted != Some(file.digest) {
            return Err(DeviceError::PinAtRisk);
        }
        self.refusal = None;
        self.is_in_doubt = false;
        let error = match session.login(UserType::User, Some(&file.pin)) {
            Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => {
                self.accepted = Some(file.digest);
                return Ok(());
            }
            Err(error) => error,
        };
        let Some(reason) = refusal(&error, token) else {
            self.is_in_doubt = !is_device_away(&error);
            return Err(error.into());
        };
        self.refusal = Some(Refusal { reason, pin: file.digest, at: now });
        if is_wrong(reason) {
            self.accepted = None;
        }
        Err(DeviceError::PinRefused { reason })
    }

    /// Lets the next login try a refused PIN once more.
    pub(super) const fn forget_refusal(&mut self) {
        self.refusal = None;
    }
}

/// Returns whether the slot may count the refusal as a wrong PIN.
const fn is_wrong(reason: PinRefusal) -> bool {
    match reason {
        PinRefusal::Expired
        | PinRefusal::Incorrect
        | PinRefusal::Invalid
        | PinRefusal::Length { .. } => true,
        PinRefusal::Locked | PinRefusal::Unset => false,
    }
}

/// Returns whether `C_Login` has failed because of the device or the session, and not of the PIN.
const fn is_device_away(error: &Error) -> bool {
    matches!(
        error,
        Error::Pkcs11(
            RvError::DeviceError
                | RvError::DeviceRemoved
                | RvError::SessionClosed
                | RvError::SessionHandleInvalid
                | RvError::TokenNotPresent,
            _,
        )
    )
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

impl PinFile {
    /// Reads the PIN. An obviously malformed PIN is not tried, because a slot locks after a few
    /// failures.
    pub(super) fn read(path: &Path) -> Result<Self, Pkcs11OpenError> {
        let bytes = private_file::read(path, PIN_BYTES_MIN, PIN_BYTES_MAX);
        if let Err(PrivateFileError::Missing { path }) = bytes {
            return Err(Pkcs11OpenError::PinMissing { path });
        }
        let decoded = user_text::decode(&bytes?).map(Zeroizing::new).ok();
        // A slot may have a PIN that begins with a space, and a wrong guess would use an attempt.
        let text = decoded.as_ref().map(|text| text.trim_ascii_end());
        let text = text.filter(|text| !text.is_empty() && !text.contains(['\r', '\n']));
        let text = text.ok_or_else(|| Pkcs11OpenError::PinMalformed { path: path.to_owned() })?;
        Ok(Self {
            path: path.to_owned(),
            pin: AuthPin::from(text),
            digest: sha256(text.as_bytes()),
        })
    }

    /// Takes the PIN that the file has now. The last PIN stays if the file is gone or unusable, or is
    /// a pipe, which gives its content only once.
    fn reread(&mut self) {
        if !self.path.is_file() {
            return;
        }
        match Self::read(&self.path) {
            Ok(file) => *self = file,
            Err(error) => tracing::debug!(%error, "the PIN that was read before stays in use"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_from_windows_is_read_without_its_mark() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        private_file::write_new(&path, b"\xff\xfe1\x002\x003\x004\x00\r\x00\n\x00").unwrap();
        assert_eq!(PinFile::read(&path).unwrap().digest, sha256(b"1234"));
        std::fs::write(&path, "\u{feff}1234 \r\n").unwrap();
        assert_eq!(PinFile::read(&path).unwrap().digest, sha256(b"1234"));
        for no_pin in ["\u{feff}\r\n", "1234\n5678"] {
            std::fs::write(&path, no_pin).unwrap();
            assert!(matches!(PinFile::read(&path), Err(Pkcs11OpenError::PinMalformed { .. })));
        }
    }
}
