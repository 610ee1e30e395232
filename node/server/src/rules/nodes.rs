//! The notes by which the nodes of a region tell each other their versions of the rules.
//!
//! A note also says how long its node applies the state that it has confirmed. Other nodes wait for
//! this time, measured with their own clock from the moment at which they first see the note,
//! because the wall clocks of two nodes may differ.

use std::{collections::BTreeMap, time::Duration};

use exequatur_core::time::{Moment, Ttl, UnixTime};
use exequatur_policy::rollout::RulesVersion;
use exequatur_store::{Note, ROLLOUT_NOTE};
use serde::{Deserialize, Serialize};

/// The name of the note with the state of the roll-out.
pub(super) const ROLLOUT: &[u8] = ROLLOUT_NOTE;
/// The beginning of the name of a node's note. The number of the node's audit log follows.
const NODE: &str = "rules of ";

/// The time by which other nodes wait longer than a node applies a state.
const MARGIN: Duration = Duration::from_secs(3);
/// The time after which a silent node no longer prevents the start of a roll-out.
const GONE_AFTER: Duration = Duration::from_secs(150);

/// The versions of the rules on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRules {
    /// The number of the node's audit log, in hexadecimal digits.
    pub node: String,
    /// The installed version.
    pub installed: RulesVersion,
    /// The next version, if the node has one.
    pub next: Option<RulesVersion>,
    /// The last state of the roll-out that the node applies.
    pub confirmed: u64,
    /// The time for which the node applies this state without another note.
    pub lease: Ttl,
    /// The time of this note.
    pub at: UnixTime,
}

/// The last note of each node, by its name: its revision, and when this node first saw it. The time
/// is `None` if the note was too old already.
#[derive(Debug, Default)]
pub(super) struct SeenNotes(BTreeMap<Vec<u8>, (u64, Option<Duration>)>);

impl NodeRules {
    /// Returns the name of the node's note.
    pub(super) fn name(node: &str) -> Vec<u8> {
        format!("{NODE}{node}").into_bytes()
    }

    /// Returns whether the node has a version.
    pub(super) fn has(&self, version: &RulesVersion) -> bool {
        self.installed == *version || self.next.as_ref() == Some(version)
    }
}

impl SeenNotes {
    /// Reads the notes of all nodes that are not gone. Also returns whether all of them apply the
    /// state with this revision. `now` is a time after the notes were read.
    pub(super) fn read(
        &mut self,
        notes: &[Note],
        revision: u64,
        now: Moment,
    ) -> (Vec<NodeRules>, bool) {
        let (mut nodes, mut agreed) = (Vec::new(), true);
        for note in notes.iter().filter(|note| note.name.starts_with(NODE.as_bytes())) {
            let Ok(node) = serde_json::from_slice::<NodeRules>(&note.value) else { continue };
            let Some(silent) = self.silent(note, node.at, now) else { continue };
            let lease = Duration::from_secs(node.lease.seconds().into());
            agreed &= node.confirmed >= revision || silent > lease + MARGIN;
            nodes.push(node);
        }
        (nodes, agreed)
    }

    /// Returns the time since a note was first seen; `None` if its node is gone.
    fn silent(&mut self, note: &Note, at: UnixTime, now: Moment) -> Option<Duration> {
        let known = self.0.get(&note.name).copied();
        let seen = match known {
            Some((revision, seen)) if revision == note.revision => seen,
            // The node has just written it.
            Some(_) => Some(now.boottime),
            // It may be that of a node that left long ago, so its time counts once.
            None => {
                let age = now.unix_time().since(at);
                (age <= GONE_AFTER.as_secs()).then_some(now.boottime)
            }
        };
        self.0.insert(note.name.clone(), (note.revision, seen));
        Some(now.boottime.saturating_sub(seen?)).filter(|silent| *silent <= GONE_AFTER)
    }
}
