//! Reads and changes one note as a value of its type.

use std::{fmt::Display, marker::PhantomData};

use exequatur_core::time::UnixTime;

use super::{
    kind::{NoteKind, Scope},
    rows::{NoteQuery, NoteRow, NoteStore},
};
use crate::{RowKey, StoreError};

/// The number of attempts of an update. Each failed one is the success of another writer, so only a
/// writer that never stops makes all of them fail.
const ATTEMPTS_MAX: usize = 64;

/// The value of a note.
pub trait Note: Sized {
    /// The name of the note, its local copy, and whether it may lag.
    const KIND: NoteKind;
    /// The reason why the note cannot be read or saved.
    type Error: From<StoreError>;

    /// Returns the bytes that are saved.
    ///
    /// # Errors
    /// The value has no encoding.
    fn encode(&self) -> Result<Vec<u8>, Self::Error>;

    /// Reads authentic bytes.
    ///
    /// # Errors
    /// They have an unknown format.
    fn decode(bytes: &[u8]) -> Result<Self, Self::Error>;

    /// Returns the region's note. `store` is an [`AuthenticatedStore`](crate::AuthenticatedStore), unless
    /// [`NoteCell::with_key`] follows.
    fn of_region(store: &dyn NoteStore) -> NoteCell<'_, Self> {
        debug_assert_eq!(Self::KIND.rules().scope, Scope::Region);
        NoteCell { store, name: Self::KIND.name().to_vec(), key: None, value: PhantomData }
    }

    /// Does the same for a kind of which each node has a note.
    fn of_node(store: &dyn NoteStore, node: impl Display) -> NoteCell<'_, Self> {
        debug_assert_eq!(Self::KIND.rules().scope, Scope::Node);
        NoteCell { store, name: Self::KIND.name_for(node), key: None, value: PhantomData }
    }

    /// Returns the region's note among authentic rows, for a reader that needs several notes as of one
    /// moment.
    ///
    /// # Errors
    /// As for [`Self::decode`].
    fn find_in(rows: &[NoteRow]) -> Result<Option<Versioned<Self>>, Self::Error> {
        NoteRow::find(rows, Self::KIND).map(Versioned::decode).transpose()
    }
}

/// A value with the revision of its note. The default stands for a missing note.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versioned<N> {
    /// The revision, which is 0 only for a missing note.
    pub revision: u64,
    /// The value.
    pub value: N,
}

impl<N: Note> Versioned<N> {
    /// Returns the value with the next revision.
    #[must_use]
    pub fn advance(self) -> Self {
        Self { revision: self.revision.saturating_add(1), ..self }
    }

    /// Does the same, but the revision is at least `now` in seconds. After a restore, nodes write back the
    /// note with the greatest revision. A mere count would repeat revisions that they know, while the time
    /// makes the latest note win.
    #[must_use]
    pub fn advance_to(self, now: UnixTime) -> Self {
        Self { revision: self.revision.saturating_add(1).max(now.seconds()), ..self }
    }

    fn decode(row: &NoteRow) -> Result<Self, N::Error> {
        Ok(Self { revision: row.revision, value: N::decode(&row.value)? })
    }
}

/// What an [update](NoteCell::update) does with a note, and the outcome that it then returns.
pub enum NoteChange<N, T> {
    /// Leaves the note as it is.
    Keep(T),
    /// Saves this note, which has a later revision.
    Save(Versioned<N>, T),
}

/// The place of one note in a database.
#[must_use]
pub struct NoteCell<'a, N> {
    store: &'a dyn NoteStore,
    name: Vec<u8>,
    key: Option<&'a RowKey>,
    value: PhantomData<fn() -> N>,
}

impl<'a, N: Note> NoteCell<'a, N> {
    /// Checks and adds the HMAC with this key, for a database as [`open`](crate::open()) returns it. Nothing
    /// is repaired then, and an older note is not noticed.
    pub fn with_key(self, key: &'a RowKey) -> Self {
        Self { key: Some(key), ..self }
    }

    /// Reads the note, or returns `None` if there is none.
    ///
    /// # Errors
    /// The database fails, or the note cannot be decoded. A forged row that cannot be repaired gives
    /// [`NoteKind::forgery_error`].
    pub async fn get(&self) -> Result<Option<Versioned<N>>, N::Error> {
        let Some(mut row) = self.row().await? else { return Ok(None) };
        if let Some(key) = self.key {
            row = key.open_note(&row).ok_or(N::KIND.forgery_error())?;
        }
        Versioned::decode(&row).map(Some)
    }

    /// Reads the note, and does what `decide` makes of it. If another writer is first, `decide` is called
    /// again with that writer's note. Returns the outcome of the last call.
    ///
    /// # Errors
    /// As for [`Self::get`] and [`Self::replace`], or [`StoreError::Unavailable`] after 64 attempts.
    pub async fn update<T>(
        &self,
        mut decide: impl FnMut(Option<Versioned<N>>) -> NoteChange<N, T>,
    ) -> Result<T, N::Error> {
        for _ in 0..ATTEMPTS_MAX {
            let found = self.get().await?;
            let before = found.as_ref().map_or(0, |note| note.revision);
            match decide(found) {
                NoteChange::Keep(outcome) => return Ok(outcome),
                NoteChange::Save(next, outcome) => {
                    debug_assert!(next.revision > before, "nodes would keep their copies");
                    if self.replace(before, &next).await? {
                        return Ok(outcome);
                    }
                }
            }
        }
        let name = String::from_utf8_lossy(&self.name);
        let code = format!("other writers keep changing the note `{name}`");
        Err(StoreError::Unavailable { code }.into())
    }

    /// Saves `next` in place of the revision `before`, which is 0 for a missing note. Returns false and
    /// changes nothing if the note has another revision.
    ///
    /// This is one attempt of [`Self::update`], for a caller that has acted on the revision `before`, and
    /// so must learn that it was overtaken.
    ///
    /// # Errors
    /// The value cannot be encoded, or the database fails. The note may have been saved then.
    pub async fn replace(&self, before: u64, next: &Versioned<N>) -> Result<bool, N::Error> {
        let value = next.value.encode()?;
        let mut row = NoteRow { name: self.name.clone(), revision: next.revision, value };
        if let Some(key) = self.key {
            row = key.seal_note(row);
        }
        Ok(self.store.replace_note(row, before).await?)
    }

    /// Deletes the row if it lacks the HMAC of [the key](Self::with_key).
    ///
    /// # Errors
    /// The database fails.
    pub async fn delete_if_forged(&self) -> Result<(), StoreError> {
        if let Some(key) = self.key
            && let Some(row) = self.row().await?
            && key.open_note(&row).is_none()
        {
            // If the row has changed again, the next read examines it.
            self.store.replace_note(NoteRow::absent(&self.name), row.revision).await?;
        }
        Ok(())
    }

    pub(crate) async fn row(&self) -> Result<Option<NoteRow>, StoreError> {
        Ok(self.store.notes(NoteQuery::Named(self.name.clone())).await?.pop())
    }
}
