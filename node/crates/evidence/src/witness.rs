//! Cosigns the heads of other regions' audit logs (C2SP tlog-cosignature) if the region is one of
//! the federation's witnesses. A cosignature shows auditors that this region's ledger has the
//! head. The ledger checked the consistency of each head when it applied it, and marks those
//! that witnesses cosign ([`Ledger::heads_to_cosign`](exequatur_ledger::Ledger::heads_to_cosign)).

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_consensus::{
    consensus::{Answer, Consensus},
    identity::{LedgerSignError, sign_for_ledger},
};
use exequatur_core::fixed::List;
use exequatur_issuance::keyring::{Signers, thumbprint};
use exequatur_ledger::{
    Command, Cosign, Cosignature, HeadToCosign, KeyPurpose, LogName, Objection, Outcome, Rejection,
    cosignature_message,
};
use exequatur_platform::{
    clock::{Clock, every},
    failpoint,
};

/// The interval at which marked heads are cosigned. With a shorter one, a witness of many logs would
/// propose more commands with fewer cosignatures.
const INTERVAL: Duration = Duration::from_secs(1);

/// Cosigns the heads of other regions' audit logs.
pub struct Witness {
    /// Raft, whose ledger contains the heads.
    pub consensus: Arc<Consensus>,
    /// The signers. The one for witness keys cosigns the heads.
    pub signers: Signers,
    /// The clock for the time in a cosignature.
    pub clock: Arc<dyn Clock>,
}

impl Witness {
    /// Cosigns marked heads periodically. This method never returns.
    pub async fn run(self) -> Infallible {
        let mut ticks = every(INTERVAL);
        let mut last = None;
        loop {
            ticks.tick().await;
            let cosign = match self.cosign(last).await {
                Ok(Some(cosign)) => cosign,
                Ok(None) => continue,
                Err(error) => {
                    tracing::warn!(%error,
                        "cannot cosign the audit logs of other regions: the node tries again");
                    continue;
                }
            };
            // One command has room for a limited number of cosignatures. The next one continues
            // after this log, so that every log gets its turn.
            last = cosign.cosignatures.items().last().map(|cosignature| cosignature.log);
            failpoint!("cosign");
            match self.consensus.propose(Command::Cosign(cosign)).await {
                // After a refusal, another head has been marked in the meantime.
                Ok(
                    Answer::Decided {
                        outcome:
                            Outcome::Applied
                            | Outcome::Duplicate
                            | Outcome::Refused(Objection::WrongState),
                        ..
                    }
                    | Answer::Rejected(Rejection::Objection(Objection::WrongState)),
                ) => {}
                Ok(answer) => tracing::warn!(?answer, "the ledger rejected a cosignature"),
                Err(error) => tracing::debug!(%error,
                    "cannot submit a cosignature of an audit log: the node tries again"),
            }
        }
    }

    /// Returns the cosignatures for the next heads after the log `last`, or `None` if there are none
    /// or the region's witness key is not published yet.
    async fn cosign(&self, last: Option<LogName>) -> Result<Option<Cosign>, LedgerSignError> {
        failpoint!("heads-not-cosigned", Ok(None));
        let Some(signer) = self.signers.for_purpose(KeyPurpose::Witness) else { return Ok(None) };
        let Some(kid) = thumbprint(signer.key_id().as_str()) else { return Ok(None) };
        let ledger = self.consensus.ledger();
        let own = self.consensus.own();
        // The ledger accepts a cosignature only by a key that it knows.
        let published = ledger.key(own.region, kid).is_some_and(|row| row.is_current());
        let Some(id) = ledger.id().filter(|_| published) else { return Ok(None) };
        let mut cosignatures = Vec::new();
        for HeadToCosign { log, head, at } in ledger.heads_to_cosign(own, last, self.clock.now()) {
            let message = cosignature_message(&id.cluster, log, &head, at);
            let signature = sign_for_ledger(signer.as_ref(), &message).await?;
            cosignatures.push(Cosignature { log, head, at, signature });
        }
        let cosignatures = List::new(cosignatures).unwrap_or_default();
        let none = cosignatures.items().is_empty();
        Ok((!none).then_some(Cosign { kid, cosignatures }))
    }
}
