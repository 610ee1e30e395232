//! The rows of `exequatur-bench audit` on PostgreSQL: the search for one person in a large log, and `audit verify`.
//!
//! Each program gets a region and a server of its own, because a ledger that one program has written need
//! not be readable for an older one. This build has a second, smaller log, so that all searches can alternate.

mod fill;
mod records;

use std::{
    collections::BTreeSet,
    path::Path,
    time::{Duration, Instant},
};

use exequatur_audit::TILE_WIDTH;
use exequatur_dev::kit::http_client;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Setup},
    postgres::PostgresServer,
};
use serde_json::Value;
use tokio::time::sleep;

use self::{
    fill::{Filled, fill},
    records::{PERSONS_RECORDS, Shape, person_id},
};
use super::{
    Run, machine,
    report::{Series, ratios},
    store::single_node,
};

/// The number of records that no index covers.
const UNINDEXED: &str = "exequatur_audit_unindexed_records";
/// The value of that gauge below which the index counts as built.
const UNINDEXED_MAX: f64 = 10_000.0;
/// The share of a core below which a node counts as idle.
const IDLE_SHARE: f64 = 0.2;
/// The interval at which a node is observed, and the pause before each search. A node answers an operator
/// only five times a second, which must not count as the time of a search.
const PAUSE: Duration = Duration::from_secs(1);
/// The time after which a node that has not come to rest ends the run.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

#[derive(clap::Args)]
#[command(next_help_heading = "The rows on PostgreSQL")]
pub(super) struct Sizes {
    /// Number of records in the large log.
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u32).range(20_000..))]
    large: u32,
    /// Number of records in the small log, with which `subject_report_growth` compares.
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u32).range(20_000..))]
    small: u32,
    /// Number of the last records of each log that are not packed.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..))]
    unpacked: u32,
    /// Number of persons in each log.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(2..))]
    people: u32,
    /// Age of the oldest record in days.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u32).range(1..=400))]
    days: u32,
    /// The same for the small log, if it differs.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=400))]
    small_days: Option<u32>,
    /// Number of searches in each log.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    searches: u16,
}

/// A region of one node, whose log is filled.
struct Region {
    lab: DrillLab,
    server: PostgresServer,
    shape: Shape,
    filled: Filled,
    /// The bytes for a record before the node has seen the records.
    unindexed_bytes: f64,
}

impl Sizes {
    /// Refuses sizes that leave a log without a packed tile.
    fn check(&self) -> Result<(), LabError> {
        let Self { large, small, unpacked, .. } = *self;
        let least = u64::from(unpacked) + 2 * TILE_WIDTH;
        if u64::from(large.min(small)) < least {
            let found = format!("`--large` is {large} and `--small` is {small}");
            return Err(
                format!("{found}, but `--unpacked {unpacked}` needs {least} or more").into()
            );
        }
        Ok(())
    }

    pub(super) async fn measure(&self, run: &mut Run) -> Result<(), LabError> {
        self.check()?;
        let Self { unpacked, people, days, .. } = *self;
        let shape = Shape { records: self.large, unpacked, people, days };
        let small_shape =
            Shape { records: self.small, days: self.small_days.unwrap_or(days), ..shape };
        let own = run.programs.first().ok_or("there is no program")?;

        // A node reads its new records with one core, so the next log is filled meanwhile.
        let mut small = Box::pin(Region::create(run, own, small_shape)).await?;
        small.lab.start(0)?;
        let mut base = None;
        if let Some(program) = run.programs.get(1) {
            let mut region = Box::pin(Region::create(run, program, shape)).await?;
            region.lab.start(0)?;
            base = Some(region);
        }
        let mut large = Box::pin(Region::create(run, own, shape)).await?;
        for region in base.iter_mut().chain([&mut small]) {
            region.wait_until_at_rest().await?;
        }
        let started = Instant::now();
        large.lab.start(0)?;
        large.wait_until_at_rest().await?;
        run.report.add("index_build_s", &[vec![started.elapsed().as_secs_f64()]]);

        let compared: Vec<&Region> = std::iter::once(&large).chain(&base).collect();
        self.measure_searches(run, &compared, &small).await?;
        eprintln!("verify_s");
        let verifications = for_each(&compared, Region::time_verification)?;
        run.report.add("verify_s", &verifications);
        if let [new, base] = verifications.as_slice() {
            run.report.add("verify_ratio", &[ratios(base, new)]);
        }

        compared.iter().chain([&&small]).try_for_each(|region| region.check_unpacked())?;
        let unindexed = for_each(&compared, |region| Ok(region.unindexed_bytes))?;
        run.report.add("record_unindexed_bytes", &unindexed);
        run.report.add("record_bytes", &for_each(&compared, Region::record_bytes)?);
        run.report.add("record_compact_bytes", &for_each(&compared, Region::compact_bytes)?);
        Ok(())
    }

