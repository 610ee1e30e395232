//! The drill `region-recovery`: the home region is destroyed, and an operator recovers it from an old
//! backup with the commands of `node/docs/operate/recover-in-a-federation.md`.

mod checks;
mod operator;
mod page;
mod probes;

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use clap::ValueEnum;
use exequatur_dev::kit::REGION_FILE;
use exequatur_drill::{Control, Criterion};
use exequatur_lab::{LabError, load::request::SecretClient};
use exequatur_platform::sync::lock;
use exequatur_verify::jose::UnverifiedJws;
use serde_json::Value;
use tokio::task::block_in_place;

use self::{
    checks::{Proof, has_loss_warning, repeat},
    page::PROMPTS,
    probes::{ACCEPTED, Probes, STAND_IN_NAME, Tally, Withdrawal, Withdrawn},
};
use super::{ApiStage, CALM, HOME, MACHINES, Pace, applies::client_table, calls::Side, until};

/// The files of a machine that an operator keeps besides the backup.
const MACHINE_FILES: [&str; 3] = [REGION_FILE, "tls.pem", "tls.key"];
/// The log of a node, in the directory of its machine.
const LOG: &str = "run.log";
/// The files in the directory of a round, besides those of the page.
const DUMP: &str = "database.dump";
const BUNDLE: &str = "audit.tar";
/// The first number of the users whom the drill blocks, or whose token it revokes. The users of the
/// API have lower ones.
const FIRST_USER: u64 = 0x1_0000_0000;

/// What happens to the HSM of the destroyed region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum KeyStoreFate {
    /// The HSM survives.
    Kept,
    /// The HSM is destroyed too.
    Lost,
}

/// One destruction, and the recovery from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Round {
    key_store: KeyStoreFate,
    /// True if the new database has a dump from the time of the backup, and false if it is empty.
    has_dump: bool,
}

/// What a round counts, and must not find. Each is a criterion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    FailedRequest,
    FailedRequestAtReturn,
    BlockedUserServed,
    RevokedTokenActive,
    RemovedClientServed,
    NewestRevisionMissing,
    BundleNotVerified,
    AgreementNotRenewed,
    WrongMembers,
    FalseAlarm,
    LossNotReported,
    Unhealthy,
}

/// What exists outside the region at its destruction.
struct Prepared {
    /// The directory with the backup, its shares, the dump and the bundle.
    safe: PathBuf,
    /// The machines' files at the time of the backup: machine, name and content.
    files: Vec<(usize, &'static str, String)>,
    proof: Proof,
    withdrawn: Withdrawn,
    /// The client that only the newest revision has.
    newcomer: SecretClient,
}

impl KeyStoreFate {
    /// Returns the heading of the commands on the page.
    const fn heading(self) -> &'static str {
        match self {
            Self::Kept => "## With the key store",
            Self::Lost => "## Without the key store",
        }
    }

    /// Returns the name of the criterion for the number of commands, and its limit.
    const fn budget(self) -> (&'static str, u32) {
        match self {
            Self::Kept => ("commands_with_key_store", 4),
            Self::Lost => ("commands_without_key_store", 7),
        }
    }
}

impl Fault {
    const ALL: [Self; 12] = [
        Self::FailedRequest,
        Self::FailedRequestAtReturn,
        Self::BlockedUserServed,
        Self::RevokedTokenActive,
        Self::RemovedClientServed,
        Self::NewestRevisionMissing,
        Self::BundleNotVerified,
        Self::AgreementNotRenewed,
        Self::WrongMembers,
        Self::FalseAlarm,
        Self::LossNotReported,
        Self::Unhealthy,
    ];

