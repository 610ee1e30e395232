//! Reads the roles of operators: `[roles]` of a revision, and `admin.roles` of a machine.
//!
//! These are two tables, because release 0.2 has `admin.roles` in its revisions as a machine
//! setting without effect. To give those lines an effect now would bring back every operator that
//! they once named.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;

use super::{
    diagnostic::Report,
    key::{Key, List, Map},
};
use crate::operator::{Role, Roles};

/// The maximum number of operators. A longer list should be replaced by one certificate for a
/// group.
const OPERATORS_MAX: usize = 256;

/// The roles of one operator.
#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Granted {
    One(RoleName),
    Several(List<RoleName>),
}

/// A role in a file, where `operator`, the name of 0.2.0 for `admin`, stays valid.
#[derive(Deserialize)]
#[serde(transparent)]
pub(super) struct RoleName(Role);

impl JsonSchema for RoleName {
    fn schema_name() -> Cow<'static, str> {
        "RoleName".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let names: Vec<&str> =
            Role::ALL.map(Role::as_str).into_iter().chain(["operator"]).collect();
        json_schema!({ "type": "string", "enum": names })
    }
}

/// Reads a table of roles. Returns `None` if the file does not have it.
pub(super) fn read(table: &Key<Map<Granted>>, report: &mut Report<'_>) -> Option<Roles> {
    let mut grants = Vec::new();
    for (uri, granted) in table.entries() {
        if !uri.starts_with("spiffe://") || !uri.bytes().all(|byte| byte.is_ascii_graphic()) {
            let message =
                format!("`{}` is not the SAN URI of an operator's certificate", uri.escape_debug());
            let hint = "use a URI such as \"spiffe://example/operator/audit\"".to_owned();
            report.error(&granted.location, message, Some(hint));
        }
        match &granted.value {
            Granted::One(role) => grants.push((uri.clone(), role.0)),
            Granted::Several(roles) => {
                grants.extend(roles.iter().map(|role| (uri.clone(), role.value.0)));
            }
        }
    }
    if table.entries().count() > OPERATORS_MAX {
        let message = format!("`roles` has more than {OPERATORS_MAX} names");
        report.error(&table.location, message, None);
    }
    table.is_set.then(|| Roles::new(grants))
}
