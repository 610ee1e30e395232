//! Evaluates `node/docs/alerts.yml` with the metrics of running nodes, on a stretched time axis.
//!
//! Most alerts wait for minutes. So `promtool` receives half an hour in which the later of two
//! readings stays, and the series in [`GROWTH`] continue to grow as they did between the readings.

use std::{collections::BTreeMap, fmt::Write as _, fs, process::Command, time::Duration};

use exequatur_lab::{
    cluster::http::{Addresses, wall_seconds},
    harness::repository::root,
};

const RULES: &str = "node/docs/alerts.yml";
const MINUTES: u8 = 30;
/// The endings of the metrics that grow, and how often their change is repeated each minute.
const GROWTH: [(&str, f64); 4] = [
    ("_total", 1.0),
    ("_bucket", 1.0),
    // The drill lets a stream wait for ten seconds.
    ("_lag_seconds", 6.0),
    // The ledger has room for 16 million logouts, and the drill sends one.
    ("_logouts_used_ratio", 1_000_000.0),
];

/// The values of all nodes at one time, by metric and labels.
pub(crate) struct MetricsSample(BTreeMap<(String, String), f64>);

impl MetricsSample {
    /// Collects the metrics that the rules name, and adds `up`, `job` and `instance` as Prometheus
    /// does.
    pub(crate) fn scrape(targets: &[Addresses]) -> Self {
        let rules = fs::read_to_string(root().join(RULES)).unwrap();
        let now = Duration::from_secs(wall_seconds()).as_secs_f64();
        let mut values = BTreeMap::new();
        for (node, target) in targets.iter().enumerate() {
            let own = format!("job=\"exequatur\",instance=\"{node}\"");
            let text = target.scrape();
            values.insert(("up".to_owned(), own.clone()), f64::from(u8::from(text.is_some())));
            for line in text.unwrap_or_default().lines().filter(|line| !line.starts_with('#')) {
                let (series, value) = line.rsplit_once(' ').unwrap();
                let (name, labels) = series.split_once('{').unwrap_or((series, ""));
                let mut value: f64 = value.parse().unwrap();
                // The clock of `promtool` begins at zero.
                if name.ends_with("_not_after_seconds") && value > 0.0 {
                    value -= now;
                }
                if rules.contains(name) {
                    let labels = format!("{own},{}", labels.trim_end_matches('}'));
                    values.insert((name.to_owned(), labels), value);
                }
            }
        }
        Self(values)
    }

    /// Adds what the rules name of HAProxy's `metrics`, with the labels that `operate/monitoring.md` gives the
    /// balancer of `region`.
    pub(crate) fn with_balancer(mut self, region: &str, metrics: &str) -> Self {
        let rules = fs::read_to_string(root().join(RULES)).unwrap();
        for line in metrics.lines().filter(|line| !line.starts_with('#')) {
            let Some((name, rest)) = line.split_once('{') else { continue };
            if rules.contains(name) {
                let (labels, value) = rest.rsplit_once("} ").unwrap();
                let labels = format!("job=\"exequatur-balancer\",region=\"{region}\",{labels}");
                self.0.insert((name.to_owned(), labels), value.parse().unwrap());
            }
        }
        self
    }

    /// Multiplies the values of a metric.
    pub(crate) fn scaled(mut self, metric: &str, factor: f64) -> Self {
        let series = self.0.iter_mut().filter(|((name, _), _)| name == metric);
        series.for_each(|(_, value)| *value *= factor);
        self
    }

    /// Returns the highest value of a metric, or zero.
    pub(crate) fn highest(&self, metric: &str) -> f64 {
        let series = self.0.iter().filter(|((name, _), _)| name == metric);
        series.map(|(_, value)| *value).fold(0.0, f64::max)
    }

    /// Checks that, of the alerts whose names match the pattern `among`, exactly `expected` fire
    /// after half an hour. The error is the output of `promtool`.
    pub(crate) fn fires(
        &self,
        before: &Self,
        among: &str,
        expected: &[&str],
    ) -> Result<(), String> {
        Self::evaluate(&self.continued(before, MINUTES), among, expected)
    }

    /// Checks that an alert fires if all growth ends after half of that time.
    pub(crate) fn fires_after_a_halt(&self, before: &Self, alert: &str) -> Result<(), String> {
        Self::evaluate(&self.continued(before, MINUTES / 2), alert, &[alert])
    }

    fn evaluate(series: &str, among: &str, expected: &[&str]) -> Result<(), String> {
        let rules = root().join(RULES);
        let sample = |name: &&str| format!("{{ labels: '{{alertname=\"{name}\"}}', value: 1 }}");
        let samples = expected.iter().map(sample).collect::<Vec<_>>().join(", ");
        let test = format!(
            r#"rule_files: [{rules}]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
{series}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{{alertstate="firing", alertname=~"{among}"}})
        eval_time: {MINUTES}m
        exp_samples: [{samples}]
"#,
            rules = rules.display()
        );
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), test).unwrap();
        let ended = Command::new("promtool").args(["test", "rules"]).arg(file.path()).output();
        let ended = ended.expect("promtool is missing: install the package `prometheus`");
        let output = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
        if ended.status.success() { Ok(()) } else { Err(output) }
    }

    /// Returns the input series for `promtool`, which grow for so many minutes.
    fn continued(&self, before: &Self, minutes: u8) -> String {
        let mut text = String::new();
        for (series, value) in &self.0 {
            let (name, labels) = series;
            // A restart resets counters.
            let change = (value - before.0.get(series).copied().unwrap_or_default()).max(0.0);
            let growth = GROWTH.iter().find(|(ending, _)| name.ends_with(ending));
            let step = growth.map_or(0.0, |(_, times)| change * times);
            // A drill that has passed its end stays there.
            let is_late = name == "exequatur_drill_seconds_left" && *value < 0.0;
            let step = if is_late { -60.0 } else { step };
            let values = (0..=MINUTES).map(|at| step.mul_add(at.min(minutes).into(), *value));
            let values = Vec::from_iter(values.map(|value| value.to_string())).join(" ");
            writeln!(text, "      - {{ series: '{name}{{{labels}}}', values: '{values}' }}")
                .unwrap();
        }
        text
    }
}
