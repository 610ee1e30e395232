//! Changes the configuration for a command, and applies the change.
//!
//! While a node runs, the change is made to the revision in force, so nothing else is applied with it.
//! Files that equal that revision get the change too, and keep their comments. Other files are left
//! alone: they are old, as is normal under a pipeline, or have an edit that is not applied yet.

use std::{fs, path::PathBuf};

use clap::Args;
use exequatur_admin_api::model::{ApplyOutcome, ApplyRequest, Plan, Source};
use exequatur_control::SavedRevision;
use exequatur_membership::{LoadedConfig, Sources, read_text, resolve};
use exequatur_policy::revision::Succession;
use exequatur_server::admin::revisions::ApplyRevision;

use crate::{
    CliError, Exit,
    connection::Connection,
    files::{compile, install, read, refuse},
    in_force::{RevisionInForce, Rules, RulesArguments},
    init::lock,
    plan::source,
};

/// Arguments of a command that edits the configuration.
#[derive(Debug, Args)]
pub(crate) struct EditArguments {
    /// Only print the lines for the region file, to commit them to a repository. Nothing is changed.
    #[arg(long)]
    pub(crate) print: bool,
    /// With --print: make the lines for the region file, and not for the revision in force. The JSON
    /// output then has the whole new file as `text`.
    #[arg(long, requires = "print")]
    from_file: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

/// A change of one file.
pub(crate) struct Edit {
    /// The file, by its path in the revision; `None` for the region file itself.
    pub(crate) file: Option<String>,
    pub(crate) text: String,
    /// What an operator must write into a file that the command does not change.
    pub(crate) lines: String,
    /// A public file on this machine that the change is the first to name.
    pub(crate) new_file: Option<String>,
}

/// The outcome of a change.
pub(crate) enum Edited {
    /// The file could not be written. The text says what to do with the lines.
    Unwritten(String),
    /// The file is changed, and the node does not run. The text says what to do.
    Written(String),
    /// The change may be in force. The text says what to do after the error.
    Unconfirmed(String, CliError),
    /// The change is in force. The text says where the lines are, and who else needs them.
    Applied(ApplyOutcome, String),
}

/// The configuration that a command changes.
pub(crate) struct Editor<'a> {
    connection: &'a Connection,
    pub(crate) configured: LoadedConfig,
    /// The number of the revision in force, or `None` if the node does not run.
    revision: Option<u64>,
    /// The lock against other commands, if the files get the change.
    lock: Option<fs::File>,
}

impl EditArguments {
    /// Returns the arguments that select the rules for `--print`.
    pub(crate) fn rules(&self) -> RulesArguments {
        let connection = self.connection.clone();
        RulesArguments { from_file: self.from_file, federation: None, connection }
    }
}

impl Edit {
    /// Returns the configuration with this change, if that passes the checks of `config check` that need
    /// no other file.
    fn compile(&self, configured: &LoadedConfig) -> Result<LoadedConfig, CliError> {
        let mut sources = configured.sources();
        if let Some(source) = &configured.source {
            sources.region.name = source.path.display().to_string();
        }
        // In place of a missing document, a compilation makes one up, which would refuse the name of
        // every other region.
        sources.federation.take_if(|document| {
            document.regions.values().all(|region| region.identity.is_none())
                && document.regions.len() == 1
        });
        let mut files = configured.content.files.clone();
        if let Some(name) = self.new_file.as_ref().filter(|name| !files.contains_key(*name)) {
            let path = resolve(&configured.directory, name);
            let text = read_text(&path).map_err(|error| CliError::unread(&path, error))?;
            files.insert(name.clone(), text);
        }
        match &self.file {
            Some(name) => drop(files.insert(name.clone(), self.text.clone())),
            None => sources.region.text.clone_from(&self.text),
        }
        let changed = compile(Sources { files: Some(files), ..sources })?;
        // The node knows the feature level, and judges what depends on it.
        refuse(&changed.compiled.objections_to_replacing(&configured.compiled, false))?;
        refuse(&changed.compiled.new_conflicts(&configured.compiled))?;
        Succession { old: &configured.compiled, new: &changed.compiled }
            .check_breaches()
            .map_err(|refusal| CliError::new(Exit::Refused, refusal))?;
        Ok(changed)
    }

