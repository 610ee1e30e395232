//! A step that `exequatur status` advises: what an operator does, and where.
//!
//! A step is data, so that a program can take exactly the step that a person reads.

use std::fmt;

use exequatur_core::shell::word;
use serde::Serialize;

use super::text::printable;

/// The step that an operator should take next.
///
/// Its text is the command and, after two spaces, the place and the note in parentheses:
/// `exequatur region return eu-central  (in another region than eu-central)`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NextStep {
    /// What the operator does.
    pub action: Action,
    /// Where the operator does it.
    pub place: Place,
    /// A condition or an alternative, for people. A program needs only the other fields.
    pub note: Option<String>,
}

/// A command with its arguments, or work on a machine that no command does. Regions are given by name,
/// and nodes by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Action {
    /// `exequatur status` at a place that knows more. There, it does not advise this action for the
    /// same fault again.
    Status,
    /// Nothing: the nodes are at work. The operator asks again later.
    Wait,
    /// Start the nodes at the place that do not run, or repair their network.
    StartNodes,
    /// Repair what the reason of this health check of `/readyz` names.
    Repair { check: String },
    /// `exequatur help ERROR_ID`, and then the repair that it names.
    Explain { error_id: String },
    /// `exequatur audit new-origin`
    NewAuditOrigin,
    /// `exequatur plan`
    Plan,
    /// `exequatur config check`
    CheckConfig,
    /// `exequatur apply`
    Apply,
    /// `exequatur approve REGION`
    Approve { region: String },
    /// `exequatur approve REGION --fingerprint FINGERPRINT`, with the fingerprint that the operators of
    /// that region give.
    ApproveRequest { region: String },
    /// `exequatur region evacuate REGION`, which chooses a stand-in that is ready.
    Evacuate { region: String },
    /// `exequatur region evacuate REGION --older-copy`
    AcceptOlderCopy { region: String },
    /// `exequatur region return REGION`
    Return { region: String },
    /// `exequatur node drain --leadership-only --to NODE`
    TransferLeadership { to: String },
    /// `exequatur region invite NAME --jurisdiction JURISDICTION --tiebreaker`
    InviteTiebreaker,
    /// `exequatur region invite REGION`, for a region that returns with a new identity key.
    InviteAgain { region: String },
    /// `exequatur recover FILE --shares A B --invite INVITE`, with the region's backup and that invite.
    RecoverByInvite,
}

/// The place at which an operator takes a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Place {
    /// The machine that was asked.
    Here,
    /// Another machine.
    Machine {
        /// The id of its node.
        node: String,
        /// Its region.
        region: String,
        /// The words by which `exequatur status` names it.
        label: String,
    },
    /// Any machine of a region.
    Region {
        /// The name of the region.
        region: String,
    },
    /// Any machine of a region in service, other than one.
    AnyRegionBut {
        /// The name of the region in which the step would not work.
        region: String,
    },
}

impl NextStep {
    pub(super) const fn new(action: Action, place: Place) -> Self {
        Self { action, place, note: None }
    }

    pub(super) const fn here(action: Action) -> Self {
        Self::new(action, Place::Here)
    }

    pub(super) fn noting(self, note: impl Into<String>) -> Self {
        Self { note: Some(note.into()), ..self }
    }
}

impl Action {
    /// Returns the arguments of `exequatur`. Words in capitals are for the operator to replace. After
    /// work that no command does, the operator runs `status`.
    #[must_use]
    pub fn arguments(&self) -> Vec<String> {
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        match self {
            Self::Status | Self::Wait | Self::StartNodes | Self::Repair { .. } => {
                words(&["status"])
            }
            Self::Explain { error_id } => words(&["help", error_id]),
            Self::NewAuditOrigin => words(&["audit", "new-origin"]),
            Self::Plan => words(&["plan"]),
            Self::CheckConfig => words(&["config", "check"]),
            Self::Apply => words(&["apply"]),
            Self::Approve { region } => words(&["approve", region]),
            Self::ApproveRequest { region } => {
                words(&["approve", region, "--fingerprint", "FINGERPRINT"])
            }
            Self::Evacuate { region } => words(&["region", "evacuate", region]),
            Self::AcceptOlderCopy { region } => {
                words(&["region", "evacuate", region, "--older-copy"])
            }
            Self::Return { region } => words(&["region", "return", region]),
            Self::TransferLeadership { to } => {
                words(&["node", "drain", "--leadership-only", "--to", to])
            }
            Self::InviteAgain { region } => words(&["region", "invite", region]),
            Self::RecoverByInvite => {
                words(&["recover", "FILE", "--shares", "A", "B", "--invite", "INVITE"])
            }
            Self::InviteTiebreaker => words(&[
                "region",
                "invite",
                "NAME",
                "--jurisdiction",
                "JURISDICTION",
                "--tiebreaker",
            ]),
        }
    }
}

impl Place {
    /// Returns the place as the end of a sentence, or `None` for the machine that was asked.
    fn phrase(&self) -> Option<String> {
        match self {
            Self::Here => None,
            // Such a label begins with the region already.
            Self::Machine { label, .. } if label.contains('/') => Some(format!("on {label}")),
            Self::Machine { label, region, .. } => Some(format!("on {label} in {region}")),
            Self::Region { region } => Some(format!("in {region}")),
            Self::AnyRegionBut { region } => Some(format!("in another region than {region}")),
        }
    }
}

impl fmt::Display for NextStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = match (&self.action, &self.place) {
            (Action::Wait, _) => Some("again".to_owned()),
            (Action::StartNodes, Place::Region { region }) => {
                Some(format!("after you have started the nodes of {region}"))
            }
            (Action::StartNodes, place) => {
                let place = place.phrase().unwrap_or_else(|| "here".to_owned());
                Some(format!("{place}: start its node if it does not run"))
            }
            (Action::Repair { check }, place) => Some(match place.phrase() {
                Some(place) => {
                    format!("{place}: repair what the health check {check} says there")
                }
                None => format!("after you have repaired what the health check {check} says"),
            }),
            (_, place) => place.phrase(),
        };
        let arguments = Vec::from_iter(self.action.arguments().iter().map(|value| word(value)));
        let mut text = format!("exequatur {}", arguments.join(" "));
        let remarks: Vec<String> = place.into_iter().chain(self.note.clone()).collect();
        if !remarks.is_empty() {
            text = format!("{text}  ({})", remarks.join(", "));
        }
        // The names of checks come from another node, and could contain control characters.
        f.write_str(&printable(&text))
    }
}
