//! Every key store before one conformance suite; the HSM's own faults, and the rollback guard that
//! it keeps, before SoftHSM.

mod aws_kms;
mod conformance;
mod doctor;
mod faults;
mod pkcs11;
mod rollback_guard;
mod slot;
mod softhsm;
mod software;

/// What `make test-long` runs.
mod long {
    mod tpm;
}

/// What `make interop` runs.
mod interop {
    mod transit;
}
