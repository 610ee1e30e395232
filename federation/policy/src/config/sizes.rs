//! Limits on how much a region's files may contain.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use toml::de::{DeTable, DeValue};

use super::{
    diagnostic::{Location, Report},
    key::At,
    region_file::RegionFile,
};

/// The maximum number of clients, of resources, and of routes. Each costs every node memory and time at each
/// change: 10,000 clients take about 650 MiB.
const SERVICES_MAX: usize = 20_000;
/// The maximum number of providers, and of claim rules. Requests go through these lists.
const RULES_MAX: usize = 1_000;
/// The maximum number of teams' files. A node reads each of them every second.
const TEAMS_MAX: usize = 10_000;
/// The maximum size of a revision as JSON. A request to a node has 8 MiB, and also carries the providers'
/// authorities and a reason.
const REVISION_BYTES_MAX: usize = 8 * 1024 * 1024 - 256 * 1024;
/// The maximum number of bytes that one compilation reads. Thousands of tables could name one large file.
const READ_BYTES_MAX: usize = 128 * 1024 * 1024;
/// The maximum numbers of tables in arrays, and of values, in all files. With `{},` a file of 4 MiB has a million
/// tables, whose compilation takes many GiB. Files of that size with real tables have less than half of these.
const TABLES_MAX: usize = 60_000;
const VALUES_MAX: usize = 500_000;

/// The sizes of the files that a compilation has read.
#[derive(Default)]
pub(super) struct ReadSizes {
    /// The size that each file has in a revision, by its path.
    files: RefCell<BTreeMap<String, usize>>,
    /// The bytes of all readings.
    read: Cell<usize>,
}

impl ReadSizes {
    /// Reads a file with `read`, and counts it.
    pub(super) fn read(
        &self,
        path: &str,
        read: &dyn Fn(&str) -> Result<Vec<u8>, String>,
    ) -> Result<Vec<u8>, String> {
        if self.read.get() > READ_BYTES_MAX {
            return Err(format!(
                "the files before it have more than {READ_BYTES_MAX} bytes, each counted as often as a \
                 table names it"
            ));
        }
        let bytes = read(path)?;
        self.read.set(self.read.get() + bytes.len());
        let size = || json_size(path) + json_size(&String::from_utf8_lossy(&bytes)) + ":,".len();
        self.files.borrow_mut().entry(path.to_owned()).or_insert_with(size);
        Ok(bytes)
    }

    /// Objects to files that `apply` could not send together with the text of the region file.
    pub(super) fn check(&self, region: &str, report: &mut Report<'_>) {
        let files = self.files.borrow();
        let size = json_size(region) + files.values().sum::<usize>();
        if size > REVISION_BYTES_MAX {
            let message = format!(
                "the region file and the files that it names have {size} bytes as JSON, and a revision \
                 can have at most {REVISION_BYTES_MAX}"
            );
            let largest = files.iter().max_by_key(|(_, size)| **size);
            let hint = largest.map(|(path, size)| {
                format!("shorten or remove some files. The largest is `{path}`, with {size} bytes")
            });
            report.objection(&Location::FILE, message, hint);
        }
    }
}

fn json_size(text: &str) -> usize {
    serde_json::to_string(text).map_or(text.len(), |json| json.len())
}

/// Refuses parsed files that are too many values to compile. Returns `None` if an error was reported.
pub(super) fn check_values<'f, 's: 'f>(
    files: impl Iterator<Item = &'f DeTable<'s>>,
    report: &mut Report<'_>,
) -> Option<()> {
    let (mut tables, mut values) = (0, 0);
    for file in files {
        let mut open: Vec<_> = file.values().collect();
        while let Some(value) = open.pop() {
            values += 1;
            if let DeValue::Table(table) = value.get_ref() {
                open.extend(table.values());
            } else if let DeValue::Array(items) = value.get_ref() {
                tables += items.iter().filter(|item| item.get_ref().is_table()).count();
                open.extend(items.iter());
            }
            if tables > TABLES_MAX || values > VALUES_MAX {
                let message = format!(
                    "the region's files can together have at most {TABLES_MAX} tables in arrays and \
                     {VALUES_MAX} values, and have more"
                );
                let at = Location { span: value.span(), path: String::new() };
                report.error(&at, message, Some("remove some of them".to_owned()));
                return None;
            }
        }
    }
    Some(())
}

/// Objects to too many tables of a kind, at the first one beyond the limit.
pub(super) fn check_tables(root: &RegionFile, report: &mut Report<'_>) {
    fn places<T>(tables: &[At<T>]) -> Vec<&Location> {
        tables.iter().map(|table| &table.location).collect()
    }
    let routes = root.client.items().iter().flat_map(|client| places(client.route.items()));
    let folder = root.teams.get().map(|teams| &teams.folder.location);
    let teams = report.team_files().filter_map(|_| folder).collect();
    for (noun, max, places) in [
        ("clients", SERVICES_MAX, places(root.client.items())),
        ("resources", SERVICES_MAX, places(root.resource.items())),
        ("routes", SERVICES_MAX, routes.collect()),
        ("providers", RULES_MAX, places(root.provider.items())),
        ("claim rules", RULES_MAX, places(root.claim.items())),
        ("files of teams", TEAMS_MAX, teams),
    ] {
        if let Some(first) = places.get(max) {
            let count = places.len();
            let message = format!("the region has {count} {noun}, and can have at most {max}");
            let hint = format!("merge or remove {} of them", count - max);
            report.objection(first, message, Some(hint));
        }
    }
}
