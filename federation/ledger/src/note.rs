//! Final heads as C2SP signed notes, which other programs can verify too: checkpoints with the
//! signature of the log (tlog-checkpoint) and those of witnesses (tlog-cosignature).
//!
//! C2SP has no signature type for P-256 that covers both. A region whose key store lacks Ed25519 has
//! signatures of types with names of their own, which other programs skip. Its checkpoints have the log's
//! signature a second time, in the standard type for ECDSA.

use exequatur_core::{fixed::FixedBytes, region::RegionNumber, time::UnixTime};
use exequatur_verify::jose::{base64_padded, from_base64_padded, sha256};
use tlog_tiles::Checkpoint;

use super::{IdentityKey, KeyPurpose, KeyThumbprint, Ledger, LogName, TreeHead, checkpoint_body};
use crate::{
    ecdsa,
    membership::ClusterId,
    state::{KeyState, MarkedHead},
};

/// The types of signatures (C2SP signed-note).
const ED25519_CHECKPOINT: &[u8] = &[0x01];
const ED25519_COSIGNATURE: &[u8] = &[0x04];
const P256_CHECKPOINT: &[u8] = b"\xffexequatur/p256/checkpoint/";
const P256_COSIGNATURE: &[u8] = b"\xffexequatur/p256/cosignature/";

/// The role in which a key signs a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Log,
    Witness,
}

/// A final head of an audit log: one that the ledger has committed, as a checkpoint for auditors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinalHead {
    /// The number of records that it covers.
    pub size: u64,
    /// The replicated time at which it was anchored.
    pub anchored_at: UnixTime,
    /// The signed note, with the signature of the log and the cosignatures.
    pub note: String,
}

/// How far the witnesses have cosigned the marked head of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cosigning {
    /// The number of records that the head covers.
    pub size: u64,
    /// The number of other regions that are witnesses and are not revoked, in service or not.
    pub witnesses: usize,
    /// The number of those that have cosigned the head with a key that is not revoked.
    pub cosigners: usize,
    /// The number of those that are in service, and have not cosigned it.
    pub awaited: usize,
}

/// Returns the number of cosignatures that verifiers demand by default: half of the other witnesses,
/// rounded up. With the log's own region, that is a majority of these regions.
#[must_use]
pub const fn default_quorum(witnesses: usize) -> usize {
    witnesses.div_ceil(2)
}

impl FinalHead {
    /// Returns the number of cosignatures in the note. They are not verified.
    #[must_use]
    pub fn cosignatures(&self) -> usize {
        let origin = self.note.split('\n').next().unwrap_or_default();
        signature_lines(&self.note).filter(|(name, _)| *name != origin).count()
    }

    /// Adds the cosignatures of an earlier note of the same head, by regions that this note lacks. The
    /// ledger can have fewer than it had: it drops old keys, and a node that starts applies its entries
    /// again. A note of another head adds nothing.
    pub fn keep_cosignatures_of(&mut self, earlier: &str) {
        let body = |note: &str| note.split_once("\n\n").map(|(body, _)| body.to_owned());
        if body(earlier) != body(&self.note) {
            return;
        }
        for (name, line) in signature_lines(earlier) {
            if signature_lines(&self.note).all(|(present, _)| present != name) {
                self.note.push_str(line);
                self.note.push('\n');
            }
        }
    }
}

/// Returns the name of each signer of a note, with its line.
fn signature_lines(note: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = note.split_once("\n\n").map_or("", |(_, lines)| lines).split('\n');
    lines.filter_map(|line| Some((line.strip_prefix("\u{2014} ")?.split_once(' ')?.0, line)))
}

/// A key that verifies the checkpoints of one log, or the cosignatures of one witness.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifierKey {
    name: String,
    role: Role,
    key: IdentityKey,
}

