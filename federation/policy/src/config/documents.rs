//! The parsed files of a region: its own and those of its teams.
//!
//! All that follows sees them as one file, in which each client names all of its resources. So digests,
//! comparisons and the copy for a stand-in do not depend on which file has a table. Only the module
//! `ownership` asks for that.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter, mem,
    ops::Range,
};

use exequatur_core::region::RegionId;
use toml::{
    Spanned,
    de::{DeArray, DeString, DeTable, DeValue},
};

use super::{
    check,
    diagnostic::{Fact, Location, Report, Severity, SourceFile},
    gateway::refuse_empty,
    key::At,
    region_file::{REGION, RegionFile},
    scalar::Format,
    sizes,
    team_files::TeamFolder,
    team_table::{TEAM, TeamTables},
    whole_file,
};
use crate::{content::RevisionContent, federation::FederationDocument, naming::meant};

/// The parsed files of a region.
#[derive(Default)]
pub(super) struct Documents<'s> {
    region: DeTable<'s>,
    /// The files of teams that are for this region.
    teams: Vec<DeTable<'s>>,
    /// The files whose `regions` lacks this region. They are only compared with the schema.
    foreign: Vec<DeTable<'s>>,
}

/// The place of a client's table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSource {
    /// The path of a team's file as the revision has it, or `None` for the region file.
    pub file: Option<String>,
    /// The position among the clients of that file, from 0.
    pub index: usize,
    /// The path of its `secret_hash_file` as the revision has it.
    pub secret_hash_file: Option<String>,
}

impl<'s> Documents<'s> {
    /// Parses the teams' files beside the parsed region file. Returns `None` if an error was reported.
    pub(super) fn parse(
        region: DeTable<'s>,
        folder: &'s TeamFolder,
        report: &mut Report<'s>,
    ) -> Option<Self> {
        let mut documents = Self { region, ..Self::default() };
        let parsed = folder.parse(report)?;
        let paths: Vec<&str> = report.team_files().collect();
        for (path, team) in paths.into_iter().zip(parsed) {
            let regions = team.get("regions");
            if regions.is_none() || texts(regions).any(|name| name == folder.region) {
                report.note(Fact::TeamFile(path.to_owned()));
                documents.teams.push(team);
            } else {
                documents.foreign.push(team);
            }
        }
        sizes::check_values(documents.files().chain(&documents.foreign), report)?;
        documents.remove_vacant_listings(report);
        documents.grant_listed_resources();
        Some(documents)
    }

