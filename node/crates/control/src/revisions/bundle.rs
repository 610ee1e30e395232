//! A revision with its history, outside the database: in a backup, at a stand-in, or on its way into
//! another database.
//!
//! Each header names its parent and its content by digest. So the signature of the newest header vouches
//! for the whole bundle.

use std::collections::BTreeMap;

use exequatur_core::{region::RegionId, remote_text::sanitise};
use exequatur_ledger::{IdentityKey, PolicyVersion};
use exequatur_membership::LoadedConfig;
use exequatur_platform::error_chain::with_causes;
use exequatur_policy::revision::{Fingerprint, RevisionContent, RevisionHeader, RevisionPointer};
use exequatur_store::{Note, NoteKind, NoteRow, StoreError, Versioned};
use serde::{Deserialize, Serialize};

use super::{
    SavedRevision,
    apply::TRIAL_BITS,
    archive::{encode, is_signed_by, parse_header, read_content, sign_header},
};
use crate::sealed_store::{ANSWER_MAX, SealedError, SealedStore, with_deadline};

/// A revision with the headers of those before it. Nothing about it is verified before
/// [`RevisionBundle::check`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionBundle {
    /// The files of the revision.
    pub content: RevisionContent,
    /// The stored texts of its header and of the earlier ones, the newest first. The oldest ones may be
    /// missing.
    pub headers: Vec<String>,
}

/// A bundle whose chain is unbroken, and which an identity key of its region has signed.
#[derive(Clone, Debug)]
pub struct CheckedRevision {
    bundle: RevisionBundle,
    header: RevisionHeader,
    /// All headers, the oldest first.
    history: Vec<RevisionHeader>,
}

/// What [`CheckedRevision::install`] has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Installation {
    /// The revision is in force now.
    Installed {
        /// True if the present identity key has signed its headers again.
        is_signed_again: bool,
    },
    /// The revision was in force already.
    Unchanged,
    /// A later revision is in force, and stays so.
    Superseded {
        /// The number of that revision.
        by: u64,
    },
}

/// The reason why a bundle cannot be read, trusted or put in force.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum BundleError {
    #[error("the copy of the revision is damaged: {0}")]
    Damaged(&'static str),
    #[error("the revision is of the region `{found}`, but this is `{expected}`")]
    OtherRegion { found: String, expected: RegionId },
    #[error("revision {number} has no signature of a known identity key of the region")]
    Unsigned { number: u64 },
    #[error(
        "the database names revision {number} as in force, but lacks it, has an altered copy, or is \
         encrypted with other secrets"
    )]
    Missing { number: u64 },
    #[error(
        "the database has another revision {number}, and nothing shows which of the two is later: use \
         the database's revision, or an empty database"
    )]
    Forked { number: u64 },
    #[error(
        "the database has revision {found}, which is later than revision {offered} and which the \
         present identity key has not signed: use the database's revision"
    )]
    LaterUnsigned { found: u64, offered: u64 },
    #[error(
        "the revision in force has changed meanwhile: stop all nodes of the region, and try again"
    )]
    Outrun,
    #[error("{0}")]
    Refused(String),
    #[error("the database or the key store cannot be used for the revision: {0}")]
    Unavailable(String),
}

pub(super) fn unavailable(error: impl std::error::Error + 'static) -> BundleError {
    BundleError::Unavailable(with_causes(&error))
}

/// The note `head`: the pointer to the revision in force, as JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeadNote(pub RevisionPointer);

impl Note for HeadNote {
    const KIND: NoteKind = NoteKind::Head;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        serde_json::to_vec(&self.0).map_err(|_| Self::KIND.format_error())
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        serde_json::from_slice(bytes).map(Self).map_err(|_| Self::KIND.format_error())
    }
}

/// Returns the revision pointer, with the revision of its note.
async fn read_pointer(sealed: &SealedStore) -> Result<Option<(u64, RevisionPointer)>, BundleError> {
    let note = with_deadline(ANSWER_MAX, HeadNote::of_region(&*sealed.store).get()).await;
    Ok(note.map_err(unavailable)?.map(|note| (note.revision, note.value.0)))
}

/// Returns the note for a revision pointer that replaces the one whose note has the revision
/// `before`.
pub(super) fn pointer_note(before: u64, head: &RevisionPointer) -> Versioned<HeadNote> {
    Versioned {
        revision: (before + 1).max(head.number << TRIAL_BITS),
        value: HeadNote(head.clone()),
    }
}

