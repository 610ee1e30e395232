//! Charts of a report, as SVG that takes its colours from the page.

use std::{fmt::Write as _, time::Duration};

use super::text::escape_markup;

/// Width of a chart, in SVG units. `LEFT` is the width of the labels, `ROW` the height of a
/// region's row, and `HIGH` the height of a chart without such rows.
const WIDE: f64 = 900.0;
const LEFT: f64 = 110.0;
const ROW: f64 = 22.0;
const HIGH: f64 = 180.0;
/// Number of bars in the histogram.
const BARS: usize = 40;

/// The token requests of a region.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    /// The name of the region.
    pub region: String,
    /// For each second, the number of requests, and the number of those that were served.
    pub issued: Vec<(u32, u32)>,
    /// For each second, the time of the slowest answer in milliseconds. Empty if it is not known.
    pub slowest_ms: Vec<f64>,
}

/// The data of the charts. A chart without data is left out.
#[derive(Debug, Default)]
pub struct Charts<'a> {
    /// The traffic of each region.
    pub traffic: Vec<Traffic>,
    /// The duration of the drill.
    pub seconds: f64,
    /// The start and end of each fault in seconds, and its description.
    pub faults: Vec<(f64, f64, &'a str)>,
    /// The times until another region refused a revoked token, or `None` if they were not measured.
    pub visible: Option<&'a [Duration]>,
    /// The seconds until each client was served again.
    pub waited: Vec<(String, f64)>,
}

impl Charts<'_> {
    /// Draws the availability by region with the faults behind it, the waiting time of each client,
    /// the latency over time, and the time until revocations reach other regions.
    pub(super) fn all(&self) -> String {
        let mut svg = String::new();
        self.availability(&mut svg);
        if !self.waited.is_empty() {
            self.waiting(&mut svg);
        }
        if self.traffic.iter().any(|traffic| !traffic.slowest_ms.is_empty()) {
            self.latency(&mut svg);
        }
        if let Some(times) = self.visible {
            propagation(times, &mut svg);
        }
        svg
    }

    fn x_coordinate(&self, at: f64) -> f64 {
        LEFT + (WIDE - LEFT) * at / self.seconds.max(1.0)
    }

    fn availability(&self, svg: &mut String) {
        let high = ROW * self.traffic.len() as f64;
        open(svg, "Tokens issued, second by second; faults are shaded", high);
        self.shade(svg, high);
        for (place, Traffic { region, issued, .. }) in self.traffic.iter().enumerate() {
            let y = place as f64 * ROW;
            let region = escape_markup(region);
            let _written = writeln!(svg, "<text x=\"0\" y=\"{:.0}\">{region}</text>", y + 15.0);
            for (second, requests) in issued.iter().enumerate() {
                let class = match *requests {
                    (0, _) => continue,
                    (all, served) if all == served => "served",
                    (_, 0) => "none",
                    _ => "part",
                };
                let wide = (WIDE - LEFT) / self.seconds.max(1.0) - 0.5;
                let wide = wide.max(0.5);
                let _written = writeln!(
                    svg,
                    "<rect class=\"{class}\" x=\"{:.1}\" y=\"{:.0}\" width=\"{wide:.1}\" height=\"12\"/>",
                    self.x_coordinate(second as f64),
                    y + 5.0
                );
            }
        }
        self.close(svg, high);
    }

    fn waiting(&self, svg: &mut String) {
        let high = ROW * self.waited.len() as f64;
        open(svg, "Seconds until each client was served again", high);
        let longest = self.waited.iter().map(|(_, seconds)| *seconds).fold(1.0_f64, f64::max);
        for (place, (client, seconds)) in self.waited.iter().enumerate() {
            let y = place as f64 * ROW;
            // Labels are above the bars, because ids of clients may be long.
            let wide = (WIDE * seconds / longest).max(2.0);
            let client = escape_markup(client);
            let _written = writeln!(
                svg,
                "<rect class=\"bar\" x=\"0\" y=\"{:.0}\" width=\"{wide:.1}\" height=\"4\"/>\
                 <text x=\"0\" y=\"{:.0}\">{client}: {seconds:.1} s</text>",
                y + 15.0,
                y + 11.0
            );
        }
        svg.push_str("</svg>\n");
    }

    fn latency(&self, svg: &mut String) {
        open(svg, "Slowest answer of each second, in milliseconds", HIGH);
        self.shade(svg, HIGH);
        let slowest = self.traffic.iter().flat_map(|traffic| &traffic.slowest_ms);
        let most = slowest.copied().fold(2.0_f64, f64::max);
        let _written = writeln!(
            svg,
            "<text x=\"0\" y=\"12\">{most:.0} ms</text><text x=\"0\" y=\"{HIGH}\">1 ms</text>"
        );
        // A logarithmic scale, because responses take from one millisecond to seconds.
        let up = |millis: f64| HIGH - HIGH * millis.max(1.0).ln() / most.ln();
        for (place, Traffic { region, slowest_ms, .. }) in self.traffic.iter().enumerate() {
            let mut points = String::new();
            for (second, millis) in slowest_ms.iter().enumerate() {
                let (x, y) = (self.x_coordinate(second as f64 + 0.5), up(*millis));
                let _written = write!(points, "{x:.1},{y:.1} ");
            }
            let (y, region) = (HIGH / 2.0 + place as f64 * 16.0, escape_markup(region));
            let _written = writeln!(
                svg,
                "<polyline class=\"line r{place}\" points=\"{points}\"/><text class=\"soft\" x=\"0\" \
                 y=\"{y:.0}\">{region}</text><line class=\"r{place}\" stroke-width=\"3\" x1=\"86\" x2=\"102\" \
                 y1=\"{0:.0}\" y2=\"{0:.0}\"/>",
                y - 4.0
            );
        }
        self.close(svg, HIGH);
    }

    fn shade(&self, svg: &mut String, high: f64) {
        for (from, until, what) in &self.faults {
            let x = self.x_coordinate(*from);
            let wide = (self.x_coordinate(*until) - x).max(2.0);
            let what = escape_markup(what);
            let _written = writeln!(
                svg,
                "<rect class=\"fault\" x=\"{x:.1}\" y=\"0\" width=\"{wide:.1}\" height=\"{high:.0}\">\
                 <title>{what}</title></rect>"
            );
        }
    }

    /// Draws the labels of the time axis, and ends the image.
    fn close(&self, svg: &mut String, high: f64) {
        for part in 0..=5 {
            let at = self.seconds * f64::from(part) / 5.0;
            let (x, y) = (self.x_coordinate(at), high + 15.0);
            let anchor = if part == 5 { "end" } else { "start" };
            let _written = writeln!(
                svg,
                "<text class=\"soft\" text-anchor=\"{anchor}\" x=\"{x:.0}\" y=\"{y:.0}\">{at:.0} s</text>"
            );
        }
        svg.push_str("</svg>\n");
    }
}

