//! The consent to weakening guarantees. [`WeakeningConsent`] has the rules.
//!
//! The consent is part of the revision pointer. So all machines see it, and the write that makes the next
//! revision also ends it. The node does not check the sentences when it gets them, and so compiles nothing
//! for the role `privacy`: a consent to sentences that no change has permits nothing.

use exequatur_admin_api::{AdminError, RecordedAction, model::Plan};
use exequatur_platform::clock::rfc3339;
use exequatur_policy::revision::{RevisionPointer, WeakeningConsent};

use super::{
    Revisions,
    apply::OUTRUN,
    plan::{ComparedPlan, refused},
};

/// The next step on a machine that has no revision pointer in which to keep a consent.
const APPLY_FIRST: &str = "The database has no revision, which a consent needs: first apply files that \
    keep the guarantees of this machine's last copy";

/// Returns the next step after the refusal of a change that weakens guarantees without consent.
pub(super) fn next_step(compared: &ComparedPlan) -> String {
    if compared.plan.revision.is_none() {
        return APPLY_FIRST.to_owned();
    }
    let command = match compared.rollback_to {
        Some(number) => format!("`exequatur config weaken --rollback {number} --reason TEXT`"),
        None => "`exequatur config weaken --reason TEXT` with the same files".to_owned(),
    };
    format!("No flag permits that. An operator with the role `privacy` must first run {command}")
}

/// Returns the lines in which the audit log has the weakenings of a change, and the consent to them.
pub(super) fn describe_weakenings(plan: &Plan) -> Vec<String> {
    let consent = plan.weakening_consent.iter().map(|WeakeningConsent { operator, at, .. }| {
        format!("consent to the weakening: by {operator} at {}", rfc3339(*at))
    });
    weakening_lines(&plan.weakens).chain(consent).collect()
}

fn weakening_lines(weakenings: &[String]) -> impl Iterator<Item = String> {
    weakenings.iter().map(|sentence| format!("weakens a guarantee: {sentence}"))
}

impl Revisions {
    /// Returns the consent that the next revision can use.
    pub(super) fn open_consent(&self) -> Option<WeakeningConsent> {
        let (_, head) = self.head.as_ref()?;
        let now = self.parts.seams.clock.now();
        head.consent.clone().filter(|consent| consent.is_open(self.number_after(head.number), now))
    }

    /// Records and saves the consent to `weakenings` of the revision `seen`. It replaces an earlier one.
    pub(super) async fn weaken(
        &mut self,
        action: &RecordedAction,
        seen: u64,
        weakenings: &[String],
    ) -> Result<WeakeningConsent, AdminError> {
        let Some((before, head)) = self.head.clone() else {
            return Err(refused(format!("nothing was changed. {APPLY_FIRST}")));
        };
        if head.number != seen {
            return Err(refused(format!(
                "nothing was changed: the consent is to a change of revision {seen}, but revision {} is \
                 in force. Run the command again",
                head.number
            )));
        }
        let number = self.number_after(head.number);
        let now = self.parts.seams.clock.now();
        let consent = WeakeningConsent::new(weakenings, number, action.operator(), now);
        let target = format!("consent {} for revision {number}", consent.weakenings);
        action.describe(&target, &Vec::from_iter(weakening_lines(weakenings))).await?;
        action.set_target(target);
        let next = RevisionPointer { consent: Some(consent.clone()), ..head };
        match self.replace_pointer(before, &next).await {
            Ok(Some(_)) => Ok(consent),
            Ok(None) => Err(refused(OUTRUN)),
            Err(error) => Err(AdminError::local(format!(
                "the consent may or may not be saved, because {error}: `exequatur status` shows one that is"
            ))),
        }
    }
}