/// Reads at most `count` headers from `next` backwards, up to the first that the database lacks.
async fn read_chain(
    sealed: &SealedStore,
    mut next: Option<Fingerprint>,
    count: usize,
) -> Result<Vec<(String, RevisionHeader)>, BundleError> {
    let mut chain = Vec::new();
    while let Some(digest) = next.filter(|_| chain.len() < count) {
        let bytes = match sealed.read(digest).await {
            Ok(bytes) => bytes,
            Err(SealedError::Missing) => break,
            Err(error) => return Err(unavailable(error)),
        };
        let Ok(text) = String::from_utf8(bytes.to_vec()) else { break };
        let Some(header) = parse_header(&text) else { break };
        next = header.parent;
        chain.push((text, header));
    }
    Ok(chain)
}

/// Returns whether two headers are those of one revision, whichever key has signed them.
fn is_same_revision(one: &RevisionHeader, other: &RevisionHeader) -> bool {
    let unlinked =
        |header: &RevisionHeader| RevisionHeader { parent: None, tried: None, ..header.clone() };
    unlinked(one) == unlinked(other)
}

impl From<SavedRevision> for RevisionBundle {
    fn from(saved: SavedRevision) -> Self {
        Self { content: saved.content, headers: saved.headers }
    }
}

impl RevisionBundle {
    /// Reads the revision in force, or returns `None` if the database has none. This needs the region's
    /// secrets, but no identity key.
    ///
    /// The store of `sealed` must authenticate notes, as [`exequatur_store::AuthenticatedStore`] does.
    /// Otherwise write access to the database would be enough to choose an earlier revision.
    ///
    /// # Errors
    /// [`BundleError::Missing`], or the database cannot be read.
    pub async fn read(sealed: &SealedStore) -> Result<Option<Self>, BundleError> {
        Ok(Self::read_newest(sealed, usize::MAX).await?.map(|(_, bundle)| bundle))
    }

    /// Does the same with at most `count` headers, and also returns the number of the revision.
    pub(crate) async fn read_newest(
        sealed: &SealedStore,
        count: usize,
    ) -> Result<Option<(u64, Self)>, BundleError> {
        let Some((_, head)) = read_pointer(sealed).await? else { return Ok(None) };
        Ok(Some((head.number, Self::read_at(sealed, &head, count).await?)))
    }

    /// Reads the revision that the note `head` names. The caller has authenticated the note, so the store may
    /// be one that cannot write.
    pub(crate) async fn read_named(
        sealed: &SealedStore,
        note: &NoteRow,
    ) -> Result<Self, BundleError> {
        let HeadNote(head) = HeadNote::decode(&note.value).map_err(unavailable)?;
        Self::read_at(sealed, &head, usize::MAX).await
    }

    async fn read_at(
        sealed: &SealedStore,
        head: &RevisionPointer,
        count: usize,
    ) -> Result<Self, BundleError> {
        let RevisionPointer { number, revision, .. } = *head;
        let chain = read_chain(sealed, Some(revision), count).await?;
        let digest = chain.first().ok_or(BundleError::Missing { number })?.1.content;
        let content = match read_content(sealed, digest).await {
            Ok(content) => content,
            Err(SealedError::Missing) => return Err(BundleError::Missing { number }),
            Err(error) => return Err(unavailable(error)),
        };
        let headers = chain.into_iter().map(|(text, _)| text).collect();
        Ok(Self { content, headers })
    }

    /// Adds the earlier headers that `other` has and this bundle lacks. A stand-in keeps only the newest
    /// headers, and a backup has those before them. Headers of another history are not added.
    pub fn complete_from(&mut self, other: &Self) {
        let texts = other.headers.iter().map(|text| (Fingerprint::new(text.as_bytes()), text));
        let mut known: BTreeMap<_, _> = texts.collect();
        while let Some(text) =
            self.headers.last().and_then(|oldest| known.remove(&parse_header(oldest)?.parent?))
        {
            self.headers.push(text.clone());
        }
    }

