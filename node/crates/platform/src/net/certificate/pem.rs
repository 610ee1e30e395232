//! Takes certificates and keys from the content of a PEM file, however it was saved. The errors do not name
//! the file.

use std::io;

use exequatur_core::user_text;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};

/// The maximum size in bytes of a file of CA certificates. The bundle of an operating system has 200 KiB.
pub const AUTHORITIES_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Returns all certificates in their order, which may be none.
///
/// # Errors
/// A block is damaged, or would be skipped.
pub fn certificates(file: &[u8]) -> io::Result<Vec<CertificateDer<'static>>> {
    let blocks = user_text::pem(file).map_err(io::Error::other)?;
    let read: Result<_, _> = CertificateDer::pem_slice_iter(blocks.as_bytes()).collect();
    read.map_err(io::Error::other)
}

/// Returns the first private key.
///
/// # Errors
/// A block is damaged, or there is no key without a passphrase.
pub fn private_key(file: &[u8]) -> io::Result<PrivateKeyDer<'static>> {
    let blocks = user_text::pem(file).map_err(io::Error::other)?;
    PrivateKeyDer::from_pem_slice(blocks.as_bytes()).map_err(io::Error::other)
}
