//! The result of compiling a region's file.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use exequatur_core::region::RegionId;
use exequatur_verify::jose::JwkSet;

use super::{
    diagnostic::{Diagnostic, Precedents},
    machine::RevisionLines,
    named_file::NamedFile,
    scalar::FileContent,
    settings::NodeSettings,
    stand_in::StandInRule,
};
use crate::{
    federation::{FederationDocument, RegionDescription},
    flows::{Exit, Flow},
    guarantee::{Breach, Guarantee},
    region_policy::RegionPolicy,
};

/// The result of compiling a region's file.
#[derive(Clone, Debug)]
pub struct CompiledConfig {
    /// The policy of the region, as if other regions had approved all its borders.
    pub policy: RegionPolicy,
    /// The settings of the region's nodes.
    pub settings: NodeSettings,
    /// The federation document. If there was none, it has only this region, without an identity key.
    pub federation: FederationDocument,
    /// The region as its file describes it, which other regions may not have approved.
    pub description: RegionDescription,
    /// The regions that this one consents to stand in for.
    pub homes: BTreeMap<RegionId, StandInRule>,
    /// Everything that the files let leave the region, including the flows in `breaches`.
    pub flows: Arc<[Flow]>,
    /// The guarantees, in the order of the file.
    pub guarantees: Vec<Guarantee>,
    /// The flows that break a guarantee. Their exits are closed: `policy` and `description` lack them.
    pub breaches: Vec<Breach>,
    /// The same as errors at their lines, for a command that judges the files.
    pub breach_errors: Vec<Diagnostic>,
    /// The errors that stop new files, but not a stored revision, a backup or a stand-in's copy. An earlier
    /// release has accepted those, and a node must start on them after its update.
    pub objections: Vec<Diagnostic>,
    /// The errors that hold while the federation is at feature level 1, whose programs cannot read these keys.
    pub keys_of_level_2: Vec<Diagnostic>,
    /// What [`Self::objections_to_replacing`] compares.
    pub precedents: Precedents,
    /// The files that the node reads by itself.
    pub files: Vec<NamedFile>,
    /// The warnings.
    pub warnings: Vec<Diagnostic>,
    /// The other regions whose entry in the document contradicts the file, each with the first error. The
    /// policy lacks their issuers, so no token crosses a border with them.
    pub conflicts: BTreeMap<RegionId, Diagnostic>,
    /// The other value that `policy.own_digest` has on some machines, if there is one.
    pub other_digest: Option<[u8; 32]>,
}

impl CompiledConfig {
    /// Returns the conflicts with regions that an earlier configuration has none with. A change must add
    /// none. It may keep one, so that another region's entry delays no urgent change here.
    #[must_use]
    pub fn new_conflicts(&self, earlier: &Self) -> Vec<Diagnostic> {
        let added =
            self.conflicts.iter().filter(|(region, _)| !earlier.conflicts.contains_key(*region));
        added.map(|(_, error)| error.clone()).collect()
    }

    /// Describes each of the [objections](Self::objections) to a stored revision in one line.
    pub fn describe_objections(&self) -> impl Iterator<Item = String> {
        self.objections.iter().map(|Diagnostic { file, line, message, hint, .. }| {
            let hint = hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
            format!("this release refuses in a new revision what {file} has in line {line}: {message}{hint}")
        })
    }

    /// Describes each of the [conflicts](Self::conflicts) in one line, with the next step.
    pub fn describe_conflicts(&self) -> impl Iterator<Item = String> {
        self.conflicts.iter().map(|(region, Diagnostic { line, message, .. })| {
            format!(
                "borders and standing in with `{region}` are closed, because its entry in the federation \
                 document contradicts line {line} of the region file ({message}): change that line, and \
                 run `exequatur apply`"
            )
        })
    }

    /// Gives the flows, the guarantees and the deferred errors of the region file with this name the lines
    /// that they have in the revision's own text.
    pub fn renumber(&mut self, name: &str, lines: &RevisionLines) {
        let Precedents { unlisted, conditional, .. } = &mut self.precedents;
        let dependent = unlisted.iter_mut().chain(conditional).map(|(_, found)| found);
        let errors = self.objections.iter_mut().chain(&mut self.keys_of_level_2).chain(dependent);
        for error in errors.filter(|error| error.file == name) {
            error.line = lines.find(error.line);
        }
        let mut flows = self.flows.to_vec();
        let places =
            (flows.iter_mut().map(|flow| &mut flow.place))
                .chain(self.guarantees.iter_mut().map(|guarantee| &mut guarantee.place))
                .chain(self.breaches.iter_mut().flat_map(|Breach { guarantee, flow }| {
                    [&mut guarantee.place, &mut flow.place]
                }));
        for place in places.filter(|place| place.file.is_none()) {
            place.line = lines.find(place.line);
        }
        self.flows = flows.into();
    }

    /// Returns whether an exit is closed, because it breaks a guarantee.
    #[must_use]
    pub fn is_closed(&self, exit: &Exit) -> bool {
        self.breaches.iter().any(|breach| breach.flow.exit == *exit)
    }

    /// Returns the flows whose exits are not [closed](Self::is_closed).
    pub fn open_flows(&self) -> impl Iterator<Item = &Flow> {
        self.flows.iter().filter(|flow| !self.is_closed(&flow.exit))
    }

    /// Describes each closed exit in one line, with the next step.
    pub fn describe_closed_exits(&self) -> impl Iterator<Item = String> {
        let mut seen = BTreeSet::new();
        let first = self.breaches.iter().filter(move |breach| seen.insert(&breach.flow.exit));
        first.map(|breach| format!("a path is closed, because {breach}: {}", breach.remedy()))
    }

    /// Returns whether this is the configuration that a machine has announced with `digest`.
    ///
    /// A file without keys of the policy in `[limits]` has two digests, depending on whether the machine
    /// has settings in that table. They cannot be made one, because ledgers already have both kinds.
    #[must_use]
    pub fn has_digest(&self, digest: &[u8; 32]) -> bool {
        self.policy.own_digest == *digest || self.other_digest == Some(*digest)
    }

    /// Adds the files with certificate authorities and providers' keys to the values that
    /// comparisons use. `read` returns the content of a file, or `None` if it cannot be read.
    pub fn fingerprint_authorities(&mut self, read: impl Fn(&NamedFile) -> Option<Vec<u8>>) {
        // Any other file may be a secret, whose fingerprint would confirm a guess.
        let is_public = |bytes: &Vec<u8>| {
            String::from_utf8_lossy(bytes).contains("BEGIN CERTIFICATE")
                || JwkSet::parse(bytes).is_ok()
        };
        let trusted = [FileContent::Authorities, FileContent::KeySet];
        let values = Arc::make_mut(&mut self.policy.values);
        for file in self.files.iter().filter(|file| trusted.contains(&file.content)) {
            values.add_file(file.key, &file.path, read(file).filter(is_public).as_deref());
        }
    }
}