    /// Searches the logs in turn. `compared` has the large log of this build, and then that of the base.
    async fn measure_searches(
        &self,
        run: &mut Run,
        compared: &[&Region],
        small: &Region,
    ) -> Result<(), LabError> {
        eprintln!("subject_report_large_s: {} searches in each log", self.searches);
        let mut in_large = vec![Series::new(); compared.len()];
        let mut in_small = Series::new();
        for _ in 0..self.searches {
            in_small.push(small.time_search().await?);
            for (region, seconds) in compared.iter().zip(&mut in_large) {
                seconds.push(region.time_search().await?);
            }
        }
        run.report.add("subject_report_large_s", &in_large);
        run.report.add("subject_report_small_s", std::slice::from_ref(&in_small));
        if let [new, base] = in_large.as_slice() {
            run.report.add("subject_report_ratio", &[ratios(base, new)]);
        }
        if let Some(new) = in_large.first() {
            run.report.add("subject_report_growth", &[ratios(new, &in_small)]);
        }
        Ok(())
    }
}

impl Region {
    /// Forms a region, lets its node issue one token, stops the node, and fills its log.
    async fn create(run: &Run, program: &Path, shape: Shape) -> Result<Self, LabError> {
        let server = PostgresServer::start_for_copying()?;
        let setup = Setup {
            database: Some(server.url()),
            core: None,
            keep_files: run.keep_files,
            ..single_node(run)
        };
        let mut lab = DrillLab::form(program, &setup, &run.parties)?;
        lab.start_all().await?;
        run.tokens(&lab, 1).await?;
        if read_unindexed(&lab).await?.is_none() {
            return Err(
                format!("the node of {} has no gauge `{UNINDEXED}`", program.display()).into()
            );
        }
        let has_checkpoint = async |_: &DrillLab| {
            Ok::<_, LabError>(server.query("SELECT count(*) FROM final_head")? != "0")
        };
        wait_until(&mut lab, "has saved no checkpoint", has_checkpoint).await?;
        lab.stop(0).await?;

        let started = Instant::now();
        let now = run.parties.provider.now();
        let filled = Box::pin(fill(&server, lab.node(0), shape, now)).await?;
        let seconds = started.elapsed().as_secs();
        eprintln!("{} records for {} took {seconds} s", shape.records, program.display());
        let unindexed_bytes = record_bytes(&server, shape)?;
        Ok(Self { lab, server, shape, filled, unindexed_bytes })
    }

    /// Waits until the node has anchored and indexed the new records, and is idle.
    async fn wait_until_at_rest(&mut self) -> Result<(), LabError> {
        let Self { lab, server, shape, filled, unindexed_bytes } = self;
        let is_anchored = async |lab: &DrillLab| {
            // The node reads all new records before it answers.
            let status = lab.node(0).status()?;
            Ok::<_, LabError>(
                status.pointer("/audit_logs/0/anchored").and_then(Value::as_u64)
                    >= Some(filled.size),
            )
        };
        wait_until(lab, "has not anchored its log", is_anchored).await?;
        let is_indexed = async |lab: &DrillLab| {
            // The gauge may be 0 before the node has first looked, so the database must have grown too.
            let has_begun = record_bytes(server, *shape)? >= *unindexed_bytes + 1.0;
            let left = read_unindexed(lab).await?;
            Ok::<_, LabError>(has_begun && left.is_some_and(|left| left < UNINDEXED_MAX))
        };
        wait_until(lab, "has not built its index", is_indexed).await?;
        let is_idle = async |lab: &DrillLab| {
            let process = lab.process(0)?.id();
            let cpu = || machine::core_seconds(process).ok_or("cannot read the CPU time in /proc");
            let before = cpu()?;
            sleep(PAUSE).await;
            Ok::<_, LabError>(cpu()? - before < IDLE_SHARE * PAUSE.as_secs_f64())
        };
        wait_until(lab, "is not idle", is_idle).await
    }

    /// Returns the seconds of `subject report`, which must name exactly the person's tokens.
    async fn time_search(&self) -> Result<f64, LabError> {
        let node = self.lab.node(0);
        node.write("person", &person_id(node.file.region.name, 0))?;
        sleep(PAUSE).await;
        let began = Instant::now();
        let report =
            node.json(&["subject", "report", "--provider", "global", "--from", "person"])?;
        let seconds = began.elapsed().as_secs_f64();
        let mut found = BTreeSet::new();
        collect_token_ids(&report, &mut found);
        let right = found.intersection(&self.filled.searched).count();
        if right as u64 != PERSONS_RECORDS || right != found.len() {
            let others = found.len() - right;
            let text = format!("{right} of the {PERSONS_RECORDS} records, and {others} others");
            return Err(format!("`subject report` has found {text}").into());
        }
        Ok(seconds)
    }