    const fn criterion(self) -> &'static str {
        match self {
            Self::FailedRequest => "failed_requests",
            Self::FailedRequestAtReturn => "failed_requests_at_return",
            Self::BlockedUserServed => "blocked_users_served",
            Self::RevokedTokenActive => "revoked_tokens_active",
            Self::RemovedClientServed => "removed_clients_served",
            Self::NewestRevisionMissing => "newest_revision_missing",
            Self::BundleNotVerified => "bundles_not_verified",
            Self::AgreementNotRenewed => "agreements_not_renewed",
            Self::WrongMembers => "wrong_members",
            Self::FalseAlarm => "false_alarms",
            Self::LossNotReported => "loss_not_reported",
            Self::Unhealthy => "unhealthy_at_the_end",
        }
    }
}

/// Returns the rounds of both variants, or of one. The long form has each with both databases.
fn rounds(only: Option<KeyStoreFate>, pace: Pace) -> Vec<Round> {
    let usual = [
        Round { key_store: KeyStoreFate::Kept, has_dump: false },
        Round { key_store: KeyStoreFate::Lost, has_dump: true },
    ];
    let mut rounds = usual.to_vec();
    if pace == Pace::Full {
        rounds.extend(usual.map(|round| Round { has_dump: !round.has_dump, ..round }));
    }
    rounds.retain(|round| only.is_none_or(|fate| fate == round.key_store));
    rounds
}

impl ApiStage {
    pub(super) async fn region_recovery(
        &mut self,
        only: Option<KeyStoreFate>,
        pace: Pace,
    ) -> Result<(), LabError> {
        let probes = Probes::new(&self.lab, &self.authority)?;
        let mut most_commands = BTreeMap::new();
        for (number, round) in (1..).zip(rounds(only, pace)) {
            let result = Box::pin(self.play_round(number, round, &probes)).await;
            // The logs matter most if the round has broken off.
            for (name, machine) in PROMPTS {
                let file = format!("round-{number}-{name}.log");
                self.observed.evidence.insert(file, self.read_log(machine));
            }
            let most = most_commands.entry(round.key_store.budget()).or_insert(0_u32);
            *most = result?.max(*most);
        }

        // A fault that was found has its criterion already, so that a partial report has it too.
        let found = std::mem::take(&mut self.observed.criteria);
        for ((name, limit), count) in most_commands {
            let criterion = Criterion::number(name, count.into(), limit.into(), count <= limit);
            self.observed.criteria.push(criterion);
        }
        for name in Fault::ALL.map(Fault::criterion) {
            let own = found.iter().filter(|criterion| criterion.name == name);
            let count = own.filter_map(|criterion| criterion.value).fold(0.0, |sum, one| sum + one);
            self.observed.criteria.push(Criterion::number(name, count, 0.0, count < 1.0));
        }
        let has_one_name = self.users.calls().names_of_returning_user() == 1;
        self.observed.criteria.push(Criterion::holds("people_keep_their_names", has_one_name));
        Ok(())
    }

