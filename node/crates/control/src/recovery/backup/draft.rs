//! Reads what a backup needs, and writes its file.
//!
//! Nodes may run meanwhile. One statement reads all notes, and the objects that they name never change.
//! Registrations and revocations are read after the notes, so they are at least as new.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
};

use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_exchange::seal::{ReaderKey, Versions};
use exequatur_issuance::secrets::{revision_key, row_key};
use exequatur_keystore::{Secrets, recovery::SharedKey};
use exequatur_ledger::{Erasure, membership::Registration};
use exequatur_platform::entropy::Entropy;
use exequatur_policy::{
    agreement::Agreements,
    federation::FederationDocument,
    revision::{Fingerprint, RevisionHeader, RevisionPointer},
};
use exequatur_store::{
    Note as _, NoteKind, NoteQuery, NoteRow, OutboxQuery, RowKey, Store, StoreError, StoredRow,
};
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use super::{
    BackupError, BackupSummary,
    contents::{Bytes, Contents, Revision, Revocation, SavedNote},
    envelope::{CHUNK_BYTES, ChunkWriter, Part, WriterKey},
    note::BackupNote,
};
use crate::{HeadNote, agreements::note_id};

/// The size of earlier revisions from which a backup takes only those that the history of providers needs.
/// They are all in memory at once.
const EARLIER_BYTES_MAX: usize = 32 * 1_024 * 1_024;

/// A region, as a backup reads it.
pub struct BackupSource<'a> {
    /// The name of the region.
    pub region: &'a RegionId,
    /// Its database, which may be open for reading only.
    pub store: &'a dyn Store,
    /// Its secrets.
    pub secrets: &'a Secrets,
    /// The federation document that this machine has applied.
    pub document: Option<&'a FederationDocument>,
    /// This machine's copies of notes. One that is later than the database's counts instead, so that a
    /// writer of the database cannot bring back shares that were replaced.
    pub own_notes: &'a [NoteRow],
    /// The erasures of the region's users in this machine's ledger.
    pub erasures: &'a [Erasure],
}

/// A backup that is not written yet.
pub struct Draft {
    region: RegionId,
    secrets: Secrets,
    key: WriterKey,
    contents: Contents,
    /// The next revision of the note `backup` with its HMAC, and the revision that the database
    /// has.
    note: (NoteRow, u64),
    forged_revocations: usize,
}

/// Reads encrypted objects, and keeps the authentic ones.
struct Objects<'a> {
    store: &'a dyn Store,
    seal: &'a Versions<ReaderKey>,
    kept: BTreeMap<Fingerprint, Bytes>,
}

impl Draft {
    /// Reads a region, and changes nothing. With `new_key`, this backup and later ones open with the shares of
    /// that key, and otherwise with the same shares as the last one.
    ///
    /// # Errors
    /// The database fails, lacks the revision in force or a key for backups, or has a forged note.
    pub async fn read(
        source: &BackupSource<'_>,
        new_key: Option<&SharedKey>,
        now: UnixTime,
        entropy: &dyn Entropy,
    ) -> Result<Self, BackupError> {
        let BackupSource { region, store, secrets, document, own_notes, erasures } = *source;
        let rows = row_key(secrets)?;
        let seal = revision_key(secrets)?;
        let stored = store.notes(NoteQuery::All).await?;
        let find = |kind: NoteKind| newest_note(kind.name(), &stored, own_notes, &rows);

        // New shares also repair a note that is forged, or is that of secrets which were replaced.
        let last = find(NoteKind::Backup).ok().flatten();
        let key = match (new_key, &last) {
            (Some(shared), _) => WriterKey::derive(shared)?,
            (None, Some(last)) => BackupNote::decode(&last.value)
                .map_err(|_| BackupError::OtherRelease("the note `backup`"))?
                .key(&seal)
                .ok_or(BackupError::NoKey)?,
            (None, None) => return Err(BackupError::NoKey),
        };
        let before = NoteRow::find(&stored, NoteKind::Backup).map_or(0, |note| note.revision);
        let note = NoteRow {
            name: NoteKind::Backup.name().into(),
            revision: last.map_or(before, |last| last.revision).saturating_add(1),
            value: BackupNote::new(&key, now, secrets, &seal, entropy)?.encode()?,
        };

        let mut contents = Contents {
            made_at: now,
            document: document.map(FederationDocument::canonical),
            ..Contents::default()
        };
        let mut objects = Objects { store, seal: &seal, kept: BTreeMap::new() };
        // If two revisions of such a note must be united, `restore::merged` has the rule.
        for kind in NoteKind::all().filter(|kind| kind.is_backed_up()) {
            contents.notes.extend(find(kind)?.as_ref().map(SavedNote::new));
        }
        contents.erasures.add_of_ledger(erasures.iter().cloned());
        if find(NoteKind::Erasures)?.is_some_and(|note| !contents.erasures.add_note(&note)) {
            return Err(BackupError::OtherRelease("the note `erasures`"));
        }
        // A region that is restored goes on with the same shares.
        contents.notes.push(SavedNote::new(&note));
        if let Some(agreements) = find(NoteKind::Agreements)? {
            objects.keep_packages(&agreements).await?;
        }
        if let Some(head) = find(NoteKind::Head)? {
            let HeadNote(head) = HeadNote::decode(&head.value)
                .map_err(|_| BackupError::OtherRelease("the note `head`"))?;
            let (revision, headers) = objects.keep_revision(&head).await?;
            contents.revision = Some(revision);
            contents.revisions_without_files = objects.keep_earlier(&headers).await?;
        }
        for registration in store.registrations().await? {
            // A new machine finds the federation document by the registration of another one.
            if let Ok(opened) = Registration::open(&registration.document) {
                objects.keep_document(Fingerprint(opened.node.policy.0)).await?;
            }
            contents.registrations.push((registration.node, Bytes(registration.document)));
        }
        contents.objects = objects.kept.into_iter().collect();
        let logs = store.audit_logs().await?;
        contents.logs = logs.iter().map(|stored| (stored.log.0, stored.edge.size())).collect();

        // The states of the rows must be those of one epoch.
        let mut outbox = loop {
            contents.epoch = store.outbox_epoch().await?;
            let outbox = read_outbox(store, now).await?;
            if store.outbox_epoch().await? == contents.epoch {
                break outbox;
            }
        };
        let all = outbox.len();
        // A restore authenticates the rows anew, so a forged row must not get into the backup.
        outbox.retain(|row| rows.outbox_mac(row.key, &row.revoke).matches(&row.mac));
        contents.revocations = outbox.iter().map(Revocation::new).collect();
        Ok(Self {
            region: region.clone(),
            secrets: secrets.clone(),
            key,
            contents,
            note: (rows.seal_note(note), before),
            forged_revocations: all - outbox.len(),
        })
    }

