//! The frame of all replicated data, in storage and on the wire: `[format u8][kind u16][length
//! u32][body][crc32c u32]`.
//!
//! Numbers are in network byte order. The checksum covers everything before it. Kind numbers are
//! assigned by hand and never reused.

use serde::{Serialize, de::DeserializeOwned};

use super::proposal::{read, write};

/// The number of the frame format. There is only one so far.
pub const FORMAT: u8 = 1;
/// The number of bytes that a frame adds to its body.
pub const FRAME_BYTES: usize = HEAD_BYTES + CHECKSUM_BYTES;
/// The maximum size of a body in bytes, except for tables of snapshots. Every log entry fits.
pub const BODY_BYTES_MAX: usize = 64 * 1024;

/// The number of bytes before the body of a frame.
pub(crate) const HEAD_BYTES: usize = 7;
const CHECKSUM_BYTES: usize = 4;

/// The kind of content in a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u16)]
pub enum Kind {
    /// A proposal of [`super::Genesis`].
    Genesis = 1,
    /// A proposal of [`super::Revoke`].
    Revoke = 2,
    /// A proposal of [`super::Tick`].
    Tick = 3,
    /// A proposal of [`super::PublishKey`].
    PublishKey = 16,
    /// A proposal of [`super::AcknowledgeKey`].
    AcknowledgeKey = 17,
    /// A proposal of [`super::ActivateKey`].
    ActivateKey = 18,
    /// A proposal of [`super::RetireKey`].
    RetireKey = 19,
    /// A proposal of [`super::RevokeKey`].
    RevokeKey = 20,
    /// A proposal of [`super::EnterFailoverKey`].
    EnterFailoverKey = 21,
    /// A proposal of [`super::AnchorCheckpoint`].
    AnchorCheckpoint = 32,
    /// A proposal of [`super::Cosign`].
    Cosign = 33,
    /// A proposal of [`super::AnnounceConfig`].
    AnnounceConfig = 48,
    /// A proposal of [`super::ActivateConfig`].
    ActivateConfig = 49,
    /// A proposal of [`super::SetRegionState`].
    SetRegionState = 64,
    /// A proposal of [`super::RevokeRegion`].
    RevokeRegion = 65,
    /// A proposal of [`super::RequestRegionState`].
    RequestRegionState = 66,
    /// A proposal of [`super::Join`].
    Join = 80,
    /// A proposal of [`super::Leave`].
    Leave = 81,
    /// A proposal of [`super::RaiseLevel`].
    RaiseLevel = 96,
    /// A proposal of [`super::AnnounceDrill`].
    AnnounceDrill = 112,
    /// A proposal of an [`super::Erasure`].
    Erase = 128,
    /// A proposal of an [`super::ErasureProgress`].
    ConfirmErasures = 129,
    /// A [`super::LogEntry`].
    LogEntry = 256,
    /// A [`super::Vote`].
    Vote = 257,
    /// A [`super::LogState`].
    LogState = 258,
    /// The consensus metadata of a snapshot.
    SnapshotMetadata = 272,
    /// One table of a snapshot.
    SnapshotTable = 273,
    /// The end of a snapshot, with its digest.
    SnapshotEnd = 274,
    /// A [`crate::membership::NodeTicket`].
    NodeTicket = 288,
    /// A [`crate::membership::Invite`].
    Invite = 289,
    /// A [`crate::membership::RollbackGuard`].
    RollbackGuard = 290,
    /// A [`crate::membership::Hello`].
    Hello = 291,
    /// A [`crate::membership::HelloRefusal`].
    HelloRefusal = 292,
    /// A [`crate::membership::Ballot`].
    Ballot = 293,
    /// A [`crate::membership::EpochNotice`].
    EpochNotice = 294,
    /// The [`crate::membership::Losses`] that a node remembers.
    Losses = 295,
    /// A [`crate::membership::Registration`].
    Registration = 296,
    /// A [`crate::membership::RegionInvite`].
    RegionInvite = 297,
    /// A [`crate::membership::RegionRequest`].
    RegionRequest = 298,
    /// A [`crate::membership::JoinAnswer`].
    JoinAnswer = 299,
}

/// The reason why bytes are not a valid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum EnvelopeError {
    #[error("the checksum does not match")]
    Checksum,
    /// The frame has a format of a later release.
    #[error("format {got} is not supported: expected {FORMAT}")]
    Format { got: u8 },
    /// The frame has a kind of a later release, or another kind than expected.
    #[error("found {}, which is not expected here", kind_name(*got))]
    Kind { got: u16 },
    #[error("the body has {got} bytes, at most {max} are allowed")]
    Size { got: usize, max: usize },
    #[error("bytes are missing at the end")]
    Truncated,
    #[error("bytes follow after the end")]
    Trailing,
    #[error("the body is malformed or not in canonical form")]
    Body,
}

