//! The revisions in the region's database. Each header and each content is one object, which is
//! encrypted, and is found by the SHA-256 of its plaintext. A header is stored as its signature in
//! base64url, a dot, and its JSON.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use exequatur_cluster::identity::sign_for_ledger;
use exequatur_core::fixed::FixedBytes;
use exequatur_exchange::seal::{ReaderKey, Versions};
use exequatur_issuance::{
    key_plan::{IDENTITY_ALGORITHM, RegionKeysError},
    secrets::revision_key,
};
use exequatur_keystore::{KeyStore, Purpose, Signer};
use exequatur_ledger::IdentityKey;
use exequatur_platform::{
    clock::within,
    entropy::{Entropy, draw},
    error_chain::with_causes,
};
use exequatur_policy::revision::{Fingerprint, RevisionContent, RevisionHeader};
use exequatur_store::{Store, StoreError};
use exequatur_verify::jose::{base64url, from_base64url};

/// Separates the signatures of headers from all others of the identity key.
const DOMAIN: &[u8] = b"exequatur configuration revision\0";
/// The time limit for a request to the database or the key store.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The reason why a revision cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(super) enum ArchiveError {
    #[error("the database lacks it, or has an altered copy")]
    Missing,
    #[error("the region's identity key has not signed it")]
    Unsigned,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Local(String),
}

/// The keys that encrypt, sign and verify revisions.
pub(in crate::node) struct ArchiveKeys {
    seal: Versions<ReaderKey>,
    identity: Option<Arc<dyn Signer>>,
}

/// Reads and writes revisions.
pub(super) struct Archive {
    store: Arc<dyn Store>,
    entropy: Arc<dyn Entropy>,
    keys: ArchiveKeys,
    region: String,
    /// The headers that were verified, each with its stored text.
    headers: BTreeMap<Fingerprint, (String, RevisionHeader)>,
}

impl ArchiveKeys {
    pub(in crate::node) fn read(keys: &dyn KeyStore) -> Result<Self, RegionKeysError> {
        let identity = keys.find(Purpose::Identity, IDENTITY_ALGORITHM)?;
        Ok(Self { seal: revision_key(keys)?, identity })
    }
}

/// Returns the stored form of a content, and its digest.
pub(super) fn encode(content: &RevisionContent) -> (Vec<u8>, Fingerprint) {
    // Texts and a map with text keys always have a JSON form.
    let bytes = serde_json::to_vec(content).unwrap_or_default();
    let digest = Fingerprint::new(&bytes);
    (bytes, digest)
}

/// Limits the time of a database request.
pub(super) async fn with_deadline<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let late = || StoreError::Unavailable { code: "no answer in time".to_owned() };
    within(limit, request).await.unwrap_or_else(|_| Err(late()))
}

fn local(error: impl std::error::Error + 'static) -> ArchiveError {
    ArchiveError::Local(with_causes(&error))
}

impl Archive {
    pub(super) fn new(
        store: Arc<dyn Store>,
        entropy: Arc<dyn Entropy>,
        keys: ArchiveKeys,
        region: String,
    ) -> Self {
        Self { store, entropy, keys, region, headers: BTreeMap::new() }
    }

    async fn read(&self, digest: Fingerprint) -> Result<Vec<u8>, ArchiveError> {
        let sealed = with_deadline(ANSWER_MAX, self.store.object(digest.0)).await?;
        let opened = sealed.and_then(|sealed| self.keys.seal.open_stored(&digest.0, &sealed).ok());
        let opened = opened.filter(|bytes| Fingerprint::new(bytes) == digest);
        opened.map(|bytes| bytes.to_vec()).ok_or(ArchiveError::Missing)
    }

    async fn write(&self, bytes: &[u8]) -> Result<Fingerprint, ArchiveError> {
        let (digest, nonce) =
            (Fingerprint::new(bytes), draw(self.entropy.as_ref()).map_err(local)?);
        let sealed = self.keys.seal.seal_stored(&digest.0, nonce, bytes).map_err(local)?;
        with_deadline(ANSWER_MAX, self.store.keep_object(digest.0, sealed)).await?;
        Ok(digest)
    }

    pub(super) async fn content(
        &self,
        digest: Fingerprint,
    ) -> Result<RevisionContent, ArchiveError> {
        serde_json::from_slice(&self.read(digest).await?).map_err(local)
    }

