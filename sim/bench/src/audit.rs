//! `exequatur-bench audit`: what archive and retention cost, and how long auditors and data protection officers
//! wait. Every region of this file is one node with SQLite. The rows on PostgreSQL are in `large_log`.

use std::{
    fs::{self, File},
    io::Read as _,
    time::{Duration, Instant},
};

use exequatur_dev::kit::REGIONS;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Parties, Setup},
    load::{self, Requests},
    provider::subject_prefix,
};
use futures_util::future::try_join_all;
use serde_json::Value;

use super::{
    CONNECTIONS, Options, Run, TARGET,
    large_log::Sizes,
    machine::{self, LoadCore},
    pace::Pace,
    report::ratios,
    store::{SETTLED, fill, single_node, traffic},
};

/// The number of the user whose records are searched, and the number of these records.
const PERSON: u64 = 0xffff_ffff_ffff;
const PERSONS_RECORDS: u32 = 100;
/// A window contains one turn of packing, and several of the archive and of retention.
const WINDOW: Duration = Duration::from_secs(60);
/// The number of windows that count.
const WINDOWS: usize = 5;
/// The number of requests for a node in one window. A faster node ends the window early.
const WINDOW_REQUESTS: usize = 150_000;
/// Records are due as soon as they are packed.
const AT_WORK: &str = r#"
[audit]
records = { requests = "60s" }

[[audit.archive]]
name = "local"
to = "file:archive"
jurisdiction = "EU"
content = "records"
every = "10s"
"#;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) options: Options,
    /// Measure only these rows.
    #[arg(long, value_enum, value_name = "ROWS", value_delimiter = ',')]
    only: Vec<Rows>,
    /// Number of records in SQLite that are verified and searched. A tenth of it shows the growth with retention.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(10_000..))]
    records: u32,
    #[command(flatten)]
    sizes: Sizes,
}

/// The groups of rows that can be measured separately.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Rows {
    /// `subject map` of a million ids.
    Map,
    /// Archive, retention, a bundle and an erasure with SQLite. These rows use no base.
    Sqlite,
    /// The search for one person and `audit verify` in a large log on PostgreSQL.
    Postgres,
}

impl Arguments {
    pub(super) async fn measure(&self, run: &mut Run) -> Result<(), LabError> {
        let wants = |rows| self.only.is_empty() || self.only.contains(&rows);
        if wants(Rows::Postgres) {
            Box::pin(self.sizes.measure(run)).await?;
        }
        if wants(Rows::Map) {
            let seconds = time_map(&start(run, "").await?)?;
            run.report.add("subject_map_million_s", &[vec![seconds]]);
        }
        if wants(Rows::Sqlite) {
            self.measure_sqlite(run).await?;
        }
        Ok(())
    }

    async fn measure_sqlite(&self, run: &mut Run) -> Result<(), LabError> {
        let _core = LoadCore::enter()?;
        let mut large = start(run, "").await?;
        let mut pruned = start(run, AT_WORK).await?;
        let before = [used_bytes(&mut large).await?, used_bytes(&mut pruned).await?];
        eprintln!("{} records", self.records);
        fill(&pruned, &run.exchanges(self.records as usize / 10)?).await?;
        for _ in 0..PERSONS_RECORDS {
            let Parties { provider, client } = &run.parties;
            let token = provider.mint_for(PERSON, REGIONS[0].name, provider.now())?;
            let others = (1..self.records / PERSONS_RECORDS).map(|_| run.exchange());
            let requests = others.chain([Ok(client.exchange(&TARGET, &token))]);
            fill(&large, &Requests::Once(requests.collect::<Result<_, _>>()?)).await?;
        }
        run.report.add("subject_report_live_s", &[vec![time_subject(&large, "report")?]]);

        // This takes longer than both regions need to come to rest.
        measure_load(run).await?;

        let kept = (used_bytes(&mut large).await? - before[0]) / f64::from(self.records);
        let left = (used_bytes(&mut pruned).await? - before[1]) / f64::from(self.records / 10);
        run.report.add("kept_bytes", &[vec![kept]]);
        run.report.add("pruned_bytes", &[vec![left]]);
        run.report.add("steady_growth", &[vec![left / kept]]);
        let per_million = time_verification(&large, self.records)? * 1e6 / f64::from(self.records);
        run.report.add("verify_million_s", &[vec![per_million]]);
        run.report.add("subject_report_s", &[vec![time_subject(&large, "report")?]]);
        run.report.add("subject_erase_s", &[vec![time_subject(&large, "erase")?]]);
        Ok(())
    }
}

