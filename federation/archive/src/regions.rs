//! The regions of a bundle or an archive. Several regions may write to one place, so what one of them has
//! there, or lacks, must neither spoil the verdict on another one nor hide behind it.

use std::collections::BTreeSet;

use crate::{BEGUN, Fault, HEADS, KEYS, Keys, LogPath, PERIOD, PROBE, Repository};

/// What an auditor demands of the regions, and what was found wrong before any log is read.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// The regions that must have a log, even if all of their files may have expired.
    pub demanded: BTreeSet<String>,
    /// The regions whose [`PERIOD`] is malformed. Their logs are refused.
    pub malformed_periods: BTreeSet<String>,
    /// The paths of symbolic links and other irregular files. They are not among the files. Each refuses its
    /// log, or outside a log all logs of its region.
    pub links: BTreeSet<String>,
}

impl Scope {
    /// Returns the logs that have a link in their folder, or in place of it.
    pub(crate) fn linked_logs(&self) -> impl Iterator<Item = LogPath> {
        self.links.iter().filter_map(|link| log_of(link))
    }

    /// Returns the reason why a log is refused unread.
    pub(crate) fn fault(&self, log: &LogPath) -> Option<Fault> {
        let link = self.links.iter().find(|link| {
            region_of(link) == log.region && log_of(link).is_none_or(|linked| linked == *log)
        });
        if let Some(link) = link {
            return Some(Fault::Link { path: link.escape_debug().to_string() });
        }
        self.malformed_periods.contains(&log.region).then_some(Fault::MalformedPeriod)
    }

    /// Returns the regions that get a verdict, whether they have a log or not.
    pub(crate) fn regions(&self, files: &dyn Repository, keys: Option<&Keys>) -> BTreeSet<String> {
        let logs = keys.map(Keys::logs).unwrap_or_default();
        let named: BTreeSet<&str> = logs.into_iter().map(|log| log.region.as_str()).collect();
        let mut regions = stored_regions(files);
        let folders = files.paths().map(region_of).filter(|region| named.contains(*region));
        regions.extend(folders.map(str::to_owned));
        regions.extend(self.links.iter().map(|link| region_of(link).to_owned()));
        regions.extend(self.demanded.iter().cloned());
        regions
    }
}

/// Returns the first part of a path.
#[must_use]
pub fn region_of(path: &str) -> &str {
    path.split_once('/').map_or(path, |(region, _)| region)
}

/// Returns the regions that have a file which only an archive has.
#[must_use]
pub fn archive_regions(files: &dyn Repository) -> BTreeSet<String> {
    files
        .paths()
        .filter(|path| is_of_archive(path))
        .map(|path| region_of(path).to_owned())
        .collect()
}

/// Returns the regions that have a file of the format, or any file in the folder of a log. Without any, the
/// files are no bundle and no archive.
#[must_use]
pub fn stored_regions(files: &dyn Repository) -> BTreeSet<String> {
    let is_known = |path: &&str| {
        is_of_archive(path)
            || LogPath::split(path).is_some()
            || path.split_once('/').is_some_and(|(_, name)| name == PERIOD)
    };
    files.paths().filter(is_known).map(|path| region_of(path).to_owned()).collect()
}

fn is_of_archive(path: &str) -> bool {
    let name = path.split_once('/').map_or("", |(_, name)| name);
    name == BEGUN
        || name == PROBE
        || name.starts_with(KEYS)
        || LogPath::split(path).is_some_and(|(_, name)| name.starts_with(HEADS))
}

fn log_of(link: &str) -> Option<LogPath> {
    LogPath::split(&format!("{link}/")).map(|(log, _)| log)
}
