//! Authenticates status lists, and keeps them from disappearing. The node remembers the lists that
//! it has seen, and saves them again if the database has lost them or their last use.

use std::collections::BTreeMap;

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_platform::sync::lock;

use super::AuthenticatedStore;
use crate::{STATUS_LISTS_MAX, StatusList, StoreError};

/// How long a list is remembered once no caller asks for it.
const REMEMBERED: Ttl = Ttl::from_seconds(3_600);

impl AuthenticatedStore {
    pub(super) async fn draw_list(&self, list: StatusList) -> Result<bool, StoreError> {
        let list = StatusList { mac: self.macs.list(&list), ..list };
        let is_new = self.database.draw_status_list(list).await?;
        if is_new {
            lock(&self.lists).insert(list.list_id, list);
        }
        Ok(is_new)
    }

    pub(super) async fn use_list(&self, list_id: u64, now: UnixTime) -> Result<(), StoreError> {
        if let Some(known) = lock(&self.lists).get_mut(&list_id) {
            known.used_at = known.used_at.max(now);
        }
        self.database.use_status_list(list_id, now).await
    }

    pub(super) async fn read_lists(&self, since: UnixTime) -> Result<Vec<StatusList>, StoreError> {
        // INVARIANT: copy what is known before the rows are read. The rows may lack a list that this
        // node draws meanwhile.
        let known = lock(&self.lists).clone();
        let mut lists = self.true_lists(since).await?;
        let uses: BTreeMap<u64, UnixTime> =
            lists.iter().map(|list| (list.list_id, list.used_at)).collect();
        let is_lost = |list: &StatusList| {
            list.used_at >= since && uses.get(&list.list_id) < Some(&list.used_at)
        };
        let lost: Vec<StatusList> = known.into_values().filter(is_lost).collect();
        for list in &lost {
            self.database.draw_status_list(*list).await?;
            self.database.use_status_list(list.list_id, list.used_at).await?;
        }
        if !lost.is_empty() {
            lists = self.true_lists(since).await?;
        }
        // Forged rows are removed before the limit applies, so that they cannot push out authentic
        // ones.
        lists.truncate(STATUS_LISTS_MAX as usize);
        let mut known = lock(&self.lists);
        known.retain(|_, list| list.used_at >= since.minus(REMEMBERED));
        for list in &lists {
            let known = known.entry(list.list_id).or_insert(*list);
            known.used_at = known.used_at.max(list.used_at);
        }
        Ok(lists)
    }

    async fn true_lists(&self, since: UnixTime) -> Result<Vec<StatusList>, StoreError> {
        let mut lists = self.database.status_lists(since).await?;
        let all = lists.len();
        lists.retain(|list| self.macs.list(list).matches(&list.mac));
        if lists.len() < all {
            self.alarm.raise("status_list");
        }
        Ok(lists)
    }
}
