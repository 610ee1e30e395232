//! Measures the cost of additional regions. Each number of regions runs in its own world. Values
//! that no world can simulate are computed from the results.

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Mutex,
};

use serde::Serialize;

use super::{Output, side_by_side};
use crate::{
    lock, print_json,
    world::{self, Load, SITES, ScaleReport},
};

/// Revocations per second for the computed column, which is not simulated.
const COMPUTED_PER_SECOND: f64 = 10_000.0;
/// Width of a chart, in SVG units. `HIGH` is its height, and `EDGE` its margin.
const WIDE: f64 = 380.0;
const HIGH: f64 = 220.0;
const EDGE: f64 = 46.0;

/// Arguments of `scale`.
#[derive(Debug, clap::Args)]
pub(crate) struct Scale {
    /// Numbers of regions to measure.
    #[arg(long, value_name = "N,N", value_delimiter = ',', default_value = "3,5,7,15,30",
        value_parser = clap::value_parser!(u8).range(3..=SITES.len() as i64))]
    regions: Vec<u8>,
    /// Revocations per second, in all regions together.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(30..=20_000))]
    per_second: u32,
    /// Log users out, and do not revoke single tokens.
    #[arg(long)]
    logouts: bool,
    /// Simulated seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Number of worlds to run at the same time.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: u8,
    /// Directory for `scale.md` and `scale.svg`.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Format of the summary.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Debug, Serialize)]
struct Row {
    #[serde(flatten)]
    simulated: ScaleReport,
    /// Bytes per second that a region sends at 10,000 revocations per second.
    computed_bytes_per_s: f64,
}

impl Scale {
    /// Measures each number of regions.
    pub(crate) fn run(&self) -> Result<(), String> {
        if let ([regions], Output::Json, None) = (self.regions.as_slice(), self.output, &self.out) {
            return print_json(&self.here(*regions)?);
        }
        let rows = Mutex::new(Vec::new());
        side_by_side(self.jobs, &self.regions, |regions| {
            let row = Row::new(self.run_in_child(*regions)?);
            eprintln!("{regions} regions: done");
            lock(&rows).push(row);
            Ok(())
        })?;
        let mut rows = std::mem::take(&mut *lock(&rows));
        rows.sort_by_key(|row| row.simulated.regions);
        let table = table(&rows);
        if let Some(folder) = &self.out {
            fs::create_dir_all(folder).map_err(|e| format!("`{}`: {e}", folder.display()))?;
            write(&folder.join("scale.md"), &table)?;
            write(&folder.join("scale.svg"), &charts(&rows))?;
        }
        if self.output == Output::Json {
            return print_json(&rows);
        }
        print!("{table}");
        Ok(())
    }

    fn here(&self, regions: u8) -> Result<ScaleReport, String> {
        let Self { per_second, seconds, logouts, .. } = *self;
        let load = Load { regions: regions.into(), per_second, seconds, logouts };
        world::measure(load).map_err(|error| format!("{regions} regions: {error}"))
    }

    /// Runs one world in a separate process.
    fn run_in_child(&self, regions: u8) -> Result<ScaleReport, String> {
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let mut command = Command::new(program);
        command.args(["scale", "--output", "json", "--regions", &regions.to_string()]);
        command.args(["--per-second", &self.per_second.to_string()]);
        command.args(["--seconds", &self.seconds.to_string()]);
        command.args(self.logouts.then_some("--logouts"));
        let output = command.stderr(Stdio::inherit()).output().map_err(|e| e.to_string())?;
        serde_json::from_slice(&output.stdout)
            .map_err(|_| format!("the world of {regions} regions failed with {}", output.status))
    }
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|error| format!("`{}`: {error}", path.display()))
}

impl Row {
    fn new(simulated: ScaleReport) -> Self {
        let busy = COMPUTED_PER_SECOND * simulated.bytes_per_revocation;
        Self { simulated, computed_bytes_per_s: simulated.idle_bytes_per_s + busy }
    }
}

fn table(rows: &[Row]) -> String {
    let mut text =
        "| regions | voters | revocations/s | commit p50 / p99 ms | visible p50 / p99 ms | \
                    idle kB/s a region | bytes a revocation | *kB/s a region at 10,000/s* | \
                    MiB for 10^6 live |\n|--:|--:|--:|--:|--:|--:|--:|--:|--:|\n"
            .to_owned();
    for Row { simulated: m, computed_bytes_per_s } in rows {
        let [commit, commit_99] = m.commit_ms;
        let [visible, visible_99] = m.visible_ms;
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            text,
            "| {} | {} | {:.0} | {commit:.0} / {commit_99:.0} | {visible:.0} / {visible_99:.0} | \
             {:.1} | {:.0} | *{:.0}* | {:.0} |",
            m.regions,
            m.voters,
            m.per_second,
            m.idle_bytes_per_s / 1_000.0,
            m.bytes_per_revocation,
            computed_bytes_per_s / 1_000.0,
            m.live_million_mib
        );
    }
    text.push_str(
        "\nSimulated, but for the column in italics, which is computed from those before it. A million live \
         revocations are those of 10^8 outstanding tokens of which one in a hundred is revoked.\n",
    );
    text
}