    /// Returns the seconds of `audit verify`, which must check every record, part and checkpoint.
    fn time_verification(&self) -> Result<f64, LabError> {
        let began = Instant::now();
        let answer = self.lab.node(0).json(&["audit", "verify"])?;
        let seconds = began.elapsed().as_secs_f64();
        let number = |name: &str| answer.get(name).and_then(Value::as_u64);
        let size = self.filled.size;
        let is_whole = answer.get("verdict").and_then(Value::as_str) == Some("ok")
            && ["records", "anchored"].map(number).iter().all(|found| *found >= Some(size))
            && ["erased", "deleted", "unchecked_checkpoints"].map(number) == [Some(0); 3];
        if !is_whole {
            return Err(
                format!("`audit verify` has not checked all {size} records: {answer}").into()
            );
        }
        Ok(seconds)
    }

    /// Fails if the node has packed the last records, which would make the searches easier.
    fn check_unpacked(&self) -> Result<(), LabError> {
        let found: u64 = self.server.query("SELECT sum(records) FROM audit_segment")?.parse()?;
        let expected = self.shape.unpacked;
        if found < u64::from(expected) {
            return Err(format!("only {found} of {expected} records are still not packed").into());
        }
        Ok(())
    }

    fn record_bytes(&self) -> Result<f64, LabError> {
        record_bytes(&self.server, self.shape)
    }

    /// Returns the bytes for a record without the space that merges of the index have freed, and that later
    /// rows would use. The two tables of records have no such space.
    fn compact_bytes(&self) -> Result<f64, LabError> {
        let tables = self.server.query(
            "SELECT string_agg(relname::text, ', ') FROM pg_stat_user_tables \
             WHERE relname NOT IN ('audit_segment', 'audit_tile')",
        )?;
        self.server.query(&format!("VACUUM FULL {tables}"))?;
        self.record_bytes()
    }
}

/// Returns the bytes of all tables with their indexes, divided by the number of records.
fn record_bytes(server: &PostgresServer, shape: Shape) -> Result<f64, LabError> {
    let bytes =
        server.query("SELECT sum(pg_total_relation_size(relid)) FROM pg_stat_user_tables")?;
    Ok(bytes.parse::<f64>()? / f64::from(shape.records))
}

/// Measures each region once.
fn for_each(
    regions: &[&Region],
    measure: impl Fn(&Region) -> Result<f64, LabError>,
) -> Result<Vec<Series>, LabError> {
    regions.iter().map(|&region| Ok(vec![measure(region)?])).collect()
}

/// Returns the gauge [`UNINDEXED`] of a running node, or `None` if the node has no such gauge.
async fn read_unindexed(lab: &DrillLab) -> Result<Option<f64>, LabError> {
    let url = format!("http://{}/metrics", lab.node(0).file.operations);
    let metrics = http_client(None)?.get(url).send().await?.error_for_status()?.text().await?;
    let value = metrics.lines().find_map(|line| line.strip_prefix(UNINDEXED)?.strip_prefix(' '));
    Ok(value.map(str::parse::<f64>).transpose()?)
}

/// Waits until a condition holds for the node. A condition that fails is tried again, unless the node has
/// ended. `otherwise` completes the error's sentence about the node.
async fn wait_until(
    lab: &mut DrillLab,
    otherwise: &str,
    holds: impl AsyncFn(&DrillLab) -> Result<bool, LabError>,
) -> Result<(), LabError> {
    let started = Instant::now();
    loop {
        let cause = match holds(lab).await {
            Ok(true) => return Ok(()),
            Ok(false) => String::new(),
            Err(error) => format!(" ({error})"),
        };
        if let Some(log) = lab.wait_for_exit(0, Duration::ZERO).await {
            return Err(format!("the node has ended, and {otherwise}:\n{log}").into());
        }
        if started.elapsed() > WAIT_MAX {
            let log = lab.process(0)?.log_end();
            let seconds = WAIT_MAX.as_secs();
            return Err(format!("after {seconds} s the node {otherwise}{cause}:\n{log}").into());
        }
        sleep(PAUSE).await;
    }
}

/// Collects the members `token_id` at any depth, because the form of a report differs between programs.
fn collect_token_ids(report: &Value, found: &mut BTreeSet<String>) {
    found.extend(report.get("token_id").and_then(Value::as_str).map(str::to_owned));
    let members = report.as_object().into_iter().flat_map(|members| members.values());
    for inner in members.chain(report.as_array().into_iter().flatten()) {
        collect_token_ids(inner, found);
    }
}