    /// Returns the region file, and then the files of the teams that are for this region.
    pub(super) fn files(&self) -> impl Iterator<Item = &DeTable<'s>> {
        iter::once(&self.region).chain(&self.teams)
    }

    /// Compares each file with its schema, and returns the tables of all as those of the region file.
    pub(super) fn read(
        &self,
        federation: Option<&FederationDocument>,
        report: &mut Report<'_>,
    ) -> Option<At<RegionFile>> {
        let mut root: At<RegionFile> = check::read(&self.region, &REGION, report)?;
        for team in &self.foreign {
            let team = read_team(team, federation, report)?;
            refuse_misspelt_region(&team, federation, report);
        }
        for team in &self.teams {
            let TeamTables { resource, client, .. } = read_team(team, federation, report)?;
            root.value.resource.append(resource);
            root.value.client.append(client);
        }
        if let Some(teams) = root.teams.get().filter(|_| self.teams.is_empty()) {
            let message = "the folder has no `*.toml` for this region";
            report.warning(&teams.folder.location, message, None);
        }
        Some(root)
    }

    /// Returns the region file with the tables of all teams.
    pub(super) fn merge(self) -> DeTable<'s> {
        let mut merged = self.region;
        for mut team in self.teams {
            for key in ["resource", "client"] {
                if let Some(DeValue::Array(tables)) = team.remove(key).map(Spanned::into_inner) {
                    append(&mut merged, key, tables);
                }
            }
        }
        merged
    }

    /// Removes the ids that no client has from `clients` and `introspect_as`, so that no resource keeps another
    /// file from removing its client. In a region with one file, they stay and are errors.
    fn remove_vacant_listings(&mut self, report: &mut Report<'_>) {
        if self.region.get("teams").is_none() {
            return;
        }
        let clients = self.files().flat_map(|file| items(file.get("client")));
        let ids: BTreeSet<String> = clients
            .filter_map(|client| text(client.get_ref().get("id")))
            .map(str::to_owned)
            .collect();
        let mut is_kept = |name: &Spanned<DeValue<'_>>| {
            let is_vacant = |id: &&str| !ids.contains(*id) && Format::Text.fault(id).is_none();
            let Some(id) = name.get_ref().as_str().filter(is_vacant) else { return true };
            let at = Location { span: name.span(), path: String::new() };
            let message = format!("`{id}` is not a client of this region, so this has no effect");
            report.warning(&at, message, Some("correct the id, or remove it".to_owned()));
            report.needs_level_2(&at);
            report.note(Fact::VacantId(id.to_owned()));
            false
        };
        for file in iter::once(&mut self.region).chain(&mut self.teams) {
            let Some(DeValue::Array(resources)) = file.get_mut("resource").map(Spanned::get_mut)
            else {
                continue;
            };
            for resource in resources.iter_mut() {
                let DeValue::Table(resource) = resource.get_mut() else { continue };
                for key in ["clients", "introspect_as"] {
                    if let Some(DeValue::Array(names)) = resource.get_mut(key).map(Spanned::get_mut)
                    {
                        *names = mem::replace(names, DeArray::new())
                            .into_iter()
                            .filter(&mut is_kept)
                            .collect();
                    }
                }
            }
        }
    }

    /// Adds each resource to `resources` of the clients that it lists, in the region file and in its own.
    ///
    /// Two kinds of clients must name the resource themselves. That of another team would otherwise get a
    /// target that its owner has never seen. One with "client-credentials" would get tokens for itself, with
    /// those of its `scopes` that the resource happens to have. The module `team_rights` objects to a team's
    /// listing that the region file has not asked for.
    fn grant_listed_resources(&mut self) {
        // By client and resource: the number of the resource's file, and the place of the listing.
        let mut listed: BTreeMap<String, BTreeMap<String, (usize, Range<usize>)>> = BTreeMap::new();
        for (number, file) in self.files().enumerate() {
            for resource in items(file.get("resource")).iter().map(Spanned::get_ref) {
                let Some(id) = text(resource.get("id")) else { continue };
                for client in items(resource.get("clients")) {
                    let Some(name) = client.get_ref().as_str() else { continue };
                    let resources = listed.entry(name.to_owned()).or_default();
                    resources.insert(id.to_owned(), (number, client.span()));
                }
            }
        }
        for (number, file) in iter::once(&mut self.region).chain(&mut self.teams).enumerate() {
            let Some(DeValue::Array(clients)) = file.get_mut("client").map(Spanned::get_mut) else {
                continue;
            };
            for client in clients.iter_mut() {
                let DeValue::Table(client) = client.get_mut() else { continue };
                let Some(resources) = text(client.get("id")).and_then(|id| listed.get(id)) else {
                    continue;
                };
                if texts(client.get("grants")).any(|grant| grant == "client-credentials") {
                    continue;
                }
                let named: BTreeSet<&str> = texts(client.get("resources")).collect();
                let mut added = DeArray::new();
                for (id, (owner, span)) in resources {
                    if (number == 0 || number == *owner) && !named.contains(id.as_str()) {
                        added.push(Spanned::new(span.clone(), DeValue::String(id.clone().into())));
                    }
                }
                append(client, "resources", added);
            }
        }
    }
}

fn read_team(
    table: &DeTable<'_>,
    federation: Option<&FederationDocument>,
    report: &mut Report<'_>,
) -> Option<TeamTables> {
    let team = check::read::<TeamTables>(table, &TEAM, report)?.value;
    refuse_empty(&team.regions, report);
    let known = federation.map(|federation| federation.regions.keys().map(RegionId::as_str));
    let known: Option<Vec<&str>> = known.map(Iterator::collect);
    for At { value: name, location } in team.regions.texts() {
        if let Err(error) = RegionId::new(&name) {
            let message =
                format!("no region can have the name `{name}`, so this would have no effect");
            report.objection(&location, message, Some(error.to_string()));
        } else if let Some(known) = known.as_ref().filter(|known| !known.contains(&name.as_str()))
            && !report.is_full(Severity::Warning)
        {
            // It is no error, because a team can prepare its file for a region that has yet to join.
            let message = format!("`{name}` is not a region of the federation");
            report.warning(&location, message, meant(&name, known));
        }
    }
    Some(team)
}

