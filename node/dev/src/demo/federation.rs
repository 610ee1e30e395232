//! The three regions together: electing a leader, replicating the log, and losing the leader. All
//! facts come from real processes, through the operator's commands.

use std::time::Duration;

use exequatur_platform::{clock::Clock, seams::Seams};
use serde_json::Value;

use super::{
    founding::Seat,
    http::HttpClient,
    program::{ProgramError, Report},
    region::{Region, RegionError},
};

/// Maximum time until the regions have a leader. An election takes less than two seconds, but may
/// take far longer on a loaded machine.
const AGREED_WITHIN: Duration = Duration::from_secs(60);
/// Interval between two checks. It is short compared to an election.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Maximum number of entries that follow a revocation in the log. They contain keys that nodes
/// acknowledge.
const LOOK_BACK: usize = 64;
/// The part of a command in the output of `exequatur cluster entry` that names a revoked user.
const REVOKED_USER: &str = "target: Subject(";

/// The regions' processes, in the order of their seats. `None` while a process is stopped.
pub(crate) struct Regions<'s> {
    seats: &'s [Seat],
    running: Vec<Option<Region>>,
}

/// The leader and the log position that all regions report.
#[derive(Clone, Debug)]
pub(crate) struct Agreed {
    /// The name of the leader's region.
    pub(crate) leader: String,
    /// The leader's term.
    pub(crate) term: u64,
    pub(crate) voters: u64,
    /// The last entry that the leader has applied.
    pub(crate) applied_index: u64,
}

/// A leader that was killed.
#[derive(Clone, Debug)]
pub(crate) struct Failover {
    /// The killed leader's region.
    pub(crate) killed: String,
    /// The new leader's region.
    pub(crate) new_leader: String,
    /// The time from the kill until every other region knew the new leader.
    pub(crate) took: Duration,
}

/// The log entry that logs a user out.
#[derive(Clone, Debug)]
pub(crate) struct LogoutEntry {
    pub(crate) index: u64,
    /// All bytes of the entry, in hexadecimal digits.
    pub(crate) frame: String,
}

/// The reason why the federation failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum FederationError {
    #[error("the regions elected no leader within {} s: {said}", AGREED_WITHIN.as_secs())]
    NoLeader { said: String },
    #[error("no revocation reached the last region within {} s", AGREED_WITHIN.as_secs())]
    NoRevocation,
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error("{region}: {source}")]
    Region { region: &'static str, source: RegionError },
}

impl<'s> Regions<'s> {
    /// Starts every region.
    ///
    /// # Errors
    /// Returns [`FederationError::Region`] if a process cannot be started.
    pub(crate) fn start(seats: &'s [Seat]) -> Result<Self, FederationError> {
        let running = seats.iter().map(|seat| start(seat).map(Some)).collect::<Result<_, _>>()?;
        Ok(Self { seats, running })
    }

    /// Waits until every region is ready and all report the same leader.
    pub(crate) async fn wait_until_agreed(
        &mut self,
        http: &HttpClient,
        seams: &Seams,
    ) -> Result<Agreed, FederationError> {
        for (seat, region) in self.seats.iter().zip(&mut self.running) {
            if let Some(region) = region {
                let ready = region.wait_until_ready(http, seat.layout.operations).await;
                ready.map_err(|source| FederationError::Region { region: seat.name(), source })?;
            }
        }
        self.agreed(None, seams.clock.as_ref()).await
    }

