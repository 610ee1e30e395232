//! `exequatur-bench store`: what a token costs in the region's database, and how many exchanges a node makes
//! when that database is in another zone.

use std::{fs, time::Duration};

use exequatur_lab::{
    LabError,
    federation::{DrillLab, Setup},
    load::{self, Requests},
    postgres::{PostgresServer, Relay, url_at},
    services::service_tables,
};
use futures_util::future::try_join_all;

use super::{
    CONNECTIONS, Options, Run, TOKEN,
    machine::{self, LoadCore, NODE_CORE},
    pace::{Pace, Server, Traffic, percentiles, rates},
    report::{Series, column},
};

/// The round trip to a database in another zone.
const ROUND_TRIP: Duration = Duration::from_millis(2);
/// The number of runs of each program against such a database.
const RUNS: usize = 3;
/// The length of such a run, in windows.
const RUN_WINDOWS: u32 = 15;
/// The lifetime of the tokens, in seconds.
const LIFETIME: u64 = 30;
/// The time after which the database has nothing left to do for a token: its lifetime, ten minutes
/// until it may be deleted, and two turns of the node's maintenance.
pub(super) const SETTLED: Duration = Duration::from_secs(LIFETIME + 600 + 2 * 60);
/// The time limit for sending all `--tokens`.
const FILL_MAX: Duration = Duration::from_secs(600);

const SIZE: &str = "SELECT pg_database_size(current_database())";
pub(super) const WAL: &str = "SELECT pg_current_wal_insert_lsn() - '0/0'";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) options: Options,
    /// Number of tokens from which bytes, memory and CPU time are computed.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    tokens: u32,
    /// Measure only these rows.
    #[arg(long, value_enum, value_name = "ROWS", value_delimiter = ',')]
    only: Vec<Rows>,
}

/// The groups of rows that can be measured separately.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Rows {
    /// Exchanges of one node whose database is 2 ms away.
    Distant,
    /// Exchanges of three machines that share such a database.
    Machines,
    /// Exchanges, bytes and memory with SQLite.
    Sqlite,
    /// Bytes, WAL and CPU time of PostgreSQL. This waits 13 minutes for the tokens to be deleted.
    Postgres,
}

/// A region of one node, with a PostgreSQL server of its own.
struct Region {
    lab: DrillLab,
    _relay: Option<Relay>,
    server: PostgresServer,
}

/// What a PostgreSQL server has used since its start.
#[derive(Clone, Copy)]
struct Usage {
    bytes: f64,
    wal_bytes: f64,
    cpu_us: f64,
}

impl Arguments {
    pub(super) async fn measure(&self, run: &mut Run) -> Result<(), LabError> {
        let wants = |rows| self.only.is_empty() || self.only.contains(&rows);
        if wants(Rows::Machines) {
            measure_machines(run).await?;
        }
        let _core = LoadCore::enter()?;
        if wants(Rows::Distant) {
            measure_distant(run).await?;
        }
        if wants(Rows::Sqlite) {
            self.measure_sqlite(run).await?;
        }
        if wants(Rows::Postgres) {
            self.measure_postgres(run).await?;
        }
        Ok(())
    }

    async fn measure_sqlite(&self, run: &mut Run) -> Result<(), LabError> {
        let mut labs = run.start(&single_node(run)).await?;
        let requests = run.exchanges(self.tokens as usize)?;
        let mut bytes = Vec::new();
        let mut memory = Vec::new();
        for lab in &mut labs {
            let before = restart(lab).await?;
            fill(lab, &requests).await?;
            let after = restart(lab).await?;
            bytes.push(self.per_token(after.0 - before.0));
            memory.push(self.per_token((after.1 - before.1) * 1e6));
        }
        run.report.add("sqlite_bytes", &bytes);
        run.report.add("million_live_mib", &memory);
        drop(labs);

        let labs = run.start(&single_node(run)).await?;
        let nodes = Server::in_each(&labs, 0)?;
        let traffic = traffic("sqlite_per_s", CONNECTIONS);
        let prepare = async |count| Ok(vec![run.exchanges(count)?; nodes.len()]);
        let windows = run.pace.windows(traffic, &nodes, prepare).await?;
        run.report.add(traffic.row, &rates(&windows));
        Ok(())
    }