    /// Checks a change that is only printed. Returns the whole new text if the rules are those of a file.
    /// That of a revision has the node's machine settings, which do not belong into a repository.
    pub(crate) fn check(&self, rules: &Rules) -> Result<Option<&str>, CliError> {
        self.compile(&rules.configured)?;
        Ok(rules.revision.is_none().then_some(self.text.as_str()))
    }

    /// Returns the instruction that says where the lines belong.
    pub(crate) fn place(&self) -> String {
        match &self.file {
            Some(name) => format!("replace the content of `{name}` by these lines"),
            None => "write these lines into the region file".to_owned(),
        }
    }
}

impl<'a> Editor<'a> {
    pub(crate) fn open(connection: &'a Connection) -> Result<Self, CliError> {
        let files = connection.files();
        if connection.is_stopped() {
            let lock = Some(lock(&files.config)?);
            return Ok(Self { connection, configured: files.load()?, revision: None, lock });
        }
        let is_readable = read(&files.config).is_ok();
        let lock = is_readable.then(|| lock(&files.config)).transpose()?;
        let RevisionInForce { revision, candidate_share, configured } =
            connection.configuration_in_force()?;
        if candidate_share.is_some() {
            let text = "nothing was changed, because a candidate is being tried: end that with \
                        `exequatur apply` or `exequatur config rollback`";
            return Err(CliError::new(Exit::Refused, text));
        }
        let digest = |configured: &LoadedConfig| configured.compiled.policy.values.digest();
        let document = Some(configured.compiled.federation.clone());
        let own = read(&files.config).and_then(|region| compile(files.sources(region, document)));
        let revision = Some(revision);
        Ok(match own.ok().filter(|own| digest(own) == digest(&configured)) {
            Some(own) => Self { connection, configured: own, revision, lock },
            None => Self { connection, configured, revision, lock: None },
        })
    }

    /// Checks a change, writes it, and applies it. If the node refuses it, the file is restored.
    pub(crate) fn apply(&self, edit: &Edit) -> Result<Edited, CliError> {
        let edited = edit.compile(&self.configured)?;
        if self.lock.is_none() {
            return self.apply_without_files(edit, edited);
        }
        let files = self.connection.files();
        let content = &self.configured.content;
        let (path, before): (PathBuf, _) = match &edit.file {
            Some(file) => (resolve(&edited.directory, file), content.files.get(file)),
            None => (files.config.clone(), Some(&content.region)),
        };
        let name = path.display();
        if let Err(error) = install(&path, &edit.text) {
            return Ok(Edited::Unwritten(format!(
                "nothing was applied: write these lines into `{name}` ({error})"
            )));
        }
        if self.revision.is_none() {
            let next = match SavedRevision::path(&files.state_directory()).exists() {
                true => "start it, and run `exequatur apply`",
                false => "the first start of a region applies the file",
            };
            return Ok(Edited::Written(format!("changed `{name}`. The node does not run: {next}")));
        }
        match self.send(&source(self.connection, &edited)) {
            Ok(outcome) => Ok(Edited::Applied(
                outcome,
                format!(
                    "changed `{name}`. If a repository has this file, commit the change, or its next apply undoes it"
                ),
            )),
            // Only a refusal proves that nothing was applied. After any other error the change may
            // be in force, so the file keeps it.
            Err(error) if error.exit == Exit::Refused => {
                install(&path, before.map_or("", String::as_str))
                    .map_err(|cause| CliError::unwritten(&path, cause))?;
                Err(error)
            }
            Err(error) => Ok(Edited::Unconfirmed(
                format!("changed `{name}`. `exequatur apply` completes the change"),
                error,
            )),
        }
    }