/// Loads a node with archive and retention and one without at the same time, on the same core. That work
/// comes in bursts, which short windows would miss. Exchanges count by the CPU time of their node.
async fn measure_load(run: &mut Run) -> Result<(), LabError> {
    let labs = [start(run, AT_WORK).await?, start(run, "").await?];
    let pace = Pace { rounds: 1, window: WINDOW, warm_up: Duration::ZERO };
    let began = Instant::now();
    let mut working = Vec::new();
    let mut plain = Vec::new();
    eprintln!(
        "archive_ratio: {} s until records are deleted, and {WINDOWS} windows",
        SETTLED.as_secs()
    );
    while working.len() < WINDOWS {
        let counts = began.elapsed() >= SETTLED;
        let requests = run.exchanges(WINDOW_REQUESTS)?;
        let measure = async |lab: &DrillLab| {
            let process = lab.process(0)?.id();
            let cpu =
                || machine::family_seconds(process).ok_or("cannot read the CPU time in /proc");
            let load =
                pace.load(traffic("archive_ratio", CONNECTIONS), lab.public(0), requests.clone());
            let before = cpu()?;
            let window = load::run(&load).await?;
            Ok::<_, LabError>(window.latencies.total() as f64 / (cpu()? - before))
        };
        if let ([with, without], true) =
            (try_join_all(labs.iter().map(measure)).await?.as_slice(), counts)
        {
            working.push(*with);
            plain.push(*without);
        }
    }
    let [at_work, _] = &labs;
    if !at_work.process(0)?.log().contains("deleted expired records") {
        return Err("the node has deleted no records, so `archive_ratio` would mean nothing".into());
    }
    run.report.add("archive_ratio", &[ratios(&working, &plain)]);
    run.report.add("plain_per_core_s", &[plain]);
    Ok(())
}

async fn start(run: &Run, audit: &str) -> Result<DrillLab, LabError> {
    let setup = single_node(run);
    let tables = setup.tables.clone().map(|tables| tables + audit);
    let setup = Setup { tables, keep_files: run.keep_files, ..setup };
    // These rows compare two configurations of this build.
    let program = run.programs.first().ok_or("there is no program")?;
    let mut lab = DrillLab::form(program, &setup, &run.parties)?;
    lab.start_all().await?;
    fs::create_dir_all(lab.node(0).path("archives/archive"))?;
    Ok(lab)
}

/// Returns the bytes of the SQLite file without its free pages, which later rows use. The header has
/// them (Database File Format, section 1.3) once the node has stopped.
async fn used_bytes(lab: &mut DrillLab) -> Result<f64, LabError> {
    lab.stop(0).await?;
    let node = lab.node(0);
    let mut header = [0; 40];
    File::open(node.path(node.file.store.trim_start_matches("sqlite:")))?
        .read_exact(&mut header)?;
    let word =
        |at: usize| header.as_chunks().0.get(at / 4).map_or(0, |bytes| u32::from_be_bytes(*bytes));
    lab.start(0)?;
    lab.ready(0).await?;
    Ok(f64::from(word(16) >> 16) * f64::from(word(28) - word(36)))
}

/// Returns the seconds that `audit verify` takes for a bundle of the whole log.
fn time_verification(lab: &DrillLab, records: u32) -> Result<f64, LabError> {
    let node = lab.node(0);
    let bundle = "all.tar";
    let keys = "keys.json";
    node.run(&["audit", "export", "--out", bundle])?;
    node.write(keys, &node.json(&["audit", "export", "keys"])?.to_string())?;
    let began = Instant::now();
    let found = node.json(&["audit", "verify", bundle, "--keys", keys])?;
    let seconds = began.elapsed().as_secs_f64();
    let proven = found.pointer("/logs/0/proven/0/end").and_then(Value::as_u64);
    if proven < Some(records.into()) {
        return Err(format!("the bundle proves {proven:?} of {records} records").into());
    }
    Ok(seconds)
}

/// Returns the seconds that `subject map` takes for a million ids.
fn time_map(lab: &DrillLab) -> Result<f64, LabError> {
    const IDS: usize = 1_000_000;
    let node = lab.node(0);
    let prefix = subject_prefix(REGIONS[0].name);
    let ids: Vec<String> = (0..IDS).map(|user| format!("{prefix}-8000-{user:012x}")).collect();
    node.write("ids", &ids.join("\n"))?;
    let service = ["subject", "map", "--resource", TARGET.resource, "--provider", "global"];
    let began = Instant::now();
    node.run(&[service.as_slice(), &["--from", "ids", "--out", "table.csv"]].concat())?;
    let seconds = began.elapsed().as_secs_f64();
    match node.read("table.csv")?.lines().skip(1).count() {
        IDS => Ok(seconds),
        rows => Err(format!("`subject map` has written {rows} of {IDS} rows").into()),
    }
}

/// Returns the seconds that a verb of `exequatur subject` takes.
fn time_subject(lab: &DrillLab, verb: &str) -> Result<f64, LabError> {
    let node = lab.node(0);
    let region = REGIONS[0].name;
    node.write("person", &format!("{}-8000-{PERSON:012x}", subject_prefix(region)))?;
    let began = Instant::now();
    let answer = node.json(&["subject", verb, "--provider", "global", "--from", "person"])?;
    let seconds = began.elapsed().as_secs_f64();
    let records = answer.pointer(&format!("/regions/{region}/records"));
    // A report lists the records, and an erasure counts them.
    let listed = records.and_then(Value::as_array).map(|records| records.len() as u64);
    match listed.or_else(|| records?.as_u64()).unwrap_or(0) {
        found if found == u64::from(PERSONS_RECORDS) => Ok(seconds),
        found => {
            Err(format!("`subject {verb}` has found {found} of {PERSONS_RECORDS} records").into())
        }
    }
}
