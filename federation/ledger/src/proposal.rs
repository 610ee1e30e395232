//! A command with its proposer, as sent to the leader and stored in the log.
//!
//! The frame's body contains the header, the command and, unless the command needs none, the
//! signature of the proposing region's identity key. Only the canonical encoding is accepted.

use exequatur_core::{fixed::FixedBytes, region::RegionNumber, replicable, time::UnixTime};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    Command, EnvelopeError, Kind, Revoke, Signature,
    envelope::{self, Envelope, FORMAT},
};
use crate::membership::{ClusterId, NodeId};

/// The maximum size of a proposal's frame in bytes. 128 entries of this size, with their frames,
/// fit into one message.
pub const PROPOSAL_BYTES_MAX: usize = 16 * 1024;

/// Domain separator of signatures, so that the signature of another document is not valid for a
/// proposal.
const DOMAIN: &[u8] = b"exequatur ledger proposal\0";

replicable! {
    /// The proposing node, and the circumstances of the proposal.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Header {
        /// The proposing region.
        pub region: RegionNumber,
        /// The proposing node.
        pub node: NodeId,
        /// A counter of the node's proposals, so that a proposal that is sent twice is applied
        /// once. It is ignored for ticks, and for unsigned revocations, which are idempotent by
        /// content.
        pub serial: u64,
        /// Feature level whose rules the node applies.
        pub level: u16,
        /// The time of the proposal, by the node's clock.
        pub proposed_at: UnixTime,
    }
}

replicable! {
    /// A command that a region proposes.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Proposal {
        /// The proposing node, and the circumstances of the proposal.
        pub header: Header,
        /// The proposed command.
        pub command: Command,
        /// The signature of the region's identity key; `None` if [`Command::is_signed`] returns
        /// `false`.
        pub signature: Option<Signature>,
    }
}

/// The id of a ledger. Every signature covers it, so that it is not valid for another ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LedgerId {
    /// The federation.
    pub cluster: ClusterId,
    /// The epoch of the federation.
    pub epoch: u32,
}

impl Proposal {
    /// Creates a proposal of a command that needs no signature. Returns `None` if the command needs
    /// one.
    #[must_use]
    pub fn unsigned(header: Header, command: Command) -> Option<Self> {
        (!command.is_signed()).then_some(Self { header, command, signature: None })
    }

    /// Returns the bytes that the region's identity key signs to propose `command`.
    #[must_use]
    pub fn signing_bytes(ledger: LedgerId, header: &Header, command: &Command) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(256);
        bytes.extend_from_slice(DOMAIN);
        bytes.push(FORMAT);
        bytes.extend_from_slice(ledger.cluster.bytes());
        bytes.extend_from_slice(&ledger.epoch.to_be_bytes());
        bytes.extend_from_slice(&command.kind().number().to_be_bytes());
        write(&mut bytes, header);
        write_command(&mut bytes, command);
        bytes
    }

    /// Encodes the proposal as a frame.
    #[must_use]
    pub fn seal(&self) -> Vec<u8> {
        let mut frame = Vec::with_capacity(128);
        self.seal_into(&mut frame);
        frame
    }

    /// Appends the frame of the proposal to `out`.
    pub fn seal_into(&self, out: &mut Vec<u8>) {
        let mut body = Vec::with_capacity(128);
        write(&mut body, &self.header);
        write_command(&mut body, &self.command);
        if let Some(signature) = &self.signature {
            body.extend_from_slice(signature.bytes());
        }
        envelope::seal_into(out, self.command.kind(), &body);
    }

    /// Reads the first proposal of `bytes`, and returns it with the remaining bytes.
    ///
    /// # Errors
    /// Returns an error if `bytes` does not begin with the frame of a command, or if its body is
    /// not in canonical form.
    pub fn open(bytes: &[u8]) -> Result<(Self, &[u8]), EnvelopeError> {
        let (proposal, rest) = Self::open_checked(bytes)?;
        // Each value has only one encoding. A second one would allow a second entry with the same
        // meaning.
        let length = bytes.len().saturating_sub(rest.len());
        if Some(proposal.seal().as_slice()) != bytes.get(..length) {
            return Err(EnvelopeError::Body);
        }
        Ok((proposal, rest))
    }

    /// Does the same as [`Self::open`] for bytes whose canonical form was checked before.
    pub(crate) fn open_checked(bytes: &[u8]) -> Result<(Self, &[u8]), EnvelopeError> {
        let (frame, rest) = envelope::open(bytes, PROPOSAL_BYTES_MAX)?;
        Ok((Self::from_body(&frame)?, rest))
    }

    fn from_body(frame: &Envelope<'_>) -> Result<Self, EnvelopeError> {
        let (header, rest) = read::<Header>(frame.body)?;
        let (command, rest) = read_command(frame.kind, rest)?;
        let signature = if command.is_signed() {
            let bytes: [u8; 64] = rest.try_into().map_err(|_| EnvelopeError::Body)?;
            Some(FixedBytes(bytes))
        } else if rest.is_empty() {
            None
        } else {
            return Err(EnvelopeError::Body);
        };
        Ok(Self { header, command, signature })
    }
}

