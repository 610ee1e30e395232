//! Runs a world again, and shows the events around a violation in a table with a column for each
//! region.

use std::{
    fmt::{self, Write as _},
    fs::{self, File},
    path::PathBuf,
    sync::Mutex,
};

use tracing_subscriber::{
    filter::Targets, fmt::format::Writer, layer::SubscriberExt as _, util::SubscriberInitExt as _,
};

use super::{Changes, Pace};
use crate::world::{self, Site};

/// Width of a column, in characters.
const WIDTH: usize = 34;
/// Number of events shown before the selected moment. `AFTER` is the number after it.
const BEFORE: usize = 40;
const AFTER: usize = 8;
/// Width of a column in the drawing, in SVG units. `ROW` is the height of a line.
const COLUMN: usize = 250;
const ROW: usize = 18;

/// Arguments of `replay`.
#[derive(Debug, clap::Args)]
pub(crate) struct Replay {
    /// Seed of the world.
    #[arg(long, value_name = "N")]
    seed: u64,
    #[command(flatten)]
    pace: Pace,
    #[command(flatten)]
    changes: Changes,
    /// Simulated second to show. The default is the first violation, or the end.
    #[arg(long, value_name = "SECONDS")]
    at: Option<f64>,
    /// Also draw the events to this SVG file.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Also write all events, unshortened, to this text file.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Also write the logs of all nodes to this file, with simulated times.
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
    /// Levels of those logs, as in `info,openraft=debug`.
    #[arg(long, value_name = "LEVELS", default_value = "info", requires = "log")]
    log_levels: Targets,
}

/// A line of a trace.
#[derive(Debug, PartialEq)]
struct Event<'a> {
    at: f64,
    /// The region of the event, or `None` if it concerns all regions.
    region: Option<usize>,
    text: &'a str,
}

impl Replay {
    /// Runs the world in this process and prints its events.
    pub(crate) fn run(&self) -> Result<(), String> {
        if let Some(path) = &self.log {
            let file = File::create(path).map_err(|e| format!("`{}`: {e}", path.display()))?;
            write_logs(file, self.log_levels.clone());
        }
        let outcome = world::run(&self.changes.plan(self.seed, &self.pace));
        let outcome = outcome.map_err(|error| format!("seed {}: {error}", self.seed))?;
        let sites = self.changes.kind.sites();
        let sites = sites.get(..outcome.regions).unwrap_or(sites);
        let events: Vec<Event<'_>> =
            outcome.trace.lines().filter_map(|line| read(line, sites)).collect();
        let violated = outcome.violations.first().map(|violation| violation.at);
        let shown = events_around(&events, self.at.or(violated));
        print!("{}", table(shown, sites));
        for violation in &outcome.violations {
            println!("{:.3} s: {}: {}", violation.at, violation.invariant, violation.seen);
        }
        if let Some(path) = &self.trace {
            fs::write(path, &outcome.trace).map_err(|e| format!("`{}`: {e}", path.display()))?;
        }
        if let Some(path) = &self.svg {
            let drawing = render_svg(shown, sites);
            fs::write(path, drawing).map_err(|e| format!("`{}`: {e}", path.display()))?;
        }
        Ok(())
    }
}

/// Writes the logs of this process to a file. Each line names its machine, because turmoil runs each in a span.
fn write_logs(file: File, levels: Targets) {
    let time: fn(&mut Writer<'_>) -> fmt::Result =
        |out| write!(out, "{:9.4}", world::elapsed().as_secs_f64());
    let lines = tracing_subscriber::fmt::layer().with_timer(time).with_writer(Mutex::new(file));
    tracing_subscriber::registry().with(levels).with(lines).init();
}

fn read<'a>(line: &'a str, sites: &[Site]) -> Option<Event<'a>> {
    let (at, text) = line.trim_start().split_once("  ")?;
    // An event of a region's first machine needs no name in the region's column.
    let own = sites.iter().enumerate().find_map(|(place, site)| {
        let event = |name: &str| text.strip_prefix(name)?.strip_prefix([' ', ':']);
        let [first, others @ ..] = site.machines;
        let is_other = others.into_iter().any(|name| event(name).is_some());
        event(first).or(is_other.then_some(text)).map(|event| (place, event))
    });
    let (region, text) = own.map_or((None, text), |(place, rest)| (Some(place), rest));
    Some(Event { at: at.parse().ok()?, region, text })
}

/// Returns the events around a moment, or the last events if `moment` is `None`.
fn events_around<'a, 'b>(events: &'a [Event<'b>], moment: Option<f64>) -> &'a [Event<'b>] {
    let middle = moment.map_or(events.len(), |at| events.partition_point(|event| event.at <= at));
    let end = events.len().min(middle + AFTER);
    events.get(middle.saturating_sub(BEFORE)..end).unwrap_or_default()
}

