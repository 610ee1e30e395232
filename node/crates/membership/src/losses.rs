//! Gives the audit writer what it needs to handle lost records.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_consensus::consensus::Consensus;
use exequatur_core::time::UnixTime;
use exequatur_issuance::audit::{Federation, LossParts, LossSettings, OutboxRow};
use exequatur_ledger::{Mode, Revoke, Target};
use exequatur_platform::{
    entropy::EntropyError, failpoint, seams::Seams, telemetry::health::Health,
};
use exequatur_policy::config::CompiledConfig;
use exequatur_revocation::Outbox;
use exequatur_store::{Head, LogId};
use tokio::sync::watch;

use crate::configured::LoadedConfig;

/// The ledger and the outbox of a node.
struct NodeFederation {
    consensus: Arc<Consensus>,
    outbox: Outbox,
}

impl Federation for NodeFederation {
    fn anchors(&self) -> BTreeMap<LogId, (Head, UnixTime)> {
        let ledger = self.consensus.ledger();
        let region = self.consensus.own().region;
        let logs = ledger.logs().filter(|(name, _)| name.region == region);
        logs.map(|(name, row)| {
            let head = Head::from(row.anchor.head);
            (LogId(name.log), (head, row.anchor.anchored_at))
        })
        .collect()
    }

    fn cut_off(&self, targets: Vec<(Target, UnixTime)>) -> Result<Vec<OutboxRow>, EntropyError> {
        failpoint!("loss-ends-nothing", Ok(Vec::new()));
        let owner = self.consensus.own().region;
        let mode = Mode::Cutoff;
        let revoke = |(target, expires_at)| Revoke { owner, target, mode, expires_at };
        Ok(self.outbox.draft(targets.into_iter().map(revoke).collect())?.rows())
    }
}

/// Returns the parts with which the audit writer ends the tokens of lost records. They follow the revision
/// in `configured`. For `recovered_at`, see [`LossParts::recovered_at`].
pub fn loss_parts(
    configured: watch::Receiver<Arc<LoadedConfig>>,
    consensus: &Arc<Consensus>,
    outbox: &Outbox,
    health: &Health,
    seams: &Seams,
    recovered_at: Option<UnixTime>,
) -> LossParts {
    let settings = move || {
        let CompiledConfig { policy, settings, .. } = &configured.borrow().compiled;
        let refreshing = policy.clients.values().filter(|client| client.refresh_for.is_some());
        LossSettings {
            on_loss: settings.audit.on_loss,
            keep: settings.audit.keep,
            refreshing_clients: refreshing.map(|client| client.id.number()).collect(),
        }
    };
    let consensus = Arc::clone(consensus);
    let outbox = outbox.clone();
    LossParts {
        federation: Box::new(NodeFederation { consensus, outbox }),
        clock: Arc::clone(&seams.clock),
        settings: Box::new(settings),
        health_check: health.add_check("audit_loss"),
        recovered_at,
    }
}
