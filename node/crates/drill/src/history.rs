//! Compares the reports of earlier drills: whether a federation still recovers as fast as before.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs, io,
    path::{Path, PathBuf},
};

use exequatur_core::{time::UnixTime, user_text};
use exequatur_platform::{text::markdown, user_file};
use serde::Deserialize;

use super::{Percentiles, Verdict};

/// The maximum size of a report in bytes.
const REPORT_BYTES_MAX: usize = 64 << 20;

/// The members of a report that are compared.
#[derive(Clone, Debug, Deserialize)]
struct PastDrill {
    drill: String,
    held_at: UnixTime,
    verdict: Verdict,
    recovery_s: Vec<f64>,
    visible_ms: Option<Percentiles>,
    live: Option<PastLiveReport>,
}

#[derive(Clone, Debug, Deserialize)]
struct PastLiveReport {
    region: String,
}

/// The reports of earlier drills, by drill and time. Drills with real clients are separate for each
/// region.
#[derive(Clone, Debug, Default)]
pub struct History(BTreeMap<String, Vec<PastDrill>>);

impl PastDrill {
    fn name(&self) -> String {
        let Self { drill, live, .. } = self;
        live.as_ref().map_or_else(|| drill.clone(), |live| format!("{drill} {}", live.region))
    }
}

impl History {
    /// Reads the reports in a folder and its subfolders.
    ///
    /// # Errors
    /// The folder cannot be read, or has no report.
    pub fn read(folder: &Path) -> io::Result<Self> {
        let mut drills: BTreeMap<String, Vec<PastDrill>> = BTreeMap::new();
        for path in files(folder)? {
            let unread = |error: io::Error| {
                io::Error::new(
                    error.kind(),
                    format!("`{}` cannot be read: {error}", path.display()),
                )
            };
            if path.extension().is_some_and(|kind| kind == "json")
                && let Ok(text) =
                    user_text::decode(&user_file::read(&path, REPORT_BYTES_MAX).map_err(unread)?)
                && let Ok(past) = serde_json::from_str::<PastDrill>(&text)
            {
                drills.entry(past.name()).or_default().push(past);
            }
        }
        if drills.is_empty() {
            let text = format!(
                "`{}` has no report: run a drill with `--out` to write one",
                folder.display()
            );
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        drills.values_mut().for_each(|held| held.sort_by_key(|past| past.held_at));
        Ok(Self(drills))
    }

    /// Returns a table in Markdown.
    #[must_use]
    pub fn table(&self) -> String {
        let mut text =
            "| drill | held | verdict | back after | than before | known elsewhere, p99 |\n\
             |---|---|---|--:|--:|--:|\n"
                .to_owned();
        for (drill, held) in &self.0 {
            let drill = markdown(drill);
            let mut before = None;
            for past in held {
                let back = past.recovery_s.iter().copied().fold(0.0, f64::max);
                let change =
                    before.map_or_else(String::new, |before| format!("{:+.1} s", back - before));
                let known = past.visible_ms.map_or_else(String::new, |ms| format!("{} ms", ms.p99));
                // Writing to a `String` cannot fail.
                let _ = writeln!(
                    text,
                    "| {drill} | {} | {} | {back:.1} s | {change} | {known} |",
                    date(past.held_at),
                    past.verdict.word(),
                );
                before = Some(back);
            }
        }
        text
    }
}

/// Returns a time for people, in UTC.
#[must_use]
pub fn date(time: UnixTime) -> String {
    let seconds = i64::try_from(time.seconds()).ok();
    let time = seconds.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.unwrap_or_default().to_string()
}

/// Returns the paths of the files in a folder and its subfolders.
///
/// # Errors
/// A folder cannot be read.
pub fn files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for item in fs::read_dir(folder)? {
        let path = item?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else if path.is_file() {
            found.push(path);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(drill: &str, held_at: u64, verdict: &str, back: f64) -> String {
        format!(
            r#"{{"drill":"{drill}","held_at":{held_at},"hypothesis":"It returns.","verdict":"{verdict}",
                "recovery_s":[0.1,{back}],"visible_ms":{{"p50":1.0,"p99":2.5,"max":3.0}},"more":[]}}"#
        )
    }

    #[test]
    fn reports_are_sorted_by_time() {
        let folder = tempfile::tempdir().unwrap();
        let missing = History::read(folder.path()).unwrap_err();
        assert!(missing.to_string().contains("has no report"));
        let below = folder.path().join("later");
        fs::create_dir(&below).unwrap();
        fs::write(below.join("report.json"), report("hsm-loss", 86_400, "fail", 7.5)).unwrap();
        fs::write(folder.path().join("first.json"), report("hsm-loss", 60, "pass", 0.6)).unwrap();
        fs::write(folder.path().join("other.json"), "{}").unwrap();
        let history = History::read(folder.path()).unwrap();
        let text = history.table();
        let rows: Vec<&str> = text.lines().skip(2).collect();
        assert_eq!(
            rows,
            [
                "| hsm-loss | 1970-01-01T00:01:00Z | pass | 0.6 s |  | 2.5 ms |",
                "| hsm-loss | 1970-01-02T00:00:00Z | fail | 7.5 s | +6.9 s | 2.5 ms |",
            ]
        );
    }

    #[test]
    fn drills_with_real_clients_are_separate_for_each_region() {
        let folder = tempfile::tempdir().unwrap();
        for (place, region) in ["", "eu-central", "us-east"].into_iter().enumerate() {
            let mut text = report("region-loss", 100 + place as u64, "pass", 1.0);
            if !region.is_empty() {
                text = text.replace(r#""more":[]"#, &format!(r#""live":{{"region":"{region}"}}"#));
            }
            fs::write(folder.path().join(format!("{place}.json")), text).unwrap();
        }
        let table = History::read(folder.path()).unwrap().table();
        let names: Vec<_> =
            table.lines().skip(2).filter_map(|row| row.split(" | ").next()).collect();
        assert_eq!(names, ["| region-loss", "| region-loss eu-central", "| region-loss us-east"]);
    }
}
