//! The results of a run: a table for people, and one JSON object for programs.

use std::fmt;

use exequatur_drill::rounded;
use serde_json::{Map, Value};

/// The values of one program in a row, one for each round.
pub(super) type Series = Vec<f64>;

/// The rows of a run, in the order in which they were measured.
#[derive(Debug, Default)]
pub(super) struct Report(Vec<Row>);

#[derive(Debug)]
struct Row {
    name: String,
    value: Option<f64>,
    comparison: Option<Comparison>,
    /// `true` if any other value than 0 fails the run.
    counts_faults: bool,
}

#[derive(Clone, Copy, Debug)]
struct Comparison {
    base: Option<f64>,
    /// The median of the rounds' ratios. It is `None` if the base was zero in all of them.
    ratio: Option<f64>,
}

impl Report {
    /// Adds a row. `programs` has the series of this build, and then that of the base.
    pub(super) fn add(&mut self, name: &str, programs: &[Series]) {
        let Some(new) = programs.first() else { return };
        let compare =
            |base: &Series| Comparison { base: median(base), ratio: median(&ratios(new, base)) };
        let comparison = programs.get(1).map(compare);
        self.0.push(Row {
            name: name.to_owned(),
            value: median(new),
            comparison,
            counts_faults: false,
        });
    }

    /// Adds a row that has one value, and no base.
    pub(super) fn add_value(&mut self, name: &str, value: f64) {
        self.add(name, &[vec![value]]);
    }

    /// Adds a row that counts errors, or what makes the measurement unfair. Each program has one value.
    pub(super) fn add_faults(&mut self, name: &str, programs: &[Series]) {
        let before = self.0.len();
        self.add(name, programs);
        if let Some(row) = self.0.get_mut(before) {
            row.counts_faults = true;
        }
    }

    /// Fails if this build has a fault. A slow machine excuses a rate, but no such row.
    pub(super) fn require_no_faults(&self) -> Result<(), String> {
        let faulty = self.0.iter().filter(|row| row.counts_faults && row.value != Some(0.0));
        let names: Vec<&str> = faulty.map(|row| row.name.as_str()).collect();
        if names.is_empty() {
            return Ok(());
        }
        Err(format!("the rows {names:?} must be 0: their values are above"))
    }

    /// Adds the rows of another report.
    pub(super) fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Returns an object with a member for each row. If there is a base, the objects `base` and
    /// `to_base` follow.
    pub(super) fn to_json(&self) -> Value {
        let mut all = Map::new();
        let mut bases = Map::new();
        let mut ratios = Map::new();
        for Row { name, value, comparison, .. } in &self.0 {
            all.insert(name.clone(), (*value).into());
            if let Some(Comparison { base, ratio }) = *comparison {
                bases.insert(name.clone(), base.into());
                ratios.insert(name.clone(), ratio.into());
            }
        }
        if !bases.is_empty() {
            all.insert("base".to_owned(), bases.into());
            all.insert("to_base".to_owned(), ratios.into());
        }
        all.into()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cell = |value: Option<f64>| value.map_or("-".to_owned(), |value| value.to_string());
        write!(f, "{:<30}{:>12}", "row", "measured")?;
        if self.0.iter().any(|row| row.comparison.is_some()) {
            write!(f, "{:>12}{:>12}", "base", "to base")?;
        }
        for Row { name, value, comparison, .. } in &self.0 {
            write!(f, "\n{name:<30}{:>12}", cell(*value))?;
            if let Some(Comparison { base, ratio }) = *comparison {
                write!(f, "{:>12}{:>12}", cell(base), cell(ratio))?;
            }
        }
        writeln!(f)
    }
}

/// Divides the values of the same rounds. Rounds whose divisor is zero are left out.
pub(super) fn ratios(dividends: &[f64], divisors: &[f64]) -> Series {
    dividends.iter().zip(divisors).map(|(a, b)| a / b).filter(|ratio| ratio.is_finite()).collect()
}

/// Returns one value of each subject's measurements.
pub(super) fn column<T>(subjects: &[Vec<T>], value: impl Fn(&T) -> f64) -> Vec<Series> {
    subjects.iter().map(|rounds| rounds.iter().map(&value).collect()).collect()
}

pub(super) fn median(values: &[f64]) -> Option<f64> {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().map(rounded)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_row_is_the_median_of_its_rounds() {
        let mut report = Report::default();
        report.add("rate", &[vec![9.0, 1.0, 5.0]]);
        assert_eq!(report.to_json(), json!({ "rate": 5.0 }));
        assert!(!report.to_string().contains("base"));
    }

    #[test]
    fn only_a_fault_of_this_build_fails_the_run() {
        let mut report = Report::default();
        report.add("rate", &[vec![9.0]]);
        report.add_faults("lost", &[vec![0.0], vec![2.0]]);
        assert_eq!(report.require_no_faults(), Ok(()));
        report.add_faults("failed", &[vec![1.0], vec![0.0]]);
        assert!(report.require_no_faults().is_err_and(|error| error.contains(r#"["failed"]"#)));
    }

    #[test]
    fn the_ratio_to_the_base_is_the_median_of_the_pairs() {
        let mut report = Report::default();
        // The ratio of the medians would be 2.
        report.add("rate", &[vec![9.0, 40.0, 90.0], vec![10.0, 20.0, 100.0]]);
        report.add("failures", &[vec![3.0], vec![0.0]]);
        let expected = json!({
            "rate": 40.0,
            "failures": 3.0,
            "base": { "rate": 20.0, "failures": 0.0 },
            "to_base": { "rate": 0.9, "failures": null },
        });
        assert_eq!(report.to_json(), expected);
        let table = report.to_string();
        let cells: Vec<&str> = table.lines().nth(1).unwrap().split_whitespace().collect();
        assert_eq!(cells, ["rate", "40", "20", "0.9"]);
    }
}
