//! The note with the erasures of persons that the ledger may not have yet.

use std::{collections::BTreeMap, fmt};

use exequatur_core::{fixed::FixedBytes, region::RegionNumber, time::UnixTime};
use exequatur_ledger::{Erasure, ErasureId};
use serde::{Deserialize, Serialize};

use crate::{Note, NoteKind, StoreError};

/// The region's orders of erasures: a JSON array, oldest order first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ErasureOrders(pub Vec<ErasureOrder>);

/// An [`Erasure`] that an operator of this region has ordered. Its digests are never printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureOrder {
    id: FixedBytes<16>,
    at: UnixTime,
    expires_at: UnixTime,
    own: FixedBytes<16>,
    guests: BTreeMap<RegionNumber, FixedBytes<32>>,
    /// The time at which a node has first seen the erasure in the ledger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_ledger_since: Option<UnixTime>,
    /// True if it comes from an earlier ledger or a backup. There can be as many of these as a ledger
    /// holds, so they do not count towards the limit of new orders.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_recovered: bool,
}

impl Note for ErasureOrders {
    const KIND: NoteKind = NoteKind::Erasures;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        Ok(serde_json::json!(self).to_string().into_bytes())
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        serde_json::from_slice(bytes).map_err(|_| Self::KIND.format_error())
    }
}

impl ErasureOrders {
    /// Adds the orders that this list lacks, as from a backup.
    pub fn merge(&mut self, others: impl IntoIterator<Item = ErasureOrder>) {
        let mut all: BTreeMap<_, _> = others.into_iter().map(|order| (order.id, order)).collect();
        all.extend(self.0.drain(..).map(|order| (order.id, order)));
        self.0.extend(all.into_values());
        self.0.sort_by_key(|order| order.at);
    }
}

impl ErasureOrder {
    /// Returns whether the order is for the person with this digest in the ordering region.
    #[must_use]
    pub fn is_for(&self, own: &FixedBytes<16>) -> bool {
        self.own == *own
    }

    /// Returns the id of the erasure.
    #[must_use]
    pub const fn id(&self) -> ErasureId {
        ErasureId(self.id)
    }

    /// Returns the time up to which data is erased.
    #[must_use]
    pub const fn at(&self) -> UnixTime {
        self.at
    }

    /// Returns the erasure as it is proposed to the ledger.
    #[must_use]
    pub fn to_erasure(&self) -> Erasure {
        let Self { id, at, expires_at, own, guests, .. } = self.clone();
        Erasure { id: ErasureId(id), at, expires_at, own, guests }
    }
}

impl From<Erasure> for ErasureOrder {
    fn from(Erasure { id, at, expires_at, own, guests }: Erasure) -> Self {
        Self { id: id.0, at, expires_at, own, guests, in_ledger_since: None, is_recovered: false }
    }
}

impl fmt::Debug for ErasureOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ErasureOrder({})", self.id)
    }
}
