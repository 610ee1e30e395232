//! A PKCS#11 library for tests. It forwards every call to SoftHSM 2, unless a control file says
//! that the call fails, is delayed, or returns a wrong result (see [`faults`]).
//!
//! The environment variable `FAULTY_HSM_CONTROL` names the file. The library reads it at every
//! call, so that a test can change the faults of a running node.

pub mod faults;

use std::{
    ffi::c_int,
    process, ptr, slice,
    sync::{Mutex, OnceLock, PoisonError},
    thread,
};

use cryptoki_sys::{
    CK_ATTRIBUTE, CK_BBOOL, CK_BYTE, CK_FLAGS, CK_FUNCTION_LIST, CK_INFO, CK_MECHANISM,
    CK_MECHANISM_TYPE, CK_NOTIFY, CK_OBJECT_HANDLE, CK_RV, CK_SESSION_HANDLE, CK_SLOT_ID,
    CK_TOKEN_INFO, CK_ULONG, CK_USER_TYPE, CK_UTF8CHAR, CKA_LOCAL, CKF_CLOCK_ON_TOKEN, CKM_AES_ECB,
    CKM_AES_GCM, CKR_FUNCTION_NOT_SUPPORTED, CKR_GENERAL_ERROR, CKR_OK, Pkcs11,
};

use self::faults::Fault;

const SOFTHSM: &str = "/usr/lib/softhsm/libsofthsm2.so";

/// Returns SoftHSM's function list, or `None` if SoftHSM is not installed.
fn softhsm() -> Option<&'static CK_FUNCTION_LIST> {
    static LOADED: OnceLock<Option<(Pkcs11, CK_FUNCTION_LIST)>> = OnceLock::new();
    let loaded = LOADED.get_or_init(|| {
        // SAFETY: SoftHSM's initialisers only set up its own state.
        let library = unsafe { Pkcs11::new(SOFTHSM) }.ok()?;
        let mut list = ptr::null_mut();
        // SAFETY: the call writes one pointer, to a list that lives as long as the library.
        let functions = unsafe {
            library.C_GetFunctionList(&raw mut list);
            list.as_ref()
        };
        functions.copied().map(|functions| (library, functions))
    });
    loaded.as_ref().map(|(_, functions)| functions)
}

/// The lock of a device that does one thing at a time.
static BUSY: Mutex<()> = Mutex::new(());

/// Applies the fault of a call: waits for a delay, and returns an error code as `Err`. Returns any
/// other fault, which the caller must apply.
#[expect(clippy::disallowed_methods, reason = "a slow device blocks its caller")]
fn due(function: &str) -> Result<Option<Fault>, CK_RV> {
    match faults::next(function) {
        Some(Fault::Busy(time)) => {
            let _busy = BUSY.lock().unwrap_or_else(PoisonError::into_inner);
            thread::sleep(time);
            Ok(None)
        }
        Some(Fault::Return(code)) => Err(code),
        Some(Fault::Delay(time)) => {
            thread::sleep(time);
            Ok(None)
        }
        own => Ok(own),
    }
}

// SAFETY: the declaration is that of the C standard, and the function accepts any handler.
unsafe extern "C" {
    safe fn atexit(handler: extern "C" fn()) -> c_int;
}

/// Stands for the exit handler of a library, which can crash the process or wait for the device.
extern "C" fn exit_handler() {
    if due("exit").is_err() {
        process::abort();
    }
}

/// Declares functions that apply their fault and then forward the call, and the function list that
/// contains them.
macro_rules! passed_on {
    ($($name:ident($($argument:ident: $kind:ty),*);)*) => {
        $(
            #[expect(non_snake_case, reason = "the name that PKCS#11 gives it")]
            unsafe extern "C" fn $name($($argument: $kind),*) -> CK_RV {
                if let Err(code) = due(stringify!($name)) {
                    return code;
                }
                match softhsm().and_then(|softhsm| softhsm.$name) {
                    // SAFETY: the caller meets the requirements of the real function.
                    Some(real) => unsafe { real($($argument),*) },
                    None => CKR_FUNCTION_NOT_SUPPORTED,
                }
            }
        )*

        fn functions(softhsm: &CK_FUNCTION_LIST) -> CK_FUNCTION_LIST {
            CK_FUNCTION_LIST {
                C_GetAttributeValue: Some(C_GetAttributeValue),
                C_GetFunctionList: Some(C_GetFunctionList),
                C_GetMechanismList: Some(C_GetMechanismList),
                C_GetSlotList: Some(C_GetSlotList),
                C_GetTokenInfo: Some(C_GetTokenInfo),
                C_Sign: Some(C_Sign),
                $($name: Some($name),)*
                ..*softhsm
            }
        }
    };
}

