//! A region's whole revision, as its stand-ins keep it: the JSON of a [`RevisionBundle`] in a zlib stream
//! (RFC 1950), encrypted like the revisions in the region's database.
//!
//! That key follows from the secret `trailer1`. Every backup has this secret, and no other region does: a
//! border key is derived from it by HMAC.

use std::{
    fmt,
    io::{Read as _, Write as _},
    sync::Arc,
};

use exequatur_core::region::RegionId;
use exequatur_issuance::secrets::revision_key;
use exequatur_keystore::Secrets;
use exequatur_policy::revision::Fingerprint;
use exequatur_verify::jose::{base64url, from_base64url};
use flate2::{Compression, bufread::ZlibDecoder, write::ZlibEncoder};
use serde::{Deserialize, Serialize};

use crate::{
    BundleError, RevisionBundle,
    sealed_store::{SealedError, SealedStore, local},
};

/// The maximum size of the zlib stream. It leaves most of a package to the copy.
const PACKED_BYTES_MAX: usize = 1024 * 1024;
/// The maximum size of the JSON.
const PLAIN_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// The size from which the JSON is compressed. Below it, compression saves little, and would let the size of
/// the ciphertext say more about the text.
const COMPRESSED_FROM: usize = 64 * 1024;

/// An encrypted revision with its newest headers. Only the secrets of its region decrypt it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SealedRevision(Arc<str>);

/// Returns the id under which it is encrypted, so that no other data of the region can pass for it.
fn sealing_id(region: &RegionId) -> Fingerprint {
    Fingerprint::new(format!("exequatur revision for stand-ins\0{region}").as_bytes())
}

fn pack(bundle: &RevisionBundle) -> Result<Vec<u8>, SealedError> {
    let json = serde_json::to_vec(bundle).map_err(local)?;
    let level =
        if json.len() < COMPRESSED_FROM { Compression::none() } else { Compression::default() };
    let mut encoder = ZlibEncoder::new(Vec::new(), level);
    encoder.write_all(&json).map_err(local)?;
    encoder.finish().map_err(local)
}

impl SealedRevision {
    /// Returns the ciphertext of a bundle, or `None` if it is too large even without its earlier headers.
    /// This may take long enough to block.
    pub(crate) fn seal(
        sealed: &SealedStore,
        region: &RegionId,
        mut bundle: RevisionBundle,
    ) -> Result<Option<Vec<u8>>, SealedError> {
        let mut packed = pack(&bundle)?;
        if packed.len() > PACKED_BYTES_MAX && bundle.headers.len() > 1 {
            bundle.headers.truncate(1);
            packed = pack(&bundle)?;
        }
        let fits = packed.len() <= PACKED_BYTES_MAX;
        fits.then(|| sealed.seal(sealing_id(region), &packed)).transpose()
    }

    pub(crate) fn from_bytes(ciphertext: &[u8]) -> Self {
        Self(base64url(ciphertext).into())
    }

    /// Decrypts the revision. A stand-in cannot forge one, but it can hand out an earlier one: compare it with
    /// the revision that the ledger has [announced](crate::CheckedRevision::is_announced).
    ///
    /// # Errors
    /// The secrets are not those of the region that has made it, or it was altered.
    pub fn open(
        &self,
        region: &RegionId,
        secrets: &Secrets,
    ) -> Result<RevisionBundle, BundleError> {
        let keys =
            revision_key(secrets).map_err(|error| BundleError::Unavailable(error.to_string()))?;
        let packed = from_base64url(&self.0)
            .and_then(|ciphertext| keys.open_stored(&sealing_id(region).0, &ciphertext).ok())
            .ok_or(BundleError::Damaged("it was altered, or is encrypted with other secrets"))?;
        let mut json = Vec::new();
        let read = ZlibDecoder::new(packed.as_slice()).take(PLAIN_BYTES_MAX).read_to_end(&mut json);
        let bundle = read.ok().and_then(|_| serde_json::from_slice(&json).ok());
        bundle.ok_or(BundleError::Damaged("this release cannot read it"))
    }
}

impl fmt::Debug for SealedRevision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealedRevision({} characters)", self.0.len())
    }
}
