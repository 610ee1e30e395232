//! `exequatur subject erase`: orders an erasure, carries it out in every region that answers, and prints
//! the receipt.

use exequatur_audit::ErasureCounts;
use exequatur_core::region::RegionId;
use exequatur_privacy::{ErasureState, Receipt, RegionReceipt};
use exequatur_server::admin::{
    erasures::{OrderErasure, ShowErasure},
    subjects::EraseSubject,
};
use futures_util::{StreamExt as _, stream};

use super::{
    Person,
    print::{degraded_by, write_lines},
    search::{REGIONS_AT_ONCE, Search},
};
use crate::{CliError, Exit, Output};

/// The time for which the node waits for the ledger and for the regions' confirmations.
const WAIT_SECONDS: u32 = 10;

pub(super) fn run(person: &Person, output: &mut Output<'_>) -> Result<(), CliError> {
    let receipt = Search::run(person, "the regions erase", erase)?;
    output.result(&receipt, |out| write_lines(out, &receipt.lines()))?;
    degraded_by(&receipt.faults())
}

async fn erase(search: &Search) -> Result<Receipt, CliError> {
    if let Some(home) = &search.guest_of {
        // An erasure here would remove the only link, and leave the person's data at home.
        let text = format!(
            "nothing was erased, because the pseudonym is that of a user of {home}. `exequatur subject \
             report --pseudonym` shows the id with which {home} can erase the person in all regions"
        );
        return Err(CliError::new(Exit::Refused, text));
    }
    // The orders come first, so that the erasure goes on if this command is interrupted.
    let mut orders = Vec::new();
    for searched in &search.scope.issuers {
        let order = OrderErasure {
            issuer: searched.issuer.clone(),
            tenant: searched.tenant.clone(),
            value: search.id.clone(),
        };
        orders.push(search.send(&order).await?.id);
    }
    // Every region is asked. So a repeated command needs no trace of a visit, and the audit records of
    // the command do not show where the person has been.
    let asked = search.processing.regions.keys().map(|region| erase_in(search, region.clone()));
    let regions = stream::iter(asked).buffer_unordered(REGIONS_AT_ONCE).collect().await;
    let shown = orders.into_iter().map(|id| show(search, id));
    let states: Vec<_> = stream::iter(shown).buffer_unordered(REGIONS_AT_ONCE).collect().await;
    Ok(Receipt::new(&search.processing, &search.scope, regions, &states))
}

async fn erase_in(search: &Search, region: RegionId) -> (RegionId, RegionReceipt) {
    let mut counts = ErasureCounts::default();
    let mut after = None;
    loop {
        match search.send(&EraseSubject(search.step(&region, after))).await {
            Ok(erased) => {
                counts.extend(erased.counts);
                after = erased.next;
            }
            Err(error) => return (region, RegionReceipt::new(counts, Some(error.to_string()))),
        }
        if after.is_none() {
            return (region, RegionReceipt::new(counts, None));
        }
    }
}

async fn show(search: &Search, id: String) -> Result<ErasureState, String> {
    let state = search.send(&ShowErasure { id, wait_seconds: WAIT_SECONDS }).await;
    state.map_err(|error| error.to_string())
}