/// One line of a chart.
struct Series {
    name: &'static str,
    class: &'static str,
    value: fn(&Row) -> f64,
}

fn charts(rows: &[Row]) -> String {
    const fn series(name: &'static str, class: &'static str, value: fn(&Row) -> f64) -> Series {
        Series { name, class, value }
    }
    let all: [(&str, Vec<Series>); 4] = [
        (
            "Commit, ms",
            vec![
                series("p50", "a", |row| row.simulated.commit_ms[0]),
                series("p99", "b", |row| row.simulated.commit_ms[1]),
            ],
        ),
        (
            "Visible in other regions after that, ms",
            vec![
                series("p50", "a", |row| row.simulated.visible_ms[0]),
                series("p99", "b", |row| row.simulated.visible_ms[1]),
            ],
        ),
        (
            "A region sends, kB/s (computed for 10,000 revocations/s)",
            vec![
                series("idle", "a", |row| row.simulated.idle_bytes_per_s / 1_000.0),
                series("computed", "b", |row| row.computed_bytes_per_s / 1_000.0),
            ],
        ),
        (
            "Memory of 10^6 live revocations, MiB",
            vec![series("ledger", "a", |row| row.simulated.live_million_mib)],
        ),
    ];
    let width = 2.0 * WIDE;
    let height = 2.0 * HIGH;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"system-ui, sans-serif\" font-size=\"11\">\n<style>text{{fill:#222}}\
         .x{{stroke:#999}}.a{{stroke:#0a58ca}}.b{{stroke:#c2410c}}polyline{{fill:none;stroke-width:2}}\
         @media(prefers-color-scheme:dark){{svg{{background:#16181d}}text{{fill:#e6e6e6}}\
         .a{{stroke:#6ea8fe}}.b{{stroke:#fd9a5c}}}}</style>\n"
    );
    for (place, (title, series)) in all.iter().enumerate() {
        let left = (place % 2) as f64 * WIDE;
        let top = (place / 2) as f64 * HIGH;
        chart(&mut svg, left, top, title, series, rows);
    }
    svg.push_str("</svg>\n");
    svg
}

fn chart(svg: &mut String, left: f64, top: f64, title: &str, series: &[Series], rows: &[Row]) {
    let values = series.iter().flat_map(|series| rows.iter().map(|row| (series.value)(row)));
    let most = values.fold(1.0_f64, f64::max);
    let regions = rows.iter().map(|row| row.simulated.regions as f64).fold(1.0_f64, f64::max);
    let wide = WIDE - 2.0 * EDGE;
    let high = HIGH - 2.0 * EDGE;
    let bottom = top + HIGH - EDGE;
    let first = left + EDGE;
    let x = |row: &Row| first + wide * row.simulated.regions as f64 / regions;
    label(svg, first, top + 18.0, title);
    label(svg, left + 4.0, top + EDGE + 4.0, &format!("{most:.0}"));
    label(svg, left + 30.0, bottom, "0");
    for row in rows {
        label(svg, x(row) - 5.0, bottom + 14.0, &row.simulated.regions.to_string());
    }
    for (place, series) in series.iter().enumerate() {
        let y = |row: &Row| bottom - high * (series.value)(row) / most;
        if let Some(last) = rows.last() {
            label(svg, x(last) + 4.0, y(last) + 4.0, series.name);
        }
        let points: String = rows.iter().map(|r| format!("{:.0},{:.0} ", x(r), y(r))).collect();
        let class = series.class;
        // Writing to a `String` cannot fail.
        let _ = writeln!(svg, "<polyline class=\"{class}\" points=\"{points}\"/>");
        if place == 0 {
            let end = first + wide;
            let _ = writeln!(
                svg,
                "<line class=\"x\" x1=\"{first:.0}\" x2=\"{end:.0}\" y1=\"{bottom:.0}\" \
                 y2=\"{bottom:.0}\"/>"
            );
        }
    }
}

fn label(svg: &mut String, x: f64, y: f64, said: &str) {
    // Writing to a `String` cannot fail.
    let _ = writeln!(svg, "<text x=\"{x:.0}\" y=\"{y:.0}\">{said}</text>");
}