    /// Returns the number of rows of the outbox that are left out, because they are not authentic.
    #[must_use]
    pub const fn forged_revocations(&self) -> usize {
        self.forged_revocations
    }

    /// Writes the file, with the bytes of an SQLite database if there is one. This blocks. The hand-over of
    /// the secrets must be in the audit log before.
    ///
    /// # Errors
    /// `database` cannot be read, or `out` cannot be written. What was written does not open.
    pub fn write(
        &self,
        database: Option<&mut dyn Read>,
        out: &mut dyn Write,
        entropy: &dyn Entropy,
    ) -> Result<BackupSummary, BackupError> {
        let mut chunks = ChunkWriter::begin(out, &self.region, &self.key, entropy)?;
        for (name, secret) in self.secrets.iter() {
            let named = Zeroizing::new([secret.expose().as_slice(), name.as_bytes()].concat());
            chunks.write(Part::Secret, &named)?;
        }
        let json = serde_json::to_vec(&self.contents).map_err(|e| BackupError::Write(e.into()))?;
        chunks.write(Part::Contents, &json)?;
        let database_bytes = database.map(|file| write_database(file, &mut chunks)).transpose()?;
        chunks.finish()?;
        Ok(self.contents.summary(&self.region, &self.key.shares, &self.secrets, database_bytes))
    }

    /// Returns the note that tells the region of this backup and of its key, and the revision that it
    /// replaces: the arguments of `replace_note`. Save it only when the file and any new shares are durable.
    #[must_use]
    pub const fn note(&self) -> (&NoteRow, u64) {
        (&self.note.0, self.note.1)
    }
}

