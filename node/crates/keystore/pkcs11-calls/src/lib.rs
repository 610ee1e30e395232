//! PKCS#11 calls that the crate `cryptoki` does not offer: a signature in one call of `C_Sign`, and
//! the data of a token without its clock. The crate also ends a process that may have loaded a library.
//!
//! This is the only crate of the node with unsafe code. `cryptoki` does not publish its function
//! list, so this crate asks the library for another one. In most libraries, both lists share one
//! state. The libraries of p11-kit return an independent instance with each list, which does not
//! know the sessions of `cryptoki`. With these, every call goes through `cryptoki`, which needs one
//! more call for each signature.

use std::{ffi::c_int, path::Path, ptr};

use cryptoki::{
    context::{Function, Pkcs11},
    error::{Error, Rv, RvError},
    mechanism::Mechanism,
    object::ObjectHandle,
    session::Session,
    slot::{Slot, TokenInfo},
};
use cryptoki_sys::{
    CK_FUNCTION_LIST, CK_INFO, CK_TOKEN_INFO, CK_ULONG, CKF_TOKEN_INITIALIZED,
    CKF_USER_PIN_FINAL_TRY, CKF_USER_PIN_LOCKED, CKR_OK,
};

/// Ends the process with this exit code, and runs no exit handler of a library. The caller must have
/// flushed its output.
///
/// Such handlers free the library's state. A thread that is inside the library then crashes the process,
/// and so can one that has left it and runs the library's thread destructors. Waiting for all threads is
/// no remedy, because a call to a device may never return, and a handler may wait for the device too.
/// The system closes the library's files and connections, as it does when a process is killed.
pub fn exit_without_handlers(code: u8) -> ! {
    // SAFETY: The declaration is that of POSIX. The function has no preconditions, and reads no memory.
    unsafe extern "C" {
        safe fn _exit(status: c_int) -> !;
    }
    _exit(code.into())
}

/// An initialized PKCS#11 library.
pub struct Library {
    pkcs11: Pkcs11,
    /// The functions, unless they belong to another instance of the library.
    functions: Option<Functions>,
}

/// The function list of a library that shares its state with `cryptoki`.
struct Functions {
    list: CK_FUNCTION_LIST,
    /// Keeps the library loaded, to which the functions belong.
    _loaded: cryptoki_sys::Pkcs11,
}

/// The data of a slot's token (PKCS#11 2.40 section 3.2, `CK_TOKEN_INFO`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The label.
    pub label: String,
    /// The manufacturer.
    pub manufacturer: String,
    /// The model.
    pub model: String,
    /// The serial number.
    pub serial: String,
    /// True if the token was initialized.
    pub is_initialized: bool,
    /// True if one more wrong PIN locks the user's PIN.
    pub is_at_final_try: bool,
    /// True if the user's PIN is locked.
    pub is_locked: bool,
    /// The minimum length of a PIN in bytes.
    pub pin_bytes_min: usize,
    /// The maximum length of a PIN in bytes.
    pub pin_bytes_max: usize,
}

impl Library {
    /// Adds the missing calls to a library that `cryptoki` has loaded from `path` and initialized.
    #[must_use]
    pub fn new(pkcs11: Pkcs11, path: &Path) -> Self {
        Self { pkcs11, functions: Functions::load(path) }
    }

    /// Returns the data of a slot's token. Its clock is not read, because some libraries return it
    /// in another format than PKCS#11 defines.
    ///
    /// # Errors
    /// The library does not answer for this slot.
    pub fn token(&self, slot: Slot) -> Result<Token, Error> {
        match &self.functions {
            Some(functions) => functions.token(slot),
            None => self.pkcs11.get_token_info(slot).map(|info| Token::from_info(&info)),
        }
    }

    /// Signs `data` in a session of this library. `bytes` is the expected length of the signature.
    /// If the signature is longer, the library is asked for its length.
    ///
    /// # Errors
    /// The library refuses the session, the mechanism, the key or the data.
    pub fn sign(
        &self,
        session: &Session,
        mechanism: &Mechanism<'_>,
        key: ObjectHandle,
        data: &[u8],
        bytes: usize,
    ) -> Result<Vec<u8>, Error> {
        let Some(functions) = &self.functions else { return session.sign(mechanism, key, data) };
        session.sign_init(mechanism, key)?;
        let mut signature = vec![0; bytes];
        let mut signed = functions.sign(session, data, Some(&mut signature));
        if matches!(signed, Err(Error::Pkcs11(RvError::BufferTooSmall, _))) {
            signature = vec![0; functions.sign(session, data, None)?];
            signed = functions.sign(session, data, Some(&mut signature));
        }
        signature.truncate(signed?);
        Ok(signature)
    }
}

