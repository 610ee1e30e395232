//! The kinds of notes, each with its name and its rules. No rule has a default.
//!
//! The kinds are declared here, and not beside their types, because a process must copy and repair
//! also the notes that it never decodes.

use std::fmt::Display;

use crate::StoreError;

/// How nodes and backups treat the notes of a kind.
pub(crate) struct Rules {
    pub(super) scope: Scope,
    pub(crate) copy: LocalCopy,
    pub(crate) if_older: IfOlder,
    pub(crate) if_forged: IfForged,
    pub(super) size: Size,
    is_backed_up: bool,
}

/// Who has a note of a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The region has one.
    Region,
    /// Each node has one. A space and the node's id follow the name of the kind.
    Node,
}

/// Where each node keeps the latest revision that it has seen. It writes this copy in place of a row that
/// is forged, older or missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalCopy {
    /// In memory, and in the file of this name in the node's directory.
    File(&'static str),
    /// In memory, so the note can go back while no node runs.
    Memory,
    /// Nowhere: the note goes back with the database.
    None,
}

/// Whether a row may lag: be missing, or be authentic and neither the node's copy nor a later revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfOlder {
    /// It raises the alarm, unless a failover or a restored database explains it.
    Alarm,
    /// It raises no alarm.
    Tolerate,
}

/// What a node without a copy does with a forged row, besides raising the alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfForged {
    /// It deletes the row. A node with a copy writes the note again.
    Delete,
    /// It fails to read any note until another node has repaired the row. For that, nodes also keep a
    /// copy of the note's absence.
    Fail,
}

/// Whether [`NoteQuery::Small`](crate::NoteQuery::Small) includes a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Size {
    Small,
    Large,
}

macro_rules! note_kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal { $($rules:tt)* })*) => {
        /// A kind of note.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum NoteKind {
            $($(#[$doc])* $kind,)*
        }

        impl NoteKind {
            /// Returns all kinds.
            pub fn all() -> impl Iterator<Item = Self> {
                [$(Self::$kind),*].into_iter()
            }

            /// Returns the name of the region's note of this kind.
            #[must_use]
            pub const fn name(self) -> &'static [u8] {
                match self {
                    $(Self::$kind => $name.as_bytes(),)*
                }
            }

            /// Returns the [`StoreError::Damaged`] for an authentic note in an unknown format.
            #[must_use]
            pub const fn format_error(self) -> StoreError {
                let what = match self {
                    $(Self::$kind => concat!("this release cannot read the note `", $name, "`"),)*
                };
                StoreError::Damaged { what }
            }

            /// Returns the [`StoreError::Damaged`] for a row without the region's HMAC.
            #[must_use]
            pub const fn forgery_error(self) -> StoreError {
                let what = match self {
                    $(Self::$kind => concat!("the note `", $name, "` is not authentic"),)*
                };
                StoreError::Damaged { what }
            }

            pub(crate) const fn rules(self) -> Rules {
                match self {
                    $(Self::$kind => Rules { $($rules)* },)*
                }
            }
        }
    };
}