impl VerifierKey {
    /// Reads the text of [`log_verifier_key`], [`witness_verifier_key`] or [`Self::to_ecdsa`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (name, rest) = text.split_once('+')?;
        let encoded = from_base64_padded(rest.split_once('+')?.1)?;
        if let Some(key) = ecdsa::read_key(&encoded) {
            let key = Self { name: name.to_owned(), role: Role::Log, key };
            // The text must be exactly what the key encodes to, which also checks its id.
            return (key.to_ecdsa()? == text).then_some(key);
        }
        let ed25519 = encoded.last_chunk().map(|x| IdentityKey::Ed25519(FixedBytes(*x)));
        let p256 = encoded.last_chunk().map(|point| IdentityKey::P256(FixedBytes(*point)));
        let keys = ed25519.into_iter().chain(p256);
        let mut kinds = keys.flat_map(|key| [(Role::Log, key), (Role::Witness, key)]);
        let (role, key) = kinds.find(|(role, key)| verifier_key(name, *role, key) == text)?;
        Some(Self { name: name.to_owned(), role, key })
    }

    /// Returns a log's P-256 key as a verifier key of the type `0x02` (C2SP signed-note), which other
    /// programs read. Returns `None` for any other key.
    #[must_use]
    pub fn to_ecdsa(&self) -> Option<String> {
        let (id, encoded) = ecdsa::encode_key(&self.key).filter(|_| self.role == Role::Log)?;
        Some(format!("{}+{:08x}+{}", self.name, u32::from_be_bytes(id), base64_padded(&encoded)))
    }

    /// Returns true for the key of a witness, and false for that of a log.
    #[must_use]
    pub fn is_witness(&self) -> bool {
        self.role == Role::Witness
    }

    /// Returns the key without its name and role.
    #[must_use]
    pub const fn public_key(&self) -> &IdentityKey {
        &self.key
    }

    /// Returns whether a signed note is a checkpoint of this key's log, and has its signature.
    #[must_use]
    pub fn has_signed(&self, note: &str) -> bool {
        self.check_log_signatures(note).contains(&Some(true))
    }

    /// Returns whether all signatures of a note under this log's key are valid, or `None` if it has none.
    /// It verifies each once, unlike [`Self::has_signed`] followed by [`Self::is_forged_in`].
    #[must_use]
    pub fn check(&self, note: &str) -> Option<bool> {
        self.check_log_signatures(note).into_iter().flatten().reduce(|one, other| one && other)
    }

    /// Returns the time at which this witness has cosigned a signed note, if it has.
    #[must_use]
    pub fn cosigned_at(&self, note: &str) -> Option<UnixTime> {
        let (body, timed) = self.find_signature(Role::Witness, note)?;
        let (at, signature) = timed.split_first_chunk()?;
        let at = UnixTime::from_seconds(u64::from_be_bytes(*at));
        self.verify(&format!("{}{body}", cosignature_header(at)), signature).then_some(at)
    }

    /// Returns whether a signed note has a wrong signature under this key's name and id.
    #[must_use]
    pub fn is_forged_in(&self, note: &str) -> bool {
        self.check_log_signatures(note).contains(&Some(false))
            || self.find_signature(Role::Witness, note).is_some()
                && self.cosigned_at(note).is_none()
    }

    /// Returns whether the log's signature is valid in the key's own type, and in that for ECDSA. A note
    /// that lacks the line gives `None`.
    fn check_log_signatures(&self, note: &str) -> [Option<bool>; 2] {
        let is_valid = |body: &str, signature: &[u8]| {
            body.split('\n').next() == Some(&self.name) && self.verify(body, signature)
        };
        let own = self.find_signature(Role::Log, note);
        let standard = ecdsa::encode_key(&self.key).filter(|_| self.role == Role::Log);
        let standard = standard.and_then(|(id, _)| self.find_line(id, note));
        [
            own.map(|(body, signature)| is_valid(body, &signature)),
            standard.map(|(body, der)| {
                ecdsa::from_der(&der).is_some_and(|signature| is_valid(body, &signature))
            }),
        ]
    }

    /// Returns the body of a note, and what follows this key's id in its first line of signatures.
    fn find_signature<'a>(&self, role: Role, note: &'a str) -> Option<(&'a str, Vec<u8>)> {
        let id = key_id(&self.name, &encode_key(self.role, &self.key));
        self.find_line(id, note).filter(|_| role == self.role)
    }

    /// Returns the body of a note, and what follows an id in the first line with that and this key's name.
    fn find_line<'a>(&self, id: [u8; 4], note: &'a str) -> Option<(&'a str, Vec<u8>)> {
        let (body, lines) = note.split_at_checked(note.find("\n\n")? + 1)?;
        let start = format!("\u{2014} {} ", self.name);
        let signature = lines.split('\n').find_map(|line| {
            Some(from_base64_padded(line.strip_prefix(&start)?)?.strip_prefix(&id)?.to_vec())
        })?;
        Some((body, signature))
    }

    fn verify(&self, message: &str, signature: &[u8]) -> bool {
        signature
            .try_into()
            .is_ok_and(|bytes| self.key.verify(message.as_bytes(), &FixedBytes(bytes)))
    }
}