    async fn measure_postgres(&self, run: &mut Run) -> Result<(), LabError> {
        let regions = start_regions(run, &single_node(run), None).await?;
        let requests = run.exchanges(self.tokens as usize)?;
        let mut speeds = Vec::new();
        let mut usages = Vec::new();
        for Region { lab, server, .. } in &regions {
            let before = Usage::read(server)?;
            speeds.push(vec![fill(lab, &requests).await?]);
            usages.push((before, Usage::read(server)?));
        }
        let at_commit = |of: fn(Usage) -> f64| -> Vec<Series> {
            usages.iter().map(|(before, after)| self.per_token(of(*after) - of(*before))).collect()
        };
        run.report.add("postgres_per_s", &speeds);
        run.report.add("postgres_bytes", &at_commit(|cost| cost.bytes));
        run.report.add("wal_bytes", &at_commit(|cost| cost.wal_bytes));

        eprintln!("postgres_cpu_us: {} s until the tokens are deleted", SETTLED.as_secs());
        tokio::time::sleep(SETTLED).await;
        let mut cpu = Vec::new();
        let mut wal = Vec::new();
        let mut at_rest = Vec::new();
        for (Region { server, .. }, (before, _)) in regions.iter().zip(&usages) {
            server.query("VACUUM")?;
            let after = Usage::read(server)?;
            cpu.push(self.per_token(after.cpu_us - before.cpu_us));
            wal.push(self.per_token(after.wal_bytes - before.wal_bytes));
            // Later rows would use the free space.
            server.query("VACUUM FULL")?;
            at_rest.push(self.per_token(Usage::read(server)?.bytes - before.bytes));
        }
        run.report.add("postgres_cpu_us", &cpu);
        run.report.add("wal_total_bytes", &wal);
        run.report.add("postgres_rest_bytes", &at_rest);
        Ok(())
    }

    fn per_token(&self, total: f64) -> Series {
        vec![total / f64::from(self.tokens)]
    }
}

impl Usage {
    fn read(server: &PostgresServer) -> Result<Self, LabError> {
        let file = fs::read_to_string(server.data().join("postmaster.pid"))?;
        let seconds = machine::family_seconds(file.lines().next().unwrap_or_default().parse()?);
        Ok(Self {
            cpu_us: seconds.ok_or("cannot read the CPU time of PostgreSQL in /proc")? * 1e6,
            bytes: server.query(SIZE)?.parse()?,
            wal_bytes: server.query(WAL)?.parse()?,
        })
    }
}

async fn measure_distant(run: &mut Run) -> Result<(), LabError> {
    let regions = start_regions(run, &single_node(run), Some(ROUND_TRIP)).await?;
    let mut nodes = Vec::new();
    for Region { lab, .. } in &regions {
        nodes.push(Server { place: lab.public(0), process: lab.process(0)? });
    }
    let many = traffic("distant_per_s", CONNECTIONS);
    let one = traffic("distant_single_us", 1);
    let prepare = async |count| Ok(vec![run.exchanges(count)?; nodes.len()]);
    let of_many = long_pace(run).windows(many, &nodes, prepare).await?;
    let of_one = long_pace(run).windows(one, &nodes, prepare).await?;
    run.report.add(many.row, &rates(&of_many));
    run.report.add(one.row, &percentiles(&of_one, 50));
    Ok(())
}

