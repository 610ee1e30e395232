//! The documents that an issuer publishes: keys, status lists and the events of its feed.

use std::{
    collections::HashMap,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use exequatur_core::{
    oauth::TYP_STATUS_LIST,
    time::{Ttl, UnixTime},
};
use exequatur_verify::{
    jose::{
        JwkSet, JwkSetError, JwsError, PublicKey, UnverifiedJws, VerifiableAlgorithm, numeric_date,
    },
    status_list::{
        ARRAY_BYTES_MAX, ListId, Marks, StatusArray, StatusListError, StatusReference, uri,
    },
};
use serde_json::{Map, Value, json};

use crate::{refusal::Reason, service::CLOCKS_APART};

/// The time for which events are remembered. A token lives for an hour at most, and the list
/// contains its revocation long before that.
const EVENTS_KEPT: Ttl = Ttl::from_seconds(2 * 3_600);
/// The additional staleness that is allowed by default: the delay of a list's publication, and
/// time to fetch it.
const STALENESS_MARGIN_SECONDS: u64 = 30;
/// The time for which the answer 410 to a status list counts. It is short, because the region serves
/// the same list again after its return.
const GONE: Ttl = Ttl::from_seconds(5);
/// The age in seconds at which keys are fetched again.
const KEYS_RENEWED_SECONDS: u64 = 120;
/// The age in seconds from which keys are not used. A revoked key thus ends within five minutes.
const KEYS_MAX_SECONDS: u64 = 300;

/// The status of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The token is not revoked.
    Valid,
    /// The token is revoked.
    Revoked,
    /// The token was not revoked as far as was known at `since`.
    Unknown {
        /// The time up to which revocations are known, in seconds since 1970. `None` if the region
        /// has never known.
        since: Option<u64>,
    },
}

/// An issuer, and its documents as far as they are known.
pub(crate) struct Issuer {
    pub(crate) issuer: String,
    published: RwLock<PublishedDocuments>,
}

#[derive(Default)]
struct PublishedDocuments {
    keys: JwkSet,
    /// Only these verify lists, so that the thief of a key for access tokens cannot undo
    /// revocations.
    list_keys: JwkSet,
    keys_fetched: UnixTime,
    lists: HashMap<ListId, Arc<StatusList>>,
    /// The last version of each list that had `as_of`. A node that has just started omits it.
    dated: HashMap<ListId, Arc<StatusList>>,
    /// The lists whose address answered 410, and the time of that answer.
    gone: HashMap<ListId, UnixTime>,
    /// The indexes that the feed reported, and the time of the last report.
    revoked: HashMap<ListId, (Marks, UnixTime)>,
    as_of: Option<UnixTime>,
    resets: u64,
}

struct StatusList {
    /// The key that has signed it, and its `kid`.
    key: (String, PublicKey),
    fetched: UnixTime,
    expires: UnixTime,
    ttl: Ttl,
    as_of: Option<UnixTime>,
    array: StatusArray,
}

