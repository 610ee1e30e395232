//! Objects to misspelt locations of claims, where they would leave a protection empty.

use super::{
    compiled::CompiledConfig,
    diagnostic::{Location, Report},
    key::At,
    never::NeverTable,
    provider_table::ProviderTable,
    region_file::RegionFile,
};
use crate::{
    claims::Pointer,
    guarantee::{Guarantee, KnownClaims},
};

/// Checks the guarantees, and the keys of providers that do nothing for a claim which a token lacks.
pub(super) fn check(root: &RegionFile, compiled: &CompiledConfig, report: &mut Report<'_>) {
    let known = KnownClaims::new(&compiled.policy);
    for (table, guarantee) in root.never.items().iter().zip(&compiled.guarantees) {
        check_guarantee(table, guarantee, &compiled.guarantees, &known, report);
    }
    for table in root.provider.items() {
        check_provider(table, &known, report);
    }
}

fn check_guarantee(
    table: &At<NeverTable>,
    guarantee: &Guarantee,
    all: &[Guarantee],
    known: &KnownClaims<'_>,
    report: &mut Report<'_>,
) {
    let strict = all.iter().filter(|other| other.is_as_strict_as(guarantee));
    let covered: Vec<&Pointer> = strict.flat_map(Guarantee::covered_claims).collect();
    let is_open =
        |claim: &Pointer| !covered.iter().any(|own| own.contains(claim) || claim.contains(own));
    let mut object = |at: &Location, written: &Pointer, meant: &Pointer, step: String| {
        let message = format!(
            "the guarantee covers `{written}`, but not `{meant}`, which is probably the same claim"
        );
        let hint = format!("add {:?} to `claims`{step}", meant.as_str());
        report.objection(at, message, Some(hint));
    };
    for claim in table.claims.items() {
        let written = &claim.value;
        let Some(meant) = known.meant(written, is_open) else { continue };
        let step = if known.is_read(written) {
            String::new()
        } else {
            format!(
                ". To remove `{written}` from a guarantee in force, run `exequatur config weaken`. {}",
                declare(written)
            )
        };
        object(&claim.location, written, meant, step);
    }
    for claim in guarantee.classified.difference(&guarantee.claims) {
        if let Some(meant) = known.variant(claim, is_open) {
            object(&table.classes.location, claim, meant, String::new());
        }
    }
}

fn check_provider(table: &ProviderTable, known: &KnownClaims<'_>, report: &mut Report<'_>) {
    let markers = table.required_claims.items().iter();
    let absent = markers.filter(|marker| marker.present.get() == Some(&false));
    let absent = absent.filter_map(|marker| marker.at.at());
    let sessions = table.profile.get().into_iter().flat_map(|profile| profile.session.items());
    let claims = (absent.map(|claim| (claim, "every token would meet the requirement")))
        .chain(sessions.map(|claim| (claim, "no logout would find a token by its session")));
    for (At { value: written, location }, effect) in claims {
        if let Some(meant) = known.meant_in_protocol(written) {
            let message =
                format!("`{written}` is probably a misspelling of `{meant}`, so {effect}");
            let hint = format!("write {:?}. {}", meant.as_str(), declare(written));
            report.objection(location, message, Some(hint));
        }
    }
}

/// Says how a file states that a location is no mistake.
fn declare(written: &Pointer) -> String {
    format!(
        "If it is a claim of its own, add a `[[claim]]` with from = {:?}, its `class`, and action = \"drop\"",
        written.as_str()
    )
}
