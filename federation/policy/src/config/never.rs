//! `[[never]]`: the region's guarantees.

use std::collections::BTreeSet;

use exequatur_core::region::Jurisdiction;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    federation::parsed,
    key::{At, Key, List, Required},
};
use crate::{
    claims::Pointer,
    flows::Derivation,
    guarantee::{Guarantee, claims_of_classes, recorded_guarantees},
    residency::{ClaimClass, ClaimRule},
};

/// The maximum size of the guarantees in an audit record, as JSON. A node that cannot record its start does
/// not serve, and a record has at most 65,000 bytes.
const RECORDED_BYTES_MAX: usize = 16 * 1024;

#[derive(Deserialize, JsonSchema)]
pub(super) struct NeverTable {
    /// Locations of the claims in the global token, for every provider. A location covers its members, and
    /// every value that is derived from it. Write this, `classes`, or both.
    pub(super) claims: Key<List<Pointer>>,
    /// Classes of claims. A class covers every claim that a rule with this class reads, also to drop it, and
    /// the standard claims of OpenID Connect that have it.
    pub(super) classes: Key<List<ClaimClass>>,
    /// The jurisdictions that the claims never leave. The region's own must be among them.
    outside: Required<List<String>>,
    /// Kinds of derived values that may leave all the same. "condition" is the result of `when` of a rule, or
    /// of a condition that removes scopes or shortens a token. None by default.
    except: Key<List<Derivation>>,
}

/// Reads one `[[never]]` table. `own` are the jurisdictions of the region: the one in its file, and the one
/// that the other regions have approved.
pub(super) fn compile(
    table: &At<NeverTable>,
    own: [&Jurisdiction; 2],
    rules: &[ClaimRule],
    report: &mut Report<'_>,
) -> Guarantee {
    if table.claims.items().is_empty() && table.classes.items().is_empty() {
        let hint = "write claims = [\"/email\"], or classes = [\"contact\"]".to_owned();
        report.error(&table.location, "the guarantee names no claim and no class", Some(hint));
    }
    let named = table.outside.items().iter();
    let outside: BTreeSet<Jurisdiction> =
        named.filter_map(|text| parsed(text, Jurisdiction::new, report)).collect();
    if let Some(own) = own.into_iter().find(|own| table.outside.is_set && !outside.contains(own)) {
        let message =
            format!("the region reads every claim in {own}, but `outside` lacks that jurisdiction");
        let hint =
            format!("`outside` lists where the claims stay: add \"{own}\", in this spelling");
        report.error(&table.outside.location, message, Some(hint));
    }
    let classes = table.classes.values().into_iter().collect();
    Guarantee {
        place: report.place(&table.location),
        claims: table.claims.values().into_iter().collect(),
        classified: claims_of_classes(&classes, rules),
        classes,
        outside,
        except: table.except.values().into_iter().collect(),
    }
}

/// Reports guarantees that would not fit into the audit records that name them.
pub(super) fn check_size(
    tables: &[At<NeverTable>],
    guarantees: &[Guarantee],
    report: &mut Report<'_>,
) {
    let bytes = serde_json::json!(recorded_guarantees(guarantees)).to_string().len();
    if let Some(last) = tables.last().filter(|_| bytes > RECORDED_BYTES_MAX) {
        let message = format!(
            "the guarantees need {bytes} bytes in an audit record, but may have at most {RECORDED_BYTES_MAX}"
        );
        let hint =
            "name a class, or a location such as \"/address\" in place of its members".to_owned();
        report.error(&last.location, message, Some(hint));
    }
}