impl Functions {
    /// Returns the functions of a library that is already loaded and initialized. Returns `None` if
    /// they belong to an instance that is not initialized.
    fn load(path: &Path) -> Option<Self> {
        // SAFETY: The library is already loaded, so the loader only counts another user and runs no
        // code of the library.
        let loaded = unsafe { cryptoki_sys::Pkcs11::new(path) }.ok()?;
        let get_list = loaded.C_GetFunctionList.as_ref().ok().copied()?;
        let mut list = ptr::null_mut();
        // SAFETY: `C_GetFunctionList` may be called at any time. It writes one pointer to `list`.
        let code = unsafe { get_list(&raw mut list) };
        if code != CKR_OK {
            return None;
        }
        // SAFETY: After success, the pointer is null or refers to a function list of PKCS#11 2.x,
        // which exists as long as the library is loaded. Only a copy is kept.
        let list = unsafe { list.as_ref() }.copied()?;
        let get_info = list.C_GetInfo?;
        let mut info = CK_INFO::default();
        // SAFETY: The function belongs to the loaded library. It writes one `CK_INFO` to `info`.
        let code = unsafe { get_info(&raw mut info) };
        // An instance of its own would answer CKR_CRYPTOKI_NOT_INITIALIZED.
        (code == CKR_OK).then_some(Self { list, _loaded: loaded })
    }

    fn token(&self, slot: Slot) -> Result<Token, Error> {
        let get_token_info = self.list.C_GetTokenInfo.ok_or(Error::NullFunctionPointer)?;
        let mut info = CK_TOKEN_INFO::default();
        // SAFETY: The function belongs to the loaded library, which refuses an unknown slot. It
        // writes one `CK_TOKEN_INFO` to `info`.
        let code = unsafe { get_token_info(slot.into(), &raw mut info) };
        Rv::from(code).into_result(Function::GetTokenInfo)?;
        Ok(Token::read(&info))
    }

    /// Ends the signature that the session has begun, and returns its length. Without a buffer, the
    /// function only returns the length, and the signature can still be ended.
    fn sign(
        &self,
        session: &Session,
        data: &[u8],
        signature: Option<&mut [u8]>,
    ) -> Result<usize, Error> {
        let sign = self.list.C_Sign.ok_or(Error::NullFunctionPointer)?;
        let (buffer, room) =
            signature.map_or((ptr::null_mut(), 0), |room| (room.as_mut_ptr(), room.len()));
        let mut bytes = CK_ULONG::try_from(room)?;
        let data_bytes = CK_ULONG::try_from(data.len())?;
        let data = data.as_ptr().cast_mut();
        // SAFETY: The function belongs to the loaded library, which refuses an unknown session. It
        // reads `data_bytes` bytes of `data`, which it does not change, and writes at most `bytes`
        // bytes to `buffer`. Both slices outlive the call.
        let code = unsafe { sign(session.handle(), data, data_bytes, buffer, &raw mut bytes) };
        Rv::from(code).into_result(Function::Sign)?;
        Ok(usize::try_from(bytes)?)
    }
}

impl Token {
    fn from_info(info: &TokenInfo) -> Self {
        Self {
            label: info.label().to_owned(),
            manufacturer: info.manufacturer_id().to_owned(),
            model: info.model().to_owned(),
            serial: info.serial_number().to_owned(),
            is_initialized: info.token_initialized(),
            is_at_final_try: info.user_pin_final_try(),
            is_locked: info.user_pin_locked(),
            pin_bytes_min: info.min_pin_length(),
            pin_bytes_max: info.max_pin_length(),
        }
    }

    fn read(info: &CK_TOKEN_INFO) -> Self {
        let has = |flag| info.flags & flag != 0;
        let length = |bytes: CK_ULONG| usize::try_from(bytes).unwrap_or(usize::MAX);
        Self {
            label: trim_padding(&info.label),
            manufacturer: trim_padding(&info.manufacturerID),
            model: trim_padding(&info.model),
            serial: trim_padding(&info.serialNumber),
            is_initialized: has(CKF_TOKEN_INITIALIZED),
            is_at_final_try: has(CKF_USER_PIN_FINAL_TRY),
            is_locked: has(CKF_USER_PIN_LOCKED),
            pin_bytes_min: length(info.ulMinPinLen),
            pin_bytes_max: length(info.ulMaxPinLen),
        }
    }
}

/// Returns a text without the spaces at its end. Some libraries end it with a null byte.
fn trim_padding(field: &[u8]) -> String {
    let text = field.split(|byte| *byte == 0).next().unwrap_or_default();
    String::from_utf8_lossy(text).trim_end_matches(' ').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_ends_with_its_padding_or_with_a_null_byte() {
        let cases: [(&[u8], &str); 6] = [
            (b"eu central  ", "eu central"),
            (b"eu\0central ", "eu"),
            (b"eu  \0       ", "eu"),
            (b"    ", ""),
            (b"", ""),
            (b"eu\xff ", "eu\u{fffd}"),
        ];
        for (field, text) in cases {
            assert_eq!(trim_padding(field), text, "{field:?}");
        }
    }
}
