//! Names the machine on which a drill runs or ran. Only that machine can stop the drill, and only its
//! audit log has the figures.

use std::time::Duration;

use exequatur_admin_api::{model::Overview, status::text::labels};
use exequatur_core::time::UnixTime;
use exequatur_drill::Figures;
use exequatur_ledger::drill::Drill;
use exequatur_server::admin::status::{GetOverview, GetStatus};

use crate::{CliError, Exit, connection::Connection};

/// The drills of a region, as one of its nodes reports them.
pub(super) struct RegionDrills {
    own: String,
    leader: Option<String>,
    overview: Overview,
}

impl RegionDrills {
    pub(super) fn ask(connection: &Connection) -> Result<Self, CliError> {
        let status = connection.send(&GetStatus::default())?;
        Ok(Self {
            own: status.node.to_string(),
            leader: status.leader.map(|node| node.to_string()),
            overview: connection.send(&GetOverview {})?,
        })
    }

    /// Adds the leader's machine to the reason why a drill may not begin, if another machine leads.
    pub(super) fn name_leader(connection: &Connection, reason: String) -> String {
        let leader = Self::ask(connection).ok().and_then(|asked| {
            let leader = asked.leader.as_ref().filter(|leader| **leader != asked.own)?;
            Some(asked.overview.names().label(leader))
        });
        match leader {
            Some(machine) => format!("{reason} (the leader is {machine})"),
            None => reason,
        }
    }

    /// Returns the machines of the region, other than this one, that run a drill which can be stopped.
    pub(super) fn running(&self) -> Option<String> {
        let region =
            self.overview.regions.iter().find(|region| region.nodes.contains_key(&self.own))?;
        let drills = region.drills.iter().filter(|drill| drill.drill != Drill::LeaderLoss.as_str());
        let nodes = drills.flat_map(|drill| &drill.nodes).filter(|node| **node != self.own);
        Some(labels(nodes, &self.overview.names())).filter(|machines| !machines.is_empty())
    }

    /// Returns the machines of the region that answer, and are not in its evacuation.
    pub(super) fn not_evacuated(&self) -> Option<String> {
        let region =
            self.overview.regions.iter().find(|region| region.nodes.contains_key(&self.own))?;
        let drill = region.drills.iter().find(|drill| drill.drill == Drill::Evacuation.as_str())?;
        let answering = region.nodes.iter().filter(|(_, answer)| answer.is_some());
        let others = answering.map(|(node, _)| node).filter(|node| !drill.nodes.contains(node));
        Some(labels(others, &self.overview.names())).filter(|machines| !machines.is_empty())
    }

    /// Refuses a report of this machine's last drill, `own`, if the region's last drill is a later one on
    /// another machine. Machines that were in one evacuation all have its figures.
    pub(super) fn check_report(
        &self,
        own: Option<&Figures>,
        commanded_at: Option<UnixTime>,
    ) -> Result<(), CliError> {
        let region =
            self.overview.regions.iter().find(|region| region.nodes.contains_key(&self.own));
        let mut drills = region.into_iter().flat_map(|region| &region.drills);
        let running = drills.find(|drill| {
            // This machine may have left an evacuation that goes on elsewhere.
            let has_left = own.is_some() && drill.drill == Drill::Evacuation.as_str();
            !has_left && !drill.nodes.is_empty() && !drill.nodes.contains(&self.own)
        });
        if let Some(drill) = running {
            let machines = labels(&drill.nodes, &self.overview.names());
            let text = format!(
                "the region's drill still runs on {machines}: run `exequatur drill report` there when \
                 it has ended"
            );
            return Err(CliError::new(Exit::Local, text));
        }
        let own_end = own.map(|figures| {
            let took = Duration::try_from_secs_f64(figures.seconds).unwrap_or_default();
            figures.began_at.seconds().saturating_add(took.as_secs())
        });
        // A drill that has just ended here has no figures yet, and is still the later one.
        let own_end = own_end.or(commanded_at.map(UnixTime::seconds));
        let last = self.overview.last_drill.as_ref();
        let later = last.filter(|last| Some(last.began_at.seconds()) > own_end);
        let node = later.map(|last| &last.node).filter(|node| **node != self.own);
        let Some(node) = node else { return Ok(()) };
        let machine = self.overview.names().label(node);
        let text = format_args!(
            "the region's last drill ran on {machine}, whose audit log has its figures: run `exequatur \
             drill report` there"
        );
        Err(CliError::new(Exit::Local, text))
    }
}
