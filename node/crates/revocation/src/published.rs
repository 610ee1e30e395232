//! The published status lists.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use bytes::Bytes;
use exequatur_core::time::UnixTime;
use exequatur_platform::clock::within;
use exequatur_verify::{
    jose::{SignedToken, base64url, sha256},
    status_list::ListId,
};
use http::HeaderValue;
use tokio::sync::{Notify, watch};

/// The longest time for which a request waits for a list with `as_of`. The libraries for services
/// wait two seconds for a list.
const DATED_WITHIN: Duration = Duration::from_millis(1_500);

/// A publication of a list.
#[derive(Clone, Debug)]
pub struct PublishedList {
    /// The signed list.
    pub body: Bytes,
    /// The entity tag, which changes with every publication (RFC 9110 section 8.8.3).
    pub etag: HeaderValue,
    /// The claim `as_of`: the time up to which the list contains every revocation.
    pub as_of: Option<UnixTime>,
}

/// All lists of the region with valid tokens. The value is `None` if the list could not be signed
/// yet.
type Lists = BTreeMap<ListId, Option<Arc<PublishedList>>>;

/// The lists that are served to clients. They are read without a lock, and replaced as a whole.
#[derive(Debug, Default)]
pub struct PublishedLists {
    lists: ArcSwap<Lists>,
    replaced: Notify,
    /// The time up to which the lists contain every revocation, also those that were not signed again.
    complete: watch::Sender<Option<UnixTime>>,
}

/// The result of looking up a list.
#[derive(Clone, Debug)]
pub enum ListLookup {
    /// The list is published.
    Published(Arc<PublishedList>),
    /// The list is published only without `as_of`, although the node knows that time by now.
    Undated,
    /// The list belongs to the region, but could not be signed yet.
    Unsigned,
    /// The list does not belong to the region, or its tokens have expired.
    Unknown,
}

impl PublishedList {
    /// Creates a publication from a signed list.
    #[must_use]
    pub fn new(token: &SignedToken, as_of: Option<UnixTime>) -> Self {
        let body = Bytes::copy_from_slice(token.as_str().as_bytes());
        let tag = format!("\"{}\"", base64url(&sha256(&body)));
        // Base64url in quotes is always a valid header value.
        let etag = HeaderValue::from_str(&tag).unwrap_or(HeaderValue::from_static("\"\""));
        Self { body, etag, as_of }
    }
}

impl PublishedLists {
    /// Looks up a list.
    #[must_use]
    pub fn find(&self, list: ListId) -> ListLookup {
        match self.lists.load().get(&list) {
            Some(Some(published)) => ListLookup::Published(Arc::clone(published)),
            Some(None) => ListLookup::Unsigned,
            None => ListLookup::Unknown,
        }
    }

    /// Looks up a list for a node that knows the age of its view. A list from before that time has
    /// no `as_of`, and services cannot use it. So this waits for the next one, and returns
    /// [`ListLookup::Undated`] if it is late.
    pub async fn find_dated(&self, list: ListId) -> ListLookup {
        let dated = async {
            loop {
                // Register for the notification before the lookup, or a publication in between
                // would be missed.
                let replaced = self.replaced.notified();
                let found = self.find(list);
                if !matches!(&found, ListLookup::Published(list) if list.as_of.is_none()) {
                    return found;
                }
                replaced.await;
            }
        };
        within(DATED_WITHIN, dated).await.unwrap_or(ListLookup::Undated)
    }

    /// Waits until the lists contain every revocation up to this time, or until a request has waited
    /// long enough.
    pub async fn wait_for(&self, time: UnixTime) {
        let mut complete = self.complete.subscribe();
        // After a timeout the request gets the old list, whose `as_of` shows its age.
        let _ = within(DATED_WITHIN, complete.wait_for(|at| *at >= Some(time))).await;
    }

    /// Records that the lists contain every revocation up to this time.
    pub(crate) fn complete(&self, as_of: Option<UnixTime>) {
        self.complete.send_replace(as_of);
    }

    /// Returns the ids of the lists, in order.
    #[must_use]
    pub fn ids(&self) -> Vec<ListId> {
        self.lists.load().keys().copied().collect()
    }

    /// Replaces the served lists.
    pub fn replace(&self, lists: BTreeMap<ListId, Option<Arc<PublishedList>>>) {
        self.lists.store(Arc::new(lists));
        self.replaced.notify_waiters();
    }
}
