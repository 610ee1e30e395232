//! The columns that the HMAC of each table covers. Each HMAC covers the table's name and the
//! primary key of its row, so that a row cannot be copied to another table or key.

use exequatur_audit::Frontier;
use exequatur_ledger::Revoke;

use crate::{
    IssuedToken, LogId, NoteRow, OutboxKey, ProgressKey, RowKey, RowMac, StatusList, StoredEdge,
    StreamPosition,
};

/// Computes the HMACs of rows.
pub(super) struct RowMacs(pub(super) RowKey);

impl RowMacs {
    /// The state and the lease are not covered: the database changes them by itself.
    pub(super) fn outbox(&self, key: OutboxKey, revoke: &Revoke) -> RowMac {
        self.0.outbox_mac(key, revoke)
    }

    pub(super) fn token(&self, token: &IssuedToken) -> RowMac {
        let IssuedToken { list_id, index, expires_at, trailer, kid, abroad, mac: _ } = token;
        let list = list_id.to_be_bytes();
        let index = index.to_be_bytes();
        let end = expires_at.seconds().to_be_bytes();
        let abroad = [u8::from(*abroad)];
        self.0.mac("issued_token", &[&list, &index, &end, trailer, or_empty(kid.as_ref()), &abroad])
    }

    pub(super) fn list(&self, list: &StatusList) -> RowMac {
        let StatusList { list_id, log, drawn_at, decoy_seed, used_at: _, mac: _ } = list;
        let id = list_id.to_be_bytes();
        let drawn_at = drawn_at.seconds().to_be_bytes();
        let log = log.0.to_be_bytes();
        self.0.mac("status_list", &[&id, &log, &drawn_at, or_empty(decoy_seed.as_ref())])
    }

    pub(super) fn log(&self, log: LogId, predecessor: LogId) -> RowMac {
        self.0.mac("audit_log", &[&log.0.to_be_bytes(), &predecessor.0.to_be_bytes()])
    }

    pub(super) fn edge(&self, kept: &StoredEdge) -> RowMac {
        self.0.mac("audit_edge", &[&kept.log.0.to_be_bytes(), &kept.edge.to_bytes()])
    }

    pub(super) fn progress(&self, key: &ProgressKey, reached: u64) -> RowMac {
        let counter = [key.counter as u8];
        let log = key.log.0.to_be_bytes();
        self.0
            .mac("audit_progress", &[&counter, key.scope.as_bytes(), &log, &reached.to_be_bytes()])
    }

    pub(super) fn stream(&self, stream: &str, position: StreamPosition) -> RowMac {
        let log = position.log.0.to_be_bytes();
        let next = position.next.to_be_bytes();
        self.0.mac("audit_stream", &[stream.as_bytes(), &log, &next])
    }
}

// These are public for commands that use the database while nodes run.
impl RowKey {
    /// Returns the HMAC that an authentic row of the outbox has.
    #[must_use]
    pub fn outbox_mac(&self, key: OutboxKey, revoke: &Revoke) -> RowMac {
        self.mac("outbox", &[&key.receipt, &key.position.to_be_bytes(), &revoke.to_bytes()])
    }

    /// Returns the HMAC of the right edge in the row of a log.
    #[must_use]
    pub fn end_mac(&self, log: LogId, edge: &Frontier) -> RowMac {
        self.mac("audit_log.frontier", &[&log.0.to_be_bytes(), &edge.to_bytes()])
    }

    /// Returns the note as it is saved: its HMAC follows its value.
    #[must_use]
    pub fn seal_note(&self, mut note: NoteRow) -> NoteRow {
        let mac = self.note(&note);
        note.value.extend_from_slice(&mac.0);
        note
    }

    /// Returns a saved note without its HMAC, or `None` if it is not authentic.
    #[must_use]
    pub fn open_note(&self, saved: &NoteRow) -> Option<NoteRow> {
        let (value, mac) = saved.value.split_last_chunk()?;
        let note =
            NoteRow { name: saved.name.clone(), revision: saved.revision, value: value.into() };
        self.note(&note).matches(&RowMac(*mac)).then_some(note)
    }

    fn note(&self, NoteRow { name, revision, value }: &NoteRow) -> RowMac {
        self.mac("region_note", &[name, &revision.to_be_bytes(), value])
    }
}

fn or_empty(bytes: Option<&[u8; 32]>) -> &[u8] {
    bytes.map_or(&[], |bytes| bytes)
}
