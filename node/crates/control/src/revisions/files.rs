//! The machine's own files, which the node reads again and again. It compares their content, so a
//! swapped symbolic link counts like any other change.

use std::{path::Path, sync::Arc};

use exequatur_membership::{LoadedConfig, Sources, first_error, read_public_file, read_text};
use exequatur_policy::{
    config::{ChangedValue, ConfigPart, ConfigValues, SourceFile},
    revision::{Fingerprint, RevisionContent},
};

/// Files that compile.
pub(super) struct ValidFiles {
    pub(super) content: RevisionContent,
    pub(super) values: Fingerprint,
    /// True if they have other machine settings than the node has started with.
    pub(super) needs_restart: bool,
    /// False if they name a public file that could not be read.
    is_complete: bool,
}

/// Reads the region file at `path` and the files that it names. They are compiled only if they are
/// not the `known` ones. `started` is the configuration with which the node has started.
pub(super) fn read(
    path: &Path,
    started: &LoadedConfig,
    known: Option<Arc<ValidFiles>>,
) -> Result<Arc<ValidFiles>, String> {
    let name = path.display().to_string();
    let text = read_text(path).map_err(|error| format!("`{name}` cannot be read: {error}"))?;
    // The names in the teams' folder are among the files, so an added or a removed file is a difference too.
    let is_same = |(file, content): (&String, &String)| {
        read_public_file(&started.directory, file).is_ok_and(|found| found == *content)
    };
    if let Some(known) = known.filter(|known| known.is_complete && known.content.region == text)
        && known.content.files.iter().all(is_same)
    {
        return Ok(known);
    }
    let sources = Sources { region: SourceFile { name, text }, files: None, ..started.sources() };
    let LoadedConfig { compiled, content, .. } =
        sources.compile().map_err(|errors| first_error(&errors))?;
    let mut authorities = compiled.files.iter().filter(|file| file.key == "ca_file");
    Ok(Arc::new(ValidFiles {
        values: Fingerprint(compiled.policy.values.digest()),
        needs_restart: !machine_changes(started, &compiled.policy.values).is_empty(),
        is_complete: authorities.all(|file| content.files.contains_key(&file.path)),
        content,
    }))
}

/// Returns the machine settings that differ from those with which the node has started.
pub(super) fn machine_changes(started: &LoadedConfig, values: &ConfigValues) -> Vec<ChangedValue> {
    let mut changed = started.compiled.policy.values.compare(values);
    changed.retain(|changed| ConfigPart::from_key(&changed.key) == ConfigPart::Machine);
    changed
}

/// Returns the configuration with which a node that has no peer port goes on, if `content` gives it one
/// and changes no other machine setting.
pub(super) fn with_peer_port(
    started: &LoadedConfig,
    content: &RevisionContent,
) -> Option<LoadedConfig> {
    let changed = machine_changes(started, &ConfigValues::from_file(&content.region));
    let is_of_port =
        |changed: &ChangedValue| ["listen.peer", "cluster.address"].contains(&changed.key.as_str());
    if started.compiled.settings.listen.peer.is_some()
        || changed.is_empty()
        || !changed.iter().all(is_of_port)
    {
        return None;
    }
    let next = LoadedConfig { content: content.clone(), ..started.clone() };
    let next = next.recompile(Some(started.compiled.federation.clone())).ok();
    next.filter(|next| next.compiled.settings.listen.peer.is_some())
}
