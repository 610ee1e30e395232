//! Reads each kept note with the types of this program, writes it again, and compares the two.
//!
//! A node ignores a member that its type lacks, and drops it with the next change. No request shows
//! that at once.

use std::{fs, io, path::Path};

use exequatur_control::{
    HeadNote, MachineNote, RecoveryNote,
    recovery::backup::{Backup, BackupNote},
};
use exequatur_evidence::{
    heartbeat::LogListNote, key_history::KeyHistory, recheck, streams::Beginnings,
};
use exequatur_issuance::{
    audit::{LastLossNote, LossesNote},
    revoked_keys::RevokedKeysNote,
    secrets::revision_key,
};
use exequatur_lab::harness::{process::run_to_end, programs};
use exequatur_membership::IdentityKeysNote;
use exequatur_policy::{agreement::Agreements, revision::Fingerprint};
use exequatur_privacy::ErasureMark;
use exequatur_store::{ErasureOrders, HoldsNote, Note, NoteKind};
use serde::Deserialize;
use serde_json::Value;

/// The length of the HMAC at the end of a row's value.
const MAC_BYTES: usize = 16;

/// A row of `region_note`, as a region had it at some time.
#[derive(Deserialize)]
struct Row {
    region: String,
    name: String,
    revision: u64,
    /// In hexadecimal digits.
    value: String,
}

impl Row {
    fn is_of(&self, kind: NoteKind) -> bool {
        let name = self.name.as_bytes();
        kind.name() == name || kind.node_in(name).is_some()
    }
}

/// Requires that no note of the archive loses anything, and returns the kinds that it has.
pub(super) fn require_whole(archive: &Path) -> Vec<NoteKind> {
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path();
    run_to_end(programs::interpreter().args(["-m", "tarfile", "--extract"]).args([archive, place]));
    let rows: Vec<Row> =
        serde_json::from_slice(&fs::read(place.join("notes.json")).unwrap()).unwrap();
    for row in &rows {
        let what = format!("{}: `{}` of {}", archive.display(), row.name, row.region);
        let kind = NoteKind::all().find(|kind| row.is_of(*kind));
        let kind = kind.unwrap_or_else(|| panic!("{what} is of no known kind"));
        let mut kept = hex::decode(&row.value).unwrap();
        kept.truncate(kept.len() - MAC_BYTES);
        if kind == NoteKind::Agreements {
            kept = decrypt(place, row, &kept);
        }
        let written = rewrite(kind, &kept).unwrap_or_else(|| panic!("{what} cannot be read"));
        match (json(&kept), json(&written)) {
            (Some(kept), Some(written)) => require_members(&kept, &written, &what),
            _ => assert_eq!(kept, written, "{what}"),
        }
    }
    NoteKind::all().filter(|kind| rows.iter().any(|row| row.is_of(*kind))).collect()
}

fn rewrite(kind: NoteKind, bytes: &[u8]) -> Option<Vec<u8>> {
    fn through<N: Note>(bytes: &[u8]) -> Option<Vec<u8>> {
        N::decode(bytes).ok()?.encode().ok()
    }
    match kind {
        NoteKind::Agreements => {
            serde_json::to_vec(&serde_json::from_slice::<Agreements>(bytes).ok()?).ok()
        }
        // The note of a removed node is empty.
        NoteKind::AuditCheck if bytes.is_empty() => Some(Vec::new()),
        NoteKind::AuditCheck => recheck::rewrite_note(bytes),
        NoteKind::Backup => through::<BackupNote>(bytes),
        // These have only a revision.
        NoteKind::Caches | NoteKind::KeyLease => Some(Vec::new()),
        NoteKind::ErasureMark => through::<ErasureMark>(bytes),
        NoteKind::Erasures => through::<ErasureOrders>(bytes),
        NoteKind::EvidenceKeys => through::<KeyHistory>(bytes),
        NoteKind::Head => through::<HeadNote>(bytes),
        NoteKind::Holds => through::<HoldsNote>(bytes),
        NoteKind::IdentityKeys => through::<IdentityKeysNote>(bytes),
        NoteKind::LastLoss => through::<LastLossNote>(bytes),
        NoteKind::LogList => through::<LogListNote>(bytes),
        NoteKind::Losses => through::<LossesNote>(bytes),
        NoteKind::Machine => through::<MachineNote>(bytes),
        NoteKind::Recovery => through::<RecoveryNote>(bytes),
        NoteKind::RevokedKeys => through::<RevokedKeysNote>(bytes),
        NoteKind::Streams => through::<Beginnings>(bytes),
    }
}

/// Decrypts the agreements with the secrets in the region's backup.
fn decrypt(place: &Path, row: &Row, sealed: &[u8]) -> Vec<u8> {
    let read = |name: &str| fs::read(place.join("backups").join(&row.region).join(name)).unwrap();
    let (file, first, second) = (read("last.backup"), read("first.share"), read("second.share"));
    let shares = [first.as_slice(), second.as_slice()];
    let backup = Backup::open(&mut file.as_slice(), shares, &mut io::sink()).unwrap();
    let id = Fingerprint::new(&[row.name.as_bytes(), &row.revision.to_be_bytes()].concat());
    revision_key(backup.secrets()).unwrap().open_stored(&id.0, sealed).unwrap().to_vec()
}

/// Returns the JSON in the first line. A second one has the progress of an audit check, which another
/// release may discard.
fn json(bytes: &[u8]) -> Option<Value> {
    serde_json::from_slice(bytes.split(|byte| *byte == b'\n').next()?).ok()
}

/// Requires every kept member with its value, at any depth. Further members are allowed.
fn require_members(kept: &Value, written: &Value, path: &str) {
    match (kept, written) {
        (Value::Object(kept), Value::Object(written)) => {
            for (name, value) in kept {
                let path = format!("{path}/{name}");
                let found = written.get(name).unwrap_or_else(|| panic!("{path} is lost"));
                require_members(value, found, &path);
            }
        }
        (Value::Array(kept), Value::Array(written)) if kept.len() == written.len() => {
            for (index, (value, found)) in kept.iter().zip(written).enumerate() {
                require_members(value, found, &format!("{path}/{index}"));
            }
        }
        _ => assert_eq!(kept, written, "{path}"),
    }
}
