//! The rows that all nodes of a region read and write: notes, which change, and the objects of the
//! configuration's revisions, which never do.

use futures_util::future::BoxFuture;
use sqlx::AssertSqlSafe;

use super::kind::{NoteKind, Scope, Size};
use crate::{
    OpenMode, SealedSecrets, StoreError,
    backend::{Backend, Value, page, seq},
    column, secrets,
};

/// Saves the first revision of a note.
pub(crate) const BEGIN: &str =
    "INSERT INTO region_note (name, revision, value) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING";
/// Saves a note in place of the revision `$4`.
pub(crate) const REPLACE: &str =
    "UPDATE region_note SET revision = $2, value = $3 WHERE name = $1 AND revision = $4";

/// A note whose value is not decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoteRow {
    /// The name.
    pub name: Vec<u8>,
    /// A number that grows with each write.
    pub revision: u64,
    /// The value.
    pub value: Vec<u8>,
}

impl NoteRow {
    /// Returns the region's note of a kind among these rows.
    #[must_use]
    pub fn find(rows: &[Self], kind: NoteKind) -> Option<&Self> {
        rows.iter().find(|row| row.name == kind.name())
    }

    /// Returns the revision 0, which stands for a missing note.
    pub(crate) fn absent(name: &[u8]) -> Self {
        Self { name: name.to_vec(), revision: 0, value: Vec::new() }
    }
}

/// The notes that a read covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoteQuery {
    /// All notes. There are a few, and two for each node.
    All,
    /// All but those that can have megabytes, for callers that poll.
    Small,
    /// The note with this name.
    Named(Vec<u8>),
}

impl NoteQuery {
    /// Returns whether the read covers the note with this name.
    #[must_use]
    pub fn covers(&self, name: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Small => NoteKind::of(name).is_none_or(|kind| kind.rules().size == Size::Small),
            Self::Named(wanted) => wanted == name,
        }
    }

    /// Returns [`Self::covers`] as an SQL condition, with its parameters.
    fn into_condition(self) -> (String, Vec<Value>) {
        match self {
            Self::All => ("TRUE".to_owned(), Vec::new()),
            Self::Small => {
                let large = NoteKind::all().filter(|kind| kind.rules().size == Size::Large);
                let (conditions, values): (Vec<_>, _) =
                    large.zip(1..).map(|(kind, number)| exclude(kind, number)).unzip();
                (conditions.join(" AND "), values)
            }
            Self::Named(name) => ("name = $1".to_owned(), vec![Value::Bytes(name)]),
        }
    }
}

/// Returns the SQL condition that a note is of another kind, and the parameter with this number.
fn exclude(kind: NoteKind, number: usize) -> (String, Value) {
    match kind.rules().scope {
        Scope::Region => (format!("name <> ${number}"), Value::Bytes(kind.name().to_vec())),
        Scope::Node => (
            format!("substr(name, 1, length(${number})) <> ${number}"),
            Value::Bytes(kind.name_for("")),
        ),
    }
}

/// The part of the database that contains values which nodes share.
pub trait NoteStore: Send + Sync {
    /// Returns notes as of one moment, ordered by name. For one note, use
    /// [`NoteCell::get`](crate::NoteCell::get).
    fn notes(&self, which: NoteQuery) -> BoxFuture<'_, Result<Vec<NoteRow>, StoreError>>;

    /// Saves a note in place of its revision `before`. The revision 0 means that there is no such
    /// note. Returns false and changes nothing if the note has another revision.
    fn replace_note(&self, note: NoteRow, before: u64) -> BoxFuture<'_, Result<bool, StoreError>>;

    /// Returns the newest generation of the region's secrets, if the database has any.
    fn sealed_secrets(&self) -> BoxFuture<'_, Result<Option<SealedSecrets>, StoreError>>;

    /// Returns the latest epoch of any call of [`Store::reopen_outbox`](crate::Store::reopen_outbox), or 0.
    fn outbox_epoch(&self) -> BoxFuture<'_, Result<u32, StoreError>>;

    /// Returns the sealed object with this digest, if there is one. The caller verifies it.
    fn object(&self, digest: [u8; 32]) -> BoxFuture<'_, Result<Option<Vec<u8>>, StoreError>>;

    /// Saves a sealed object, also in place of a damaged one.
    fn keep_object(
        &self,
        digest: [u8; 32],
        sealed: Vec<u8>,
    ) -> BoxFuture<'_, Result<(), StoreError>>;
}

impl<B: Backend> NoteStore for B {
    fn sealed_secrets(&self) -> BoxFuture<'_, Result<Option<SealedSecrets>, StoreError>> {
        let found = page(self, secrets::SELECT, Vec::new(), |row: (i64, Vec<u8>)| {
            Ok(SealedSecrets::from_row(row))
        });
        Box::pin(async move { Ok(found.await?.pop()) })
    }

    fn outbox_epoch(&self) -> BoxFuture<'_, Result<u32, StoreError>> {
        const TEXT: &str = "SELECT CAST(epoch AS BIGINT) FROM region";
        let found = page(self, TEXT, Vec::new(), |(epoch,): (i64,)| {
            Ok(u32::try_from(epoch).unwrap_or(u32::MAX))
        });
        Box::pin(async move { found.await?.pop().ok_or(StoreError::damaged("a row is missing")) })
    }

    fn object(&self, digest: [u8; 32]) -> BoxFuture<'_, Result<Option<Vec<u8>>, StoreError>> {
        const TEXT: &str = "SELECT sealed FROM config_object WHERE digest = $1";
        let found = page(self, TEXT, vec![Value::Bytes(digest.into())], |(sealed,)| Ok(sealed));
        Box::pin(async move { Ok(found.await?.pop()) })
    }

    fn keep_object(
        &self,
        digest: [u8; 32],
        sealed: Vec<u8>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        const TEXT: &str = "INSERT INTO config_object (digest, sealed) VALUES ($1, $2) \
                            ON CONFLICT (digest) DO UPDATE SET sealed = $2";
        let values = vec![Value::Bytes(digest.into()), Value::Bytes(sealed)];
        Box::pin(async move { self.change(TEXT, values).await.map(drop) })
    }

    fn notes(&self, which: NoteQuery) -> BoxFuture<'_, Result<Vec<NoteRow>, StoreError>> {
        let (condition, values) = which.into_condition();
        let text = format!(
            "SELECT name, revision, value FROM region_note WHERE {condition} ORDER BY name"
        );
        Box::pin(async move {
            let rows = self.rows(OpenMode::Read, AssertSqlSafe(text), values).await?;
            rows.into_iter().map(to_note).collect()
        })
    }

    fn replace_note(&self, note: NoteRow, before: u64) -> BoxFuture<'_, Result<bool, StoreError>> {
        const DELETE: &str = "DELETE FROM region_note WHERE name = $1 AND revision = $2";
        Box::pin(async move {
            let NoteRow { name, revision, value } = note;
            if revision == 0 {
                return Ok(self.change(DELETE, vec![Value::Bytes(name), seq(before)]).await? == 1);
            }
            let mut values = vec![Value::Bytes(name), seq(revision), Value::Bytes(value)];
            let text = if before == 0 {
                BEGIN
            } else {
                values.push(seq(before));
                REPLACE
            };
            Ok(self.change(text, values).await? == 1)
        })
    }
}

fn to_note((name, revision, value): (Vec<u8>, i64, Vec<u8>)) -> Result<NoteRow, StoreError> {
    Ok(NoteRow { name, revision: column::to_seq(revision)?, value })
}