    pub(super) async fn keep_content(&self, content: &RevisionContent) -> Result<(), ArchiveError> {
        self.write(&encode(content).0).await.map(drop)
    }

    /// Returns a header whose signature is valid.
    pub(super) async fn header(
        &mut self,
        digest: Fingerprint,
    ) -> Result<RevisionHeader, ArchiveError> {
        if let Some((_, header)) = self.headers.get(&digest) {
            return Ok(header.clone());
        }
        let text = String::from_utf8(self.read(digest).await?).map_err(local)?;
        self.verify(text).ok_or(ArchiveError::Unsigned)
    }

    /// Verifies the stored text of a header, and remembers it.
    pub(super) fn verify(&mut self, text: String) -> Option<RevisionHeader> {
        let (signature, json) = text.split_once('.')?;
        let signature = FixedBytes(from_base64url(signature)?.try_into().ok()?);
        let key = IdentityKey::from_public(self.keys.identity.as_ref()?.public_key())?;
        let is_signed = key.verify(&[DOMAIN, json.as_bytes()].concat(), &signature);
        let header: RevisionHeader = is_signed.then(|| serde_json::from_str(json).ok())??;
        (header.region == self.region).then(|| {
            self.headers.insert(Fingerprint::new(text.as_bytes()), (text, header.clone()));
            header
        })
    }

    /// Signs and stores a header, and returns its digest.
    pub(super) async fn keep_header(
        &mut self,
        header: RevisionHeader,
    ) -> Result<Fingerprint, ArchiveError> {
        let json = serde_json::to_string(&header).map_err(local)?;
        let signer = self.keys.identity.as_deref().ok_or(ArchiveError::Unsigned)?;
        let message = [DOMAIN, json.as_bytes()].concat();
        let silent = |_| ArchiveError::Local("the key store does not answer".to_owned());
        let signature =
            within(ANSWER_MAX, sign_for_ledger(signer, &message)).await.map_err(silent)?;
        let text = format!("{}.{json}", base64url(signature.map_err(local)?.bytes()));
        let digest = self.write(text.as_bytes()).await?;
        self.verify(text).map(|_| digest).ok_or(ArchiveError::Unsigned)
    }

    /// Returns the headers up to this one, the oldest first, and the reason why earlier ones are
    /// missing, if they are.
    pub(super) async fn history(
        &mut self,
        mut next: Option<Fingerprint>,
    ) -> Result<(Vec<RevisionHeader>, Option<String>), ArchiveError> {
        let (mut headers, mut cause) = (Vec::new(), None);
        while let Some(digest) = next {
            match self.header(digest).await {
                Ok(header) => {
                    next = header.parent;
                    headers.push(header);
                }
                Err(error @ (ArchiveError::Missing | ArchiveError::Unsigned)) => {
                    (next, cause) = (None, Some(error));
                }
                Err(error) => return Err(error),
            }
        }
        headers.reverse();
        let lacking = (1..).zip(&headers).find(|(number, header)| header.number != *number);
        let gap = lacking.map(|(_, header)| {
            let cause = cause.unwrap_or(ArchiveError::Missing);
            format!("revision {} is unknown: {cause}", header.number - 1)
        });
        Ok((headers, gap))
    }

    /// Returns the stored texts of the known headers up to this one, the newest first.
    pub(super) fn texts(&self, digest: Fingerprint) -> impl Iterator<Item = &String> {
        let parent = |(_, header): &&(String, RevisionHeader)| self.headers.get(&header.parent?);
        std::iter::successors(self.headers.get(&digest), parent).map(|(text, _)| text)
    }

    /// Writes a revision again, with the headers before it, if the database has lost its header. With
    /// `is_doubted`, the content is written in any case.
    pub(super) async fn restore(
        &self,
        header: Fingerprint,
        content: &RevisionContent,
        is_doubted: bool,
    ) -> Result<(), ArchiveError> {
        let mut lost = Vec::new();
        for text in self.texts(header) {
            match self.read(Fingerprint::new(text.as_bytes())).await {
                Ok(_) => break,
                Err(ArchiveError::Missing) => lost.push(text),
                Err(error) => return Err(error),
            }
        }
        if is_doubted || !lost.is_empty() {
            self.keep_content(content).await?;
        }
        // The newest one goes last, because it stands for all others.
        for text in lost.into_iter().rev() {
            self.write(text.as_bytes()).await?;
        }
        Ok(())
    }
}