    /// Plays a round, and returns the number of commands that its recovery took.
    async fn play_round(
        &mut self,
        number: u64,
        round: Round,
        probes: &Probes,
    ) -> Result<u32, LabError> {
        let prepared = Box::pin(self.prepare(number, probes)).await?;
        let before = self.note_state().await?;
        let logged = PROMPTS.map(|(_, machine)| (machine, self.read_log(machine).len()));

        let hsm = if round.key_store == KeyStoreFate::Lost { "with" } else { "but not" };
        self.begins(format!(
            "round {number}: the machines and the database of {} are destroyed, {hsm} its HSM",
            self.lab.name(HOME)
        ));
        let fault = self.now();
        block_in_place(|| self.destroy(round))?;
        let tally: Arc<Mutex<Tally>> = Arc::default();
        let mut watch = probes.watch(&prepared.withdrawn, &tally);
        let switched = self.wait_for_switch(fault).await?;
        // `recover` ends the tokens of the lost machines. Those of the stand-in must outlast it.
        self.users.forget_token();

        block_in_place(|| self.install(round, &prepared))?;
        let followed = self.follow_page(round.key_store, &prepared.safe).await?;
        self.wait_until_served_by(Side::Home).await?;
        let returning = followed.return_began..self.now();
        let expires = claim(&prepared.withdrawn.token, "exp")?.as_u64();
        let is_unexpired = expires.is_some_and(|at| at > self.wall_time().seconds());
        self.observed
            .controls
            .push(Control::new("the revoked token has not expired", is_unexpired));
        // The service must see the returning user with a token of the recovered region.
        self.users.forget_token();
        self.wait_until_served_by(Side::Home).await?;

        for machine in &probes.machines {
            // A machine that needs time to get the newest revision would serve an older one meanwhile.
            if let Err(reason) = probes.own_token(machine, &prepared.newcomer).await {
                self.found(Fault::NewestRevisionMissing, 1, &reason);
            }
            if let Err(reason) = repeat(async || probes.cross_borders(machine).await).await {
                self.found(Fault::AgreementNotRenewed, 1, &reason);
            }
        }
        self.check_bundle(&prepared.safe.join(BUNDLE), &prepared.proof);
        self.check_federation(&before).await?;

        watch.stop();
        let tally = lock(&tally).clone();
        self.judge_attempts(probes, &tally, fault);
        self.judge_calls(switched, returning).await?;
        for (machine, length) in logged {
            let log = self.read_log(machine);
            let is_new = MACHINES.contains(&machine);
            self.check_log(machine, log.get(if is_new { 0 } else { length }..).unwrap_or(&log));
        }
        let is_readable = MACHINES.into_iter().any(|node| has_loss_warning(&self.read_log(node)));
        let control = Control::new("the search of the logs finds the true alarm", is_readable);
        self.observed.controls.push(control);
        Ok(followed.commands)
    }

    /// Makes the backup, and everything that the recovery must not undo.
    async fn prepare(&mut self, number: u64, probes: &Probes) -> Result<Prepared, LabError> {
        let safe = self.lab.directory().join(format!("round-{number}"));
        fs::create_dir(&safe)?;
        let user = FIRST_USER + number * 3;
        let mut withdrawn = Withdrawn {
            blocked_before: user,
            blocked_after: user + 1,
            token: String::new(),
            client: SecretClient::generate("leaver")?,
        };
        let newcomer = SecretClient::generate("newcomer")?;
        let [first, ..] = &probes.machines;

        self.apply_with(&client_table(&withdrawn.client))?;
        wait_for_answer(probes, &withdrawn, Withdrawal::RemovedClient, true).await?;
        wait_for_answer(probes, &withdrawn, Withdrawal::BlockBeforeBackup, true).await?;
        self.block(withdrawn.blocked_before)?;
        // This token is in the dump, so only its revocation or the recovery can end it.
        withdrawn.token = repeat(async || probes.exchange(first, user + 2).await).await?;

        self.back_up(&safe)?;
        block_in_place(|| self.servers.dump(&safe.join(DUMP)))?;
        let mut files = Vec::new();
        for machine in MACHINES {
            for name in MACHINE_FILES {
                files.push((machine, name, self.lab.node(machine).read(name)?));
            }
        }
        let proof = self.export_bundle(&safe.join(BUNDLE)).await?;

        self.apply_with("")?;
        self.apply_with(&client_table(&newcomer))?;
        wait_for_answer(probes, &withdrawn, Withdrawal::BlockAfterBackup, true).await?;
        self.block(withdrawn.blocked_after)?;
        wait_for_answer(probes, &withdrawn, Withdrawal::RevokedToken, true).await?;
        self.lab.node(HOME).write("token.txt", &withdrawn.token)?;
        self.require_command(HOME, &["revoke", "token", "--from", "token.txt"])?;
        for withdrawal in Withdrawal::ALL {
            wait_for_answer(probes, &withdrawn, withdrawal, false).await?;
        }
        repeat(async || probes.cross_borders(first).await).await?;
        self.wait_until_served_by(Side::Home).await?;
        Ok(Prepared { safe, files, proof, withdrawn, newcomer })
    }