passed_on! {
    C_Initialize(arguments: *mut std::ffi::c_void);
    C_GetInfo(info: *mut CK_INFO);
    C_OpenSession(
        slot: CK_SLOT_ID,
        flags: CK_FLAGS,
        application: *mut std::ffi::c_void,
        notify: CK_NOTIFY,
        session: *mut CK_SESSION_HANDLE
    );
    C_Login(session: CK_SESSION_HANDLE, user: CK_USER_TYPE, pin: *mut CK_UTF8CHAR, length: CK_ULONG);
    C_CreateObject(
        session: CK_SESSION_HANDLE,
        template: *mut CK_ATTRIBUTE,
        count: CK_ULONG,
        object: *mut CK_OBJECT_HANDLE
    );
    C_DestroyObject(session: CK_SESSION_HANDLE, object: CK_OBJECT_HANDLE);
    C_SetAttributeValue(
        session: CK_SESSION_HANDLE,
        object: CK_OBJECT_HANDLE,
        template: *mut CK_ATTRIBUTE,
        count: CK_ULONG
    );
    C_FindObjectsInit(session: CK_SESSION_HANDLE, template: *mut CK_ATTRIBUTE, count: CK_ULONG);
    C_SignInit(session: CK_SESSION_HANDLE, mechanism: *mut CK_MECHANISM, key: CK_OBJECT_HANDLE);
    C_DecryptInit(session: CK_SESSION_HANDLE, mechanism: *mut CK_MECHANISM, key: CK_OBJECT_HANDLE);
    C_GenerateKey(
        session: CK_SESSION_HANDLE,
        mechanism: *mut CK_MECHANISM,
        template: *mut CK_ATTRIBUTE,
        count: CK_ULONG,
        key: *mut CK_OBJECT_HANDLE
    );
    C_GenerateKeyPair(
        session: CK_SESSION_HANDLE,
        mechanism: *mut CK_MECHANISM,
        public_template: *mut CK_ATTRIBUTE,
        public_count: CK_ULONG,
        private_template: *mut CK_ATTRIBUTE,
        private_count: CK_ULONG,
        public: *mut CK_OBJECT_HANDLE,
        private: *mut CK_OBJECT_HANDLE
    );
}

/// Returns the function list. It is the only function of a PKCS#11 library that callers look up by
/// name.
///
/// # Safety
/// `list` must point to memory for one pointer.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn C_GetFunctionList(list: *mut *mut CK_FUNCTION_LIST) -> CK_RV {
    static OURS: OnceLock<Option<CK_FUNCTION_LIST>> = OnceLock::new();
    let load = || {
        let softhsm = softhsm()?;
        // A test whose fault never occurs would prove nothing.
        (atexit(exit_handler) == 0).then(|| functions(softhsm))
    };
    let Some(ours) = OURS.get_or_init(load) else {
        return CKR_GENERAL_ERROR;
    };
    // SAFETY: the caller provides memory for one pointer. Callers only read the list, although
    // PKCS#11 declares it mutable.
    unsafe { *list = ptr::from_ref(ours).cast_mut() };
    CKR_OK
}

/// Returns the slots, or none if the fault is [`Fault::Wrong`].
#[expect(non_snake_case, reason = "the name that PKCS#11 gives it")]
unsafe extern "C" fn C_GetSlotList(
    with_token: CK_BBOOL,
    slots: *mut CK_SLOT_ID,
    count: *mut CK_ULONG,
) -> CK_RV {
    match due("C_GetSlotList") {
        Err(code) => return code,
        Ok(Some(_)) => {
            // SAFETY: PKCS#11 requires the caller to provide memory for the count.
            unsafe { *count = 0 };
            return CKR_OK;
        }
        Ok(None) => {}
    }
    match softhsm().and_then(|softhsm| softhsm.C_GetSlotList) {
        // SAFETY: the caller meets the requirements of the real function.
        Some(real) => unsafe { real(with_token, slots, count) },
        None => CKR_FUNCTION_NOT_SUPPORTED,
    }
}