    /// Waits until all running regions report the same leader. If `not` is given, waits for another
    /// leader.
    async fn agreed(
        &self,
        not: Option<&str>,
        clock: &dyn Clock,
    ) -> Result<Agreed, FederationError> {
        let started = clock.monotonic();
        let mut said = "no answer".to_owned();
        while clock.monotonic().saturating_sub(started) < AGREED_WITHIN {
            match self.look().await {
                Ok(Some(agreed)) if Some(agreed.leader.as_str()) != not => return Ok(agreed),
                Ok(_) => "the regions report no common new leader".clone_into(&mut said),
                Err(error) => said = error.to_string(),
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(FederationError::NoLeader { said })
    }

    /// Returns the status of the running regions, if all report the same leader and term.
    async fn look(&self) -> Result<Option<Agreed>, ProgramError> {
        let mut found: Option<Agreed> = None;
        for (seat, _) in self.seats.iter().zip(&self.running).filter(|(_, region)| region.is_some())
        {
            let Some(agreed) = agreed_by(&seat.status().await?)? else { return Ok(None) };
            let same =
                found.as_ref().is_none_or(|f| f.leader == agreed.leader && f.term == agreed.term);
            if !same {
                return Ok(None);
            }
            found = Some(agreed);
        }
        Ok(found)
    }

    /// Waits until the last region has a log entry that logs a user out, and returns the latest
    /// one.
    ///
    /// # Errors
    /// No such entry arrives in time, or a command failed.
    pub(crate) async fn last_logout(
        &self,
        clock: &dyn Clock,
    ) -> Result<LogoutEntry, FederationError> {
        let none = || FederationError::NoRevocation;
        let program = &self.seats.last().ok_or_else(none)?.program;
        let started = clock.monotonic();
        while clock.monotonic().saturating_sub(started) < AGREED_WITHIN {
            let mut entry = program.report(&["cluster", "entry"]).await?;
            for _ in 0..LOOK_BACK {
                let index = entry.count("index")?;
                if revokes_user(&entry) {
                    return Ok(LogoutEntry { index, frame: entry.text("frame")?.to_owned() });
                }
                let Some(before) = index.checked_sub(1) else { break };
                let before = before.to_string();
                entry = program.report(&["cluster", "entry", &before]).await?;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(none())
    }

    /// Kills the leader, waits for the next one, and starts the killed region again.
    pub(crate) async fn lose_leader(
        &mut self,
        leader: &str,
        http: &HttpClient,
        seams: &Seams,
    ) -> Result<Failover, FederationError> {
        let place = self.seats.iter().position(|seat| seat.name() == leader);
        let (seat, slot) = place
            .and_then(|place| Some((self.seats.get(place)?, self.running.get_mut(place)?)))
            .ok_or_else(|| FederationError::NoLeader { said: format!("no region `{leader}`") })?;
        let failed = |source| FederationError::Region { region: seat.name(), source };
        let started = seams.clock.monotonic();
        if let Some(region) = slot.take() {
            region.kill().await.map_err(failed)?;
        }
        let next = self.agreed(Some(leader), seams.clock.as_ref()).await?;
        let took = seams.clock.monotonic().saturating_sub(started);
        if let Some(slot) = place.and_then(|place| self.running.get_mut(place)) {
            *slot = Some(start(seat)?);
        }
        self.wait_until_agreed(http, seams).await?;
        Ok(Failover { killed: leader.to_owned(), new_leader: next.leader, took })
    }

    /// Resolves when a region ends by itself, which is an error.
    pub(crate) async fn ended(&mut self) -> FederationError {
        let ends = self.seats.iter().zip(&mut self.running).filter_map(|(seat, region)| {
            let region = region.as_mut()?;
            Some(Box::pin(async move {
                FederationError::Region { region: seat.name(), source: region.ended().await }
            }))
        });
        futures_util::future::select_all(ends).await.0
    }

    /// Stops all regions at the same time.
    ///
    /// # Errors
    /// A process could not be stopped.
    pub(crate) async fn stop(self) -> Result<(), FederationError> {
        let stopping = self.seats.iter().zip(self.running).filter_map(|(seat, region)| {
            let region = region?;
            Some(async move {
                let stopped = region.stop().await;
                stopped.map_err(|source| FederationError::Region { region: seat.name(), source })
            })
        });
        let stopped = futures_util::future::join_all(stopping).await;
        stopped.into_iter().collect()
    }
}

impl Seat {
    fn name(&self) -> &'static str {
        self.layout.site.name
    }

    async fn status(&self) -> Result<Report, ProgramError> {
        self.program.status().await
    }
}

fn start(seat: &Seat) -> Result<Region, FederationError> {
    Region::start(&seat.program, &seat.layout.log)
        .map_err(|source| FederationError::Region { region: seat.name(), source })
}

/// Returns whether a log entry revokes the tokens of a user.
fn revokes_user(entry: &Report) -> bool {
    let text = |command: &Value| command.get("command")?.as_str().map(str::to_owned);
    // Entries without commands do not have this member.
    let commands = entry.list("commands").unwrap_or_default();
    commands.iter().filter_map(text).any(|command| command.contains(REVOKED_USER))
}

/// Reads a status. Returns `None` if it names no leader.
fn agreed_by(status: &Report) -> Result<Option<Agreed>, ProgramError> {
    let nodes = status.list("nodes")?;
    let word = |node: &Value, name: &str| node.get(name).and_then(Value::as_str).map(str::to_owned);
    let Ok(leader) = status.text("leader") else { return Ok(None) };
    let leads = nodes.iter().find(|node| word(node, "node").as_deref() == Some(leader));
    let Some(leader) = leads.and_then(|node| word(node, "region")) else { return Ok(None) };
    let votes = |node: &&Value| node.get("voter") == Some(&Value::Bool(true));
    let voters = nodes.iter().filter(votes).count();
    Ok(Some(Agreed {
        leader,
        term: status.count("term")?,
        voters: u64::try_from(voters).unwrap_or(u64::MAX),
        applied_index: status.count("applied_index")?,
    }))
}
