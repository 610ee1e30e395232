//! The notes in the database by which the machines of a region tell each other what they have loaded,
//! and ask each other to check a candidate.
//!
//! A machine renews its note every few seconds. Others measure its silence with their own clocks,
//! because the wall clocks of two machines may differ.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use exequatur_core::time::UnixTime;
use exequatur_exchange::signals::Contacts;
use exequatur_issuance::drills::{BalancerProofs, DrillOutcome};
use exequatur_policy::{
    machine::{MachineName, MachineNames},
    revision::{Fingerprint, MachineSettings},
};
use exequatur_store::{Note, NoteKind, NoteRow, StoreError, Versioned};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The interval at which a note is renewed.
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// The silence after which a machine counts as stopped.
const STOPPED_AFTER: Duration = Duration::from_secs(15);
/// The maximum number of machines, and of newcomers of each, that a node describes to others. They keep
/// its summary below the size that other nodes read.
const NOTED_MAX: usize = 32;
const NEWCOMERS_MAX: usize = 8;

/// What a machine tells the others at once when it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MachineState {
    /// The name of the machine. It is checked where it is used, so that a false one spoils no note.
    pub(super) name: Option<String>,
    /// The ids of the region's nodes in its ledger, once it is one of them.
    pub(super) members: Option<BTreeSet<String>>,
    /// The time until which a drill is about to stop it. It cannot be asked meanwhile.
    pub(super) stopped_until: Option<UnixTime>,
    /// The revision of the note of the revision pointer that it has loaded, or has failed to load.
    pub(super) head: u64,
    /// The reason why it does not serve the revision in force.
    pub(super) fault: Option<String>,
    /// The values of its own files, or their fault.
    pub(super) files: Option<Result<Fingerprint, String>>,
    /// True if its file has other machine settings than it has started with.
    pub(super) needs_restart: bool,
    /// True if its files have changed since the revision in force was made, and differ from it.
    pub(super) is_edited: bool,
    /// The machine settings that it has started with.
    pub(super) settings: Option<MachineSettings>,
    /// True if these include a key of `[limits]`.
    pub(super) sets_limits: bool,
    /// The purposes of the keys in its key store.
    pub(super) key_purposes: Option<BTreeSet<String>>,
    /// The number of a request to check a content, and the digest of that content.
    pub(super) asks: Option<(u64, Fingerprint)>,
    /// The outcomes of other machines' requests, by their numbers: warnings, or a fault.
    pub(super) answers: BTreeMap<u64, Result<Vec<String>, String>>,
}

/// The note of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineNote {
    pub(super) state: MachineState,
    pub(super) at: UnixTime,
    /// When secrets were last used at this machine.
    pub(super) secret_uses: BTreeMap<Fingerprint, UnixTime>,
    /// What the region has heard from providers.
    pub(super) contacts: Contacts,
    pub(super) last_drill: Option<DrillOutcome>,
    pub(super) balancer_proofs: BalancerProofs,
}

impl Note for MachineNote {
    const KIND: NoteKind = NoteKind::Machine;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        serde_json::to_vec(self).map_err(|_| Self::KIND.format_error())
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        serde_json::from_slice(bytes).map_err(|_| Self::KIND.format_error())
    }
}

/// What the last note of a machine says of it. That outlasts the machine, and a restart of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NotedMachine {
    /// Its name, which is not checked.
    pub name: Option<String>,
    /// The ids of the nodes that have joined the region since that note.
    pub newcomers: Option<BTreeSet<String>>,
    /// The time until which a drill has stopped it.
    pub stopped_until: Option<UnixTime>,
}

/// The last note of each machine.
pub(super) struct Machines {
    pub(super) own: String,
    notes: BTreeMap<String, SeenNote>,
}

struct SeenNote {
    revision: u64,
    /// The time at which this machine first saw it; `None` if it was old by then.
    seen: Option<Instant>,
    note: MachineNote,
}

impl Machines {
    pub(super) const fn new(own: String) -> Self {
        Self { own, notes: BTreeMap::new() }
    }

    /// Takes the notes of machines from all notes of the database.
    pub(super) fn read(&mut self, notes: &[NoteRow], now: UnixTime) {
        for NoteRow { name, revision, value } in notes {
            let Some(Ok(node)) = MachineNote::KIND.node_in(name).map(str::from_utf8) else {
                continue;
            };
            if self.notes.get(node).is_none_or(|known| known.revision != *revision) {
                // A note that cannot be read still shows that its machine runs.
                let value = MachineNote::decode(value).unwrap_or_default();
                self.insert(node.to_owned(), Versioned { revision: *revision, value }, now);
            }
        }
    }

