//! The holds of a region. They are one note in its database, which all nodes read.

use exequatur_audit::{LegalHold, LegalHolds};
use exequatur_store::{HOLDS_NOTE, Note, Store, StoreError};
use serde_json::json;

use super::error::{HOLDS_MAX, LegalHoldError, NAME_BYTES_MAX, RetentionError, TEXT_CHARS_MAX};

/// Returns the region's legal holds.
///
/// # Errors
/// The database fails, or this release cannot read them.
pub async fn legal_holds(store: &dyn Store) -> Result<LegalHolds, RetentionError> {
    let note = store.notes().await?.into_iter().find(|note| note.name == HOLDS_NOTE);
    let Some(Note { revision, value, .. }) = note else { return Ok(LegalHolds::default()) };
    let unread = |_| StoreError::Damaged { what: "this release cannot read the note `holds`" };
    Ok(LegalHolds { revision, by_name: serde_json::from_slice(&value).map_err(unread)? })
}

/// Adds a legal hold, or ends it if `hold` is `None`. It is in force on all nodes when this
/// returns. The caller has recorded the operator's action.
///
/// # Errors
/// The request is not valid, or cannot be saved.
pub async fn set_hold(
    store: &dyn Store,
    name: &str,
    hold: Option<LegalHold>,
) -> Result<(), RetentionError> {
    let mut holds = legal_holds(store).await?;
    check(&holds, name, hold.as_ref())?;
    holds.by_name.remove(name);
    holds.by_name.extend(hold.map(|hold| (name.to_owned(), hold)));
    let revision = holds.revision + 1;
    let value = json!(holds.by_name).to_string().into_bytes();
    // The write fails if another node has saved this revision first, so no hold is overwritten.
    let is_saved = store.write_note(Note { name: HOLDS_NOTE.into(), revision, value }).await?;
    Ok(is_saved.then_some(()).ok_or(StoreError::HoldsChanged)?)
}

fn check(holds: &LegalHolds, name: &str, hold: Option<&LegalHold>) -> Result<(), LegalHoldError> {
    let is_name = name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
    if !is_name || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err(LegalHoldError::Name);
    }
    let is_line = |text: &str| {
        !text.contains(char::is_control) && (1..=TEXT_CHARS_MAX).contains(&text.chars().count())
    };
    if !hold.and_then(|hold| hold.client.as_deref()).is_none_or(is_line) {
        return Err(LegalHoldError::Text);
    }
    match (hold, holds.by_name.contains_key(name)) {
        (None, false) => Err(LegalHoldError::Unknown(name.to_owned())),
        (Some(_), true) => Err(LegalHoldError::Exists(name.to_owned())),
        (Some(hold), false) if hold.to.is_some_and(|to| to < hold.from) => {
            Err(LegalHoldError::Period)
        }
        (Some(_), false) if holds.by_name.len() >= HOLDS_MAX => Err(LegalHoldError::TooMany),
        (Some(_), false) | (None, true) => Ok(()),
    }
}