/// Measures three machines, which share the cores with each other, the database and the load.
async fn measure_machines(run: &mut Run) -> Result<(), LabError> {
    let setup = Setup { grows: true, core: None, ..single_node(run) };
    let mut regions = start_regions(run, &setup, Some(ROUND_TRIP)).await?;
    for Region { lab, .. } in &mut regions {
        lab.add_machines().await?;
    }
    let pace = long_pace(run);
    let traffic = traffic("three_machines_per_s", CONNECTIONS);
    // Enough for 3,000 exchanges a second at each machine. A faster one ends its run early.
    let count = usize::try_from((pace.warm_up + pace.window).as_millis() * 3)?;
    eprintln!("{}: {} runs", traffic.row, pace.rounds);
    let measure = async |Region { lab, .. }: &mut Region| {
        let load = |node| Ok(pace.load(traffic, lab.public(node), run.exchanges(count)?));
        let loads = (0..lab.len()).map(load).collect::<Result<Vec<_>, LabError>>()?;
        let windows = try_join_all(loads.iter().map(load::run)).await?;
        Ok(windows.iter().map(|window| window.per_second).sum::<u64>())
    };
    let totals = pace.alternate(&mut regions, measure).await?;
    run.report.add(traffic.row, &column(&totals, |total| *total as f64));
    Ok(())
}

/// Starts a region for each program. With a round trip, a relay is between node and server.
async fn start_regions(
    run: &Run,
    setup: &Setup,
    round_trip: Option<Duration>,
) -> Result<Vec<Region>, LabError> {
    let mut regions = Vec::new();
    for program in &run.programs {
        let server = PostgresServer::start_durable()?;
        let relay = round_trip.map(|_| Relay::start(server.address())).transpose()?;
        let address = relay.as_ref().map_or(server.address(), Relay::address);
        let database = Some(url_at(address));
        let keep_files = run.keep_files;
        let setup = Setup { database, keep_files, ..setup.clone() };
        let mut lab = DrillLab::form(program, &setup, &run.parties)?;
        lab.start_all().await?;
        if let Some((relay, round_trip)) = relay.as_ref().zip(round_trip) {
            relay.set_delay(round_trip);
        }
        regions.push(Region { lab, _relay: relay, server });
    }
    Ok(regions)
}

/// Sends each request once, and returns the exchanges per second.
pub(super) async fn fill(lab: &DrillLab, requests: &Requests) -> Result<f64, LabError> {
    let pace = Pace { rounds: 1, window: FILL_MAX, warm_up: Duration::ZERO };
    let load = pace.load(traffic("tokens", CONNECTIONS), lab.public(0), requests.clone());
    let window = load::run(&load).await?;
    let (Requests::Once(all) | Requests::Cycle(all)) = requests;
    let answered = window.latencies.total();
    let sent = all.len();
    if answered != sent as u64 {
        return Err(format!("{answered} of {sent} tokens came in time: lower `--tokens`").into());
    }
    Ok(window.per_second as f64)
}

/// Restarts a node. Returns the bytes of its SQLite file, and its resident memory in MiB once it has
/// read the live tokens.
async fn restart(lab: &mut DrillLab) -> Result<(f64, f64), LabError> {
    lab.stop(0).await?;
    let node = lab.node(0);
    let path = node.directory.join(node.file.store.trim_start_matches("sqlite:"));
    let bytes = fs::metadata(&path).map_err(|error| format!("`{}`: {error}", path.display()))?;
    lab.start(0)?;
    lab.ready(0).await?;
    let memory = machine::resident_mib(std::slice::from_ref(lab))?.concat();
    Ok((bytes.len() as f64, memory.iter().sum()))
}

pub(super) fn single_node(run: &Run) -> Setup {
    let resource = format!("[[resource]]\nttl = \"{LIFETIME}s\"");
    let tables = service_tables(&run.parties.client, &[], None).replace("[[resource]]", &resource);
    Setup { tables: Some(tables), core: Some(NODE_CORE), ..Setup::default() }
}

fn long_pace(run: &Run) -> Pace {
    Pace::new(run.pace.rounds.min(RUNS), run.pace.window * RUN_WINDOWS)
}

pub(super) const fn traffic(row: &'static str, connections: u16) -> Traffic {
    Traffic { row, connections, expected: TOKEN }
}
