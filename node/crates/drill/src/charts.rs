//! Charts of a report, as SVG that takes its colours from the page.

use std::{fmt::Write as _, time::Duration};

use super::document::escape_markup;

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

/// The requests during and shortly after a drill with real clients.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    /// The length of a period in seconds.
    pub every_s: u32,
    /// For each period, the token requests that were served at home, served by the stand-in, and refused.
    pub requests: Vec<[u64; 3]>,
    /// For each period, the successful and the failed calls of the operator's service.
    pub calls: Vec<[u64; 2]>,
    /// The description of the fault.
    pub fault: String,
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
    /// The requests of a drill with real clients.
    pub timeline: Option<Timeline>,
}

impl Charts<'_> {
    /// Draws the availability by region with the faults behind it or the timeline, the
    /// latency over time, and the time until revocations reach other regions.
    pub(super) fn all(&self) -> String {
        let mut svg = String::new();
        if !self.traffic.is_empty() {
            self.availability(&mut svg);
        }
        if let Some(timeline) = &self.timeline {
            timeline.draw(self.seconds, &mut svg);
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
        open(svg, "Token requests, second by second", high + ROW);
        self.shade(svg, high);
        for (place, Traffic { region, issued, .. }) in self.traffic.iter().enumerate() {
            let y = place as f64 * ROW;
            let region = escape_markup(region);
            // Writing to a `String` cannot fail.
            let _ = writeln!(svg, "<text x=\"0\" y=\"{:.0}\">{region}</text>", y + 15.0);
            for (second, requests) in issued.iter().enumerate() {
                let class = match *requests {
                    (0, _) => continue,
                    (all, served) if all == served => "served",
                    (_, 0) => "none",
                    _ => "part",
                };
                let wide = (WIDE - LEFT) / self.seconds.max(1.0) - 0.5;
                let wide = wide.max(0.5);
                let _ = writeln!(
                    svg,
                    "<rect class=\"{class}\" x=\"{:.1}\" y=\"{:.0}\" width=\"{wide:.1}\" height=\"12\"/>",
                    self.x_coordinate(second as f64),
                    y + 5.0
                );
            }
        }
        let entries = [
            ("served", "all served"),
            ("part", "some served"),
            ("none", "none served"),
            ("fault", "fault"),
        ];
        legend(svg, &entries, high + ROW + 15.0);
        self.close(svg, high);
    }

    fn latency(&self, svg: &mut String) {
        open(svg, "Slowest answer of each second, in milliseconds", HIGH);
        self.shade(svg, HIGH);
        let slowest = self.traffic.iter().flat_map(|traffic| &traffic.slowest_ms);
        let most = slowest.copied().fold(2.0_f64, f64::max);
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            svg,
            "<text x=\"0\" y=\"12\">{most:.0} ms</text><text x=\"0\" y=\"{HIGH}\">1 ms</text>"
        );
        // A logarithmic scale, because responses take from one millisecond to seconds.
        let up = |millis: f64| HIGH - HIGH * millis.max(1.0).ln() / most.ln();
        for (place, Traffic { region, slowest_ms, .. }) in self.traffic.iter().enumerate() {
            let mut points = String::new();
            for (second, millis) in slowest_ms.iter().enumerate() {
                let x = self.x_coordinate(second as f64 + 0.5);
                let y = up(*millis);
                let _ = write!(points, "{x:.1},{y:.1} ");
            }
            let y = HIGH / 2.0 + place as f64 * 16.0;
            let region = escape_markup(region);
            let _ = writeln!(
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
            // Writing to a `String` cannot fail.
            let _ = writeln!(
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
            let x = self.x_coordinate(at);
            let y = high + 15.0;
            let anchor = if part == 5 { "end" } else { "start" };
            // Writing to a `String` cannot fail.
            let _ = writeln!(
                svg,
                "<text class=\"soft\" text-anchor=\"{anchor}\" x=\"{x:.0}\" y=\"{y:.0}\">{at:.0} s</text>"
            );
        }
        svg.push_str("</svg></figure>\n");
    }
}

impl Timeline {
    /// Draws stacked bars, and below them the calls of the service. The drill lasted `seconds`.
    fn draw(&self, seconds: f64, svg: &mut String) {
        const HATCH: &str = "<defs><pattern id=\"hatch\" width=\"5\" height=\"5\" patternUnits=\"userSpaceOnUse\" \
            patternTransform=\"rotate(45)\"><line class=\"hatch\" x1=\"1\" x2=\"1\" y2=\"5\"/></pattern></defs>";
        let every = f64::from(self.every_s);
        let periods = self.requests.len().max(self.calls.len()) as f64;
        let axis = Charts { seconds: (periods * every).max(seconds), ..Charts::default() };
        let floor = ROW + HIGH * 0.75;
        let wide = axis.x_coordinate(every) - LEFT;
        let high = if self.calls.is_empty() { floor } else { floor + ROW };
        open(svg, "Timeline", high + ROW);
        svg.push_str(HATCH);
        rectangle(svg, "outage", [LEFT, 0.0, axis.x_coordinate(seconds) - LEFT, high]);
        let most =
            self.requests.iter().map(|period| period.iter().sum::<u64>()).max().unwrap_or(0).max(1);
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            svg,
            "<text x=\"{:.0}\" y=\"15\">{}</text><text text-anchor=\"end\" x=\"{end}\" y=\"{:.0}\">{most}</text>\
             <text text-anchor=\"end\" x=\"{end}\" y=\"{floor}\">0</text><text y=\"85\">Token requests</text>\
             <text y=\"101\">in {every} s</text><line class=\"axis\" x1=\"{LEFT}\" x2=\"{WIDE}\" y1=\"{floor}\" y2=\"{floor}\"/>",
            LEFT + 6.0,
            escape_markup(&self.fault),
            ROW + 10.0,
            end = LEFT - 6.0,
        );
        let column = |place: usize| (LEFT + wide * place as f64, wide * 0.85);
        for (place, period) in self.requests.iter().enumerate() {
            let (x, wide) = column(place);
            let mut top = floor;
            for (class, count) in ["home", "stand-in", "refused"]
                .into_iter()
                .zip(period)
                .filter(|(_, count)| **count > 0)
            {
                let part = ((floor - ROW) * *count as f64 / most as f64).max(1.5);
                top -= part;
                rectangle(svg, class, [x, top, wide, part]);
            }
        }
        for (place, [_, failed]) in
            self.calls.iter().enumerate().filter(|(_, calls)| **calls != [0, 0])
        {
            let (x, wide) = column(place);
            rectangle(
                svg,
                if *failed > 0 { "refused" } else { "served" },
                [x, floor + 7.0, wide, 12.0],
            );
        }
        let mut entries = vec![
            ("home", "served at home"),
            ("stand-in", "served by the stand-in"),
            ("refused", "refused or failed"),
        ];
        if !self.calls.is_empty() {
            let _ = writeln!(svg, "<text y=\"{:.0}\">Service calls</text>", floor + 17.0);
            entries.push(("served", "service answered"));
        }
        legend(svg, &entries, high + ROW + 15.0);
        axis.close(svg, high);
    }
}

