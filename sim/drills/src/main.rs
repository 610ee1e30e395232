//! Drills: a part of a real federation fails while clients send requests. A report says whether the
//! guarantees held.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command line answers on its standard streams"
)]

mod api;
mod balancer;
mod clock;
mod consensus;
mod database;
mod keys;
mod libraries;
mod name;
mod partitions;
mod records;
mod report;
mod scripts;
mod stage;
mod workload;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs, io,
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, Mutex},
    time::Duration,
};

use clap::{Parser, Subcommand, ValueEnum as _};
use exequatur_drill::{History, Verdict};
use exequatur_lab::{
    LabError, built,
    federation::{DrillLab, Keys, Links, Parties, Setup},
    network::Quality,
};
use exequatur_platform::error_chain::with_causes;
use tokio::{signal::ctrl_c, time::Instant};

use self::{
    api::{ApiStage, KeyStoreFate},
    database::Servers,
    name::{Name, Pace},
    report::{DrillObservations, Setting, charts, report},
    stage::{Stage, cleared},
    workload::{ClientObservations, Clients},
};

/// Minimum duration of a fault. Shorter faults end before they are detected.
const LASTS_MIN: u64 = 10;
/// The reason for the end of a drill after Ctrl-C.
const INTERRUPTED: &str = "the drill was interrupted";
/// Between regions, one packet in this number is lost. `BYTES_PER_SECOND` is the bandwidth: 100
/// Mbit/s.
const LOST_ONE_IN: u32 = 500;
const BYTES_PER_SECOND: u32 = 12_500_000;

/// Makes a part of a real federation fail while clients send requests, and reports whether the
/// guarantees hold.
///
/// The nodes run the `exequatur` beside this program, or the one in the directory that the variable
/// `EXEQUATUR_PROGRAMS` names.
#[derive(Debug, Parser)]
#[command(name = "exequatur-drills", version)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
struct Drill {
    #[command(subcommand)]
    other: Option<DrillCommand>,
    /// The drill to run.
    #[arg(value_enum, required = true)]
    name: Option<Name>,
    /// Directory for the report. The default is `target/drills/NAME`.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    how: DrillOptions,
}

#[derive(Debug, Subcommand)]
enum DrillCommand {
    /// Run all drills, one after the other. Exits with 0 only if all pass.
    All {
        /// Directory for the reports. Each drill has its own subdirectory.
        #[arg(long, value_name = "DIR", default_value = "target/drills")]
        out: PathBuf,
        #[command(flatten)]
        how: DrillOptions,
    },
    /// Compare the results of earlier reports in a table.
    History {
        /// Directory to search for reports, including its subdirectories.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
}

#[derive(Clone, Debug, clap::Args)]
struct DrillOptions {
    /// Run the long form for a release, with longer and repeated faults. It takes more than three
    /// minutes.
    #[arg(long)]
    full: bool,
    /// Seed for the packet loss between regions, and for the times of the faults in `region-loss`.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Number of runs of `region-loss` for each of its two faults. A run takes about two minutes.
    #[arg(long, value_name = "N", default_value_t = 5,
          value_parser = clap::value_parser!(u16).range(1..=100))]
    runs: u16,
    /// Run only this variant of `region-recovery`, instead of both.
    #[arg(long, value_enum, value_name = "FATE")]
    key_store: Option<KeyStoreFate>,
    /// Duration of the fault, or of `routine`, instead of the drill's default.
    #[arg(long, value_name = "SECONDS", conflicts_with = "full",
          value_parser = clap::value_parser!(u64).range(LASTS_MIN..=3_600))]
    lasts: Option<u64>,
    /// Earlier build of `exequatur` that the nodes run before the upgrade in `rolling-upgrade`.
    #[arg(long, value_name = "PROGRAM")]
    from: Option<PathBuf>,
    /// Measure durations, but judge only the other criteria. Use this for a build without
    /// optimisation, or on a busy machine. The report says that durations were not tested.
    #[arg(long, conflicts_with = "full")]
    no_time_limits: bool,
}

/// A drill to run.
struct Plan<'a> {
    name: Name,
    folder: PathBuf,
    how: &'a DrillOptions,
}