fn shortened(text: &str, signs: usize) -> String {
    if text.chars().count() <= signs {
        return text.to_owned();
    }
    text.chars().take(signs - 1).chain(['…']).collect()
}

fn table(events: &[Event<'_>], sites: &[Site]) -> String {
    let mut text = format!("{:>9}  ", "s");
    for site in sites {
        let _ = write!(text, "{:<WIDTH$}", site.name); // Writing to a `String` cannot fail.
    }
    text.push('\n');
    for event in events {
        let line = match event.region {
            Some(region) => {
                format!("{}{}", " ".repeat(region * WIDTH), shortened(event.text, WIDTH - 1))
            }
            None => format!("== {}", event.text),
        };
        let _ = writeln!(text, "{:>9.3}  {line}", event.at);
    }
    text
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Draws the events as a self-contained SVG image with light and dark colours.
fn render_svg(events: &[Event<'_>], sites: &[Site]) -> String {
    let regions = sites.len();
    let left = 80;
    let width = 80 + regions * COLUMN;
    let height = (events.len() + 2) * ROW;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"system-ui, sans-serif\" font-size=\"12\">\n<style>text{{fill:#222}}\
         .t{{fill:#777}}line{{stroke:#ccc}}.w{{fill:#0a58ca22}}.v{{fill:#c1121f44}}\
         @media(prefers-color-scheme:dark){{svg{{background:#16181d}}text{{fill:#e6e6e6}}\
         .t{{fill:#999}}line{{stroke:#444}}}}</style>\n"
    );
    for (place, site) in sites.iter().enumerate() {
        let x = left + place * COLUMN;
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            svg,
            "<text x=\"{x}\" y=\"{ROW}\" font-weight=\"bold\">{}</text>\
             <line x1=\"{x}\" x2=\"{x}\" y1=\"{ROW}\" y2=\"{height}\"/>",
            site.name
        );
    }
    for (row, event) in events.iter().enumerate() {
        let y = (row + 2) * ROW;
        let (x, signs) = match event.region {
            Some(region) => (left + region * COLUMN + 4, COLUMN / 7),
            None => {
                let class = if event.text.starts_with("VIOLATION") { "v" } else { "w" };
                let top = y - ROW + 4;
                let wide = width - left;
                let _ = writeln!(
                    svg,
                    "<rect class=\"{class}\" x=\"{left}\" y=\"{top}\" width=\"{wide}\" \
                     height=\"{ROW}\"/>"
                );
                (left + 4, regions * COLUMN / 7)
            }
        };
        let text = escaped(&shortened(event.text, signs));
        let _ = writeln!(
            svg,
            "<text class=\"t\" x=\"4\" y=\"{y}\">{:.3}</text><text x=\"{x}\" y=\"{y}\">{text}</text>",
            event.at
        );
    }
    svg.push_str("</svg>\n");
    svg
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::SITES;

    const TRACE: &str = "    0.0000  3 regions, Local\n    8.1000  us-east issued token 0\n    9.0000  \
                         BEGINS Crash { region: 1 }\n   12.5000  VIOLATION I-R1: token 0 <&>\n";

    #[test]
    fn timeline_has_region_columns_and_shared_rows() {
        let events: Vec<_> = TRACE.lines().filter_map(|line| read(line, &SITES)).collect();
        assert_eq!(events[1], Event { at: 8.1, region: Some(1), text: "issued token 0" });
        let second = Event { at: 1.0, region: Some(1), text: "us-east-2 serves" };
        assert_eq!(read("    1.0000  us-east-2 serves", &SITES), Some(second));
        let shown = table(&events, &SITES[..3]);
        let place = |text: &str| shown.lines().find_map(|line| line.find(text)).unwrap();
        assert_eq!(place("us-east"), place("issued token 0"));
        assert!(shown.contains("== VIOLATION I-R1"), "{shown}");
        let svg = render_svg(&events, &SITES[..3]);
        assert!(svg.contains("class=\"v\"") && svg.contains("token 0 &lt;&amp;&gt;"), "{svg}");
    }

    #[test]
    fn moment_is_shown_with_preceding_events() {
        let text: String = (0..200).map(|n| format!("  {n}.0000  x\n")).collect();
        let events: Vec<_> = text.lines().filter_map(|line| read(line, &SITES)).collect();
        let shown = events_around(&events, Some(100.0));
        assert_eq!((shown[0].at, shown.last().unwrap().at), (61.0, 108.0));
        assert_eq!(events_around(&events, None).last().unwrap().at, 199.0);
    }
}
