//! The drill `database-failover`: the PostgreSQL primary of a region crashes, and a standby that is
//! behind takes over.

use std::{
    collections::BTreeSet,
    io,
    path::Path,
    time::{Duration, Instant},
};

use exequatur_drill::{Class, Control, Criterion};
use exequatur_lab::{
    LabError,
    postgres::{PostgresServer, Relay, url_at},
};
use exequatur_platform::sync::lock;
use futures_util::future::join_all;
use serde::Deserialize;
use tokio::{task::spawn_blocking, time::sleep};

use super::{
    Pace,
    scripts::CALM,
    stage::{GIVEN_UP_AFTER, SERVED_MIN, Stage, TRY_EVERY},
    workload::{Operation, Outcome},
};

/// The time by which the standby is behind.
const LAG: Duration = Duration::from_secs(5);
/// Maximum time until every machine issues tokens again.
const ISSUES_WITHIN: Duration = Duration::from_secs(10);

/// The servers of a region's database, and the name by which its machines reach one of them.
pub(super) struct Servers {
    name: Relay,
    primary: PostgresServer,
    /// The standby, or after a failover the old primary.
    other: Option<PostgresServer>,
}

/// A record in the output of `exequatur audit show`.
#[derive(Deserialize)]
struct ShownRecord {
    record: AuditEvent,
}

#[derive(Deserialize)]
struct AuditEvent {
    at: u64,
    event: String,
    token_id: Option<String>,
}

/// The output of `exequatur audit verify`.
#[derive(Deserialize)]
struct Verification {
    anchored: u64,
}

impl Servers {
    /// Starts a primary with an empty database.
    pub(super) fn start() -> io::Result<Self> {
        let primary = PostgresServer::start_primary()?;
        Ok(Self { name: Relay::start(primary.address())?, primary, other: None })
    }

    /// Returns the URL with the name of the database.
    pub(super) fn url(&self) -> String {
        url_at(self.name.address())
    }

    /// Ends the primary at once. Its name then refuses connections, like the server itself.
    pub(super) fn stop(&mut self) -> io::Result<()> {
        self.primary.crash()?;
        self.name.close();
        Ok(())
    }

    /// Starts the primary again after [`Self::stop`].
    pub(super) fn restart(&mut self) -> io::Result<()> {
        self.primary.start()?;
        self.name.open()
    }

    /// Writes a dump of the primary's database.
    pub(super) fn dump(&self, file: &Path) -> io::Result<()> {
        self.primary.dump(file)
    }

    /// Deletes the primary after [`Self::stop`], and gives its name to a new server. That one is
    /// empty, or has the content of a dump.
    pub(super) fn replace(&mut self, dump: Option<&Path>) -> io::Result<()> {
        self.primary = PostgresServer::start_primary()?;
        if let Some(file) = dump {
            self.primary.restore(file)?;
        }
        self.move_name();
        self.name.open()
    }

    /// Leads the name to the primary.
    pub(super) fn move_name(&self) {
        self.name.move_to(self.primary.address());
    }

    /// Starts a new standby, which is behind by `lag`.
    pub(super) fn start_standby(&mut self, lag: Duration) -> io::Result<()> {
        let standby = self.other.insert(self.primary.start_standby()?);
        let started = Instant::now();
        // The lag would also delay each step of the connection to the primary.
        while self.primary.query("SELECT state FROM pg_stat_replication")? != "streaming" {
            if started.elapsed() > GIVEN_UP_AFTER {
                return Err(io::Error::other("the standby does not follow its primary"));
            }
            std::thread::park_timeout(TRY_EVERY);
        }
        standby.set_lag(lag);
        Ok(())
    }

    /// Crashes the primary, and promotes the standby. The name still leads to the old primary.
    pub(super) fn fail_over(&mut self) -> io::Result<()> {
        self.primary.crash()?;
        let standby = self.other.as_mut().ok_or(io::ErrorKind::NotFound)?;
        standby.promote()?;
        std::mem::swap(&mut self.primary, standby);
        Ok(())
    }

    /// Starts the old primary as a standby.
    fn restart_old_primary(&mut self) -> io::Result<()> {
        let old = self.other.as_mut().ok_or(io::ErrorKind::NotFound)?;
        old.follow(&self.primary)?;
        // It has commits that the new primary lacks. PostgreSQL 15 would ask for the new timeline
        // again and again, and use a core for that.
        old.set_lag(Duration::MAX);
        Ok(())
    }

    /// Returns whether the old primary is read-only, and has had sessions since its crash.
    fn is_old_primary_in_use(&self) -> io::Result<bool> {
        // A crash resets these statistics, and this query is one session.
        let asked = "SELECT pg_is_in_recovery() AND sessions > 1 FROM pg_stat_database \
                     WHERE datname = current_database()";
        Ok(self.other.as_ref().ok_or(io::ErrorKind::NotFound)?.query(asked)? == "t")
    }

    /// Returns the ids of the tokens that have a record on the primary.
    fn recorded_tokens(&self) -> io::Result<BTreeSet<String>> {
        let id = |record: serde_json::Value| {
            record.get("event").filter(|event| *event == "token_authorized")?;
            Some(record.get("token_id")?.as_str()?.to_owned())
        };
        Ok(self.primary.audit_records()?.into_iter().filter_map(id).collect())
    }
}

