//! Errors of opening a key store in an HSM, with instructions for the operator.

use std::path::PathBuf;

use exequatur_platform::private_file::PrivateFileError;

use super::device::DeviceError;

/// The reason why a PKCS#11 key store cannot be opened.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Pkcs11OpenError {
    #[error("the HSM failed: {detail}")]
    Device { detail: String },
    #[error(
        "slot `{slot}` contains keys of region `{found}`, not of `{expected}`: check `slot` and \
         the region's name"
    )]
    ForeignKeys { slot: String, expected: String, found: String },
    #[error(
        "the login to slot `{slot}` failed, and the slot may have counted it as a wrong PIN: \
         {detail}. Check the PIN and the HSM with the vendor's tool"
    )]
    LoginFailed { slot: String, detail: String },
    #[error("`{}` cannot be loaded as a PKCS#11 library: {detail}; check `module`", path.display())]
    Module { path: PathBuf, detail: String },
    #[error(
        "the PKCS#11 library `{}` cannot be initialized: {detail}; {requirements}",
        path.display()
    )]
    ModuleIdle { path: PathBuf, detail: String, requirements: &'static str },
    #[error(
        "`{}` is not supported, because NSS does not report where a key was generated: use the \
         library of an HSM or a TPM",
        path.display()
    )]
    ModuleUnsupported { path: PathBuf },
    #[error(
        "the PIN of slot `{slot}` was not tried, because the slot is locked or one more wrong \
         PIN would lock it: log in once with the vendor's tool, or unlock the slot"
    )]
    PinAtRisk { slot: String },
    #[error(transparent)]
    PinFile(#[from] PrivateFileError),
    #[error(
        "`{}` does not contain a valid PIN: write the PIN as a single line of text",
        path.display()
    )]
    PinMalformed { path: PathBuf },
    #[error(
        "`{}` does not exist: create it with the PIN of the slot's user, readable by its owner \
         only",
        path.display()
    )]
    PinMissing { path: PathBuf },
    #[error("slot `{slot}` refused the PIN in `{}` ({}): {reason}", path.display(), reason.code())]
    PinRefused { slot: String, path: PathBuf, reason: PinRefusal },
    #[error("{} slots match `{name}`: write one of {} as `slot`", choices.len(), format_names(choices))]
    SlotAmbiguous { name: String, choices: Vec<String> },
    #[error("no slot matches `{name}`; the library lists {seen}")]
    SlotMissing { name: String, seen: String },
    #[error("the threads for the HSM cannot be started")]
    Thread(#[source] std::io::Error),
}

impl Pkcs11OpenError {
    /// Returns whether the device has failed, so that a later attempt may succeed with the same
    /// settings. That is false for every error after which another login could lock the slot.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::Device { .. })
    }

    /// Returns whether the library has not reached the slot. A network HSM that is away often looks
    /// like this, and so do wrong settings. No PIN was tried.
    #[must_use]
    pub const fn is_slot_unreached(&self) -> bool {
        matches!(self, Self::ModuleIdle { .. } | Self::SlotMissing { .. })
    }
}

/// The reason why a slot refused a PIN, with instructions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum PinRefusal {
    #[error("the PIN has expired. Set another one in the slot, and write it into the file")]
    Expired,
    #[error(
        "correct the file. A running node tries again when the file changes, or after SIGHUP. Each \
         start and command is an attempt too, and the slot may lock"
    )]
    Incorrect,
    #[error(
        "the slot does not accept one of its characters. Set another PIN in the slot, and write it \
         into the file"
    )]
    Invalid,
    #[error(
        "the slot accepts {min} to {max} characters. Set such a PIN in the slot, and write it into \
         the file"
    )]
    Length { min: usize, max: usize },
    #[error(
        "the slot is locked, and the PIN may be right. A TPM unlocks by itself, by default within \
         half an hour. Unlock another HSM with its vendor's tool. A running node tries again every \
         five minutes, and after SIGHUP"
    )]
    Locked,
    #[error(
        "the slot's user has no PIN yet. Set the PIN with the vendor's tool. A running node \
         tries again every five minutes, and after SIGHUP"
    )]
    Unset,
}

impl PinRefusal {
    /// Returns the name of the return code of `C_Login`.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Expired => "CKR_PIN_EXPIRED",
            Self::Incorrect => "CKR_PIN_INCORRECT",
            Self::Invalid => "CKR_PIN_INVALID",
            Self::Length { .. } => "CKR_PIN_LEN_RANGE",
            Self::Locked => "CKR_PIN_LOCKED",
            Self::Unset => "CKR_USER_PIN_NOT_INITIALIZED",
        }
    }
}

impl From<DeviceError> for Pkcs11OpenError {
    fn from(error: DeviceError) -> Self {
        Self::Device { detail: error.to_string() }
    }
}

fn format_names(names: &[String]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}