    /// Returns whether [`Self::apply`] writes a file.
    pub(crate) const fn changes_files(&self) -> bool {
        self.lock.is_some()
    }

    fn apply_without_files(&self, edit: &Edit, edited: LoadedConfig) -> Result<Edited, CliError> {
        let place = edit.place();
        match self.send(&Source::Files { content: edited.content, path: None }) {
            Ok(outcome) => Ok(Edited::Applied(
                outcome,
                format!(
                    "no file was changed, because none here equals the revision in force. Where you apply from, {place}, or the next apply undoes the change"
                ),
            )),
            Err(error) if error.exit == Exit::Refused => Err(error),
            Err(error) => Ok(Edited::Unconfirmed(
                format!(
                    "no file was changed. If `exequatur config history` lists the change, {place}"
                ),
                error,
            )),
        }
    }

    /// Applies the changed configuration, unless another revision has followed the one that was changed.
    fn send(&self, source: &Source) -> Result<ApplyOutcome, CliError> {
        let plan = || self.connection.plan(source.clone());
        let apply = |plan: Plan| {
            if plan.ends_trial || plan.has_changes && plan.revision != self.revision {
                let text = "nothing was changed: another operator has just changed the configuration. \
                            Run the command again";
                return Err(CliError::new(Exit::Refused, text));
            }
            // The change was made to the revision in force, so it undoes nothing else.
            let request = ApplyRequest {
                plan: Some(plan.id),
                overwrite: true,
                ..ApplyRequest::new(source.clone())
            };
            self.connection.send(&ApplyRevision(request))
        };
        match apply(plan()?) {
            // A watch may have applied the written file first. To restore the file would undo that.
            Err(error) if error.exit == Exit::Refused && self.changes_files() => match plan() {
                Ok(plan) if !plan.has_changes => apply(plan),
                Ok(_) | Err(_) => Err(error),
            },
            outcome => outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_policy::config::SourceFile;

    use super::*;
    use crate::Files;

    const REGION: &str = r#"
        region = { name = "eu-central", jurisdiction = "EU", issuer = "https://eu.id.example" }
        listen = { plain_http = true }
        keys = { store = "software", software = { file = "keys", passphrase_file = "passphrase" } }
        store = { url = "sqlite:region.db" }
        [[provider]]
        name = "global"
        issuer = "https://login.example.com"
        audience = ["https://exequatur.example"]
        [[claim]]
        from = "/roles"
        class = "entitlement"
        action = "keep"
        [[claim]]
        from = "/department"
        class = "organisation"
        action = "keep"
        [[client]]
        id = "orders-gateway"
        auth = { private_key_jwt = "https://gateway.example/jwks" }
        grants = ["token-exchange"]
    "#;

    #[test]
    fn an_edit_that_breaks_a_guarantee_is_refused() {
        let guarded = format!("{REGION}[[never]]\nclaims = ['/department']\noutside = ['EU']\n");
        let region = SourceFile { name: "region.toml".to_owned(), text: guarded.clone() };
        let configured = Files::new("region.toml".into()).sources(region, None).compile().unwrap();
        let refusal = |claim: &str| {
            let lines = format!(
                "[[border]]\nid = 'out'\nto = 'https://out.example'\njurisdiction = 'US'\n\
                 clients.orders-gateway = 'ours'\npurposes = ['support']\nclaims = ['{claim}']\n\
                 legal_basis.code = 'contract'\nlimits.expires = 2099-12-31\nowner = 'privacy-office'\n"
            );
            let edit =
                Edit { file: None, text: format!("{guarded}{lines}"), lines, new_file: None };
            edit.compile(&configured).err().map(|error| error.to_string())
        };
        assert_eq!(refusal("roles"), None);
        assert!(refusal("department").unwrap().contains("breaks the guarantee"));
    }
}
