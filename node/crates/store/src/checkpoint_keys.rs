//! Verifies the signatures of saved checkpoints. A writer of the database can change a note together with
//! its records, or only spoil a signature, for which verifiers refuse every bundle with that note.

use std::collections::BTreeMap;

use exequatur_ledger::{VerifierKey, read_checkpoint};

use crate::LogId;

/// The keys that are not revoked, of one region's logs and of their witnesses. They must not come from a
/// row without an HMAC.
#[derive(Clone, Debug, Default)]
pub struct CheckpointKeys {
    /// The keys of each log.
    pub logs: BTreeMap<LogId, Vec<VerifierKey>>,
    /// The keys with which other regions cosign, or once did.
    pub witnesses: Vec<VerifierKey>,
}

/// The verdict on the signatures of a checkpoint. It says nothing about their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signatures {
    /// A key of the log has signed it, and no signature under a known key is wrong.
    Valid,
    /// It names none of the log's keys. Its key may be revoked, or missing from the history of keys.
    Unchecked,
    /// No node has saved this note.
    Wrong,
}

impl CheckpointKeys {
    /// Judges the note in the row of `final_head` with this log and size.
    #[must_use]
    pub fn judge(&self, log: LogId, size: u64, note: &str) -> Signatures {
        let is_of_row = read_checkpoint(note)
            .is_some_and(|(name, head)| name.log == log.0 && head.size == size);
        let origin = note.split('\n').next().unwrap_or_default();
        let has_line = note.contains(&format!("\n\u{2014} {origin} ")) && note.ends_with('\n');
        if !is_of_row || !has_line {
            return Signatures::Wrong;
        }
        let own = self.logs.get(&log).into_iter().flatten();
        let is_signed = own.filter_map(|key| key.check(note)).reduce(|one, other| one && other);
        if is_signed == Some(false) || self.witnesses.iter().any(|key| key.is_forged_in(note)) {
            return Signatures::Wrong;
        }
        if is_signed.is_some() { Signatures::Valid } else { Signatures::Unchecked }
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
    use exequatur_verify::jose::{base64_padded, sha256};

    use super::*;

    const ORIGIN: &str = "exequatur/00/1/7";

    /// Returns the verifier key of a seed, and the line with its signature of `body`.
    fn sign(seed: u8, body: &str) -> (VerifierKey, String) {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        let encoded = [[1_u8].as_slice(), pair.public_key().as_ref()].concat();
        let [a, b, c, d, ..] = sha256(&[format!("{ORIGIN}\n").as_bytes(), &encoded].concat());
        let id = [a, b, c, d];
        let key = format!("{ORIGIN}+{:08x}+{}", u32::from_be_bytes(id), base64_padded(&encoded));
        let signature = [id.as_slice(), pair.sign(body.as_bytes()).as_ref()].concat();
        let line = format!("\u{2014} {ORIGIN} {}\n", base64_padded(&signature));
        (VerifierKey::parse(&key).unwrap(), line)
    }

    #[test]
    fn only_an_unknown_key_excuses_a_signature_that_does_not_verify() {
        let body = |root: u8| format!("{ORIGIN}\n5\n{}\n", base64_padded(&[root; 32]));
        let (key, line) = sign(1, &body(1));
        let keys = CheckpointKeys { logs: [(LogId(7), vec![key])].into(), witnesses: Vec::new() };
        let (_, of_unknown_key) = sign(2, &body(1));
        for (root, size, line, expected) in [
            (1, 5, line.as_str(), Signatures::Valid),
            (2, 5, line.as_str(), Signatures::Wrong),
            (1, 6, line.as_str(), Signatures::Wrong),
            (1, 5, line.trim_end(), Signatures::Wrong),
            (1, 5, "", Signatures::Wrong),
            (1, 5, of_unknown_key.as_str(), Signatures::Unchecked),
        ] {
            let note = format!("{}\n{line}", body(root));
            assert_eq!(keys.judge(LogId(7), size, &note), expected, "{size} {note}");
        }
    }
}
