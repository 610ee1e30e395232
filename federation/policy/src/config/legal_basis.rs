//! `legal_basis` of a border, an archive or a stand-in.

use schemars::JsonSchema;
use serde::Deserialize;

use super::key::{Key, Required};
use crate::residency::LegalBasisCode;

#[derive(Deserialize, JsonSchema)]
pub(super) struct LegalBasisTable {
    /// The legal basis. It may be sent to other regions.
    pub(super) code: Required<LegalBasisCode>,
    /// Free text for this region's register. It is never sent to other regions.
    pub(super) note: Key<String>,
}
