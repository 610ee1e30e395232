//! The content of one log entry: a batch of proposals that were waiting at the same time.

use std::{fmt, sync::Arc};

use exequatur_core::replicable::Replicable;

use super::{EnvelopeError, Proposal, proposal::PROPOSAL_BYTES_MAX};

/// The maximum size of a batch in bytes. Any single proposal fits, and 128 batches fit into one
/// message.
pub const BATCH_BYTES_MAX: usize = PROPOSAL_BYTES_MAX;

/// Whole proposals, one after the other, in their frames. Every batch was checked when it was made
/// or read, so it contains only valid proposals.
#[derive(Clone, PartialEq, Eq)]
pub struct Batch {
    sealed: Arc<[u8]>,
    proposals: u32,
}

/// A builder that collects proposals up to [`BATCH_BYTES_MAX`].
#[derive(Debug, Default)]
pub struct BatchBuilder {
    sealed: Vec<u8>,
    proposals: u32,
}

impl Replicable for Batch {}

impl BatchBuilder {
    /// Adds a proposal. Returns `false` if it no longer fits.
    pub fn push(&mut self, proposal: &Proposal) -> bool {
        let before = self.sealed.len();
        proposal.seal_into(&mut self.sealed);
        let fits = self.sealed.len() <= BATCH_BYTES_MAX;
        if fits {
            self.proposals += 1;
        } else {
            self.sealed.truncate(before);
        }
        fits
    }

    /// Returns whether no proposal was added.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.sealed.is_empty()
    }

    /// Returns the batch.
    #[must_use]
    pub fn finish(self) -> Batch {
        Batch { sealed: self.sealed.into(), proposals: self.proposals }
    }
}

impl Batch {
    /// Creates a batch of one proposal. Returns `None` if the proposal is too large.
    #[must_use]
    pub fn from_proposal(proposal: &Proposal) -> Option<Self> {
        let mut builder = BatchBuilder::default();
        builder.push(proposal).then(|| builder.finish())
    }

    /// Reads a batch and checks every proposal in it.
    ///
    /// # Errors
    /// Returns an error if the batch is empty or too large, or contains anything but valid
    /// proposals.
    pub fn open(bytes: &[u8]) -> Result<Self, EnvelopeError> {
        if bytes.len() > BATCH_BYTES_MAX {
            return Err(EnvelopeError::Size { got: bytes.len(), max: BATCH_BYTES_MAX });
        }
        if bytes.is_empty() {
            return Err(EnvelopeError::Truncated);
        }
        let mut rest = bytes;
        let mut proposals = 0;
        while !rest.is_empty() {
            (_, rest) = Proposal::open(rest)?;
            proposals += 1;
        }
        Ok(Self { sealed: bytes.into(), proposals })
    }

    /// Returns the frames of the proposals.
    #[must_use]
    pub fn sealed(&self) -> &[u8] {
        &self.sealed
    }

    /// Returns the number of proposals.
    #[must_use]
    pub const fn len(&self) -> u32 {
        self.proposals
    }

    /// Returns whether the batch has no proposals. A batch from [`Self::open`] always has some.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.proposals == 0
    }

    /// Returns the proposals in their order.
    pub fn proposals(&self) -> impl Iterator<Item = Proposal> {
        let mut rest: &[u8] = &self.sealed;
        std::iter::from_fn(move || {
            // The batch was checked when it was built or read, so its canonical form is not checked
            // again.
            let (proposal, after) = Proposal::open_checked(rest).ok()?;
            rest = after;
            Some(proposal)
        })
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Batch({} proposals, {} bytes)", self.proposals, self.sealed.len())
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
