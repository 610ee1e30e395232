//! The names by which operators know machines, and what follows if a machine is silent. The ledger and
//! certificates know only node ids.
//!
//! Each machine chooses its own name, so a name proves nothing and need not be unique: a pod has the
//! name of the pod that it replaces, and two regions may run the same chart. No decision depends on one.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use exequatur_ledger::membership::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum length of a name in bytes: `HOST_NAME_MAX` of Linux.
const NAME_BYTES_MAX: usize = 64;

/// The name of a machine: up to 64 ASCII letters, digits, `-`, `.` and `_`. Other nodes send their
/// names, so this excludes all that a terminal, a shell or a page would interpret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
pub struct MachineName(String);

/// The reason why a text is no [`MachineName`]. It does not quote the text, which may be another node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum MachineNameError {
    #[error("a machine's name has 1 to {NAME_BYTES_MAX} characters")]
    Length,
    #[error(
        "a machine's name has only ASCII letters, digits, `-`, `.` and `_`, and begins with a letter or a digit"
    )]
    Character,
    #[error("a machine's name must not be 16 hexadecimal digits, like the id of a node")]
    LikeNodeId,
}

impl MachineName {
    /// Checks a name.
    ///
    /// # Errors
    /// See [`MachineNameError`].
    pub fn new(text: &str) -> Result<Self, MachineNameError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if text.is_empty() || text.len() > NAME_BYTES_MAX {
            Err(MachineNameError::Length)
        } else if !text.bytes().all(is_allowed) || text.starts_with(['-', '.', '_']) {
            Err(MachineNameError::Character)
        } else if NodeId::from_hex(text).is_some() {
            // Otherwise a machine could pose as another one in messages and commands.
            Err(MachineNameError::LikeNodeId)
        } else {
            Ok(Self(text.to_owned()))
        }
    }

    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for MachineName {
    type Error = MachineNameError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::new(&text)
    }
}

impl fmt::Display for MachineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The reason why the figures of a region lack requests to one of its machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FigureGap {
    /// The machine did not answer.
    Silent,
    /// The machine has started since the counting began, and has lost what it had counted before.
    Restarted,
    /// The machine has not loaded the candidate that is being tried.
    NotLoaded,
}

impl FigureGap {
    /// Returns the reason as the rest of a sentence whose subject is the machine.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Silent => "did not answer",
            Self::Restarted => "counts only since its last start",
            Self::NotLoaded => "has not loaded the candidate",
        }
    }
}

/// What it means for its region that a machine does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Absence {
    /// The region has one machine less than it had.
    Missing,
    /// Another machine has joined the region since. The silent node remains a member for a day.
    Replaced,
}

impl Absence {
    /// Judges the silent machines of a region. Each comes with the members that have joined since it last
    /// ran, and each of those replaces one machine at most.
    #[must_use]
    pub fn judge(silent: BTreeMap<String, BTreeSet<String>>) -> BTreeMap<String, Self> {
        let mut silent = Vec::from_iter(silent);
        // The machine that stopped last has the fewest newcomers, and chooses first.
        silent.sort_by_key(|(_, newcomers)| newcomers.len());
        let mut taken = BTreeSet::new();
        let judged = silent.into_iter().map(|(node, newcomers)| {
            let is_replaced = newcomers.into_iter().any(|newcomer| taken.insert(newcomer));
            (node, if is_replaced { Self::Replaced } else { Self::Missing })
        });
        judged.collect()
    }
}

/// The known names of some machines, each with its region, by node id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MachineNames(BTreeMap<String, (String, MachineName)>);

/// The reason why an operator's text selects no machine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectionError {
    /// No machine is known by the text.
    #[error(
        "no machine is known as `{0}`: give a name or a node id that `exequatur status --verbose` lists"
    )]
    Unknown(String),
    /// Several machines have the name.
    #[error("`{text}` is the name of several machines: give the id of {}", .machines.join(", or of "))]
    Ambiguous {
        /// The operator's text.
        text: String,
        /// The id and the region of each machine.
        machines: Vec<String>,
    },
}

impl MachineNames {
    /// Adds the name of a node's machine.
    pub fn insert(&mut self, node: String, region: String, name: MachineName) {
        self.0.insert(node, (region, name));
    }

    /// Returns the name of a node's machine.
    #[must_use]
    pub fn name(&self, node: &str) -> Option<&MachineName> {
        self.0.get(node).map(|(_, name)| name)
    }

    /// Returns the shortest words that tell a machine from all others: `eu-2`, `eu-central/exequatur-0`,
    /// `node 178fa89a13ccd1a7 (eu-2)`, or without a name `node 178fa89a13ccd1a7`.
    #[must_use]
    pub fn label(&self, node: &str) -> String {
        let Some((region, name)) = self.0.get(node) else { return format!("node {node}") };
        if self.matching(None, name.as_str()).count() == 1 {
            name.to_string()
        } else if self.matching(Some(region), name.as_str()).count() == 1 {
            format!("{region}/{name}")
        } else {
            format!("node {node} ({name})")
        }
    }