/// The reason why a status list is not acceptable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ListError {
    #[error("the status list has expired")]
    Expired,
    #[error("the status list is signed with a key that its issuer does not publish")]
    KeyUnknown,
    #[error("a claim of the status list is missing or malformed")]
    Malformed,
    #[error("the document is not the status list of this address")]
    Other,
    #[error("the feed was reset after the status list was requested")]
    Overtaken,
    #[error("the status list is not a valid JWS: {0}")]
    Signature(#[from] JwsError),
    #[error(transparent)]
    Statuses(#[from] StatusListError),
}

impl Issuer {
    pub(crate) fn new(issuer: &str) -> Self {
        Self { issuer: issuer.to_owned(), published: RwLock::default() }
    }

    /// Returns the address of one of its status lists.
    pub(crate) fn list_uri(&self, list: ListId) -> String {
        uri(&self.issuer, list)
    }

    /// Returns whether the keys may be used. They may not after the clock was set back.
    pub(crate) fn has_current_keys(&self, now: UnixTime) -> bool {
        let fetched = self.read().keys_fetched;
        fetched <= now.plus(CLOCKS_APART) && now.since(fetched) < KEYS_MAX_SECONDS
    }

    /// Returns whether the keys should be fetched again.
    pub(crate) fn has_old_keys(&self, now: UnixTime) -> bool {
        let fetched = self.read().keys_fetched;
        now < fetched || now.since(fetched) >= KEYS_RENEWED_SECONDS
    }

    /// Returns the key for tokens with a `kid`, and its algorithm.
    pub(crate) fn key(&self, kid: &str) -> Option<(PublicKey, VerifiableAlgorithm)> {
        select(&self.read().keys, kid)
    }

    /// Returns the key for status lists with a `kid`, and its algorithm.
    fn list_key(&self, kid: &str) -> Option<(PublicKey, VerifiableAlgorithm)> {
        select(&self.read().list_keys, kid)
    }

    /// Returns whether the issuer still publishes a key.
    pub(crate) fn publishes(&self, kid: &str, key: &PublicKey) -> bool {
        self.read().keys.select(Some(kid)).is_some_and(|jwk| jwk.key == *key)
    }

    /// Replaces the keys by those of the JWK sets for tokens and for lists that were requested at
    /// `now`.
    ///
    /// # Errors
    /// A text is not a JWK set, or has no usable key. The issuer keeps both of its sets.
    pub(crate) fn take_keys(
        &self,
        text: &[u8],
        list_text: &[u8],
        now: UnixTime,
    ) -> Result<(), JwkSetError> {
        let keys = JwkSet::parse(text)?;
        let list_keys = JwkSet::parse(list_text)?;
        let mut published = self.write();
        // Lists end with their key. Otherwise a stand-in could sign one with a key of its own that
        // outlasts the failover.
        let is_signed = |_: &ListId, list: &mut Arc<StatusList>| {
            let (kid, key) = &list.key;
            list_keys.select(Some(kid)).is_some_and(|jwk| jwk.key == *key)
        };
        published.lists.retain(is_signed);
        published.dated.retain(is_signed);
        published.keys = keys;
        published.list_keys = list_keys;
        published.keys_fetched = now;
        Ok(())
    }

    /// Replaces a status list. `resets` is the number of resets when the list was requested.
    ///
    /// # Errors
    /// The new version is not acceptable. The issuer keeps the previous one.
    pub(crate) fn take_list(
        &self,
        list: ListId,
        text: &str,
        resets: u64,
        now: UnixTime,
    ) -> Result<(), ListError> {
        let jws = UnverifiedJws::parse_document(text)?;
        let claim = |name: &str| jws.payload().get(name).and_then(Value::as_str);
        // One key signs many lists. Without these checks, a validly signed list could be
        // substituted for the one in which a token is revoked.
        let is_this = jws.short_typ().as_deref() == Some(TYP_STATUS_LIST)
            && claim("iss") == Some(self.issuer.as_str())
            && claim("sub") == Some(self.list_uri(list).as_str());
        if !is_this {
            return Err(ListError::Other);
        }
        let kid = jws.kid().ok_or(ListError::KeyUnknown)?;
        let (key, algorithm) = self.list_key(kid).ok_or(ListError::KeyUnknown)?;
        jws.verify(&key, algorithm)?;
        let new = Arc::new(StatusList::read(jws.payload(), (kid.to_owned(), key), now)?);
        if new.expires <= now {
            return Err(ListError::Expired);
        }
        let mut published = self.write();
        // The list may lack a revocation that the feed will not report.
        if published.resets != resets {
            return Err(ListError::Overtaken);
        }
        published.lists.retain(|_, old| old.expires > now);
        published.dated.retain(|_, old| old.expires > now);
        if new.as_of.is_some() {
            published.dated.insert(list, Arc::clone(&new));
        }
        published.lists.insert(list, new);
        published.gone.remove(&list);
        Ok(())
    }

    /// Records that the address of a list has answered 410, as it does while a stand-in serves.
    pub(crate) fn take_gone(&self, list: ListId, now: UnixTime) {
        let mut published = self.write();
        published.gone.retain(|_, answered| now < answered.plus(GONE));
        published.gone.insert(list, now);
    }

    /// Returns whether the address of a list has answered 410 a moment ago.
    pub(crate) fn is_gone(&self, list: ListId, now: UnixTime) -> bool {
        let answered = self.read().gone.get(&list).copied();
        answered.is_some_and(|answered| answered <= now && now < answered.plus(GONE))
    }

    /// Acts on an event of the feed. Ignores events that it does not know.
    pub(crate) fn take_event(&self, name: &str, data: &Map<String, Value>, now: UnixTime) {
        let mut published = self.write();
        match name {
            "reset" => {
                published.lists.clear();
                published.revoked.clear();
                published.as_of = None;
                published.resets += 1;
            }
            "as_of" => published.as_of = data.get("as_of").and_then(numeric_date),
            "revoked" => {
                let claim = json!({
                    "status_list": { "uri": data.get("list"), "idx": data.get("index") },
                });
                let Some(token) = StatusReference::from_claim(&claim, &self.issuer) else {
                    return;
                };
                let (marks, last) = published.revoked.entry(token.list).or_default();
                marks.add(token.index);
                *last = now;
                published.revoked.retain(|_, (_, last)| now < last.plus(EVENTS_KEPT));
            }
            _ => {}
        }
    }

    /// Returns whether a list was fetched in this second.
    pub(crate) fn is_new(&self, list: ListId, now: UnixTime) -> bool {
        self.read().lists.get(&list).is_some_and(|list| list.fetched == now)
    }

    /// Returns whether the feed has reported the revocation of a token.
    pub(crate) fn has_reported(&self, token: StatusReference) -> bool {
        self.read().revoked.get(&token.list).is_some_and(|(marks, _)| marks.contains(token.index))
    }

    /// Returns the number of resets. A list that was requested before the last one is too old.
    pub(crate) fn resets(&self) -> u64 {
        self.read().resets
    }

    /// Returns the time up to which every revocation is known.
    pub(crate) fn as_of(&self) -> Option<UnixTime> {
        let published = self.read();
        // `None` sorts first, so one undated list leaves only the feed's time.
        let lists = published.lists.values().map(|list| list.as_of).min().flatten();
        published.as_of.max(lists)
    }

    /// Returns the status of a token in its list, and whether the list should be renewed.
    ///
    /// # Errors
    /// Returns [`Reason::Unavailable`] without a current list, and [`Reason::Malformed`] if the
    /// list has no such index.
    pub(crate) fn status(
        &self,
        token: StatusReference,
        max_staleness: Option<u64>,
        now: UnixTime,
    ) -> Result<(Status, bool), Reason> {
        let published = self.read();
        let list = published.lists.get(&token.list).filter(|list| now < list.expires);
        let list = list.ok_or(Reason::Unavailable)?;
        let status = list.array.status(token.index.into()).ok_or(Reason::Malformed)?;
        // A list with `as_of` is itself the last one that had it.
        let dated = published.dated.get(&token.list).unwrap_or(list);
        if status != 0 || dated.array.status(token.index.into()) != Some(0) {
            return Ok((Status::Revoked, false));
        }
        // A list that does not change is signed once in a `ttl`, and then used for another one.
        let ttl = u64::from(list.ttl.seconds());
        let max_staleness = max_staleness.unwrap_or(2 * ttl + STALENESS_MARGIN_SECONDS);
        let since = dated.as_of.max(published.as_of);
        let is_known = since.is_some_and(|since| now.since(since) <= max_staleness);
        let since = since.map(UnixTime::seconds);
        let status = if is_known { Status::Valid } else { Status::Unknown { since } };
        // The region may have a better list at any moment.
        let is_poor = !is_known || list.as_of.is_none();
        Ok((status, list.is_old(now) || (is_poor && list.fetched != now)))
    }

    fn read(&self) -> RwLockReadGuard<'_, PublishedDocuments> {
        self.published.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, PublishedDocuments> {
        self.published.write().unwrap_or_else(PoisonError::into_inner)
    }
}

fn select(keys: &JwkSet, kid: &str) -> Option<(PublicKey, VerifiableAlgorithm)> {
    let jwk = keys.select(Some(kid))?;
    // The algorithm comes from the published key, never from the token's header, which prevents
    // algorithm confusion (RFC 8725 section 3.1).
    Some((jwk.key.clone(), jwk.declared?))
}

impl StatusList {
    fn read(
        claims: &Map<String, Value>,
        key: (String, PublicKey),
        now: UnixTime,
    ) -> Result<Self, ListError> {
        let time = |name: &str| claims.get(name).and_then(numeric_date);
        let seconds = claims.get("ttl").and_then(Value::as_u64);
        let ttl = seconds.and_then(|seconds| u32::try_from(seconds).ok());
        let statuses = claims.get("status_list").ok_or(ListError::Malformed)?;
        let bits = statuses.get("bits").and_then(Value::as_u64).ok_or(ListError::Malformed)?;
        let lst = statuses.get("lst").and_then(Value::as_str).ok_or(ListError::Malformed)?;
        Ok(Self {
            key,
            fetched: now,
            expires: time("exp").ok_or(ListError::Malformed)?,
            ttl: Ttl::from_seconds(ttl.ok_or(ListError::Malformed)?),
            as_of: time("as_of"),
            array: StatusArray::decode(bits, lst, ARRAY_BYTES_MAX)?,
        })
    }

    /// Returns whether the list should be fetched again.
    fn is_old(&self, now: UnixTime) -> bool {
        self.fetched.plus(self.ttl).min(self.expires) <= now
    }
}
