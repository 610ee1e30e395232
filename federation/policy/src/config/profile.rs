//! `[[upstream]] profile`: locations of data in a provider's tokens, where they differ from the
//! preset.

use super::{diagnostic::Report, table::Table};
use crate::{
    claims::Pointer,
    trust::{Marker, Profile},
};

/// Returns the preset's profile with the changes in the `[[upstream]]` table.
pub(super) fn compile(table: &Table<'_>, base: Profile, report: &mut Report<'_>) -> Profile {
    let Some(own) = table.table("profile") else { return base };
    for key in ["subject", "audience"] {
        if own.has(key) && own.pointers(key).is_empty() {
            let message = format!("`{key}` must name at least one location");
            report.error(&own.location_of(key), message, None);
        }
    }
    let typ = |key, base: Vec<String>| {
        if !own.has(key) {
            return base;
        }
        let short = |t: String| {
            let lower = t.to_ascii_lowercase();
            lower.strip_prefix("application/").map_or_else(|| lower.clone(), str::to_owned)
        };
        own.strings(key).into_iter().map(short).collect()
    };
    let pointers = |key, base: Vec<Pointer>| {
        if !own.has(key) {
            return base;
        }
        own.pointers(key).into_iter().map(|p| p.value).collect()
    };
    let mut markers = |key, base: Vec<Marker>| {
        if !own.has(key) {
            return base;
        }
        own.tables(key).iter().filter_map(|t| marker(t, report)).collect()
    };
    let absent = base.access_typ_absent;
    Profile {
        access_typ: typ("access_typ", base.access_typ),
        access_typ_absent: if own.has("access_typ_absent") {
            own.flag("access_typ_absent")
        } else {
            absent
        },
        id_typ: typ("id_typ", base.id_typ),
        access_markers: markers("access_markers", base.access_markers),
        id_markers: markers("id_markers", base.id_markers),
        audience: pointers("audience", base.audience),
        client: pointers("client", base.client),
        subject: pointers("subject", base.subject),
        session: pointers("session", base.session),
        scope: pointers("scope", base.scope),
        acr: pointers("acr", base.acr),
        service: markers("service", base.service),
        // The file's marks of a service replace all of the preset's.
        possibly_service: if own.has("service") { Vec::new() } else { base.possibly_service },
        person: markers("person", base.person),
        tenant: own.pointer("tenant").map(|p| p.value).or(base.tenant),
    }
}

/// Reads a condition on a payload.
pub(super) fn marker(table: &Table<'_>, report: &mut Report<'_>) -> Option<Marker> {
    let facts = ["present", "equals", "one_of", "starts_with", "ends_with", "same_as"];
    let [fact] = table.present(&facts).try_into().unwrap_or([""]);
    let at = table.pointer("at")?.value;
    let text = |key| table.text(key).map(|t| t.value);
    match fact {
        "present" if table.flag("present") => Some(Marker::Present(at)),
        "present" => Some(Marker::Absent(at)),
        "equals" => Some(Marker::Equals(at, text("equals")?)),
        "one_of" => Some(Marker::OneOf(at, table.strings("one_of"))),
        "starts_with" => Some(Marker::StartsWith(at, text("starts_with")?)),
        "ends_with" => Some(Marker::EndsWith(at, text("ends_with")?)),
        "same_as" => Some(Marker::Same(at, table.pointer("same_as")?.value)),
        _ => {
            let hint = format!("write `at` and one of {}", facts.join(", "));
            report.error(&table.location, "a marker needs exactly one condition", Some(hint));
            None
        }
    }
}
