//! The documents that a region signs for its nodes: tickets, and the invites of new machines.

use std::path::{Path, PathBuf};

use exequatur_core::fixed::{Digest, FixedBytes};
use exequatur_keystore::{SignError, Signer};
use exequatur_ledger::{
    IdentityKey, Signature,
    membership::{Build, Invitation, Invite, LEVELS, LevelRange, NodeDescription, NodeTicket},
    with_low_s,
};
use exequatur_platform::{failpoint, user_file};
use exequatur_verify::jose::sha256;

/// The maximum size of a document. The largest one is a region's invite, with the federation document.
const DOCUMENT_BYTES_MAX: usize = 128 * 1024;

/// The reasons why a key of the region cannot sign for the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LedgerSignError {
    /// The key store did not sign. A [`SignError`] has no text of the device, so this says where to get it.
    #[error("{0}. Run `exequatur keys doctor` for the key store's own reason")]
    KeyStore(SignError),
    /// The key has the wrong type.
    #[error("the ledger does not support this type of key")]
    Kind,
}

// With `#[from]`, the error would also be the source, and a chain of causes would show it twice.
impl From<SignError> for LedgerSignError {
    fn from(error: SignError) -> Self {
        Self::KeyStore(error)
    }
}

impl LedgerSignError {
    /// Returns whether the key store is away or slow, so that a later attempt may succeed.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::KeyStore(SignError::Unavailable(_)))
    }
}

/// The document cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("`{}` cannot be read: {reason}", path.display())]
pub struct ReadError {
    path: PathBuf,
    reason: String,
}

/// Reads a document that operators carry between machines, such as an invite or a ballot.
///
/// # Errors
/// The file cannot be read, or is too large for such a document.
pub fn read_document(path: &Path) -> Result<Vec<u8>, ReadError> {
    user_file::read(path, DOCUMENT_BYTES_MAX)
        .map(|bytes| bytes.to_vec())
        .map_err(|error| ReadError { path: path.to_owned(), reason: error.to_string() })
}

/// Returns the federation's id in tickets: the SHA-256 digest of its name.
#[must_use]
pub fn federation_digest(name: &str) -> Digest {
    FixedBytes(sha256(name.as_bytes()))
}

/// Returns the version of this program.
#[must_use]
pub fn build() -> Build {
    failpoint!("earlier-build", Build { major: 0, minor: 0, patch: 1 });
    let part = |text: &str| text.parse().unwrap_or(u16::MAX);
    Build {
        major: part(env!("CARGO_PKG_VERSION_MAJOR")),
        minor: part(env!("CARGO_PKG_VERSION_MINOR")),
        patch: part(env!("CARGO_PKG_VERSION_PATCH")),
    }
}

/// Returns the feature levels that this node announces, and whose entries it applies.
#[must_use]
pub fn supported_levels() -> LevelRange {
    failpoint!(
        "next-release",
        LevelRange { highest: exequatur_ledger::membership::TEST_LEVEL, ..LEVELS }
    );
    LEVELS
}
/// Signs a message in the format of the ledger: 64 bytes, either of P-256 with a low `s`, or of
/// Ed25519.
///
/// # Errors
/// The key store did not sign.
pub async fn sign_for_ledger(
    signer: &dyn Signer,
    message: &[u8],
) -> Result<Signature, LedgerSignError> {
    let key = IdentityKey::from_public(signer.public_key()).ok_or(LedgerSignError::Kind)?;
    let signature = signer.sign(message).await?;
    let signature: [u8; 64] = signature.as_slice().try_into().map_err(|_| LedgerSignError::Kind)?;
    Ok(match key {
        IdentityKey::P256(_) => with_low_s(&FixedBytes(signature)),
        IdentityKey::Ed25519(_) => FixedBytes(signature),
    })
}

/// Signs a ticket.
///
/// # Errors
/// The key store did not sign.
pub async fn make_ticket(
    signer: &dyn Signer,
    description: NodeDescription,
) -> Result<NodeTicket, LedgerSignError> {
    let signature = sign_for_ledger(signer, &description.signing_bytes()).await?;
    Ok(NodeTicket { description, signature })
}

/// Signs the invite of a new machine, which names the members that it trusts until it has the
/// ledger.
///
/// # Errors
/// The key store did not sign.
pub async fn make_invite(
    signer: &dyn Signer,
    invitation: Invitation,
) -> Result<Invite, LedgerSignError> {
    let signature = sign_for_ledger(signer, &invitation.signing_bytes()).await?;
    Ok(Invite { invitation, signature })
}