/// Returns what a witness signs before the body of a checkpoint (C2SP tlog-cosignature).
pub(crate) fn cosignature_header(at: UnixTime) -> String {
    format!("cosignature/v1\ntime {at}\n")
}

/// Returns the origin of a log (C2SP tlog-checkpoint): `exequatur/<cluster id>/<region number>/<log
/// number>`, with the id in hexadecimal digits. It is also the name under which the log signs. It
/// does not contain the epoch, because a recovered federation continues its logs.
#[must_use]
pub(crate) fn origin(cluster: &ClusterId, log: LogName) -> String {
    format!("{}/{}", witness_name(cluster, log.region), log.log)
}

/// Returns the name under which a region cosigns heads of other regions' logs:
/// `exequatur/<cluster id>/<region number>`.
fn witness_name(cluster: &ClusterId, region: RegionNumber) -> String {
    format!("exequatur/{cluster}/{region}")
}

/// Reads which head of which log a checkpoint is about. The signatures are not verified.
#[must_use]
pub fn read_checkpoint(note: &str) -> Option<(LogName, TreeHead)> {
    let checkpoint = Checkpoint::from_reader(&mut note.as_bytes(), false).ok()?;
    let mut parts = checkpoint.origin().rsplit('/');
    let log = parts.next()?.parse().ok()?;
    let region = RegionNumber::new(parts.next()?.parse().ok()?)?;
    let head = TreeHead { size: checkpoint.size(), root: FixedBytes(checkpoint.hash().0) };
    Some((LogName { region, log }, head))
}

/// Returns the verifier key of a log (C2SP signed-note) for one of its region's audit keys.
#[must_use]
pub fn log_verifier_key(cluster: &ClusterId, log: LogName, key: &IdentityKey) -> String {
    verifier_key(&origin(cluster, log), Role::Log, key)
}

/// Returns the verifier key of a witness (C2SP tlog-cosignature) for one of its keys.
#[must_use]
pub fn witness_verifier_key(
    cluster: &ClusterId,
    region: RegionNumber,
    key: &IdentityKey,
) -> String {
    verifier_key(&witness_name(cluster, region), Role::Witness, key)
}

fn verifier_key(name: &str, role: Role, key: &IdentityKey) -> String {
    let encoded = encode_key(role, key);
    let id = u32::from_be_bytes(key_id(name, &encoded));
    format!("{name}+{id:08x}+{}", base64_padded(&encoded))
}

/// Returns the type of the key's signatures, followed by the key.
fn encode_key(role: Role, key: &IdentityKey) -> Vec<u8> {
    let (kind, key) = match (role, key) {
        (Role::Log, IdentityKey::Ed25519(x)) => (ED25519_CHECKPOINT, x.bytes().as_slice()),
        (Role::Log, IdentityKey::P256(point)) => (P256_CHECKPOINT, point.bytes().as_slice()),
        (Role::Witness, IdentityKey::Ed25519(x)) => (ED25519_COSIGNATURE, x.bytes().as_slice()),
        (Role::Witness, IdentityKey::P256(point)) => (P256_COSIGNATURE, point.bytes().as_slice()),
    };
    [kind, key].concat()
}

fn key_id(name: &str, encoded: &[u8]) -> [u8; 4] {
    let [first, second, third, fourth, ..] = sha256(&[name.as_bytes(), b"\n", encoded].concat());
    [first, second, third, fourth]
}

fn signature(name: &str, role: Role, key: &IdentityKey, signature: &[u8]) -> String {
    let id = key_id(name, &encode_key(role, key));
    signature_line(name, id, signature)
}

/// Returns the lines with the signature of a log: two for P-256, and else one.
fn log_signature(origin: &str, key: &IdentityKey, by_log: &[u8; 64]) -> String {
    let standard =
        ecdsa::encode_key(key).map(|(id, _)| signature_line(origin, id, &ecdsa::to_der(by_log)));
    signature(origin, Role::Log, key, by_log) + standard.as_deref().unwrap_or_default()
}

