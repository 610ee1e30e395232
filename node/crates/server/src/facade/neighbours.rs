//! Answers other regions: whether their users are served here, and with a signature for a report.
//! The other nodes of this region learn whether its drill runs here.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_consensus::consensus::{
    StandInAnswer, StandInFuture, StandInQuestion, StandInResponder, control::ControlError,
};
use exequatur_core::{
    fixed::Digest,
    region::{RegionId, RegionNumber},
};
use exequatur_issuance::{drills::Drills, statement::Evidence};
use exequatur_platform::sync::lock;

use super::{router::ActiveFacade, state::SharedState};

/// The time between two signatures for the same region. Each one writes an audit record.
const SIGNED_INTERVAL: Duration = Duration::from_secs(10);

/// Returns whether this node counts a region as lost.
pub(crate) type LossCheck = Box<dyn Fn(RegionNumber) -> bool + Send + Sync>;

/// Answers the questions of other regions.
pub(crate) struct Neighbours {
    facade: ActiveFacade,
    drills: Arc<Drills>,
    is_lost: LossCheck,
    /// The time of the last signature for each region, on the monotonic clock.
    signed: Mutex<BTreeMap<RegionNumber, Duration>>,
}

impl StandInResponder for Neighbours {
    fn answer(&self, from: RegionNumber, question: StandInQuestion) -> StandInFuture<'_> {
        Box::pin(self.answer_to(from, question))
    }
}

impl Neighbours {
    pub(crate) fn new(facade: ActiveFacade, drills: Arc<Drills>, is_lost: LossCheck) -> Self {
        Self { facade, drills, is_lost, signed: Mutex::default() }
    }

    async fn answer_to(
        &self,
        from: RegionNumber,
        question: StandInQuestion,
    ) -> Result<StandInAnswer, ControlError> {
        let facade = self.facade.load();
        let mut known = facade.policy().region_numbers.iter();
        let Some((name, _)) = known.find(|(_, number)| **number == from) else {
            return Err(local_error("this region does not know the region that asks"));
        };
        // Another node of this region asks only whether the drill runs on this one.
        if *name == facade.policy().region {
            let runs = self.drills.is_region_lost().then(StandInAnswer::default);
            return runs.ok_or_else(|| local_error("this node runs no drill of its region"));
        }
        let statement = match question.attest {
            Some(digest) => Some(self.attest(name, from, &digest).await?),
            None => None,
        };
        let home = facade.stand_ins().iter().find(|other| other.policy().region == *name);
        match home {
            Some(home) => Ok(StandInAnswer {
                statement,
                is_lost: (self.is_lost)(from),
                ..home.answer_home(question.begins)
            }),
            // Any region may ask for a signature, also one for which this region is no stand-in.
            None if statement.is_some() => {
                Ok(StandInAnswer { statement, ..StandInAnswer::default() })
            }
            None => Err(local_error(
                "this region is no approved stand-in of the region that asks: see `exequatur approve`",
            )),
        }
    }

    /// Records the digest of another region's report, and signs a statement about it.
    async fn attest(
        &self,
        name: &RegionId,
        from: RegionNumber,
        digest: &Digest,
    ) -> Result<String, ControlError> {
        let facade = self.facade.load();
        let SharedState { audit, clock, .. } = &facade.shared;
        let halted = || local_error("the audit log of the region that was asked is halted");
        // A halted writer cannot vouch for its tree head, which the statement would contain.
        if audit.halted().is_some() {
            return Err(halted());
        }
        if !self.may_sign(from, clock.monotonic()) {
            return Err(local_error(&format!(
                "the other region signs at most one report in {} s: repeat the command after that time",
                SIGNED_INTERVAL.as_secs()
            )));
        }
        let failed = |error: &dyn std::fmt::Display| ControlError::Local(error.to_string());
        let iss = facade.policy().issuer.clone();
        let evidence = Evidence::record(audit, name, digest, iss, clock.now()).await;
        let evidence = evidence.map_err(|error| failed(&error))?.ok_or_else(halted)?;
        let signed = facade.issuer.sign_evidence(&evidence).await;
        Ok(signed.map_err(|error| failed(&error))?.as_str().to_owned())
    }

    /// Returns whether a region may get another signature at `now`.
    fn may_sign(&self, from: RegionNumber, now: Duration) -> bool {
        let mut signed = lock(&self.signed);
        let last = signed.get(&from);
        let may = last.is_none_or(|last| now.saturating_sub(*last) >= SIGNED_INTERVAL);
        if may {
            signed.insert(from, now);
        }
        may
    }
}

fn local_error(text: &str) -> ControlError {
    ControlError::Local(text.to_owned())
}