impl Revoke {
    /// Returns the canonical form of the revocation, as in a proposal.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        write(&mut bytes, self);
        bytes
    }

    /// Reads the result of [`Self::to_bytes`]. Returns `None` for any other bytes.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (revoke, rest) = read_canonical(bytes).ok()?;
        rest.is_empty().then_some(revoke)
    }
}

/// Appends the canonical form of a value to `out`.
pub(crate) fn write<T: Serialize>(out: &mut Vec<u8>, value: &T) {
    // Serialisation into memory fails only for types that postcard does not support. None is used
    // here.
    if let Ok(bytes) = postcard::to_vec(value) {
        out.extend_from_slice(&bytes);
    }
}

/// Reads a value in canonical form, and returns it with the remaining bytes.
pub(crate) fn read_canonical<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
) -> Result<(T, &[u8]), EnvelopeError> {
    let (value, rest) = read::<T>(bytes)?;
    let mut canonical = Vec::with_capacity(64);
    write(&mut canonical, &value);
    let length = bytes.len().saturating_sub(rest.len());
    if bytes.get(..length) != Some(canonical.as_slice()) {
        return Err(EnvelopeError::Body);
    }
    Ok((value, rest))
}

/// Reads a value, and returns it with the remaining bytes.
pub(crate) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), EnvelopeError> {
    postcard::take_from_bytes(bytes).map_err(|_| EnvelopeError::Body)
}

fn write_command(out: &mut Vec<u8>, command: &Command) {
    match command {
        Command::Genesis(c) => write(out, c),
        Command::Revoke(c) => write(out, c),
        Command::Tick(c) => write(out, c),
        Command::PublishKey(c) => write(out, c),
        Command::AcknowledgeKey(c) => write(out, c),
        Command::ActivateKey(c) => write(out, c),
        Command::RetireKey(c) => write(out, c),
        Command::RevokeKey(c) => write(out, c),
        Command::AnchorCheckpoint(c) => write(out, c),
        Command::Cosign(c) => write(out, c),
        Command::AnnounceConfig(c) => write(out, c),
        Command::ActivateConfig(c) => write(out, c),
        Command::SetRegionState(c) => write(out, c),
        Command::RequestRegionState(c) => write(out, c),
        Command::RevokeRegion(c) => write(out, c),
        Command::Join(c) => write(out, c),
        Command::Leave(c) => write(out, c),
        Command::RaiseLevel(c) => write(out, c),
        Command::AnnounceDrill(c) => write(out, c),
        Command::Erase(c) => write(out, c),
        Command::ConfirmErasures(c) => write(out, c),
        Command::EnterFailoverKey(c) => write(out, c),
    }
}

fn read_command(kind: Kind, bytes: &[u8]) -> Result<(Command, &[u8]), EnvelopeError> {
    fn as_command<T: DeserializeOwned>(
        bytes: &[u8],
        command: impl FnOnce(T) -> Command,
    ) -> Result<(Command, &[u8]), EnvelopeError> {
        read(bytes).map(|(body, rest)| (command(body), rest))
    }
    match kind {
        Kind::Genesis => as_command(bytes, Command::Genesis),
        Kind::Revoke => as_command(bytes, Command::Revoke),
        Kind::Tick => as_command(bytes, Command::Tick),
        Kind::PublishKey => as_command(bytes, Command::PublishKey),
        Kind::AcknowledgeKey => as_command(bytes, Command::AcknowledgeKey),
        Kind::ActivateKey => as_command(bytes, Command::ActivateKey),
        Kind::RetireKey => as_command(bytes, Command::RetireKey),
        Kind::RevokeKey => as_command(bytes, Command::RevokeKey),
        Kind::AnchorCheckpoint => as_command(bytes, Command::AnchorCheckpoint),
        Kind::Cosign => as_command(bytes, Command::Cosign),
        Kind::AnnounceConfig => as_command(bytes, Command::AnnounceConfig),
        Kind::ActivateConfig => as_command(bytes, Command::ActivateConfig),
        Kind::SetRegionState => as_command(bytes, Command::SetRegionState),
        Kind::RequestRegionState => as_command(bytes, Command::RequestRegionState),
        Kind::RevokeRegion => as_command(bytes, Command::RevokeRegion),
        Kind::Join => as_command(bytes, Command::Join),
        Kind::Leave => as_command(bytes, Command::Leave),
        Kind::RaiseLevel => as_command(bytes, Command::RaiseLevel),
        Kind::AnnounceDrill => as_command(bytes, Command::AnnounceDrill),
        Kind::Erase => as_command(bytes, Command::Erase),
        Kind::ConfirmErasures => as_command(bytes, Command::ConfirmErasures),
        Kind::EnterFailoverKey => as_command(bytes, Command::EnterFailoverKey),
        Kind::LogEntry
        | Kind::Vote
        | Kind::LogState
        | Kind::SnapshotMetadata
        | Kind::SnapshotTable
        | Kind::SnapshotEnd
        | Kind::NodeTicket
        | Kind::Invite
        | Kind::RollbackGuard
        | Kind::Hello
        | Kind::HelloRefusal
        | Kind::Ballot
        | Kind::EpochNotice
        | Kind::Losses
        | Kind::Registration
        | Kind::RegionInvite
        | Kind::RegionRequest
        | Kind::JoinAnswer => Err(EnvelopeError::Kind { got: kind.number() }),
    }
}