fn signature_line(name: &str, id: [u8; 4], signature: &[u8]) -> String {
    format!("\u{2014} {name} {}\n", base64_padded(&[id.as_slice(), signature].concat()))
}

impl Ledger {
    /// Returns how far the witnesses have cosigned the marked head of a log, or `None` if the ledger has
    /// no such log.
    #[must_use]
    pub fn cosigning(&self, log: LogName) -> Option<Cosigning> {
        let marked = &self.log(log)?.marked;
        let mut found = Cosigning { size: marked.anchor.head.size, ..Cosigning::default() };
        let others = self.regions().filter(|(region, _)| *region != log.region);
        for (region, row) in others.filter(|(_, row)| row.entry.witness && !row.revoked) {
            let key = marked.cosigners.get(&region).and_then(|by| self.key(region, by.kid));
            found.witnesses += 1;
            found.cosigners +=
                usize::from(key.is_some_and(|key| !matches!(key.state, KeyState::Revoked(_))));
            found.awaited += usize::from(row.serves() && !marked.cosigners.contains_key(&region));
        }
        Some(found)
    }

    /// Returns the number of regions whose cosignatures a verifier expects on the logs of a region: the
    /// other witnesses that have published a key. A region that is only invited has none.
    #[must_use]
    pub fn witnesses_of(&self, own: RegionNumber) -> usize {
        let has_key = |region: RegionNumber| {
            self.keys().any(|(of, _, key)| {
                of == region && key.purpose == KeyPurpose::Witness && key.is_current()
            })
        };
        let others = self.regions().filter(|(region, _)| *region != own);
        others.filter(|(region, row)| row.entry.witness && !row.revoked && has_key(*region)).count()
    }

    /// Returns the marked head of a log as a signed note, with the cosignatures that it has now, which
    /// may be none. Later ones are added until another head is marked. [`Self::cosigning`] tells whether
    /// more are to come.
    #[must_use]
    pub fn final_head(&self, log: LogName) -> Option<FinalHead> {
        let cluster = self.id()?.cluster;
        let marked = &self.log(log)?.marked;
        let key = |region: RegionNumber, kid: KeyThumbprint| -> Option<IdentityKey> {
            self.key(region, kid)?.key.to_identity()
        };
        let MarkedHead { anchor, cosigners, .. } = marked;
        let mut note = String::from_utf8(checkpoint_body(&cluster, log, &anchor.head)).ok()?;
        note.push('\n');
        let signer = key(log.region, anchor.kid)?;
        let by_log = anchor.signature.bytes();
        note.push_str(&log_signature(&origin(&cluster, log), &signer, by_log));
        for (region, cosigner) in cosigners {
            let Some(signer) = key(*region, cosigner.kid) else { continue };
            let at = cosigner.at.seconds().to_be_bytes();
            let timed = [at.as_slice(), cosigner.signature.bytes().as_slice()].concat();
            let name = witness_name(&cluster, *region);
            note.push_str(&signature(&name, Role::Witness, &signer, &timed));
        }
        Some(FinalHead { size: anchor.head.size, anchored_at: anchor.anchored_at, note })
    }
}

#[cfg(test)]
mod tests {
    use exequatur_verify::jose::from_base64url;

    use super::*;

    /// Verifier keys that are published: of the Go checksum database, and of a public witness.
    #[test]
    fn verifier_keys_match_published_examples() {
        let keys = [
            (
                "sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8",
                Role::Log,
                "zjNy11rR7l7Nr4cnKT1LER2H6zdTHXyG1NMAPw64Cfw",
            ),
            (
                "transparency.dev/DEV:witness-little-garden+d8042a87+\
                 BCtusOxINQNUTN5Oj8HObRkh2yHf/MwYaGX4CPdiVEPM",
                Role::Witness,
                "K26w7Eg1A1RM3k6Pwc5tGSHbId_8zBhoZfgI92JUQ8w",
            ),
        ];
        for (published, role, key) in keys {
            let (name, _) = published.split_once('+').unwrap();
            let key = from_base64url(key).unwrap().try_into().unwrap();
            let key = IdentityKey::Ed25519(FixedBytes(key));
            assert_eq!(verifier_key(name, role, &key), published);
            let name = name.to_owned();
            assert_eq!(VerifierKey::parse(published), Some(VerifierKey { name, role, key }));
            assert_eq!(VerifierKey::parse(&published.replacen('.', ",", 1)), None);
        }
    }