/// Returns the name of a kind for error messages. Only documents that operators handle have a name.
fn kind_name(kind: u16) -> String {
    let name = match Kind::from_number(kind) {
        Some(Kind::Genesis) => "a genesis",
        Some(Kind::NodeTicket) => "a node ticket",
        Some(Kind::Invite) => "an invite",
        Some(Kind::RollbackGuard) => "a rollback guard",
        Some(Kind::Ballot) => "a ballot",
        Some(Kind::RegionInvite) => "a region's invite",
        Some(Kind::RegionRequest) => "a region's request",
        _ => return format!("kind {kind}"),
    };
    name.to_owned()
}

/// A frame that was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// The kind of content.
    pub kind: Kind,
    /// The body.
    pub body: &'a [u8],
}

impl Kind {
    /// Every kind.
    pub const ALL: [Self; 40] = [
        Self::Genesis,
        Self::Revoke,
        Self::Tick,
        Self::PublishKey,
        Self::AcknowledgeKey,
        Self::ActivateKey,
        Self::RetireKey,
        Self::RevokeKey,
        Self::EnterFailoverKey,
        Self::AnchorCheckpoint,
        Self::Cosign,
        Self::AnnounceConfig,
        Self::ActivateConfig,
        Self::SetRegionState,
        Self::RevokeRegion,
        Self::RequestRegionState,
        Self::Join,
        Self::Leave,
        Self::RaiseLevel,
        Self::AnnounceDrill,
        Self::Erase,
        Self::ConfirmErasures,
        Self::LogEntry,
        Self::Vote,
        Self::LogState,
        Self::SnapshotMetadata,
        Self::SnapshotTable,
        Self::SnapshotEnd,
        Self::NodeTicket,
        Self::Invite,
        Self::RollbackGuard,
        Self::Hello,
        Self::HelloRefusal,
        Self::Ballot,
        Self::EpochNotice,
        Self::Losses,
        Self::Registration,
        Self::RegionInvite,
        Self::RegionRequest,
        Self::JoinAnswer,
    ];

    /// Returns the number of the kind in a frame.
    #[must_use]
    pub const fn number(self) -> u16 {
        self as u16
    }

    /// Returns the kind with this number.
    #[must_use]
    pub fn from_number(number: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.number() == number)
    }
}

/// Encodes a body as a frame.
#[must_use]
pub fn seal(kind: Kind, body: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(FRAME_BYTES + body.len());
    seal_into(&mut frame, kind, body);
    frame
}

/// Appends the frame of a body to `out`.
pub fn seal_into(out: &mut Vec<u8>, kind: Kind, body: &[u8]) {
    let start = out.len();
    // No body of this crate is near 2^32 bytes; a longer one would fail its own checksum.
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    out.push(FORMAT);
    out.extend_from_slice(&kind.number().to_be_bytes());
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(body);
    let checksum = crc32c::crc32c(out.get(start..).unwrap_or_default());
    out.extend_from_slice(&checksum.to_be_bytes());
}

/// Returns the size of the frame that begins with these bytes, as its unverified header states it.
pub(crate) fn stated_size(bytes: &[u8]) -> Result<usize, EnvelopeError> {
    let [.., l0, l1, l2, l3] =
        *bytes.first_chunk::<HEAD_BYTES>().ok_or(EnvelopeError::Truncated)?;
    Ok(FRAME_BYTES.saturating_add(u32::from_be_bytes([l0, l1, l2, l3]) as usize))
}

/// Reads the first frame of `bytes`, and returns it with the remaining bytes.
///
/// # Errors
/// Returns an error if `bytes` does not begin with a complete and valid frame, or if its body is
/// larger than `body_bytes_max`.
pub fn open(bytes: &[u8], body_bytes_max: usize) -> Result<(Envelope<'_>, &[u8]), EnvelopeError> {
    let (head, rest) = bytes.split_first_chunk::<HEAD_BYTES>().ok_or(EnvelopeError::Truncated)?;
    let [format, k0, k1, l0, l1, l2, l3] = *head;
    if format != FORMAT {
        return Err(EnvelopeError::Format { got: format });
    }
    let length = u32::from_be_bytes([l0, l1, l2, l3]) as usize;
    // The length is not verified yet, so the limit comes before any use of it.
    if length > body_bytes_max {
        return Err(EnvelopeError::Size { got: length, max: body_bytes_max });
    }
    let (body, rest) = rest.split_at_checked(length).ok_or(EnvelopeError::Truncated)?;
    let (checksum, rest) =
        rest.split_first_chunk::<CHECKSUM_BYTES>().ok_or(EnvelopeError::Truncated)?;
    let covered = bytes.get(..HEAD_BYTES + length).unwrap_or_default();
    if crc32c::crc32c(covered) != u32::from_be_bytes(*checksum) {
        return Err(EnvelopeError::Checksum);
    }
    // The kind is read after the checksum is verified. Otherwise, a flipped bit could look like a
    // kind of a later release.
    let number = u16::from_be_bytes([k0, k1]);
    let kind = Kind::from_number(number).ok_or(EnvelopeError::Kind { got: number })?;
    Ok((Envelope { kind, body }, rest))
}