fn propagation(times: &[Duration], svg: &mut String) {
    let times: Vec<f64> = times.iter().map(|time| time.as_secs_f64() * 1_000.0).collect();
    let last = times.iter().copied().fold(1.0_f64, f64::max);
    let mut bars = [0_u32; BARS];
    for time in &times {
        let place = Duration::from_secs_f64(time / last * (BARS - 1) as f64).as_secs();
        if let Some(bar) = usize::try_from(place).ok().and_then(|place| bars.get_mut(place)) {
            *bar += 1;
        }
    }
    open(svg, "Until another region refuses a revoked token", HIGH);
    let most = bars.iter().copied().max().unwrap_or(1).max(1);
    let wide = (WIDE - LEFT) / BARS as f64;
    for (place, count) in bars.iter().enumerate() {
        let high = HIGH * f64::from(*count) / f64::from(most);
        let _written = writeln!(
            svg,
            "<rect class=\"bar\" x=\"{:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{high:.1}\"/>",
            LEFT + wide * place as f64,
            HIGH - high,
            wide - 1.0
        );
    }
    let _written = writeln!(
        svg,
        "<text x=\"0\" y=\"12\">{most} tokens</text><text x=\"{LEFT}\" y=\"{0:.0}\">0</text><text \
         x=\"{1:.0}\" y=\"{0:.0}\">{last:.0} ms</text></svg>",
        HIGH + 15.0,
        WIDE - 60.0
    );
}

fn open(svg: &mut String, title: &str, high: f64) {
    let high = high + 20.0;
    let _written = writeln!(svg, "<h2>{title}</h2><svg viewBox=\"0 0 {WIDE} {high:.0}\">");
}