impl Stage<'_> {
    pub(super) async fn database_failover(&mut self) -> Result<(), LabError> {
        let mut after_promotion = Duration::ZERO;
        let mut issuance = 1.0_f64;
        for _ in 0..if self.pace == Pace::Full { 3 } else { 1 } {
            let promoted = self.lose_primary("the name moves").await?;
            let (took, share) = self.move_name(promoted).await?;
            after_promotion = after_promotion.max(took);
            issuance = issuance.min(share);
        }

        self.lose_primary("the old one returns read-only").await?;
        self.with_servers(Servers::restart_old_primary).await?;
        sleep(self.pace.loss(10, 120)).await;
        let reached = self.with_servers(|servers| servers.is_old_primary_in_use()).await?;
        let control = Control::new("the machines connect to a read-only server", reached);
        self.observed.controls.push(control);
        let (after_move, share) = self.move_name(self.now()).await?;
        let all_issue = self.until_all_issue(self.now()).await.is_some();

        self.observed.criteria.extend([
            Criterion::at_most("after_promotion_s", after_promotion, ISSUES_WITHIN),
            Criterion::at_most("after_read_only_s", after_move, ISSUES_WITHIN),
            Criterion::at_least("issuance_afterwards", issuance.min(share), SERVED_MIN),
            Criterion::holds("every_machine_issues", all_issue),
        ]);
        Ok(())
    }

    /// Lets a new standby fall behind, crashes the primary, and promotes the standby. Returns the
    /// time of the promotion. `then` says what happens next.
    async fn lose_primary(&mut self, then: &str) -> Result<Duration, LabError> {
        self.with_servers(|servers| servers.start_standby(LAG)).await?;
        let before = self.clients.seen().issued.len();
        sleep(LAG + CALM).await;
        self.begins("the primary crashes, and its standby is promoted".to_owned());
        self.with_servers(Servers::fail_over).await?;
        let promoted = self.now();
        // No machine can reach the new primary yet.
        let recorded = self.with_servers(|servers| servers.recorded_tokens()).await?;
        let issued = self.clients.seen().issued.split_at(before).1.to_vec();
        let lacked = issued.iter().filter(|id| !recorded.contains(*id)).count();
        let all = issued.len();
        self.ends();
        self.begins(format!("the new primary lacks {lacked} of the last {all} tokens; {then}"));
        let is_behind = lacked > 0 && lacked < all;
        let control =
            Control::new("the promoted standby lacks records of issued tokens", is_behind);
        self.observed.controls.push(control);
        Ok(promoted)
    }

    /// Leads the name to the primary. Returns the time from `since` until every machine has issued
    /// a token, and the share of requests for tokens that are served after that.
    async fn move_name(&mut self, since: Duration) -> Result<(Duration, f64), LabError> {
        self.with_servers(|servers| {
            servers.move_name();
            Ok(())
        })
        .await?;
        let took = self.until_all_issue(since).await.unwrap_or(GIVEN_UP_AFTER);
        self.ends();
        self.observed.recovery.push(took);
        // A node may issue for some seconds before it notices that its log has lost records.
        let from = self.now();
        sleep(ISSUES_WITHIN).await;
        Ok((took, self.served(from..self.now(), |operation| operation.class == Class::Issue)))
    }

    /// Returns the time from `since` until every machine has issued a token, or `None` if one does
    /// not.
    async fn until_all_issue(&self, since: Duration) -> Option<Duration> {
        let machines = 0..self.lab.len();
        join_all(machines.clone().map(|machine| self.until_acknowledged(machine))).await;
        let seen = self.clients.seen();
        let first = |machine| {
            let issued = |o: &&Operation| {
                (o.region, o.class, o.outcome) == (machine, Class::Issue, Outcome::Served)
            };
            let answers = seen.operations.iter().filter(issued).filter(|o| o.due >= since);
            answers.map(|o| o.due + o.took - since).min()
        };
        machines.map(first).collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Works with the servers, while the clients continue.
    async fn with_servers<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Servers) -> io::Result<T> + Send + 'static,
    ) -> Result<T, LabError> {
        let servers = self.servers.clone();
        let servers = servers.ok_or("the region has no PostgreSQL server")?;
        let done = spawn_blocking(move || work(&mut lock(&servers))).await;
        Ok(done??)
    }

    /// Compares the tokens that clients got with the audit logs, by the commands of an auditor.
    pub(super) fn judge_logs(&mut self) -> Result<(), LabError> {
        let issued = self.clients.seen().issued.clone();
        let shown: Vec<ShownRecord> = self.lab.audit_records(0, &[])?;
        let events: Vec<_> = shown.into_iter().map(|shown| shown.record).collect();
        let named = |name: &'static str| events.iter().filter(move |record| record.event == name);
        let recorded: BTreeSet<_> =
            named("token_authorized").flat_map(|record| &record.token_id).collect();
        let lost = issued.iter().filter(|id| !recorded.contains(id)).count();
        let machines = self.lab.len();
        let verify = |machine: &usize| {
            let verified = self.lab.ask::<Verification>(*machine, &["audit", "verify"]);
            verified.inspect_err(|error| eprintln!("{error}")).is_ok_and(|log| log.anchored > 0)
        };
        let unverified = machines - (0..machines).filter(verify).count();
        // The set-up has applied the files before the clients began.
        let began = named("token_authorized").map(|record| record.at).min();
        let commands = named("operator_acting").filter(|record| Some(record.at) > began).count();
        let none = |name, count: usize| Criterion::number(name, count as f64, 0.0, count == 0);
        self.observed.criteria.extend([
            none("records_lost", lost),
            none("losses_recorded", named("log_continued").chain(named("records_lost")).count()),
            none("logs_not_verified", unverified),
            none("operator_commands", commands),
            none("restarts", named("node_started").count().abs_diff(machines)),
        ]);
        Ok(())
    }
}