/// Reads the body of the only frame in `bytes`.
///
/// # Errors
/// Returns the errors of [`open`], and an error if the frame has another kind or bytes follow it.
pub fn open_only(bytes: &[u8], kind: Kind, body_bytes_max: usize) -> Result<&[u8], EnvelopeError> {
    let (envelope, rest) = open(bytes, body_bytes_max)?;
    if envelope.kind != kind {
        return Err(EnvelopeError::Kind { got: envelope.kind.number() });
    }
    if !rest.is_empty() {
        return Err(EnvelopeError::Trailing);
    }
    Ok(envelope.body)
}

/// Encodes a value in canonical form as a frame.
#[must_use]
pub fn seal_value<T: Serialize>(kind: Kind, value: &T) -> Vec<u8> {
    let mut body = Vec::with_capacity(256);
    write(&mut body, value);
    seal(kind, &body)
}

/// Decodes a value in canonical form from its frame.
///
/// # Errors
/// Returns the errors of [`open_only`], and an error if the body is not the canonical form of a
/// `T`.
pub fn open_value<T: Serialize + DeserializeOwned>(
    kind: Kind,
    frame: &[u8],
) -> Result<T, EnvelopeError> {
    let body = open_only(frame, kind, BODY_BYTES_MAX)?;
    let (value, rest) = read::<T>(body)?;
    // postcard accepts several encodings of one integer. Digests and signatures need exactly one.
    if !rest.is_empty() || seal_value(kind, &value) != frame {
        return Err(EnvelopeError::Body);
    }
    Ok(value)
}

/// Adds `seal` and `open` to types whose values are bodies of frames. The [`Kind`](crate::Kind) of
/// the frame has the name of the type.
#[macro_export]
macro_rules! framed {
    ($($name:ident),+) => {
        $(impl $name {
            /// Encodes the value as a frame.
            #[must_use]
            pub fn seal(&self) -> Vec<u8> {
                $crate::envelope::seal_value($crate::Kind::$name, self)
            }

            /// Decodes a value from its frame.
            ///
            /// # Errors
            /// Returns an error if `frame` is not a frame of this kind in canonical form.
            pub fn open(frame: &[u8]) -> Result<Self, $crate::EnvelopeError> {
                $crate::envelope::open_value($crate::Kind::$name, frame)
            }
        })+
    };
}

/// Returns the signing input of a document: the domain separator, the format and the value.
#[must_use]
pub fn signing_bytes<T: Serialize>(domain: &[u8], value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    bytes.extend_from_slice(domain);
    bytes.push(FORMAT);
    write(&mut bytes, value);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_matches_the_documented_format() {
        let frame = seal(Kind::Tick, b"body");
        assert_eq!(frame.get(..11), Some(&b"\x01\x00\x03\x00\x00\x00\x04body"[..]));
        assert_eq!(frame.len(), FRAME_BYTES + 4);
        assert_eq!(open_only(&frame, Kind::Tick, 4), Ok(&b"body"[..]));
    }

    #[test]
    fn flipped_bits_and_truncation_are_detected() {
        let frame = seal(Kind::Revoke, b"a body of some length");
        for index in 0..frame.len() {
            for bit in 0..8 {
                let mut flipped = frame.clone();
                flipped[index] ^= 1 << bit;
                assert!(open(&flipped, BODY_BYTES_MAX).is_err(), "byte {index}, bit {bit}");
            }
            assert_eq!(open(&frame[..index], BODY_BYTES_MAX), Err(EnvelopeError::Truncated));
        }
    }

    #[test]
    fn a_frame_of_a_later_release_names_its_kind() {
        let mut frame = seal(Kind::Tick, b"");
        frame[2] = 99;
        let covered = frame.len() - CHECKSUM_BYTES;
        let checksum = crc32c::crc32c(&frame[..covered]).to_be_bytes();
        frame[covered..].copy_from_slice(&checksum);
        assert_eq!(open(&frame, 0), Err(EnvelopeError::Kind { got: 99 }));
    }

    #[test]
    fn kind_numbers_are_unique_and_round_trip() {
        for kind in Kind::ALL {
            assert_eq!(Kind::from_number(kind.number()), Some(kind));
        }
        assert_eq!(Kind::from_number(0), None);
    }

    #[test]
    fn another_kind_a_large_body_and_trailing_bytes_are_refused() {
        let mut frame = seal(Kind::Tick, b"body");
        assert_eq!(open_only(&frame, Kind::Vote, 4), Err(EnvelopeError::Kind { got: 3 }));
        assert_eq!(open(&frame, 3), Err(EnvelopeError::Size { got: 4, max: 3 }));
        frame.push(0);
        assert_eq!(open_only(&frame, Kind::Tick, 4), Err(EnvelopeError::Trailing));
    }
}