note_kinds! {
    /// What operators have approved and rejected of other regions.
    Agreements = "agreements" {
        scope: Scope::Region,
        copy: LocalCopy::File("agreements"),
        if_older: IfOlder::Alarm,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: true,
    }
    /// The state of a node's background pass: up to 4 MiB, until the node is removed. It changes within
    /// minutes, and an older one only makes the pass overdue.
    AuditCheck = "audit check" {
        scope: Scope::Node,
        copy: LocalCopy::Memory,
        if_older: IfOlder::Tolerate,
        if_forged: IfForged::Delete,
        size: Size::Large,
        is_backed_up: false,
    }
    /// The key for the region's backups, and the time of the last one. It changes daily, so a restored
    /// database has an older one. A backup contains the note that announces that backup.
    Backup = "backup" {
        scope: Scope::Region,
        copy: LocalCopy::File("backup"),
        if_older: IfOlder::Tolerate,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
    /// Tells the machines that a person was erased. A machine that starts has empty caches.
    Caches = "caches" {
        scope: Scope::Region,
        copy: LocalCopy::Memory,
        if_older: IfOlder::Alarm,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
    /// Which erasures of the ledger are carried out in this database. It describes the rows of that
    /// database, so it must go back whenever they do, and no backup may save it apart from them.
    ErasureMark = "erasure mark" {
        scope: Scope::Region,
        copy: LocalCopy::None,
        if_older: IfOlder::Tolerate,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
    /// The orders of erasures. They change when the ledger gets one, and nodes add again those that the
    /// row lacks. A backup has them together with the erasures of the ledger.
    Erasures = "erasures" {
        scope: Scope::Region,
        copy: LocalCopy::File("erasures"),
        if_older: IfOlder::Tolerate,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
    /// The public keys of all audit logs that the region has seen. They grow without an operator, so every
    /// restored database has fewer, and nodes add again what the row lacks. Each key has 120 bytes: about
    /// 1 MB for 30 regions in ten years, or 3 MB if each of three machines has a key store of its own.
    EvidenceKeys = "evidence keys" {
        scope: Scope::Region,
        copy: LocalCopy::File("evidence-keys"),
        if_older: IfOlder::Tolerate,
        if_forged: IfForged::Delete,
        size: Size::Large,
        is_backed_up: true,
    }
    /// Names the revision of the configuration in force. A node that took a forged one for absent would
    /// make its own files the first revision. A backup has the revision itself.
    Head = "head" {
        scope: Scope::Region,
        copy: LocalCopy::File("head"),
        if_older: IfOlder::Alarm,
        if_forged: IfForged::Fail,
        size: Size::Small,
        is_backed_up: false,
    }
    /// The legal holds.
    Holds = "holds" {
        scope: Scope::Region,
        copy: LocalCopy::File("holds"),
        if_older: IfOlder::Alarm,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: true,
    }
    /// The identity keys that nodes of the region have applied.
    IdentityKeys = "identity keys" {
        scope: Scope::Region,
        copy: LocalCopy::Memory,
        if_older: IfOlder::Alarm,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
    /// The lease of the node that creates a signing key.
    KeyLease = "key lease" {
        scope: Scope::Region,
        copy: LocalCopy::Memory,
        if_older: IfOlder::Alarm,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
    /// The time of the last recorded loss, before which single-use values are refused.
    LastLoss = "last_loss" {
        scope: Scope::Region,
        copy: LocalCopy::Memory,
        if_older: IfOlder::Alarm,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
    /// The audit logs that the region has ever had, and their ends. It changes hourly, so a restored
    /// database has an older one.
    LogList = "audit logs" {
        scope: Scope::Region,
        copy: LocalCopy::File("audit-logs"),
        if_older: IfOlder::Tolerate,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
    /// The recorded losses of audit records, and whether an operator has acknowledged them.
    Losses = "losses" {
        scope: Scope::Region,
        copy: LocalCopy::Memory,
        if_older: IfOlder::Alarm,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
    /// What a machine has loaded and observed. It only informs the other machines.
    Machine = "machine" {
        scope: Scope::Node,
        copy: LocalCopy::Memory,
        if_older: IfOlder::Alarm,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
    /// The region's last recovery, and how far its nodes are with it.
    Recovery = "recovery" {
        scope: Scope::Region,
        copy: LocalCopy::File("last-recovery"),
        if_older: IfOlder::Alarm,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
    /// The region's revoked keys.
    RevokedKeys = "revoked keys" {
        scope: Scope::Region,
        copy: LocalCopy::File("revoked-keys"),
        if_older: IfOlder::Alarm,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: true,
    }
    /// The record at which each audit stream has begun in each log. It grows with each new log, so a
    /// restored database has an older one.
    Streams = "streams" {
        scope: Scope::Region,
        copy: LocalCopy::File("streams"),
        if_older: IfOlder::Tolerate,
        if_forged: IfForged::Delete,
        size: Size::Small,
        is_backed_up: false,
    }
}

impl NoteKind {
    /// Returns the kind of the note with this name, or `None` if this release has no such kind.
    pub(crate) fn of(name: &[u8]) -> Option<Self> {
        Self::all().find(|kind| match kind.rules().scope {
            Scope::Region => kind.name() == name,
            Scope::Node => kind.node_in(name).is_some(),
        })
    }

    /// Returns the name of a node's note of this kind.
    #[must_use]
    pub fn name_for(self, node: impl Display) -> Vec<u8> {
        [self.name(), format!(" {node}").as_bytes()].concat()
    }

    /// Returns the node's id in such a name, or `None` for any other name.
    #[must_use]
    pub fn node_in(self, name: &[u8]) -> Option<&[u8]> {
        name.strip_prefix(self.name())?.strip_prefix(b" ")
    }

    /// Returns whether a backup contains the note as it is.
    #[must_use]
    pub const fn is_backed_up(self) -> bool {
        self.rules().is_backed_up
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_and_each_file_has_one_kind() {
        for kind in NoteKind::all() {
            let Rules { scope, copy, .. } = kind.rules();
            let name = if scope == Scope::Node { kind.name_for(7) } else { kind.name().to_vec() };
            assert_eq!(NoteKind::of(&name), Some(kind));
            if matches!(copy, LocalCopy::File(_)) {
                assert_eq!(NoteKind::all().filter(|other| other.rules().copy == copy).count(), 1);
            }
        }
        assert_eq!(NoteKind::of(b"head 7"), None);
    }

    #[test]
    fn each_kind_has_rules_that_work_together() {
        for kind in NoteKind::all() {
            let Rules { scope, copy, if_older, if_forged, size, is_backed_up } = kind.rules();
            let has_file = matches!(copy, LocalCopy::File(_));
            // Files and backups find a note by the name of its kind.
            assert!(scope == Scope::Region || !(has_file || is_backed_up), "{kind:?}");
            // A failover excuses older rows only until the small notes have been read.
            assert!(size == Size::Small || if_older == IfOlder::Tolerate, "{kind:?}");
            // The alarm names this note, and its remedy.
            assert_eq!(if_forged == IfForged::Fail, kind == NoteKind::Head);
        }
    }
}
