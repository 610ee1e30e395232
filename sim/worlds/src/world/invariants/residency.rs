//! No identifying data of a person is sent to another region or written to the files of the
//! replicated ledger.

use std::sync::Arc;

use exequatur_issuance::secrets::own_keys;
use exequatur_lab::cluster::canary::Canary;

use super::{
    super::{
        WorldState,
        provider::{PEOPLE, markers},
        region::Region,
    },
    Invariant,
};

pub(crate) static IS: Invariant = Invariant {
    id: "I-D1",
    holds: "no identifying data of a person crosses a border, not even in a border grant, in any of twelve encodings",
    source: "`node/docs/reference/borders.md`",
};

/// Searches network traffic and files for personal data. To prove that the search works, it also
/// searches the audit logs of the home regions, where the data must be found.
pub(in super::super) fn check(regions: &[Arc<Region>], shared: &WorldState) -> Vec<String> {
    let all = |region: &Arc<Region>| (0..PEOPLE).flat_map(|p| markers(&region.site, p)).collect();
    // Machines of one region have the same users and the same database.
    let first_machines = regions.get(..shared.regions).unwrap_or(regions);
    let people: Vec<String> = first_machines.iter().flat_map::<Vec<String>, _>(all).collect();
    let canary = Canary::new(people.iter().map(String::as_str));
    let on_the_way = canary.search("between regions", &shared.wire.take());
    let in_files = regions.iter().flat_map(|region| canary.search_files(&region.directory));
    let hits = on_the_way.into_iter().chain(in_files);
    let mut seen: Vec<String> = hits.map(|hit| format!("{hit:?}")).collect();
    let personal: Vec<u8> = first_machines.iter().flat_map(|region| named(region)).collect();
    if shared.tokens.count() > 0 && canary.search("at home", &personal).is_empty() {
        seen.push("the search does not find the users in their home region either".to_owned());
    }
    seen
}

/// Decrypts the personal data in a region's audit logs.
fn named(region: &Region) -> Vec<u8> {
    let Ok(keys) = own_keys(&region.keys.secrets()) else { return Vec::new() };
    let records = region.database.records().into_iter().flat_map(|(_, records)| records);
    let opened = records.filter_map(|record| {
        let sealed = record.sealed.personal?;
        keys.open_stored(&record.sealed.salt, &sealed.bytes).ok()
    });
    opened.flat_map(|part| part.to_vec()).collect()
}
