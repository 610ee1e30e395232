//! `[revocation]`: the maximum age of the revocation view. A `[[resource]]` may be stricter.

use exequatur_core::time::Ttl;
use exequatur_ledger::freshness::{Bounds, OnStale};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    key::{At, Key},
    lifetime::token_ttl,
    scalar::Period,
};

const LOCAL_SECONDS_MAX: u32 = 86_400;

#[derive(Deserialize, JsonSchema)]
pub(super) struct RevocationTable {
    /// Age at which the revocation view is stale. The region then refuses cross-border requests.
    #[schemars(extend("default" = "10s"))]
    pub(super) max_staleness: Key<Period>,
    /// Whether requests for this region's own users are served ("local") or refused while the view
    /// is stale.
    #[schemars(extend("default" = "local"))]
    pub(super) on_stale: Key<StaleMode>,
    /// Maximum lifetime of tokens issued while the view is stale; at most 1h.
    #[schemars(extend("default" = "60s"))]
    pub(super) stale_ttl: Key<Period>,
    /// Age of the view at which "local" ends and the region refuses every request; at most 24h.
    #[schemars(extend("default" = "1h"))]
    pub(super) local_max: Key<Period>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum StaleMode {
    Local,
    Refuse,
}

/// Reads `[revocation]`.
pub(super) fn region(key: &Key<RevocationTable>, report: &mut Report<'_>) -> Option<Bounds> {
    let table = key.at()?;
    let max_staleness = staleness(&table.max_staleness.duration()?, report);
    let local_max = table.local_max.duration()?;
    if local_max.value.seconds() > LOCAL_SECONDS_MAX {
        report.error(&local_max.location, "`local_max` must be at most 24h", None);
    }
    let stale_ttl = token_ttl(&table.stale_ttl.duration()?, report);
    let on_stale = match table.on_stale.get()? {
        StaleMode::Refuse => OnStale::Refuse,
        StaleMode::Local => {
            check_begins(&local_max, max_staleness, report);
            OnStale::Local { stale_ttl: stale_ttl?, local_max: local_max.value }
        }
    };
    Some(Bounds { max_staleness, on_stale })
}

pub(super) fn staleness(own: &At<Ttl>, report: &mut Report<'_>) -> Ttl {
    if own.value.seconds() == 0 {
        report.error(&own.location, "`max_staleness` must be at least 1s", None);
    }
    own.value
}

/// Checks that local mode, which begins when the view is stale, does not end before that.
pub(super) fn check_begins(local_max: &At<Ttl>, max_staleness: Ttl, report: &mut Report<'_>) {
    if local_max.value <= max_staleness {
        let message = format!(
            "`local_max` is {}, but must be longer than `max_staleness`, which is {max_staleness}",
            local_max.value
        );
        let hint =
            "raise local_max, or write on_stale = \"refuse\" and remove local_max".to_owned();
        report.error(&local_max.location, message, Some(hint));
    }
}
