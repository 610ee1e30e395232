//! The encrypted form of a backup, which is written and read in one pass with little memory.
//!
//! ```text
//! "exequatur backup 3\n" | header as JSON | "\n" | chunk | … | chunk of the part `End`
//! chunk: part u8 | length u32 | AES-256-GCM of at most 64 KiB
//! ```
//!
//! The nonce of a chunk is its number and its part, as in the STREAM construction (Hoang, Reyhanitabar,
//! Rogaway and Vizár, 2015). So no chunk can be moved, repeated or left out, and a file without its end
//! does not open.
//!
//! The key of the chunks is derived from the header and from two secrets. One is random, and the header has it
//! encrypted for a public key, whose private half follows from the shares. So the region cannot open its own
//! backups. The other is the *writer's secret*, which the region keeps encrypted, and which follows from the
//! shares too. So the public key is not enough to forge a backup.

use std::io::{self, BufRead, Read, Write};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use exequatur_consensus::identity::{ReceiverKey, derive_key, seal_for};
use exequatur_core::region::RegionId;
use exequatur_keystore::{
    Secret32,
    recovery::{RecoveryError, SharedKey},
};
use exequatur_platform::entropy::Entropy;
use exequatur_verify::jose::{base64url, from_base64url};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::BackupError;

/// The beginning of the first line, in every version.
const NAME: &[u8] = b"exequatur backup ";
/// The first line.
const FIRST_LINE: &[u8] = b"exequatur backup 3\n";
/// The first line before release 0.4.0.
const OBSOLETE_LINE: &[u8] = b"exequatur backup 2\n";
/// The maximum length of each of the first two lines.
const LINE_BYTES_MAX: u64 = 1_024;
/// The maximum size of a chunk's plaintext.
pub(super) const CHUNK_BYTES: usize = 64 * 1_024;
/// The size of the tag of AES-GCM.
const TAG_BYTES: usize = 16;

/// What a chunk belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// One secret, followed by its name.
    Secret = 1,
    /// A piece of the JSON of the contents.
    Contents = 2,
    /// A piece of the SQLite file.
    Database = 3,
    /// The last chunk, which is empty.
    End = 4,
}

/// What makes a backup that two shares open.
pub(super) struct WriterKey {
    /// The id of the shares.
    pub(super) shares: String,
    pub(super) public: Vec<u8>,
    pub(super) secret: Zeroizing<[u8; 32]>,
}

#[derive(Serialize, Deserialize)]
struct Header {
    region: RegionId,
    /// The id of the shares.
    shares: String,
    /// The random secret, encrypted by HPKE, in base64url.
    key: String,
}

/// Encrypts chunks.
pub(super) struct ChunkWriter<'o> {
    out: &'o mut dyn Write,
    key: LessSafeKey,
    count: u64,
    buffer: Zeroizing<Vec<u8>>,
}

/// Decrypts chunks.
pub(super) struct ChunkReader<'i> {
    input: &'i mut dyn BufRead,
    key: LessSafeKey,
    count: u64,
    /// The number of bytes before the next chunk.
    position: u64,
    buffer: Zeroizing<Vec<u8>>,
}

impl WriterKey {
    pub(super) fn derive(shared: &SharedKey) -> Result<Self, BackupError> {
        Ok(Self {
            shares: shared.id.clone(),
            public: receiver_key(shared)?.public().to_vec(),
            secret: writer_secret(shared),
        })
    }
}

fn receiver_key(shared: &SharedKey) -> Result<ReceiverKey, BackupError> {
    ReceiverKey::derive(shared.secret.expose()).ok_or(BackupError::Cryptography)
}

fn writer_secret(shared: &SharedKey) -> Zeroizing<[u8; 32]> {
    derive_key(shared.secret.expose(), "backup writer", shared.region.as_str().as_bytes())
}

fn chunk_key(
    writer: &[u8; 32],
    random: &[u8; 32],
    header: &[u8],
) -> Result<LessSafeKey, BackupError> {
    // The key depends on the header, which is thus authenticated by every chunk.
    let of_writer = derive_key(writer, "backup header", header);
    let key = derive_key(random, "backup chunks", of_writer.as_slice());
    let key = UnboundKey::new(&AES_256_GCM, key.as_slice());
    key.map(LessSafeKey::new).map_err(|_| BackupError::Cryptography)
}

fn nonce(count: u64, part: Part) -> Nonce {
    let [a, b, c, d, e, f, g, h] = count.to_be_bytes();
    Nonce::assume_unique_for_key([a, b, c, d, e, f, g, h, 0, 0, 0, part as u8])
}

/// A buffer that grew would leave copies of secrets in memory.
fn chunk_buffer() -> Zeroizing<Vec<u8>> {
    Zeroizing::new(Vec::with_capacity(CHUNK_BYTES + TAG_BYTES))
}

