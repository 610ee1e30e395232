//! The cores and the disk of this machine, and what nodes use of it.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
    time::{Duration, Instant},
};

use exequatur_dev::kit::{self, Node};
use exequatur_lab::{LabError, federation::DrillLab, load::Histogram, memory::resident_kib};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::{Run, report::Series};

/// The core of a node that is measured alone, and of the floor.
pub(super) const NODE_CORE: usize = 0;
/// The core of the load generator meanwhile.
pub(super) const LOAD_CORE: usize = 1;
/// Duration of the check for busy cores before a run.
const WATCHED: Duration = Duration::from_millis(300);
/// Minimum idle share of the cores' time during this check, in percent.
const IDLE_PERCENT_MIN: u64 = 90;
/// The unit in which the kernel counts the CPU time of a process (`USER_HZ` is 100 everywhere).
const TICK: Duration = Duration::from_millis(10);
/// A page of data: about as much as one record with its index entries changes.
const BLOCK: [u8; 4096] = [0x5a; 4096];
const DURABLE_WRITES: usize = 201;
/// Minimum time of a durable write on a real disk, in microseconds.
const DURABLE_US_MIN: u64 = 15;

/// Keeps this thread, and what it starts, on the load generator's core until the value is dropped.
pub(super) struct LoadCore {
    allowed: CpuSet,
}

impl LoadCore {
    pub(super) fn enter() -> Result<Self, LabError> {
        let allowed = sched_getaffinity(None)?;
        if !allowed.is_set(NODE_CORE) || !allowed.is_set(LOAD_CORE) {
            let cores = format!("cores {NODE_CORE} and {LOAD_CORE}");
            return Err(format!("{cores} are needed: run on a machine that allows both").into());
        }
        let mut own = CpuSet::new();
        own.set(LOAD_CORE);
        sched_setaffinity(None, &own)?;
        Ok(Self { allowed })
    }
}

impl Drop for LoadCore {
    fn drop(&mut self) {
        if let Err(error) = sched_setaffinity(None, &self.allowed) {
            eprintln!("warning: the load generator stays on core {LOAD_CORE}: {error}");
        }
    }
}

/// Observes the nodes of all labs at the same time, while they have no requests. Adds the rows
/// `idle_rss_mib` and `idle_core_percent` for the largest and the busiest node of each lab.
pub(super) async fn measure_idle(run: &mut Run, labs: &[DrillLab]) -> Result<(), LabError> {
    let calm = run.pace.window * u32::try_from(run.pace.rounds)?;
    let observed = calm * 3;
    eprintln!("idle: {} s", (calm + observed).as_secs());
    tokio::time::sleep(calm).await;
    let core_times = || labs.iter().map(|lab| for_nodes(lab, core_seconds)).collect();
    let started = Instant::now();
    let before: Result<Vec<_>, _> = core_times();
    tokio::time::sleep(observed).await;
    let elapsed = started.elapsed().as_secs_f64();
    let after = core_times();
    let busiest = |(before, after): (Series, Series)| {
        let used = after.iter().zip(before).map(|(after, before)| after - before);
        vec![100.0 * used.fold(0.0, f64::max) / elapsed]
    };
    let percents: Vec<Series> = before?.into_iter().zip(after?).map(busiest).collect();
    run.report.add("idle_rss_mib", &resident_mib(labs)?);
    run.report.add("idle_core_percent", &percents);
    Ok(())
}

/// Returns the resident memory of the largest node of each lab.
pub(super) fn resident_mib(labs: &[DrillLab]) -> Result<Vec<Series>, LabError> {
    let mib = |process| resident_kib(process).map(|kib| kib as f64 / 1_024.0);
    let largest = |lab| Ok(vec![for_nodes(lab, mib)?.into_iter().fold(0.0, f64::max)]);
    labs.iter().map(largest).collect()
}

/// Reads a value for the process of each node.
fn for_nodes(lab: &DrillLab, read: impl Fn(u32) -> Option<f64>) -> Result<Series, LabError> {
    let value = |node| {
        let process = lab.process(node)?;
        let failed = || format!("cannot read /proc/{}:\n{}", process.id(), process.log_end());
        Ok(read(process.id()).ok_or_else(failed)?)
    };
    (0..lab.len()).map(value).collect()
}

/// Returns the sum of those series of a node's metric that have all of these label values.
pub(super) async fn metric(node: &Node, name: &str, values: &[&str]) -> Result<f64, LabError> {
    let url = format!("http://{}/metrics", node.file.operations);
    let text = kit::http_client(None)?.get(url).send().await?.text().await?;
    let series: Vec<_> = text.lines().filter_map(|line| line.strip_prefix(name)).collect();
    if series.is_empty() {
        return Err(format!("the node has no metric `{name}`").into());
    }
    let mut sum = 0.0;
    for (labels, number) in series.iter().filter_map(|line| line.rsplit_once(' ')) {
        if values.iter().all(|value| labels.contains(&format!("=\"{value}\""))) {
            sum += number.parse::<f64>()?;
        }
    }
    Ok(sum)
}

