//! The revoked entries of a region's own status lists, for publishing them.

use std::{collections::BTreeSet, sync::Arc};

use exequatur_verify::status_list::{self, ListId};
use roaring::RoaringBitmap;

use super::{PendingRevocations, pending::MarkedList};
use crate::{CutRow, LedgerPosition, ListRow, Owner};

/// The revoked entries of one list.
#[derive(Clone, Debug)]
pub struct ListView<'a> {
    list: ListId,
    row: Option<&'a Arc<ListRow>>,
    marked: [Option<&'a Arc<MarkedList>>; 2],
    all_lists: Option<CutRow>,
}

/// A snapshot of a list. Lists with equal stamps have the same revoked tokens. A stamp keeps the
/// compared data in memory, so that its address is not reused.
#[derive(Clone, Debug)]
pub struct ListStamp {
    row: Option<Arc<ListRow>>,
    marked: [Option<Arc<MarkedList>>; 2],
    all_lists: Option<CutRow>,
}

impl<'a> ListView<'a> {
    pub(super) fn new(
        list: ListId,
        owner: Option<&'a Owner>,
        pending: [&'a PendingRevocations; 2],
    ) -> Self {
        Self {
            list,
            row: owner.and_then(|owner| owner.lists.get(&list)),
            marked: pending.map(|pending| pending.list(list)),
            all_lists: owner.and_then(|owner| owner.all_lists),
        }
    }

    /// Returns the id of the list.
    #[must_use]
    pub const fn list(&self) -> ListId {
        self.list
    }

    /// Returns the indexes of single tokens that are revoked, ascending, each once.
    pub fn indexes(&self) -> impl Iterator<Item = u32> + use<> {
        self.bitmap().into_iter()
    }

    /// Marks all revoked entries of the list. Returns whether any of them was not marked before.
    pub fn mark_all(&self, marks: &mut status_list::Marks) -> bool {
        let is_new = !marks.add_all(self.bitmap()).is_empty();
        // An index does not show whether its token is older than the cut-off: mark the whole list.
        self.cutoff().is_some() && marks.add_whole_list() || is_new
    }

    /// Marks the single tokens that are revoked. Returns the indexes that were not marked before,
    /// in ascending order.
    pub fn mark_tokens(&self, marks: &mut status_list::Marks) -> RoaringBitmap {
        marks.add_all(self.bitmap())
    }

    pub(super) fn bitmap(&self) -> RoaringBitmap {
        let mut all = RoaringBitmap::new();
        if let Some(row) = self.row {
            all |= row.indexes.bitmap();
        }
        for marked in self.marked.into_iter().flatten() {
            all |= &marked.indexes;
        }
        all
    }

    /// Returns the cut-off of the list: every token with a smaller `position` is revoked as well.
    #[must_use]
    pub fn cutoff(&self) -> Option<LedgerPosition> {
        let own = self.row.and_then(|row| row.cutoff);
        own.max(self.all_lists.map(|cut| cut.cutoff))
    }

    /// Returns a stamp for detecting later changes of the list.
    #[must_use]
    pub fn stamp(&self) -> ListStamp {
        ListStamp {
            row: self.row.cloned(),
            marked: self.marked.map(Option::<&_>::cloned),
            all_lists: self.all_lists,
        }
    }
}

impl ListStamp {
    /// The stamp of a list without revoked tokens.
    pub const NOTHING: Self = Self { row: None, marked: [None, None], all_lists: None };
}

impl PartialEq for ListStamp {
    fn eq(&self, other: &Self) -> bool {
        let same = |ours: &Option<Arc<MarkedList>>, theirs: &Option<Arc<MarkedList>>| {
            same_value(ours.as_ref(), theirs.as_ref())
        };
        same_value(self.row.as_ref(), other.row.as_ref())
            && self.marked.iter().zip(&other.marked).all(|(ours, theirs)| same(ours, theirs))
            && self.all_lists == other.all_lists
    }
}

impl Eq for ListStamp {}

/// Returns whether both are the same allocation, or both are `None`.
fn same_value<T>(ours: Option<&Arc<T>>, theirs: Option<&Arc<T>>) -> bool {
    match (ours, theirs) {
        (Some(ours), Some(theirs)) => Arc::ptr_eq(ours, theirs),
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    }
}

/// Returns the ids of all lists with revocations.
pub(super) fn all_lists(
    owner: Option<&Owner>,
    pending: [&PendingRevocations; 2],
) -> BTreeSet<ListId> {
    let agreed = owner.into_iter().flat_map(|owner| owner.lists.iter().map(|(list, _)| *list));
    agreed.chain(pending.into_iter().flat_map(PendingRevocations::lists)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use exequatur_core::time::UnixTime;
    use exequatur_verify::status_list::{self, LIST_SIZE, ListId, StatusReference};

    use crate::revocation::{PendingRevocations, Revocation, RevocationView};

    #[test]
    fn marks_outlive_expired_revocations() {
        let list = ListId::new(1);
        let other = ListId::new(2);
        let mut pending = PendingRevocations::default();
        let expires = UnixTime::from_seconds(100);
        for (list, index) in [(list, 5), (list, LIST_SIZE), (other, 6)] {
            pending.add_token(Revocation { status: StatusReference { list, index }, expires });
        }
        let view = |pending: &PendingRevocations| RevocationView::alone(Arc::new(pending.clone()));
        let mut marks = status_list::Marks::default();
        assert!(view(&pending).own_list(list).mark_all(&mut marks));
        assert!(!view(&pending).own_list(list).mark_all(&mut marks));
        pending.purge(UnixTime::from_seconds(101));
        assert!(!view(&pending).own_list(list).mark_all(&mut marks));
        assert_eq!(marks.iter().collect::<Vec<_>>(), [5]);
        assert!(marks.add(7) && !marks.add(7) && !marks.add(LIST_SIZE));
    }
}
