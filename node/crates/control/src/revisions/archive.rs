//! The revisions in the region's database. Each header and each content is one object, which is
//! encrypted, and is found by the SHA-256 of its plaintext. A header is stored as its signature in
//! base64url, a dot, and its JSON.

use std::collections::BTreeMap;

use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::IdentityKey;
use exequatur_policy::revision::{Fingerprint, RevisionContent, RevisionHeader};
use exequatur_verify::jose::{base64url, from_base64url};

use crate::sealed_store::{SealedError, SealedStore, local};

/// Separates the signatures of headers from all others of the identity key.
const DOMAIN: &[u8] = b"exequatur configuration revision\0";

/// Reads and writes revisions.
pub(super) struct Archive {
    objects: SealedStore,
    region: String,
    /// The headers that were verified, each with its stored text.
    headers: BTreeMap<Fingerprint, (String, RevisionHeader)>,
}

/// Returns the stored form of a content, and its digest.
pub(super) fn encode(content: &RevisionContent) -> (Vec<u8>, Fingerprint) {
    // Texts and a map with text keys always have a JSON form.
    let bytes = serde_json::to_vec(content).unwrap_or_default();
    let digest = Fingerprint::new(&bytes);
    (bytes, digest)
}

pub(super) async fn read_content(
    objects: &SealedStore,
    digest: Fingerprint,
) -> Result<RevisionContent, SealedError> {
    serde_json::from_slice(&objects.read(digest).await?).map_err(local)
}

/// Reads the stored text of a header, without verifying it.
pub(super) fn parse_header(text: &str) -> Option<RevisionHeader> {
    serde_json::from_str(text.split_once('.')?.1).ok()
}

/// Returns whether a key has signed the stored text of a header.
pub(super) fn is_signed_by(text: &str, key: &IdentityKey) -> bool {
    let verify = || {
        let (signature, json) = text.split_once('.')?;
        let signature = FixedBytes(from_base64url(signature)?.try_into().ok()?);
        Some(key.verify(&[DOMAIN, json.as_bytes()].concat(), &signature))
    };
    verify().unwrap_or(false)
}

/// Signs a header with the region's identity key, and returns its stored text.
pub(super) async fn sign_header(
    objects: &SealedStore,
    header: &RevisionHeader,
) -> Result<String, SealedError> {
    let json = serde_json::to_string(header).map_err(local)?;
    let signature = objects.sign(&[DOMAIN, json.as_bytes()].concat()).await?;
    Ok(format!("{}.{json}", base64url(signature.bytes())))
}

impl Archive {
    pub(super) const fn new(objects: SealedStore, region: String) -> Self {
        Self { objects, region, headers: BTreeMap::new() }
    }

    pub(super) async fn content(
        &self,
        digest: Fingerprint,
    ) -> Result<RevisionContent, SealedError> {
        read_content(&self.objects, digest).await
    }

    pub(super) async fn keep_content(&self, content: &RevisionContent) -> Result<(), SealedError> {
        self.objects.write(&encode(content).0).await.map(drop)
    }

    /// Returns a header whose signature is valid.
    pub(super) async fn header(
        &mut self,
        digest: Fingerprint,
    ) -> Result<RevisionHeader, SealedError> {
        if let Some((_, header)) = self.headers.get(&digest) {
            return Ok(header.clone());
        }
        let text = String::from_utf8(self.objects.read(digest).await?.to_vec()).map_err(local)?;
        self.verify(text).ok_or(SealedError::Unsigned)
    }

    /// Verifies the stored text of a header, and remembers it.
    pub(super) fn verify(&mut self, text: String) -> Option<RevisionHeader> {
        let key = self.objects.identity()?;
        let header = is_signed_by(&text, &key).then(|| parse_header(&text))??;
        // The signature alone does not show for which region the header was made.
        (header.region == self.region).then(|| {
            self.headers.insert(Fingerprint::new(text.as_bytes()), (text, header.clone()));
            header
        })
    }

    /// Signs and stores a header, and returns its digest.
    pub(super) async fn keep_header(
        &mut self,
        header: RevisionHeader,
    ) -> Result<Fingerprint, SealedError> {
        let text = sign_header(&self.objects, &header).await?;
        let digest = self.objects.write(text.as_bytes()).await?;
        self.verify(text).map(|_| digest).ok_or(SealedError::Unsigned)
    }

    /// Returns the headers up to this one, the oldest first, and the reason why earlier ones are
    /// missing, if they are.
    pub(super) async fn history(
        &mut self,
        mut next: Option<Fingerprint>,
    ) -> Result<(Vec<RevisionHeader>, Option<String>), SealedError> {
        let mut headers = Vec::new();
        let mut cause = None;
        while let Some(digest) = next {
            match self.header(digest).await {
                Ok(header) => {
                    next = header.parent;
                    headers.push(header);
                }
                Err(error @ (SealedError::Missing | SealedError::Unsigned)) => {
                    next = None;
                    cause = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        headers.reverse();
        let lacking = (1..).zip(&headers).find(|(number, header)| header.number != *number);
        let gap = lacking.map(|(_, header)| {
            let cause = cause.unwrap_or(SealedError::Missing);
            format!("revision {} is unknown: {cause}", header.number - 1)
        });
        Ok((headers, gap))
    }

    /// Returns whether this machine has seen a revision that the region's identity key has signed.
    pub(super) fn has_seen_a_revision(&self) -> bool {
        !self.headers.is_empty()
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
    ) -> Result<(), SealedError> {
        let mut lost = Vec::new();
        for text in self.texts(header) {
            match self.objects.read(Fingerprint::new(text.as_bytes())).await {
                Ok(_) => break,
                Err(SealedError::Missing) => lost.push(text),
                Err(error) => return Err(error),
            }
        }
        if is_doubted || !lost.is_empty() {
            self.keep_content(content).await?;
        }
        // The newest one goes last, because it stands for all others.
        for text in lost.into_iter().rev() {
            self.objects.write(text.as_bytes()).await?;
        }
        Ok(())
    }
}