/// Returns the CPU time of a process so far.
pub(super) fn core_seconds(process: u32) -> Option<f64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    Some((TICK * ticks(&stat)?).as_secs_f64())
}

/// Returns the CPU time of a process and of its children so far, also of those that have ended.
pub(super) fn family_seconds(process: u32) -> Option<f64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let ended = field(&stat, 16)?.checked_add(field(&stat, 17)?)?;
    let all = fs::read_dir("/proc").ok()?.flatten();
    let all = all.filter_map(|entry| fs::read_to_string(entry.path().join("stat")).ok());
    let children = all.filter(|stat| field(stat, 4) == Some(process));
    let running: u32 = children.filter_map(|stat| ticks(&stat)).sum();
    Some((TICK * (ticks(&stat)? + ended + running)).as_secs_f64())
}

/// Returns the user and system time from a line of `/proc/PID/stat`.
fn ticks(stat: &str) -> Option<u32> {
    field(stat, 14)?.checked_add(field(stat, 15)?)
}

/// Returns a field of `/proc/PID/stat` by its number in proc(5). The second field is a name in
/// parentheses, which may contain any character.
fn field(stat: &str, number: usize) -> Option<u32> {
    let (_, after_name) = stat.rsplit_once(')')?;
    after_name.split_whitespace().nth(number.checked_sub(3)?)?.parse().ok()
}

/// Returns the median time to append a block to a file in `directory` and to sync it, in
/// microseconds. A request that waits for the disk cannot be faster.
pub(super) fn durable_write_us(directory: &Path) -> io::Result<u64> {
    let mut file = File::options().create(true).append(true).open(directory.join("fsync"))?;
    let mut latencies = Histogram::new()?;
    for _ in 0..DURABLE_WRITES {
        let started = Instant::now();
        file.write_all(&BLOCK)?;
        file.sync_data()?;
        latencies.record(started.elapsed());
    }
    let median = latencies.percentile(50);
    if median < DURABLE_US_MIN {
        let directory = directory.display();
        eprintln!("warning: a durable write takes only {median} µs: {directory} is not on a disk");
    }
    Ok(median)
}

/// Warns if other programs are running. A write or response then waits for the next tick of the
/// scheduler, which takes milliseconds. The rates of floor and node fall alike, but latencies do
/// not.
pub(super) async fn warn_if_busy() {
    let stat = || fs::read_to_string("/proc/stat").unwrap_or_default();
    let before = stat();
    tokio::time::sleep(WATCHED).await;
    if let Some(idle) = idle_percent(&before, &stat()).filter(|idle| *idle < IDLE_PERCENT_MIN) {
        eprintln!(
            "warning: the cores are only {idle} % idle before the run, so other processes affect the latencies"
        );
    }
}

/// Returns the idle share of the cores' time between two readings of `/proc/stat`, in percent. In
/// the first line, the fourth and fifth time are idle.
fn idle_percent(before: &str, after: &str) -> Option<u64> {
    let times = |stat: &str| {
        let line = stat.lines().next()?.strip_prefix("cpu ")?;
        let times: Option<Vec<u64>> =
            line.split_whitespace().map(|time| time.parse().ok()).collect();
        let times = times?;
        let idle: u64 = times.iter().skip(3).take(2).sum();
        Some((idle, times.iter().sum::<u64>()))
    };
    let (idle, all) = times(before)?;
    let (idle_after, all_after) = times(after)?;
    (idle_after.checked_sub(idle)? * 100).checked_div(all_after.checked_sub(all)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_idle_share_is_computed_between_two_readings() {
        let before = "cpu  100 0 50 800 50 0 0 0\ncpu0 1 1 1 1\n";
        let after = "cpu  110 0 60 860 70 0 0 0\ncpu0 1 1 1 1\n";
        assert_eq!(idle_percent(before, after), Some(80));
        assert_eq!(idle_percent(before, before), None);
        assert_eq!(idle_percent("", after), None);
        assert_eq!(idle_percent(before, "cpu x\n"), None);
    }

    #[test]
    fn core_time_is_read_after_any_process_name() {
        let rest = "S 1 2 3 4 5 6 7 8 9 10 120 30 0 0 20";
        assert_eq!(ticks(&format!("17 (exequatur) {rest}")), Some(150));
        assert_eq!(ticks(&format!("17 (a) b (c) {rest}")), Some(150));
        assert_eq!(ticks("17 (exequatur) S 1"), None);
    }

    #[test]
    fn a_running_process_has_memory_and_core_time() {
        assert!(resident_kib(std::process::id()).unwrap() > 0);
        assert!(core_seconds(std::process::id()).is_some());
    }
}