    /// Checks the chain, and that one of `identities` has signed the revision. These are the present
    /// identity key of the region, and those that it has had before.
    ///
    /// # Errors
    /// The bundle is damaged, of another region, or signed by another key.
    pub fn check(
        self,
        region: &RegionId,
        identities: &[IdentityKey],
    ) -> Result<CheckedRevision, BundleError> {
        let mut history: Vec<RevisionHeader> = Vec::new();
        for text in &self.headers {
            let header =
                parse_header(text).ok_or(BundleError::Damaged("a header cannot be read"))?;
            if header.region != region.as_str() {
                let found = sanitise(&header.region);
                return Err(BundleError::OtherRegion { found, expected: region.clone() });
            }
            let digest = Some(Fingerprint::new(text.as_bytes()));
            // The numbers may have gaps, because a recovery skips those of lost revisions.
            let is_parent =
                |later: &RevisionHeader| later.parent == digest && later.number > header.number;
            if !history.last().is_none_or(is_parent) {
                return Err(BundleError::Damaged("a header does not follow the one before it"));
            }
            history.push(header);
        }
        let (text, header) = (self.headers.first().zip(history.first().cloned()))
            .ok_or(BundleError::Damaged("it has no header"))?;
        if !identities.iter().any(|identity| is_signed_by(text, identity)) {
            return Err(BundleError::Unsigned { number: header.number });
        }
        if encode(&self.content).1 != header.content {
            return Err(BundleError::Damaged("its files are not those that its header names"));
        }
        history.reverse();
        Ok(CheckedRevision { bundle: self, header, history })
    }
}

impl CheckedRevision {
    /// Returns the bundle.
    #[must_use]
    pub const fn bundle(&self) -> &RevisionBundle {
        &self.bundle
    }

    /// Returns the header of the revision, with its number, operator and time.
    #[must_use]
    pub const fn header(&self) -> &RevisionHeader {
        &self.header
    }

    /// Returns the known headers, the oldest first. The last one is [`Self::header`].
    #[must_use]
    pub fn history(&self) -> &[RevisionHeader] {
        &self.history
    }

    /// Returns one line for each revision after `number`, the oldest first, with its operator and what it
    /// has changed. Revisions whose headers the bundle lacks get a line that says so.
    #[must_use]
    pub fn changes_since(&self, mut number: u64) -> Vec<String> {
        let mut lines = Vec::new();
        for header in &self.history {
            if header.number <= number {
                continue;
            }
            match (number + 1, header.number - 1) {
                (first, last) if first == last => lines.push(format!("revision {first}: unknown")),
                (first, last) if first < last => {
                    lines.push(format!("revisions {first} to {last}: unknown"));
                }
                _ => {}
            }
            number = header.number;
            let changes = match header.changes.as_slice() {
                [] => String::new(),
                changes => format!(": {}", changes.join(", ")),
            };
            lines.push(format!("revision {number} by {}{changes}", header.operator));
        }
        lines
    }

    /// Returns whether this is the revision that the ledger has `announced`, by number and digest.
    /// `machine` is the configuration of this machine.
    ///
    /// # Errors
    /// This machine cannot compile the revision.
    pub fn is_announced(
        &self,
        machine: &LoadedConfig,
        announced: PolicyVersion,
    ) -> Result<bool, String> {
        Ok(announced.version == self.header.number
            && machine
                .with_revision(&self.bundle.content)?
                .compiled
                .has_digest(&announced.digest.0))
    }

    /// Puts the revision in force in a database that no node uses. The store is as for
    /// [`RevisionBundle::read`]. This can be interrupted and repeated, because the revision pointer
    /// is written last.
    ///
    /// A node accepts only headers of the present identity key. If that has not signed them, it signs all
    /// of them again. Only the links between them change, so the revision keeps its number and its digest
    /// in the ledger, and old files cannot bring back what it has removed.
    ///
    /// # Errors
    /// The database has a revision that this one must not replace and that a node could not start with, or
    /// it or the key store fails. The revision in force is then unchanged, or is this one.
    pub async fn install(&self, sealed: &SealedStore) -> Result<Installation, BundleError> {
        let identity = sealed.identity().ok_or_else(no_identity)?;
        let number = self.header.number;
        let head = read_pointer(sealed).await?;
        if let Some((_, head)) = head.as_ref().filter(|(_, head)| head.number >= number) {
            let found = read_chain(sealed, Some(head.revision), 1).await?.pop();
            let is_signed = found.as_ref().is_some_and(|(text, _)| is_signed_by(text, &identity));
            if head.number > number {
                // This fails unless the database has the content too.
                RevisionBundle::read_newest(sealed, 1).await?;
                let later = BundleError::LaterUnsigned { found: head.number, offered: number };
                return is_signed
                    .then_some(Installation::Superseded { by: head.number })
                    .ok_or(later);
            }
            if found.is_some_and(|(_, header)| !is_same_revision(&header, &self.header)) {
                return Err(BundleError::Forked { number });
            }
            if is_signed {
                // The database may have the header without the content.
                sealed.write(&encode(&self.bundle.content).0).await.map_err(unavailable)?;
                return Ok(Installation::Unchanged);
            }
        }
        self.put_in_force(sealed, &identity, head.map_or(0, |(note, _)| note)).await
    }

