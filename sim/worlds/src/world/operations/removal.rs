//! Removes the last of three regions by the steps of the documentation, while a fault occurs.

use std::time::Duration;

use exequatur_admin_api::CallError;
use exequatur_server::admin::{
    agreements::GetRemovalProposal, nodes::RemoveNode, status::GetStatus,
};
use futures_util::future::try_join;
use rand::{RngExt as _, rngs::SmallRng};
use tokio::time::sleep;

use super::{
    Operators,
    commands::{StandIn, plain},
    journal::{Deed, Exit},
    rules::Change,
};
use crate::world::{
    WorldError,
    admin::{files, region_id},
    faults::Fault,
    gateway::name,
    invariants::effective,
    region::{Layout, region_file},
    time::elapsed,
};

/// The region that leaves. It has one machine, whose index is the same.
const LEAVING: usize = 2;
/// The regions that stay.
const STAYING: [usize; 2] = [0, 1];
/// The time within which the removal must be complete, although operators have to repeat commands.
const REMOVED_WITHIN: Duration = Duration::from_secs(90);
/// The pause before operators look again.
const AGAIN_AFTER: Duration = Duration::from_secs(2);

impl Operators {
    pub(super) async fn remove_region(&self, draws: &mut SmallRng) -> Result<(), WorldError> {
        let deadline = elapsed() + REMOVED_WITHIN;
        let node = self
            .machine(LEAVING)?
            .send(&GetStatus::default())
            .await
            .map_err(WorldError::prepared)?
            .node;
        let fault = if draws.random() {
            Fault::Severed { a: 0, b: 1 }
        } else {
            Fault::Crash { region: draws.random_range(0..2) }
        };
        self.shared.plan_fault(
            fault,
            Duration::from_millis(draws.random_range(0..6_000)),
            Duration::from_secs(3),
        );
        self.repeat(deadline, async || {
            Ok(self.evacuate(LEAVING, LEAVING, StandIn::None, None).await? == Exit::Done)
        })
        .await?;
        self.shared.begin_fault(Fault::RegionLost { region: LEAVING });
        let deciding = Some(region_id(draws.random_range(0..STAYING.len()))?);
        let remove_node = async |place: usize| {
            let machine = self.machine(place)?;
            let remove = async {
                plain(machine.send(&RemoveNode { node, deciding: deciding.clone() }).await)
            };
            self.command(Deed::RemoveNode, LEAVING, place, remove).await
        };
        self.repeat(deadline, async || {
            try_join(remove_node(0), remove_node(1)).await?;
            let status = self.machine(0)?.send(&GetStatus::default()).await;
            Ok(status.is_ok_and(|status| status.nodes.iter().all(|member| member.node != node)))
        })
        .await?;
        for place in STAYING {
            self.repeat(deadline, async || self.forget_leaving(place).await).await?;
        }
        let request = GetRemovalProposal { region: region_id(LEAVING)? };
        let is_removed = self.repeat(deadline, async || {
            if self.is_gone().await? {
                return Ok(STAYING.into_iter().all(|region| self.is_served_at_home(region)));
            }
            let machine = self.machine(0)?;
            let propose = async {
                plain(machine.approve(&request.region, &machine.send(&request).await?).await)
            };
            self.command(Deed::RemoveRegion, LEAVING, 0, propose).await?;
            for place in STAYING {
                self.approve_all(place, None).await?;
            }
            Ok(false)
        });
        if is_removed.await? {
            self.shared.trace.count("region removed");
        } else {
            let seen = format!(
                "{REMOVED_WITHIN:?} after the removal of {} began, a region still lists it or does not serve",
                name(LEAVING)
            );
            self.shared.trace.violated(&effective::IS, elapsed(), seen);
        }
        Ok(())
    }

    /// Repeats a step until it succeeds. Returns `false` if it has not by `deadline`.
    async fn repeat(
        &self,
        deadline: Duration,
        step: impl AsyncFn() -> Result<bool, WorldError>,
    ) -> Result<bool, WorldError> {
        while elapsed() < deadline {
            if Box::pin(step()).await? {
                return Ok(true);
            }
            sleep(AGAIN_AFTER).await;
        }
        Ok(false)
    }

    /// Applies files without the borders and the stand-in that name the leaving region. Returns whether they
    /// are in force.
    async fn forget_leaving(&self, place: usize) -> Result<bool, WorldError> {
        let machine = self.machine(place)?;
        let layout = Layout {
            regions: STAYING.len(),
            stand_ins: false,
            fails_over: false,
            ..self.state.layout
        };
        let file = region_file(
            &machine.site,
            place,
            machine.host,
            &self.shared.client,
            self.state.on_stale,
            layout,
        );
        let rules = self.with_promises(place, |promises| promises.latest.with(Change::Rate));
        let exit = self.apply(place, files(rules.apply_to(&file, place)?), rules).await?;
        Ok(matches!(exit, Exit::Done | Exit::Incomplete))
    }

    /// Returns whether `status` no longer lists the leaving region in any other.
    async fn is_gone(&self) -> Result<bool, WorldError> {
        for place in STAYING {
            let status: Result<_, CallError> =
                self.machine(place)?.send(&GetStatus::default()).await;
            if !status.is_ok_and(|status| status.regions.len() == STAYING.len()) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