/// Keeps a file from leaving the region, with its clients, by a name that may be this region's with a mistake.
fn refuse_misspelt_region(
    team: &TeamTables,
    federation: Option<&FederationDocument>,
    report: &mut Report<'_>,
) {
    let Some(federation) = federation else { return };
    let is_unknown = |name: &At<String>| {
        RegionId::new(&name.value).is_ok_and(|id| !federation.regions.contains_key(&id))
    };
    let Some(name) = team.regions.texts().into_iter().find(is_unknown) else { return };
    let Some(path) = report.place(&name.location).file else { return };
    let message = format!(
        "this file would no longer be for this region, and `{}` is not a region of the federation",
        name.value
    );
    let hint =
        "correct the name. If the file is to leave this region, apply it without that name first";
    report.objection_after(Fact::TeamFile(path), &name.location, &message, hint);
}

/// Calls `then` with the documents of files that compile, and with an empty report that locates their
/// values. `files` are the public files of the revision.
pub(super) fn with_documents<T>(
    region: &SourceFile,
    files: &BTreeMap<String, String>,
    then: impl FnOnce(Documents<'_>, Report<'_>) -> T,
) -> T {
    let read =
        |path: &str| files.get(path).cloned().map(String::into_bytes).ok_or_else(String::new);
    let mut report = Report::new(region);
    let root = whole_file::parse(&region.text, 0, &mut report).unwrap_or_default();
    let folder = TeamFolder::read(region, &root, &read, &mut report).unwrap_or_default();
    let documents = Documents::parse(root, &folder, &mut report).unwrap_or_default();
    then(documents, report.without_findings())
}

impl RevisionContent {
    /// Returns the paths of the teams' files, as [`Self::files`] has them.
    #[must_use]
    pub fn team_files(&self) -> Vec<String> {
        self.with_documents(|_, report| report.team_files().map(str::to_owned).collect())
    }

    /// Finds the table of a client in files that compile.
    #[must_use]
    pub fn client_source(&self, id: &str) -> Option<ClientSource> {
        self.with_documents(|documents, report| {
            let mut clients =
                documents.files().flat_map(|file| items(file.get("client")).iter().enumerate());
            let (index, client) =
                clients.find(|(_, client)| text(client.get_ref().get("id")) == Some(id))?;
            let auth = client.get_ref().get("auth")?;
            let at = Location { span: client.get_ref().get("id")?.span(), path: String::new() };
            Some(ClientSource {
                file: report.place(&at).file,
                index,
                secret_hash_file: text(auth.get_ref().get("secret_hash_file")).map(str::to_owned),
            })
        })
    }

    /// Calls [`with_documents`] for these files.
    pub(super) fn with_documents<T>(&self, then: impl FnOnce(Documents<'_>, Report<'_>) -> T) -> T {
        let region = SourceFile { name: String::new(), text: self.region.clone() };
        with_documents(&region, &self.files, then)
    }
}

/// Appends values to an array of a table. A key with another type stays, so that its error is reported.
fn append<'s>(table: &mut DeTable<'s>, key: &'static str, values: DeArray<'s>) {
    let Some(span) = values.first().map(Spanned::span) else { return };
    let key: Spanned<DeString<'s>> = Spanned::new(span.clone(), key.into());
    let list =
        table.entry(key).or_insert_with(|| Spanned::new(span, DeValue::Array(DeArray::new())));
    if let DeValue::Array(list) = list.get_mut() {
        values.into_iter().for_each(|value| list.push(value));
    }
}

fn items<'v, 's>(list: Option<&'v Spanned<DeValue<'s>>>) -> &'v [Spanned<DeValue<'s>>] {
    match list.and_then(|list| list.get_ref().as_array()) {
        Some(items) => items,
        None => &[],
    }
}

fn text<'v>(value: Option<&'v Spanned<DeValue<'v>>>) -> Option<&'v str> {
    value?.get_ref().as_str()
}

fn texts<'v>(list: Option<&'v Spanned<DeValue<'v>>>) -> impl Iterator<Item = &'v str> {
    items(list).iter().filter_map(|item| item.get_ref().as_str())
}