    /// Applies the home region's usual file with further tables.
    fn apply_with(&mut self, tables: &str) -> Result<(), LabError> {
        for machine in MACHINES {
            let node = self.lab.node(machine);
            node.write(REGION_FILE, &format!("{}{tables}", node.file))?;
        }
        // After an earlier round, the revision in force does not come from this machine's file.
        self.require_command(HOME, &["apply", "--yes", "--overwrite"]).map(drop)
    }

    fn block(&mut self, user: u64) -> Result<(), LabError> {
        let global =
            self.lab.parties.provider.mint_for(user, self.lab.name(HOME), self.wall_time())?;
        let subject = claim(&global, "sub")?;
        self.lab.node(HOME).write("user.txt", subject.as_str().ok_or("`sub` is no text")?)?;
        let whom = ["revoke", "subject", "--provider", "global", "--from", "user.txt"];
        let words = [&whom[..], &["--mode", "block", "--for", "30d"]].concat();
        self.require_command(HOME, &words).map(drop)
    }

    fn destroy(&mut self, round: Round) -> Result<(), LabError> {
        // No machine may outlive another one, and save what it knows.
        MACHINES.into_iter().for_each(|machine| self.lab.kill(machine));
        self.servers.stop()?;
        MACHINES.into_iter().try_for_each(|machine| self.lab.destroy(machine))?;
        if round.key_store == KeyStoreFate::Lost {
            self.lab.destroy_slot()?;
        }
        Ok(())
    }

    /// Waits until the stand-in serves the API, and returns the end of the switch.
    async fn wait_for_switch(&mut self, fault: Duration) -> Result<Duration, LabError> {
        self.wait_until_served_by(Side::StandIn).await?;
        let outage = until("the end of the switch", || {
            let outage = self.users.calls().answered_again(fault, CALM);
            outage.ok_or_else(|| "no call has failed, or calls still fail".to_owned())
        });
        let outage = outage.await?;
        let result = format!("the API answers again after {:.1} s", outage.as_secs_f64());
        self.observed.end_with(fault + outage, &result);
        self.observed.recovery.push(outage);
        Ok(fault + outage)
    }

    /// Provides what the page expects: a database, and machines with their files.
    fn install(&mut self, round: Round, prepared: &Prepared) -> Result<(), LabError> {
        let dump = prepared.safe.join(DUMP);
        let dump: Option<&Path> = round.has_dump.then_some(dump.as_path());
        let content = if round.has_dump { "a dump from the time of the backup" } else { "no data" };
        self.begins(format!("three new machines are set up, and a PostgreSQL with {content}"));
        self.servers.replace(dump)?;
        for (machine, name, text) in &prepared.files {
            self.lab.node(*machine).write(name, text)?;
        }
        self.ends();
        Ok(())
    }

    /// Judges the attempts to use what was withdrawn. `fault` is the time of the destruction.
    fn judge_attempts(&mut self, probes: &Probes, tally: &Tally, fault: Duration) {
        let lines = tally.iter().map(|((at, withdrawal, answer), count)| {
            format!("{at}, {withdrawal:?}, {count} times: {answer}\n")
        });
        self.transcribe(&format!(
            "attempts since the destruction:\n{}",
            lines.collect::<Vec<_>>().concat()
        ));
        for withdrawal in Withdrawal::ALL {
            let kind = match withdrawal {
                Withdrawal::BlockBeforeBackup | Withdrawal::BlockAfterBackup => {
                    Fault::BlockedUserServed
                }
                Withdrawal::RevokedToken => Fault::RevokedTokenActive,
                Withdrawal::RemovedClient => Fault::RemovedClientServed,
            };
            let mut is_lost = false;
            for ((at, tried, answer), count) in tally {
                if *tried == withdrawal && answer == ACCEPTED {
                    self.found(kind, *count, &format!("{at} ignores {withdrawal:?}"));
                    is_lost = true;
                }
            }
            if is_lost && withdrawal != Withdrawal::RemovedClient {
                self.observed.lost.push(fault);
            }
        }
        let has_decided = |name: &str, withdrawal: Withdrawal| {
            tally.keys().any(|(at, tried, answer)| {
                *at == name
                    && *tried == withdrawal
                    && (answer == ACCEPTED || withdrawal.is_refusal(answer))
            })
        };
        let mut names = probes.machines.iter().map(|machine| machine.name).chain([STAND_IN_NAME]);
        let all =
            names.all(|name| Withdrawal::ALL.into_iter().all(|tried| has_decided(name, tried)));
        let name = "each new machine and the stand-in decide about what was withdrawn";
        self.observed.controls.push(Control::new(name, all));
    }