    /// Adds the machine's name to the first `node ID` or `voter ID` of each machine in a sentence.
    /// Consensus writes such sentences, and knows no names.
    #[must_use]
    pub fn annotate(&self, sentence: &str) -> String {
        let mut sentence = sentence.to_owned();
        for (node, (_, name)) in &self.0 {
            let mentions = [format!("node {node}"), format!("voter {node}")];
            if let Some(mention) = mentions.iter().find(|mention| sentence.contains(*mention)) {
                sentence = sentence.replacen(mention, &format!("{mention} ({name})"), 1);
            }
        }
        sentence
    }

    /// Returns the node id of the only machine that `NAME` or `REGION/NAME` selects.
    ///
    /// # Errors
    /// No machine or several machines have that name.
    pub fn select(&self, text: &str) -> Result<&str, SelectionError> {
        let (region, name) =
            text.split_once('/').map_or((None, text), |(region, name)| (Some(region), name));
        let found: Vec<_> = self.matching(region, name).collect();
        match found.as_slice() {
            [] => Err(SelectionError::Unknown(text.to_owned())),
            [(node, _)] => Ok(*node),
            several => {
                let machines =
                    several.iter().map(|(node, region)| format!("node {node} in {region}"));
                Err(SelectionError::Ambiguous {
                    text: text.to_owned(),
                    machines: machines.collect(),
                })
            }
        }
    }

    /// Returns the id and the region of each machine with a name.
    fn matching(&self, region: Option<&str>, name: &str) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(move |(node, (its_region, its_name))| {
            let matches =
                its_name.as_str() == name && region.is_none_or(|region| region == its_region);
            matches.then_some((node.as_str(), its_region.as_str()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names() -> MachineNames {
        let mut names = MachineNames::default();
        for (node, region, name) in [
            ("a1", "eu", "eu-1"),
            ("a2", "eu", "pod-0"),
            ("b1", "us", "pod-0"),
            ("b2", "us", "twin"),
            ("b3", "us", "twin"),
        ] {
            names.insert(node.to_owned(), region.to_owned(), MachineName::new(name).unwrap());
        }
        names
    }

    #[test]
    fn a_name_has_nothing_that_a_terminal_or_a_command_would_interpret() {
        for name in ["eu-2", "EU2.prod.example", "exequatur_0", "7", &"a".repeat(64)] {
            assert_eq!(MachineName::new(name).unwrap().as_str(), name);
        }
        for (text, error) in [
            ("", MachineNameError::Length),
            (&"a".repeat(65), MachineNameError::Length),
            ("eu 2", MachineNameError::Character),
            ("eu/2", MachineNameError::Character),
            ("--yes", MachineNameError::Character),
            ("\u{1b}[2J", MachineNameError::Character),
            ("<b>", MachineNameError::Character),
            ("\u{435}u-2", MachineNameError::Character),
            ("178fa89a13ccd1a7", MachineNameError::LikeNodeId),
        ] {
            assert_eq!(MachineName::new(text), Err(error), "{text}");
            assert!(serde_json::from_value::<MachineName>(text.into()).is_err(), "{text}");
        }
    }

    #[test]
    fn labels_tell_machines_with_the_same_name_apart() {
        let labels = ["a1", "a2", "b1", "b2", "b3", "c1"].map(|node| names().label(node));
        let expected =
            ["eu-1", "eu/pod-0", "us/pod-0", "node b2 (twin)", "node b3 (twin)", "node c1"];
        assert_eq!(labels, expected);
    }

    #[test]
    fn only_an_unambiguous_name_selects_a_machine() {
        let names = names();
        for (text, node) in [("eu-1", "a1"), ("eu/eu-1", "a1"), ("us/pod-0", "b1")] {
            assert_eq!(names.select(text), Ok(node));
        }
        for text in ["eu-9", "us/eu-1", "", "/"] {
            assert_eq!(names.select(text), Err(SelectionError::Unknown(text.to_owned())));
        }
        assert!(matches!(names.select("us/twin"), Err(SelectionError::Ambiguous { .. })));
        let expected = "`pod-0` is the name of several machines: give the id of node a2 in eu, or of \
                        node b1 in us";
        assert_eq!(names.select("pod-0").unwrap_err().to_string(), expected);
    }

    #[test]
    fn a_new_machine_replaces_one_that_had_stopped_before_it_joined() {
        use Absence::{Missing, Replaced};
        for (case, silent, expected) in [
            ("no new machine", &[("a", "")][..], &[Missing][..]),
            ("one for one", &[("a", "x")], &[Replaced]),
            ("one for two", &[("a", "x"), ("b", "x")], &[Replaced, Missing]),
            ("one after the other", &[("a", "xy"), ("b", "x")], &[Replaced, Replaced]),
            ("the new one stops too", &[("a", "x"), ("x", "")], &[Replaced, Missing]),
        ] {
            let silent = silent.iter().map(|(node, newcomers)| {
                ((*node).to_owned(), newcomers.chars().map(String::from).collect())
            });
            let judged = Vec::from_iter(Absence::judge(silent.collect()).into_values());
            assert_eq!(judged, expected, "{case}");
        }
    }

    #[test]
    fn a_sentence_gets_each_name_once_and_keeps_its_commands() {
        let sentence = "node a1 has lost data: remove node a1, or run `acknowledge-loss a1`";
        let expected = "node a1 (eu-1) has lost data: remove node a1, or run `acknowledge-loss a1`";
        assert_eq!(names().annotate(sentence), expected);
        assert_eq!(names().annotate("voter b2, voter c1"), "voter b2 (twin), voter c1");
    }
}
