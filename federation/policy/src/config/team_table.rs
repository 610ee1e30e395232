//! `[teams]` of a region's file, and the keys of a team's file.

use std::sync::LazyLock;

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    client::ClientTable,
    key::{Key, List, Required},
    resource::ResourceTable,
    scalar::Name,
    schema::{Field, derive, fields},
};

/// The keys of a team's file.
pub(super) static TEAM: LazyLock<Vec<Field>> = LazyLock::new(|| fields(&derive::<TeamTables>()));

#[derive(Deserialize, JsonSchema)]
pub(super) struct TeamsTable {
    /// The folder, relative to the region file. Each `*.toml` directly in it belongs to one team, and
    /// has `[[client]]` and `[[resource]]` tables. `regions` at its top limits it to some regions, and
    /// `{region}` in a text stands for the name of the region.
    pub(super) folder: Required<String>,
    /// Sectors that resources of several files may have, besides "default". Every team can join these
    /// sectors, and then gets the same `sub` for a person. None by default.
    pub(super) shared_sectors: Key<List<Name>>,
    /// Claims that the resources of teams may have, by their names in this region. "provider_sub" permits
    /// the provider's ids, by `subject` or `provider_subject_until`. None by default.
    pub(super) claims: Key<List<String>>,
    /// Types of authorization details that the resources of teams may define. A detail of such a type in a
    /// global token does not restrict the services that lack the type. None by default.
    pub(super) authorization_details: Key<List<String>>,
    /// Regions that the resources of teams may have in `introspect_in`. None by default.
    pub(super) introspect_in: Key<List<String>>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct TeamTables {
    /// The regions that the file is for. By default all that include its folder.
    pub(super) regions: Key<List<Name>>,
    /// A service of the team.
    pub(super) resource: Key<List<ResourceTable>>,
    /// A program of the team that requests or introspects tokens.
    pub(super) client: Key<List<ClientTable>>,
}