impl<'o> ChunkWriter<'o> {
    /// Writes the header.
    pub(super) fn begin(
        out: &'o mut dyn Write,
        region: &RegionId,
        key: &WriterKey,
        entropy: &dyn Entropy,
    ) -> Result<Self, BackupError> {
        let random = Secret32::generate(entropy)?;
        let sealed =
            seal_for(&key.public, FIRST_LINE, random.expose()).ok_or(BackupError::Cryptography)?;
        let header =
            Header { region: region.clone(), shares: key.shares.clone(), key: base64url(&sealed) };
        let mut line = serde_json::to_vec(&header).map_err(|e| BackupError::Write(e.into()))?;
        line.push(b'\n');
        out.write_all(&[FIRST_LINE, line.as_slice()].concat()).map_err(BackupError::Write)?;
        let key = chunk_key(&key.secret, random.expose(), &line)?;
        Ok(Self { out, key, count: 0, buffer: chunk_buffer() })
    }

    /// Writes bytes in as many chunks as they need.
    pub(super) fn write(&mut self, part: Part, bytes: &[u8]) -> Result<(), BackupError> {
        bytes.chunks(CHUNK_BYTES).try_for_each(|chunk| self.write_chunk(part, chunk))
    }

    /// Writes the last chunk, and flushes.
    pub(super) fn finish(mut self) -> Result<(), BackupError> {
        self.write_chunk(Part::End, &[])?;
        self.out.flush().map_err(BackupError::Write)
    }

    fn write_chunk(&mut self, part: Part, plain: &[u8]) -> Result<(), BackupError> {
        self.buffer.clear();
        self.buffer.extend_from_slice(plain);
        self.key
            .seal_in_place_append_tag(nonce(self.count, part), Aad::empty(), &mut *self.buffer)
            .map_err(|_| BackupError::Cryptography)?;
        self.count += 1;
        let length = u32::try_from(self.buffer.len()).map_err(|_| BackupError::Cryptography)?;
        let [a, b, c, d] = length.to_be_bytes();
        self.out.write_all(&[part as u8, a, b, c, d]).map_err(BackupError::Write)?;
        self.out.write_all(&self.buffer).map_err(BackupError::Write)
    }
}

fn read_line(input: &mut dyn BufRead) -> Result<Vec<u8>, BackupError> {
    let mut line = Vec::new();
    Read::take(input, LINE_BYTES_MAX).read_until(b'\n', &mut line).map_err(BackupError::Read)?;
    Ok(line)
}

fn read_exact(
    input: &mut dyn BufRead,
    buffer: &mut [u8],
    position: u64,
) -> Result<(), BackupError> {
    input.read_exact(buffer).map_err(|error| {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            BackupError::Truncated(position)
        } else {
            BackupError::Read(error)
        }
    })
}

impl<'i> ChunkReader<'i> {
    /// Reads the header. Only a chunk that opens shows that it is authentic.
    pub(super) fn begin(
        input: &'i mut dyn BufRead,
        shared: &SharedKey,
    ) -> Result<Self, BackupError> {
        let first = read_line(input)?;
        if first != FIRST_LINE {
            return Err(if FIRST_LINE.starts_with(&first) {
                BackupError::Truncated(first.len() as u64)
            } else if first == OBSOLETE_LINE {
                BackupError::ObsoleteFormat
            } else if first.starts_with(NAME) {
                BackupError::OtherRelease("its format")
            } else {
                BackupError::Foreign
            });
        }
        let line = read_line(input)?;
        let position = (first.len() + line.len()) as u64;
        let damaged = || BackupError::Damaged(first.len() as u64);
        let header = serde_json::from_slice::<Header>(&line).map_err(|error| {
            if error.is_eof() { BackupError::Truncated(position) } else { damaged() }
        })?;
        shared.require_id(&header.shares)?;
        let sealed = from_base64url(&header.key).ok_or_else(damaged)?;
        let random = receiver_key(shared)?.open(FIRST_LINE, &sealed);
        let random = random.filter(|_| header.region == shared.region);
        let random = random.ok_or(RecoveryError::Undecryptable)?;
        let random = <&[u8; 32]>::try_from(random.as_slice()).map_err(|_| damaged())?;
        let key = chunk_key(&writer_secret(shared), random, &line)?;
        Ok(Self { input, key, count: 0, position, buffer: chunk_buffer() })
    }

    /// Returns the next chunk. Nothing follows that of [`Part::End`].
    pub(super) fn read_chunk(&mut self) -> Result<(Part, &[u8]), BackupError> {
        let position = self.position;
        let damaged = || BackupError::Damaged(position);
        let mut frame = [0; 5];
        read_exact(self.input, &mut frame, position)?;
        let [number, length @ ..] = frame;
        let parts = [Part::Secret, Part::Contents, Part::Database, Part::End];
        let part = parts.into_iter().find(|part| *part as u8 == number).ok_or_else(damaged)?;
        let length = u32::from_be_bytes(length) as usize;
        // The length is not authenticated yet, and must not decide how much memory is allocated.
        if length > CHUNK_BYTES + TAG_BYTES {
            return Err(damaged());
        }
        self.buffer.resize(length, 0);
        read_exact(self.input, &mut self.buffer, position)?;
        let nonce = nonce(self.count, part);
        self.count += 1;
        self.position += (frame.len() + length) as u64;
        let opened = self.key.open_in_place(nonce, Aad::empty(), &mut self.buffer);
        let plain: &[u8] = opened.map_err(|_| damaged())?;
        if part == Part::End && !self.input.fill_buf().map_err(BackupError::Read)?.is_empty() {
            return Err(BackupError::Damaged(self.position));
        }
        Ok((part, plain))
    }
}
