//! `calls` of a `[[resource]]`: the services that a service may call for the user of a token that
//! it has received.

use exequatur_core::region::RegionId;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    key::{At, Key, List, Map, Required, strings},
    schema::Mark,
};
use crate::calls::{Call, Callee};

#[derive(Deserialize, JsonSchema)]
pub(super) struct CallTable {
    /// The `id` of another resource, or the name of another region. A region also needs a
    /// `[[border]]` for the client that exchanges the token.
    #[schemars(transform = Mark::Id)]
    pub(super) to: Required<String>,
    /// Table from scopes of this resource to the scopes that each gives at the called service. The
    /// next token has no other scopes. By default it has none, which only a service without scopes
    /// accepts.
    pub(super) scopes: Key<Map<List<String>>>,
}

/// Reads the calls of one `[[resource]]` table. `resources` are the ids of all resources of the file. The
/// module `call_graph` reports errors.
pub(super) fn compile(tables: &[At<CallTable>], resources: &[&str]) -> Vec<Call> {
    tables.iter().filter_map(|table| read(table, resources)).collect()
}

pub(super) fn read(table: &At<CallTable>, resources: &[&str]) -> Option<Call> {
    let to = table.to.string()?;
    // A resource may have the name of a region, also of one that joins later. The call then stays here.
    let region = RegionId::new(&to).ok().filter(|_| !resources.contains(&to.as_str()));
    let to = region.map_or(Callee::Resource(to), Callee::Region);
    let scopes = table.scopes.entries().map(|(name, gives)| (name.clone(), strings(gives)));
    Some(Call { to, scopes: scopes.collect() })
}