    /// Judges the calls of the API from the end of the switch until now.
    async fn judge_calls(
        &mut self,
        switched: Duration,
        returning: Range<Duration>,
    ) -> Result<(), LabError> {
        let whole = switched..self.now();
        let ended = || self.users.calls().count_ended(&whole).ok_or("one is open".to_owned());
        let calls = until("the end of all calls", ended).await?;
        let at_return = self.users.calls().failures(&returning);
        let earlier = self.users.calls().failures(&(whole.start..returning.start));
        let later = self.users.calls().failures(&(returning.end..whole.end));
        let mut failed = 0;
        for (kind, when, failures) in [
            (Fault::FailedRequest, "before the return", earlier),
            (Fault::FailedRequestAtReturn, "at the return", at_return),
            (Fault::FailedRequest, "after the return", later),
        ] {
            for (reason, count) in failures {
                self.found(kind, count, &format!("{when}, {reason}"));
                failed += count;
            }
        }
        self.begins(format!("{failed} of {calls} calls have failed since the switch"));
        Ok(())
    }

    /// Counts a fault, and puts its reason into the timeline.
    fn found(&mut self, fault: Fault, count: usize, reason: &str) {
        let name = fault.criterion();
        self.transcribe(&format!("`{name}` rises by {count}: {reason}"));
        // A row of the timeline has one line.
        let reason = reason.lines().collect::<Vec<_>>().join(" ");
        self.begins(format!("`{name}` rises by {count}: {reason}"));
        self.require_none(name, count);
    }

    /// Returns the log of a machine. One whose node has not started has none.
    fn read_log(&self, machine: usize) -> String {
        self.lab.node(machine).read(LOG).unwrap_or_else(|error| error.to_string())
    }
}

/// Waits until every machine of the home region accepts what a withdrawal is about, or refuses it.
async fn wait_for_answer(
    probes: &Probes,
    withdrawn: &Withdrawn,
    withdrawal: Withdrawal,
    accepts: bool,
) -> Result<(), LabError> {
    for machine in &probes.machines {
        let attempt = async || {
            let answer = probes.attempt(machine, withdrawn, withdrawal).await;
            let fits = if accepts { answer == ACCEPTED } else { withdrawal.is_refusal(&answer) };
            let when = if accepts { "before" } else { "after" };
            if fits { Ok(()) } else { Err(format!("{when} {withdrawal:?}: {answer}")) }
        };
        repeat(attempt).await?;
    }
    Ok(())
}

/// Returns a claim of a token, without verifying it.
pub(super) fn claim(token: &str, name: &str) -> Result<Value, LabError> {
    let jws = UnverifiedJws::parse(token).map_err(|_| "a token is no JWS")?;
    Ok(jws.payload().get(name).cloned().ok_or_else(|| format!("a token has no `{name}`"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_long_form_has_each_variant_with_both_databases() {
        assert_eq!(rounds(None, Pace::Usual).len(), 2);
        for key_store in [KeyStoreFate::Kept, KeyStoreFate::Lost] {
            let rounds = rounds(Some(key_store), Pace::Full);
            assert_eq!(rounds.len(), 2);
            for has_dump in [false, true] {
                assert!(rounds.contains(&Round { key_store, has_dump }));
            }
        }
    }
}