fn main() -> ExitCode {
    match Drill::parse().run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("error: {message}");
            ExitCode::FAILURE
        }
    }
}

impl Drill {
    /// Runs the drill. Returns an error unless every criterion holds.
    fn run(&self) -> Result<(), String> {
        match (&self.other, self.name) {
            (Some(DrillCommand::History { folder }), _) => {
                let history = History::read(folder).map_err(|error| error.to_string())?;
                print!("{}", history.table());
                Ok(())
            }
            (Some(DrillCommand::All { out, how }), _) => {
                let mut failed = Vec::new();
                for name in Name::value_variants() {
                    let plan = Plan { name: *name, folder: out.join(name.text()), how };
                    match plan.run() {
                        Ok(()) => {}
                        Err(why @ (DrillFailure::NotBegun | DrillFailure::BrokenOff(_))) => {
                            return Err(why.to_string());
                        }
                        Err(why) => failed.push(format!("{}: {why}", name.text())),
                    }
                }
                if failed.is_empty() { Ok(()) } else { Err(failed.join("\n")) }
            }
            (None, Some(name)) => {
                let usual = || PathBuf::from("target/drills").join(name.text());
                let folder = self.out.clone().unwrap_or_else(usual);
                Plan { name, folder, how: &self.how }.run().map_err(|why| why.to_string())
            }
            (None, None) => Err("name a drill; `exequatur-drills --help` lists them".to_owned()),
        }
    }
}

impl DrillOptions {
    fn pace(&self) -> Pace {
        match self.lasts {
            Some(seconds) => Pace::Lasts(Duration::from_secs(seconds)),
            None if self.full => Pace::Full,
            None => Pace::Usual,
        }
    }

    /// Returns the links between regions.
    const fn links(&self) -> Links {
        Links::Wan(Some(Quality {
            lost_one_in: LOST_ONE_IN,
            bytes_per_second: BYTES_PER_SECOND,
            seed: self.seed,
        }))
    }

    /// Returns the build with which the nodes of a federation begin.
    fn program(&self) -> Result<PathBuf, LabError> {
        Ok(self.from.clone().map_or_else(|| built::program("exequatur"), Ok)?)
    }
}

/// The reason why a drill did not pass.
#[derive(Debug, thiserror::Error)]
enum DrillFailure {
    #[error("interrupted before the drill began: there is no report")]
    NotBegun,
    #[error("interrupted: the partial report is in {}", .0.display())]
    BrokenOff(PathBuf),
    #[error("{}: see {}", .0.word(), .1.display())]
    Verdict(Verdict, PathBuf),
    #[error("{}", with_causes(&**.0))]
    Lab(LabError),
}

impl From<LabError> for DrillFailure {
    fn from(error: LabError) -> Self {
        Self::Lab(error)
    }
}

