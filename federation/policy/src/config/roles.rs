//! Reads `[roles]`: the roles of operators.

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    key::{Key, List, Map},
    scalar::{OneOf, Variants},
};
use crate::operator::{Role, Roles};

/// The maximum number of operators. A longer list should be replaced by one certificate for a
/// group.
const OPERATORS_MAX: usize = 256;

/// The roles of one operator.
#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Granted {
    One(OneOf<Role>),
    Several(List<OneOf<Role>>),
}

impl Variants for Role {
    const VARIANTS: &'static [Self] = &Self::ALL;
    const NAME: fn(Self) -> &'static str = Self::as_str;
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