impl Objects<'_> {
    /// Returns the plaintext of an object, unless the database lacks it or has an altered copy.
    async fn keep(
        &mut self,
        digest: Fingerprint,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, StoreError> {
        let Some(sealed) = self.store.object(digest.0).await? else { return Ok(None) };
        let opened = self.seal.open_stored(&digest.0, &sealed).ok();
        let opened = opened.filter(|bytes| Fingerprint::new(bytes) == digest);
        if opened.is_some() {
            self.kept.insert(digest, Bytes(sealed));
        }
        Ok(opened)
    }

    /// A document is public, and is stored without encryption.
    async fn keep_document(&mut self, digest: Fingerprint) -> Result<(), StoreError> {
        if !self.kept.contains_key(&digest)
            && let Some(text) = self.store.object(digest.0).await?
            && Fingerprint::new(&text) == digest
        {
            self.kept.insert(digest, Bytes(text));
        }
        Ok(())
    }

    /// A package that is missing is no error: the other region sends it again.
    async fn keep_packages(&mut self, note: &NoteRow) -> Result<(), BackupError> {
        let opened = self.seal.open_stored(&note_id(note.revision).0, &note.value);
        let opened = opened.map_err(|_| BackupError::Forged("agreements".to_owned()))?;
        let agreements: Agreements = parse(&opened, "the note `agreements`")?;
        let mut packages: BTreeSet<Fingerprint> =
            agreements.links.values().filter_map(|link| link.package).collect();
        packages.extend(agreements.copies.values().map(|held| held.package));
        for package in packages {
            self.keep(package).await?;
        }
        Ok(())
    }

    /// Returns a header with its stored text. The note `head` vouches for it through the digests, so its
    /// signature is not needed.
    async fn keep_header(
        &mut self,
        digest: Fingerprint,
    ) -> Result<Option<(String, RevisionHeader)>, BackupError> {
        let Some(bytes) = self.keep(digest).await? else { return Ok(None) };
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let (_, json) = text.split_once('.').unwrap_or_default();
        let header: RevisionHeader = parse(json.as_bytes(), "the header of a revision")?;
        Ok(Some((text, header)))
    }

    /// Returns the revision in force, and its headers, the newest first.
    async fn keep_revision(
        &mut self,
        head: &RevisionPointer,
    ) -> Result<(Revision, Vec<RevisionHeader>), BackupError> {
        let mut texts = Vec::new();
        let mut headers = Vec::new();
        let mut next = Some(head.revision);
        while let Some(digest) = next
            && let Some((text, header)) = self.keep_header(digest).await?
        {
            next = header.parent;
            texts.push(text);
            headers.push(header);
        }
        let lacks = || BackupError::LacksRevision(head.number);
        let digest = headers.first().ok_or_else(lacks)?.content;
        let content = self.keep(digest).await?.ok_or_else(lacks)?;
        let content = parse(&content, "the revision in force")?;
        Ok((Revision { number: head.number, content, headers: texts }, headers))
    }

    /// Keeps the files of earlier revisions for a rollback, and the candidates between them. Returns the number
    /// of those whose files are not kept.
    async fn keep_earlier(&mut self, headers: &[RevisionHeader]) -> Result<usize, BackupError> {
        // A person is found by the providers of every revision, so those from before a change are required.
        let mut wanted: Vec<(Fingerprint, bool)> = (headers.iter().zip(headers.iter().skip(1)))
            .map(|(later, header)| (header.content, later.may_change_providers()))
            .collect();
        for header in headers {
            let mut next = header.tried;
            while let Some(digest) = next
                && let Some((_, candidate)) = self.keep_header(digest).await?
            {
                next = candidate.tried;
                wanted.push((candidate.content, false));
            }
        }
        let mut bytes = 0;
        for (digest, is_required) in &wanted {
            if !self.kept.contains_key(digest) && (*is_required || bytes < EARLIER_BYTES_MAX) {
                bytes += self.keep(*digest).await?.map_or(0, |content| content.len());
            }
        }
        Ok(wanted.iter().filter(|(digest, _)| !self.kept.contains_key(digest)).count())
    }
}

fn parse<T: DeserializeOwned>(json: &[u8], what: &'static str) -> Result<T, BackupError> {
    serde_json::from_slice(json).map_err(|_| BackupError::OtherRelease(what))
}

/// Returns the later of the database's note and the machine's copy, without its HMAC.
fn newest_note(
    name: &[u8],
    stored: &[NoteRow],
    own: &[NoteRow],
    rows: &RowKey,
) -> Result<Option<NoteRow>, BackupError> {
    // The revision 0 is a node's memory that there was no such note.
    let copy = own.iter().find(|note| note.name == name && note.revision > 0).cloned();
    let Some(row) = stored.iter().find(|note| note.name == name) else { return Ok(copy) };
    match (rows.open_note(row), copy) {
        (Some(note), Some(copy)) if copy.revision > note.revision => Ok(Some(copy)),
        (Some(note), _) | (None, Some(note)) => Ok(Some(note)),
        (None, None) => Err(BackupError::Forged(String::from_utf8_lossy(name).into_owned())),
    }
}

/// Returns all rows of the outbox that have not expired at `now`, in every state.
pub(in crate::recovery) async fn read_outbox(
    store: &dyn Store,
    now: UnixTime,
) -> Result<Vec<StoredRow>, StoreError> {
    let mut rows: Vec<StoredRow> = Vec::new();
    loop {
        // The entry 0 is the genesis, so every committed row is beyond it.
        let query = OutboxQuery { after: rows.last().map(|row| row.key), beyond: Some(0), now };
        let page = store.outbox(query).await?;
        if page.is_empty() {
            return Ok(rows);
        }
        rows.extend(page);
    }
}

/// Returns the number of bytes.
fn write_database(
    database: &mut dyn Read,
    chunks: &mut ChunkWriter<'_>,
) -> Result<u64, BackupError> {
    let mut piece = Vec::with_capacity(CHUNK_BYTES);
    let mut bytes = 0;
    loop {
        piece.clear();
        let read = Read::take(&mut *database, CHUNK_BYTES as u64).read_to_end(&mut piece);
        if read.map_err(BackupError::Sqlite)? == 0 {
            return Ok(bytes);
        }
        chunks.write(Part::Database, &piece)?;
        bytes += piece.len() as u64;
    }
}
