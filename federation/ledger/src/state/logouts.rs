//! Logins that ended at their provider. Regions report millions of them a day, so each one takes
//! six bytes: 32 bits of its digest, and a number that it shares with the others of the same
//! second. Another 12 bits of the digest select the `Part` that has the row.
//!
//! Both can only revoke more than was requested, never less:
//!
//! - Two logins whose truncated digests collide end together. In a table of three million, this
//!   concerns one login in six million, whose user logs in again.
//! - Logins that end in the same second share the position of the last of these logouts that was
//!   committed.

use std::sync::Arc;

use exequatur_core::{fixed::FixedBytes, replicable, replicable::Replicable, time::UnixTime};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, Visitor},
};

use super::{LedgerPosition, ShardedMap, Spread};

/// The length of a [`Span`].
const SPAN_SECONDS: u64 = 4;

const ROW_BYTES: usize = 6;

replicable! {
    /// The end of a login.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct EndedLogin {
        /// The position of the ledger entry. Every token of the login with a smaller position is
        /// revoked.
        pub cutoff: LedgerPosition,
        /// The time until which every login with this digest is over.
        pub ended_at: UnixTime,
    }
}

/// Selects the table of a logout: the hours for which it is kept in the lower six bits, and above them
/// the seconds from the logout to the end of its span.
///
/// A row has room only for the number of a span. With a table for each second of a span, the time is
/// exact all the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LogoutTable(u8);

impl LogoutTable {
    const HOUR_BITS: u8 = 6;

    pub(crate) const fn new(hours: u8, ended_at: UnixTime) -> Self {
        const { assert!(crate::LOGOUT_HOURS_MAX < 1 << Self::HOUR_BITS) };
        let [.., seconds_left] =
            (SPAN_SECONDS - 1 - ended_at.seconds() % SPAN_SECONDS).to_be_bytes();
        Self(seconds_left << Self::HOUR_BITS | hours)
    }

    pub(crate) const fn hours(self) -> u8 {
        self.0 & ((1 << Self::HOUR_BITS) - 1)
    }
}

/// The ended logins of a region that have the same [`LogoutTable`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Logouts {
    spans: ShardedMap<Span, EndedLogin>,
    digests: ShardedMap<Prefix, Arc<Part>>,
}

/// Four seconds. The numbers repeat after three days. Ended logins are not kept for so long, and if
/// one were, it would only end later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Span(u16);

/// The first 12 bits of a digest, followed by four bits that are 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Prefix(u16);

/// Ended logins whose digests have the same first bits: four more bytes of each digest, ascending,
/// and its span.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Part(Vec<[u8; ROW_BYTES]>);

/// Returns the bits of a digest that the ledger keeps of an ended login. A database can find the
/// tokens of the login by this number.
#[must_use]
pub fn login_key(digest: &FixedBytes<16>) -> u64 {
    let (prefix, rest) = split(digest);
    logout_key(prefix, rest)
}

fn split(digest: &FixedBytes<16>) -> (Prefix, [u8; 4]) {
    let [first, second, a, b, c, d, ..] = *digest.bytes();
    (Prefix(u16::from_be_bytes([first, second & 0xf0])), [a, b, c, d])
}

fn logout_key(Prefix(prefix): Prefix, rest: [u8; 4]) -> u64 {
    u64::from(prefix) << 32 | u64::from(u32::from_be_bytes(rest))
}

impl EndedLogin {
    /// Returns whether a token of the login with this position is revoked.
    #[must_use]
    pub fn covers(&self, position: LedgerPosition) -> bool {
        position < self.cutoff
    }

    /// Returns the later end.
    #[must_use]
    pub fn later(self, other: Self) -> Self {
        Self { cutoff: self.cutoff.max(other.cutoff), ended_at: self.ended_at.max(other.ended_at) }
    }
}

impl Span {
    const fn containing(time: UnixTime) -> Self {
        let [.., high, low] = (time.seconds() / SPAN_SECONDS).to_be_bytes();
        Self(u16::from_be_bytes([high, low]))
    }
}

impl Spread for Span {
    fn shard(&self) -> u16 {
        self.0 >> 8
    }
}

impl Spread for Prefix {
    fn shard(&self) -> u16 {
        self.0 >> 8
    }
}

impl Logouts {
    /// Returns the end of the logins with this digest.
    #[must_use]
    pub fn get(&self, digest: &FixedBytes<16>) -> Option<&EndedLogin> {
        let (prefix, rest) = split(digest);
        self.spans.get(&self.digests.get(&prefix)?.span(rest)?)
    }

    /// Ends the logins with this digest. Returns whether the table did not have it before.
    pub(crate) fn put(&mut self, digest: &FixedBytes<16>, ended: EndedLogin) -> bool {
        let (prefix, rest) = split(digest);
        let ended = self.get(digest).map_or(ended, |known| ended.later(*known));
        let span = Span::containing(ended.ended_at);
        self.spans.update(span, |known| *known = known.later(ended));
        let mut is_new = false;
        self.digests.update(prefix, |part| {
            let (next, is_longer) = part.with(rest, span);
            *part = Arc::new(next);
            is_new = is_longer;
        });
        is_new
    }