/// Returns attributes of an object. If the fault is [`Fault::Wrong`], the object was made outside
/// the device.
#[expect(non_snake_case, reason = "the name that PKCS#11 gives it")]
unsafe extern "C" fn C_GetAttributeValue(
    session: CK_SESSION_HANDLE,
    object: CK_OBJECT_HANDLE,
    template: *mut CK_ATTRIBUTE,
    count: CK_ULONG,
) -> CK_RV {
    let fault = match due("C_GetAttributeValue") {
        Err(code) => return code,
        Ok(own) => own,
    };
    let Some(real) = softhsm().and_then(|softhsm| softhsm.C_GetAttributeValue) else {
        return CKR_FUNCTION_NOT_SUPPORTED;
    };
    // SAFETY: the caller meets the requirements of the real function.
    let code = unsafe { real(session, object, template, count) };
    if fault.is_some() && code == CKR_OK {
        // SAFETY: PKCS#11 requires the caller to provide `count` attributes.
        let attributes = unsafe { slice::from_raw_parts(template, count as usize) };
        for attribute in attributes.iter().filter(|attribute| attribute.type_ == CKA_LOCAL) {
            if !attribute.pValue.is_null() {
                // SAFETY: the real function has written a boolean of one byte there.
                unsafe { *attribute.pValue.cast::<CK_BBOOL>() = 0 };
            }
        }
    }
    code
}

/// Returns the mechanisms of a slot. If the fault is [`Fault::Wrong`], another mechanism takes the
/// place of AES-GCM, which p11-kit 0.24 does not pass on to its clients.
#[expect(non_snake_case, reason = "the name that PKCS#11 gives it")]
unsafe extern "C" fn C_GetMechanismList(
    slot: CK_SLOT_ID,
    mechanisms: *mut CK_MECHANISM_TYPE,
    count: *mut CK_ULONG,
) -> CK_RV {
    let fault = match due("C_GetMechanismList") {
        Err(code) => return code,
        Ok(own) => own,
    };
    let Some(real) = softhsm().and_then(|softhsm| softhsm.C_GetMechanismList) else {
        return CKR_FUNCTION_NOT_SUPPORTED;
    };
    // SAFETY: the caller meets the requirements of the real function.
    let code = unsafe { real(slot, mechanisms, count) };
    if fault.is_some() && code == CKR_OK && !mechanisms.is_null() {
        // SAFETY: the real function has written as many mechanisms there as it has counted.
        let listed = unsafe { slice::from_raw_parts_mut(mechanisms, *count as usize) };
        for mechanism in listed.iter_mut().filter(|mechanism| **mechanism == CKM_AES_GCM) {
            *mechanism = CKM_AES_ECB;
        }
    }
    code
}

/// Returns the data of a token. If the fault is [`Fault::Wrong`], its clock is not a number, as
/// with openCryptoki 3.8.
#[expect(non_snake_case, reason = "the name that PKCS#11 gives it")]
unsafe extern "C" fn C_GetTokenInfo(slot: CK_SLOT_ID, info: *mut CK_TOKEN_INFO) -> CK_RV {
    let fault = match due("C_GetTokenInfo") {
        Err(code) => return code,
        Ok(own) => own,
    };
    let Some(real) = softhsm().and_then(|softhsm| softhsm.C_GetTokenInfo) else {
        return CKR_FUNCTION_NOT_SUPPORTED;
    };
    // SAFETY: the caller meets the requirements of the real function.
    let code = unsafe { real(slot, info) };
    if fault.is_some() && code == CKR_OK {
        // SAFETY: the real function has written the data there.
        let info = unsafe { &mut *info };
        info.flags |= CKF_CLOCK_ON_TOKEN;
        info.utcTime = *b"20:47:15        ";
    }
    code
}

/// Signs data. The signature is wrong if the fault is [`Fault::Wrong`].
#[expect(non_snake_case, reason = "the name that PKCS#11 gives it")]
unsafe extern "C" fn C_Sign(
    session: CK_SESSION_HANDLE,
    data: *mut CK_BYTE,
    data_length: CK_ULONG,
    signature: *mut CK_BYTE,
    signature_length: *mut CK_ULONG,
) -> CK_RV {
    // Without a buffer, the call only requests the length of the signature.
    let fault = due(if signature.is_null() { "C_Sign-length" } else { "C_Sign" });
    let wrong = match fault {
        Err(code) => return code,
        Ok(own) => own.is_some(),
    };
    let Some(real) = softhsm().and_then(|softhsm| softhsm.C_Sign) else {
        return CKR_FUNCTION_NOT_SUPPORTED;
    };
    // SAFETY: the caller meets the requirements of the real function.
    let code = unsafe { real(session, data, data_length, signature, signature_length) };
    if wrong && code == CKR_OK && !signature.is_null() {
        // SAFETY: the real function has written a signature there, which is never empty.
        unsafe { *signature ^= 1 };
    }
    code
}