impl Plan<'_> {
    fn run(&self) -> Result<(), DrillFailure> {
        // Create the folder first, so that an unwritable path fails before the drill starts.
        fs::create_dir_all(&self.folder)
            .map_err(|error| LabError::from(format!("`{}`: {error}", self.folder.display())))?;
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
        let runtime = runtime.map_err(LabError::from)?;
        let verdict = if self.name.watches_api() {
            runtime.block_on(self.hold_with_api())?
        } else {
            runtime.block_on(self.hold())?
        };
        match verdict {
            Verdict::Pass => Ok(()),
            verdict @ (Verdict::Fail | Verdict::Invalid | Verdict::Aborted) => {
                Err(DrillFailure::Verdict(verdict, self.folder.join("report.html")))
            }
        }
    }

    /// Starts the regions, and the database servers if the drill has one region.
    async fn form(&self) -> Result<(DrillLab, Option<Servers>), LabError> {
        let name = self.name.text();
        let regions = self.name.regions();
        let parties = Parties::new("drill")?;
        if regions == 1 {
            eprintln!("{name}: setting up and starting PostgreSQL and a region of three machines");
            let servers = Servers::start()?;
            let setup = Setup { database: Some(servers.url()), grows: true, ..Setup::default() };
            let mut lab = DrillLab::form(&built::program("exequatur")?, &setup, &parties)?;
            lab.start_all().await?;
            lab.add_machines().await?;
            return Ok((lab, Some(servers)));
        }
        eprintln!("{name}: setting up and starting {regions} regions");
        let links = self.how.links();
        let setup =
            Setup { regions, keys: Keys::SoftHsm, links, stand_in: true, ..Setup::default() };
        let mut lab = DrillLab::form(&self.how.program()?, &setup, &parties)?;
        lab.start_all().await?;
        Ok((lab, None))
    }

    async fn hold(&self) -> Result<Verdict, DrillFailure> {
        // An interruption drops the future, which ends all processes that it has started.
        let (mut lab, servers) = tokio::select! {
            biased;
            _ = ctrl_c() => return Err(DrillFailure::NotBegun),
            formed = self.form() => formed?,
        };
        let regions = (0..lab.len()).map(|region| lab.label(region)).collect();
        let moves_users = matches!(self.name, Name::StandIn | Name::Failover);
        let running = moves_users.then(|| balancer::start(&lab)).transpose()?;
        let balancer = running.as_ref().map(|(_, place)| place.clone());
        let began = Instant::now();
        let clients = Clients::new(&lab, balancer.as_ref(), began);
        let observed = DrillObservations::default();
        let mut stage = Stage {
            lab: &mut lab,
            servers: servers.map(|servers| Arc::new(Mutex::new(servers))),
            balancer,
            clients: clients.clone(),
            began,
            pace: self.how.pace(),
            given_up: Cell::new(0),
            statuses: RefCell::default(),
            observed,
        };
        let (interrupted, failure) = tokio::select! {
            biased;
            _ = ctrl_c() => (true, Some(INTERRUPTED.to_owned())),
            played = Box::pin(stage.play(self.name)) => (false, played.err().map(|error| with_causes(&*error))),
            () = clients.clone().run() => (false, None),
            () = clients.show() => (false, None),
        };
        eprint!("{}", cleared());
        let mut observed = std::mem::take(&mut stage.observed);
        observed.broken_off = failure;
        let setting = Setting { regions, seed: self.how.seed, took: began.elapsed() };
        self.conclude(observed, &clients.seen(), setting, interrupted)
    }

    async fn hold_with_api(&self) -> Result<Verdict, DrillFailure> {
        let name = self.name.text();
        eprintln!("{name}: setting up and starting 3 regions, PostgreSQL, HAProxy and nginx");
        let mut stage = tokio::select! {
            biased;
            _ = ctrl_c() => return Err(DrillFailure::NotBegun),
            formed = ApiStage::form(self.name, self.how) => formed?,
        };
        let (interrupted, failure) = tokio::select! {
            biased;
            _ = ctrl_c() => (true, Some(INTERRUPTED.to_owned())),
            played = stage.play(self.name, self.how) => (false, played.err().map(|error| with_causes(&*error))),
        };
        let took = stage.now();
        let (regions, mut observed, seen) = stage.finish();
        observed.broken_off = failure;
        self.conclude(observed, &seen, Setting { regions, seed: self.how.seed, took }, interrupted)
    }

    /// Prints and writes the report, and returns its verdict.
    fn conclude(
        &self,
        mut observed: DrillObservations,
        seen: &ClientObservations,
        setting: Setting,
        interrupted: bool,
    ) -> Result<Verdict, DrillFailure> {
        let evidence = std::mem::take(&mut observed.evidence);
        observed.has_no_time_limits = self.how.no_time_limits;
        let report = report(self.name, observed, seen, setting);
        // Print the report first, because writing the files may fail.
        print!("{}", report.markdown());
        let written = report.write(&self.folder, &charts(&report, seen));
        written.and_then(|_| self.write_evidence(&evidence)).map_err(|error| {
            LabError::from(format!("the report in `{}`: {error}", self.folder.display()))
        })?;
        if interrupted {
            return Err(DrillFailure::BrokenOff(self.folder.join("report.html")));
        }
        Ok(report.verdict)
    }

    /// Replaces the folder `evidence`, so that no file of an earlier run stays beside this report.
    fn write_evidence(&self, files: &BTreeMap<String, String>) -> io::Result<()> {
        if files.is_empty() {
            return Ok(());
        }
        let folder = self.folder.join("evidence");
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir(&folder)?;
        files.iter().try_for_each(|(name, text)| fs::write(folder.join(name), text))
    }
}