    /// Returns whether [`purge`](Self::purge) would change anything.
    pub(crate) fn holds_expired(
        &self,
        is_due: impl Fn(u16) -> bool,
        is_over: impl Fn(UnixTime) -> bool,
    ) -> bool {
        self.spans.iter().any(|(_, ended)| is_over(ended.ended_at))
            || self.shrunk(is_due).next().is_some()
    }

    /// Removes the logins that ended at a time that `is_over`, from the shards that are due. Those
    /// of other shards are no longer found either. Returns the number of removed logins.
    pub(crate) fn purge(
        &mut self,
        is_due: impl Fn(u16) -> bool,
        is_over: impl Fn(UnixTime) -> bool,
    ) -> u64 {
        for shard in 0..=u8::MAX {
            self.spans.retain(shard.into(), |ended| !is_over(ended.ended_at));
        }
        let before = self.len();
        for (prefix, rest) in self.shrunk(is_due).collect::<Vec<_>>() {
            if rest.0.is_empty() {
                self.digests.remove(&prefix);
            } else {
                self.digests.put(prefix, Arc::new(rest));
            }
        }
        before - self.len()
    }

    /// Returns the parts of the shards that are due and contain logins without a span, without
    /// these logins.
    fn shrunk(&self, is_due: impl Fn(u16) -> bool) -> impl Iterator<Item = (Prefix, Part)> {
        let mut known = vec![false; usize::from(u16::MAX) + 1];
        for (span, _) in self.spans.iter() {
            if let Some(known) = known.get_mut(usize::from(span.0)) {
                *known = true;
            }
        }
        let is_known = move |row: &[u8; ROW_BYTES]| {
            let [.., high, low] = *row;
            known.get(usize::from(u16::from_be_bytes([high, low]))) == Some(&true)
        };
        let due = (0..=u8::MAX).map(u16::from).filter(move |shard| is_due(*shard));
        due.flat_map(move |shard| self.digests.shard_rows(shard)).filter_map(
            move |(prefix, part)| {
                if part.0.iter().all(&is_known) {
                    return None;
                }
                let rest = part.0.iter().copied().filter(&is_known).collect();
                Some((*prefix, Part(rest)))
            },
        )
    }

    /// Returns the [keys](login_key) of the logins that have ended since `before`.
    pub fn ended_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = u64> + 'a {
        self.digests.changed_since(&before.digests).flat_map(|(prefix, part, before)| {
            let is_new = move |row: &&[u8; ROW_BYTES]| {
                before.is_none_or(|before| before.0.binary_search(row).is_err())
            };
            let key =
                move |[a, b, c, d, ..]: &[u8; ROW_BYTES]| logout_key(*prefix, [*a, *b, *c, *d]);
            part.0.iter().filter(is_new).map(key)
        })
    }

    /// Returns the number of ended logins.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.digests.iter().map(|(_, part)| part.0.len() as u64).sum()
    }

    /// Returns whether there are no ended logins.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.digests.is_empty()
    }
}

impl Part {
    /// Returns the place of a digest, or the place where it belongs.
    fn place(&self, rest: [u8; 4]) -> Result<usize, usize> {
        self.0.binary_search_by_key(&rest, |[a, b, c, d, ..]| [*a, *b, *c, *d])
    }

    fn span(&self, rest: [u8; 4]) -> Option<Span> {
        let [.., high, low] = *self.0.get(self.place(rest).ok()?)?;
        Some(Span(u16::from_be_bytes([high, low])))
    }

    /// Returns the part with a login that ended in a span, and whether the part did not have it
    /// before. The result is allocated in its exact size, because vectors that grow would take
    /// twice the memory.
    fn with(&self, rest: [u8; 4], span: Span) -> (Self, bool) {
        let (place, is_new) = match self.place(rest) {
            Ok(place) => (place, false),
            Err(place) => (place, true),
        };
        let after = place + usize::from(!is_new);
        let [a, b, c, d] = rest;
        let [high, low] = span.0.to_be_bytes();
        let mut rows = Vec::with_capacity(self.0.len() + usize::from(is_new));
        rows.extend_from_slice(self.0.get(..place).unwrap_or_default());
        rows.push([a, b, c, d, high, low]);
        rows.extend_from_slice(self.0.get(after..).unwrap_or_default());
        (Self(rows), is_new)
    }
}

impl Replicable for Logouts {}
impl Replicable for LogoutTable {}

impl Serialize for Part {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0.as_flattened())
    }
}

impl<'de> Deserialize<'de> for Part {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Rows;
        impl Visitor<'_> for Rows {
            type Value = Part;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("ended logins in the order of their digests")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Part, E> {
                let (rows, rest) = bytes.as_chunks::<ROW_BYTES>();
                let digest = |row: &[u8; ROW_BYTES]| row.first_chunk::<4>().copied();
                let is_ascending = rows.is_sorted_by(|a, b| digest(a) < digest(b));
                if rows.is_empty() || !rest.is_empty() || !is_ascending {
                    return Err(E::custom("ended logins that are out of order or incomplete"));
                }
                Ok(Part(rows.to_vec()))
            }
        }
        deserializer.deserialize_bytes(Rows)
    }
}

#[cfg(test)]
#[path = "logouts_test.rs"]
mod tests;
