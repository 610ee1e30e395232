//! Creates the status lists of a node, and finds out whether the database has lost one of them.
//!
//! The node notes its last lists in a file, eight bytes each, before a token gets an index in them.
//! If the database lacks one of them, it also lacks the records of that list's tokens.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use exequatur_core::time::UnixTime;
use exequatur_platform::{
    blocking,
    entropy::{EntropyError, draw},
    error_chain::with_causes,
    local_file::{LocalFile, WriteMode},
    private_file::PrivateFileError,
    seams::Seams,
};
use exequatur_store::{RowMac, StatusList, Store, StoreError};
use exequatur_verify::status_list::ListId;

use crate::{CreatedList, decoys::DecoySeed};

/// The file with the last status lists of the node.
pub const LISTS_FILE: LocalFile = LocalFile {
    name: "status-lists",
    length: 0..=NOTED_MAX * size_of::<u64>(),
    write_mode: WriteMode::Always,
};
/// The number of lists that are noted.
const NOTED_MAX: usize = 16;
/// The number of attempts to draw an unused id of 64 bits. They all fail only if random numbers repeat.
const DRAWS_MAX: usize = 128;

/// The reason why no status list was created.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum DrawError {
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The last status lists of this node, oldest first.
pub struct EarlierLists(Vec<[u8; 8]>);

impl EarlierLists {
    /// Reads the file in the node's directory.
    pub fn read(directory: &Path) -> Result<Self, PrivateFileError> {
        let bytes = LISTS_FILE.read(directory)?.unwrap_or_default();
        Ok(Self(bytes.as_chunks().0.to_vec()))
    }

    /// Saves the lists that the database lacks, so that their tokens can be marked as revoked.
    /// Returns true if there were any, now or at an earlier start whose loss is not recorded yet.
    pub async fn restore(&self, store: &dyn Store, now: UnixTime) -> Result<bool, StoreError> {
        let mut was_missing = false;
        for id in &self.0 {
            let list = row(store, u64::from_be_bytes(*id), now);
            was_missing |= store.draw_status_list(list).await?;
        }
        if was_missing || self.0.is_empty() {
            return Ok(was_missing);
        }
        // Only the rows that this method saves have no seed, and a node that records the loss leaves the
        // log that they name. Without this evidence a restart would end a halt, and hide the loss.
        let saved = store.status_lists(UnixTime::default()).await?;
        Ok(saved.iter().any(|list| {
            list.decoy_seed.is_none()
                && list.log == store.log()
                && self.0.contains(&list.list_id.to_be_bytes())
        }))
    }

    fn add(directory: &Path, list: ListId) -> Result<(), PrivateFileError> {
        let Self(mut lists) = Self::read(directory)?;
        lists.push(list.bits().to_be_bytes());
        lists.drain(..lists.len().saturating_sub(NOTED_MAX));
        LISTS_FILE.write(directory, lists.as_flattened())
    }
}

/// Creates a new status list, saves it in the database, and notes it in the node's directory.
pub async fn draw_list(
    store: &dyn Store,
    directory: PathBuf,
    seams: &Seams,
) -> Result<CreatedList, DrawError> {
    for _ in 0..DRAWS_MAX {
        let list_id = u64::from_be_bytes(draw(seams.entropy.as_ref())?);
        let seed = draw(seams.entropy.as_ref())?;
        let drawn_at = seams.clock.now();
        let list = StatusList { decoy_seed: Some(seed), ..row(store, list_id, drawn_at) };
        // If a list with this random id exists already, the loop draws another id.
        if store.draw_status_list(list).await? {
            let id = ListId::new(list_id);
            note(id, directory, seams).await;
            return Ok(CreatedList { id, drawn_at, decoys: DecoySeed::new(&seed) });
        }
    }
    Err(EntropyError.into())
}

/// Notes a list. A failure is only logged, because a full disk must not stop the node.
async fn note(list: ListId, directory: PathBuf, seams: &Seams) {
    let add = move || EarlierLists::add(&directory, list).map_err(|error| with_causes(&error));
    let noted = blocking::run(Arc::clone(&seams.blocking), add).await;
    if let Err(error) = noted.unwrap_or_else(|error| Err(error.to_string())) {
        tracing::warn!(error, "cannot note a new status list on this machine");
    }
}

fn row(store: &dyn Store, list_id: u64, now: UnixTime) -> StatusList {
    StatusList {
        list_id,
        log: store.log(),
        drawn_at: now,
        used_at: now,
        decoy_seed: None,
        mac: RowMac::default(),
    }
}

#[cfg(test)]
mod tests {
    use exequatur_issuance::audit::faulty::FaultyStore;
    use exequatur_platform::entropy::RepeatingEntropy;
    use exequatur_store::LogId;

    use super::*;

    #[tokio::test]
    async fn repeating_random_numbers_end_the_search_for_an_id() {
        let directory = tempfile::tempdir().unwrap();
        let seams = Seams { entropy: Arc::new(RepeatingEntropy(7)), ..Seams::system() };
        let store = FaultyStore::new().await;
        let draw = || draw_list(store.as_ref(), directory.path().to_owned(), &seams);
        draw().await.unwrap();
        assert!(matches!(draw().await, Err(DrawError::Entropy(_))));
    }

    #[tokio::test]
    async fn a_lost_start_counts_until_another_log_has_recorded_the_loss() {
        let directory = tempfile::tempdir().unwrap();
        let seams = Seams::system();
        let now = seams.clock.now();
        let lost = FaultyStore::new().await;
        draw_list(lost.as_ref(), directory.path().to_owned(), &seams).await.unwrap();
        let earlier = EarlierLists::read(directory.path()).unwrap();
        assert_eq!(earlier.restore(lost.as_ref(), now).await, Ok(false));

        let restored = FaultyStore::new().await;
        for start in 0..2 {
            assert_eq!(earlier.restore(restored.as_ref(), now).await, Ok(true), "start {start}");
        }
        let continued = restored.for_node(LogId(7));
        assert_eq!(earlier.restore(continued.as_ref(), now).await, Ok(false));
    }
}