/// Draws a rectangle at `x` and `y`, with a width and a height.
fn rectangle(svg: &mut String, class: &str, [x, y, wide, high]: [f64; 4]) {
    // Writing to a `String` cannot fail.
    let _ = writeln!(
        svg,
        "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{wide:.1}\" height=\"{high:.1}\"/>"
    );
}

/// Draws the colour of each class with its meaning, on the line `y`.
fn legend(svg: &mut String, entries: &[(&str, &str)], y: f64) {
    for (place, (class, meaning)) in entries.iter().enumerate() {
        let x = LEFT + 195.0 * place as f64;
        rectangle(svg, class, [x, y - 11.0, 18.0, 12.0]);
        // Writing to a `String` cannot fail.
        let _ = writeln!(svg, "<text x=\"{:.0}\" y=\"{y:.0}\">{meaning}</text>", x + 24.0);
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
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            svg,
            "<rect class=\"bar\" x=\"{:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{high:.1}\"/>",
            LEFT + wide * place as f64,
            HIGH - high,
            wide - 1.0
        );
    }
    let _ = writeln!(
        svg,
        "<text x=\"0\" y=\"12\">{most} tokens</text><text x=\"{LEFT}\" y=\"{0:.0}\">0</text><text \
         text-anchor=\"end\" x=\"{WIDE}\" y=\"{0:.0}\">{last:.0} ms</text></svg></figure>",
        HIGH + 15.0
    );
}

fn open(svg: &mut String, title: &str, high: f64) {
    let high = high + 20.0;
    // Writing to a `String` cannot fail.
    let _ = writeln!(
        svg,
        "<figure><h2>{title}</h2><svg role=\"img\" aria-label=\"{title}\" viewBox=\"0 0 {WIDE} {high:.0}\">"
    );
}