    #[test]
    fn a_note_that_is_saved_again_keeps_its_cosignatures() {
        let note = |body: &str, signers: &[&str]| {
            let lines = signers.iter().map(|signer| format!("\u{2014} {signer}\n"));
            format!("log\n{body}\n\n{}", lines.collect::<String>())
        };
        let new = note("5", &["log A", "log B", "us C"]);
        let mut head = FinalHead { size: 5, anchored_at: UnixTime::default(), note: new.clone() };
        head.keep_cosignatures_of(&note("4", &["log A", "ap D"]));
        assert_eq!((&head.note, head.cosignatures()), (&new, 1));
        head.keep_cosignatures_of(&note("5", &["log A", "ap D", "us E"]));
        assert_eq!(head.note, note("5", &["log A", "log B", "us C", "ap D"]));
        assert_eq!(head.cosignatures(), 2);
    }

    #[test]
    fn the_default_quorum_is_a_majority_with_the_own_region() {
        assert_eq!([0, 1, 2, 3, 4].map(default_quorum), [0, 1, 1, 2, 2]);
    }

    /// The key and the note are those of Go's `crypto/x509` and `crypto/ecdsa`.
    #[test]
    fn a_p256_checkpoint_has_the_standard_line_too_and_either_verifies() {
        const KEY: &str = "example.com/log+4443bbe8+AjBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABENjPTysqxUEx5CgK/EQnSlnA3d2HT6qEp7izv3TrqGYEKV/92lvhKbq9xbTq4rycxxJcw5UCxGdeUp+aIHzK6Y=";
        const BODY: &str = "example.com/log\n1\nAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n";
        const LINE: &str = "— example.com/log REO76DBFAiEAm7hsC1CQwyTzS7mhrzEMsu7corXmCt+IxCiOQqY42rMCIAp5ZAl+UWuMJAUyL2st/z65iJRJh2qrL8iwo1BjWBJm\n";
        const SIGNATURE: &str = "m7hsC1CQwyTzS7mhrzEMsu7corXmCt+IxCiOQqY42rMKeWQJflFrjCQFMi9rLf8+uYiUSYdqqy/IsKNQY1gSZg==";
        let key = VerifierKey::parse(KEY).unwrap();
        assert_eq!(key.to_ecdsa().as_deref(), Some(KEY));
        let own_type = verifier_key(&key.name, Role::Log, &key.key);
        assert_eq!(VerifierKey::parse(&own_type).as_ref(), Some(&key));
        assert_eq!(VerifierKey { role: Role::Witness, ..key.clone() }.to_ecdsa(), None);

        let mut signed: [u8; 64] = from_base64_padded(SIGNATURE).unwrap().try_into().unwrap();
        let both = log_signature(&key.name, &key.key, &signed);
        let own = both.strip_suffix(LINE).unwrap();
        signed[5] ^= 1;
        let wrong = log_signature(&key.name, &key.key, &signed);
        let wrong: Vec<&str> = wrong.split_inclusive('\n').collect();
        for (lines, has_signed, is_forged) in [
            ([own, LINE], true, false),
            ([own, ""], true, false),
            (["", LINE], true, false),
            ([own, wrong[1]], true, true),
            ([wrong[0], LINE], true, true),
            (["", wrong[1]], false, true),
            (["", ""], false, false),
        ] {
            let note = format!("{BODY}\n{}", lines.concat());
            assert_eq!((key.has_signed(&note), key.is_forged_in(&note)), (has_signed, is_forged));
        }
    }

    #[test]
    fn p256_keys_use_types_that_other_verifiers_skip() {
        let key = IdentityKey::P256(FixedBytes([2; 33]));
        for role in [Role::Log, Role::Witness] {
            assert!(
                verifier_key("example.com/log", role, &key).contains("+/2V4ZXF1YXR1ci9wMjU2L2")
            );
        }
        assert_ne!(encode_key(Role::Log, &key), encode_key(Role::Witness, &key));
    }
}