    /// Takes a new note of a machine.
    pub(super) fn insert(&mut self, node: String, note: Versioned<MachineNote>, now: UnixTime) {
        let Versioned { revision, value: note } = note;
        // The first one may be that of a machine that stopped long ago, so its time counts once.
        let is_recent =
            self.notes.contains_key(&node) || now.since(note.at) <= STOPPED_AFTER.as_secs();
        self.notes.insert(node, SeenNote { revision, seen: is_recent.then(Instant::now), note });
    }

    /// Returns the other machines that run.
    pub(super) fn running(&self) -> impl Iterator<Item = (&String, &MachineState)> {
        let runs = |known: &SeenNote| known.seen.is_some_and(|at| at.elapsed() < STOPPED_AFTER);
        let others = self.notes.iter().filter(move |(node, note)| **node != self.own && runs(note));
        others.map(|(node, known)| (node, &known.note.state))
    }

    /// Returns the other machines that have noted that they lack a key of this purpose: those that run,
    /// and stopped members. `own` is the state of this one.
    pub(super) fn without_key<'a>(
        &'a self,
        purpose: &str,
        own: &'a MachineState,
    ) -> BTreeSet<&'a String> {
        let members = own.members.iter().flatten().filter(|node| **node != self.own);
        let members = members.filter_map(|node| Some((node, &self.notes.get(node)?.note.state)));
        let all = self.running().chain(members);
        let lacking = all.filter(|(_, state)| {
            state.key_purposes.as_ref().is_some_and(|held| !held.contains(purpose))
        });
        lacking.map(|(node, _)| node).collect()
    }

    /// Returns what the notes say of the region's `members`, by node id.
    pub(super) fn noted(&self, members: &BTreeSet<String>) -> BTreeMap<String, NotedMachine> {
        let noted = members.iter().filter_map(|node| {
            let state = &self.notes.get(node)?.note.state;
            let newcomers =
                |known| members.difference(known).take(NEWCOMERS_MAX).cloned().collect();
            let machine = NotedMachine {
                name: state.name.clone().filter(|name| MachineName::new(name).is_ok()),
                newcomers: state.members.as_ref().map(newcomers),
                stopped_until: state.stopped_until,
            };
            Some((node.clone(), machine))
        });
        noted.take(NOTED_MAX).collect()
    }

    /// Returns the words for a machine that runs, in a message. `own` is the state of this one.
    pub(super) fn label(&self, node: &str, own: &MachineState) -> String {
        let mut names = MachineNames::default();
        for (node, state) in self.running().chain([(&self.own, own)]) {
            // Names come from the notes of other machines, and end up in an operator's terminal.
            if let Some(name) = state.name.as_ref().and_then(|name| MachineName::new(name).ok()) {
                // All of them are of one region, so its name is never a part of a label.
                names.insert(node.clone(), String::new(), name);
            }
        }
        names.label(node)
    }

    /// Returns the uses of secrets at all machines, also at those that have stopped.
    pub(super) fn secret_uses(&self) -> impl Iterator<Item = (Fingerprint, UnixTime)> {
        self.notes.values().flat_map(|known| known.note.secret_uses.clone())
    }

    /// Returns the contacts of providers with all machines, also with those that have stopped.
    pub(super) fn contacts(&self) -> impl Iterator<Item = Contacts> {
        self.notes.values().map(|known| known.note.contacts.clone())
    }

    /// Returns the last drill that each machine knows.
    pub(super) fn drills(&self) -> impl Iterator<Item = DrillOutcome> {
        self.notes.values().filter_map(|known| known.note.last_drill.clone())
    }

    /// Returns the proofs of the balancer that each machine knows.
    pub(super) fn balancer_proofs(&self) -> impl Iterator<Item = (String, UnixTime)> {
        self.notes.values().flat_map(|known| known.note.balancer_proofs.clone())
    }

    /// Returns the revision of this machine's last note if `note` is due in its place. Without other
    /// machines, only what must outlast a restart is worth a note.
    pub(super) fn revision_to_replace(&self, note: &MachineNote, is_shared: bool) -> Option<u64> {
        let last = self.notes.get(&self.own);
        let is_old = last.and_then(|last| last.seen).is_none_or(|at| at.elapsed() >= RENEW_EVERY);
        let nothing = MachineNote::default();
        let before = last.map_or(&nothing, |last| &last.note);
        let is_due = !before.secret_uses.keys().eq(note.secret_uses.keys())
            || is_old && (is_shared || before.secret_uses != note.secret_uses)
            || is_old && before.contacts != note.contacts
            || note.contacts.has_news_since(&before.contacts)
            || before.last_drill != note.last_drill
            || before.balancer_proofs != note.balancer_proofs
            || is_shared && before.state != note.state;
        is_due.then(|| last.map_or(0, |last| last.revision))
    }
}