    /// Puts the revision in force in place of a later one whose content is lost. The store is as for
    /// [`Self::install`], which has returned [`BundleError::Missing`].
    ///
    /// A machine copies the revision pointer at the commit of an apply, and the content only once it has
    /// loaded it. So a loss of the database between the two leaves a pointer to nothing. The caller must know
    /// from a ledger that the later revision was never announced, and so never confirmed. If that ledger was
    /// out of date, the nodes refuse clients when they see the announcement.
    ///
    /// # Errors
    /// The database has the revision that it names after all, or it or the key store fails.
    pub async fn replace_lost(&self, sealed: &SealedStore) -> Result<Installation, BundleError> {
        let identity = sealed.identity().ok_or_else(no_identity)?;
        let (before, head) = read_pointer(sealed).await?.ok_or(BundleError::Outrun)?;
        match RevisionBundle::read_at(sealed, &head, 1).await {
            Err(BundleError::Missing { .. }) => self.put_in_force(sealed, &identity, before).await,
            Err(error) => Err(error),
            Ok(_) => Err(BundleError::Outrun),
        }
    }

    /// Stores the revision, and replaces the revision pointer whose note has the revision `before`.
    async fn put_in_force(
        &self,
        sealed: &SealedStore,
        identity: &IdentityKey,
        before: u64,
    ) -> Result<Installation, BundleError> {
        let number = self.header.number;
        sealed.write(&encode(&self.bundle.content).0).await.map_err(unavailable)?;
        let (revision, is_signed_again) = self.write_headers(sealed, identity).await?;
        let note = pointer_note(before, &RevisionPointer::new(number, revision));
        let cell = HeadNote::of_region(&*sealed.store);
        let replaced = with_deadline(ANSWER_MAX, cell.replace(before, &note)).await;
        let installed = Installation::Installed { is_signed_again };
        replaced.map_err(unavailable)?.then_some(installed).ok_or(BundleError::Outrun)
    }

    /// Stores the headers. Returns the digest of the newest, and whether they were signed again.
    async fn write_headers(
        &self,
        sealed: &SealedStore,
        identity: &IdentityKey,
    ) -> Result<(Fingerprint, bool), BundleError> {
        let mut parent = self.history.first().and_then(|oldest| oldest.parent);
        // The database may have earlier headers, whose `removed` credentials must still count.
        let mut chain = read_chain(sealed, parent, usize::MAX).await?;
        chain.reverse();
        chain.extend(self.bundle.headers.iter().rev().cloned().zip(self.history.iter().cloned()));
        parent = chain.first().and_then(|(_, oldest)| oldest.parent);
        let mut is_signed_again = false;
        for (mut text, header) in chain {
            if header.parent != parent || !is_signed_by(&text, identity) {
                // The candidates that were tried are not part of a bundle, and have the earlier signature.
                let linked = RevisionHeader { parent, tried: None, ..header };
                text = sign_header(sealed, &linked).await.map_err(unavailable)?;
                is_signed_again = true;
            }
            parent = Some(sealed.write(text.as_bytes()).await.map_err(unavailable)?);
        }
        Ok((parent.ok_or(BundleError::Damaged("it has no header"))?, is_signed_again))
    }

    /// Returns the digest of the revision's signed header.
    pub(super) fn digest(&self) -> Option<Fingerprint> {
        self.bundle.headers.first().map(|text| Fingerprint::new(text.as_bytes()))
    }
}

pub(super) fn no_identity() -> BundleError {
    BundleError::Unavailable("the key store has no identity key".to_owned())
}
