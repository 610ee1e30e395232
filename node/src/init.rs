//! `exequatur init`: creates the keys, secrets, database and node that `exequatur run` needs.

mod first_node;

use std::{
    fs::{File, TryLockError},
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_control::{
    SavedRevision,
    recovery::check_no_unfinished_recovery,
    setup::{CeremonyRecord, NewPairwise, check_file_access, check_folders, initialise_key_store},
};
use exequatur_keystore::Purpose;
use exequatur_ledger::membership::JoinAnswer;
use exequatur_membership::{
    FoundingGuard, InitialiseError, InitialisedIdentity, Joining, LoadedConfig,
    check_unused_ledger, has_database, node_id,
};
use exequatur_platform::{error_chain::with_causes, seams::Seams, user_file::UserFile};
use exequatur_policy::{config::KeyStoreSettings, revision::Succession};
use exequatur_server::node::Host;
use exequatur_verify::jose::Algorithm;
use serde::Serialize;

use self::first_node::await_first_node;
use super::{
    CliError, Exit, Files, Format, Output,
    config::{InvitedFile, check_authorities, check_written_from, open_invite},
    files::{HERE, INSTALLED, unreadable},
    former_node::check_node_is_known,
    joining::{printable, recovered_revision, refused},
    keys::key_store,
    operator::{person, warn},
    run::{Runtime, runtime, system_seams},
};

#[derive(Debug, Args)]
#[command(after_help = "\
Creates what is missing and keeps what exists, so you can run it again. `exequatur run` needs all
of it. On a further machine of a region, use the region file and the key store of the first one, and
set `listen.peer` on both. A node of the region must be running: the machine then joins the others.
The command waits up to 20 s for a node that may be starting.

With --invite, the region joins the federation of another one. The command writes a region file if
there is none, sends the request to join, and prints the fingerprint for `exequatur approve`.

Examples:
  exequatur init
  exequatur init --invite us-east.invite")]
pub(super) struct Init {
    #[command(flatten)]
    files: Files,
    /// The invite of another region, whose federation this region joins.
    #[arg(long, value_name = "FILE")]
    invite: Option<PathBuf>,
    /// Create new secrets, because those of the region are permanently lost. Every user gets a
    /// new `sub`, so services no longer recognise them.
    #[arg(long)]
    renames_every_subject: bool,
    /// Name of a witness of the key ceremony, for its record. Can be given several times.
    #[arg(long = "witness", value_name = "NAME", value_parser = witness_name)]
    witnesses: Vec<String>,
}

#[derive(Serialize)]
struct InitOutput {
    region: String,
    keys: Vec<String>,
    /// Present if keys were created in an HSM, in Vault or in AWS KMS.
    #[serde(skip_serializing_if = "Option::is_none")]
    ceremony: Option<Ceremony>,
    database: bool,
    /// True if the database existed, and only this node's log was added.
    #[serde(skip)]
    has_new_log: bool,
    directory: PathBuf,
    /// True if the node joins a ledger of other machines when it runs.
    joins: bool,
    /// The new path of a previous node's directory, which belonged to another region.
    #[serde(skip_serializing_if = "Option::is_none")]
    moved: Option<PathBuf>,
    /// Present if another region has invited this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<Request>,
    /// Present if the region file was written for an invite.
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<InvitedFile>,
    node: NodeReport,
}

/// The request of an invited region.
#[derive(Serialize)]
pub(super) struct Request {
    fingerprint: String,
    /// The region that has written the invite, and its fingerprint.
    host: String,
    host_fingerprint: String,
    /// The reason why that region does not have the request yet.
    unsent: Option<String>,
    is_admitted: bool,
}

#[derive(Serialize)]
pub(super) struct Ceremony {
    record: PathBuf,
    sha256: String,
}

#[derive(Serialize)]
struct NodeReport {
    id: String,
    identity: String,
    made: bool,
}

impl Init {
    /// Creates everything that is missing, and keeps what exists.
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let invite = self.invite.as_deref().map(open_invite).transpose()?;
        let mut files = self.files.clone();
        if invite.is_some() && files.config == Path::new(INSTALLED) && !files.config.exists() {
            files.config = HERE.into();
        }
        let is_missing = !files.config.exists();
        let file = invite
            .as_ref()
            .filter(|_| is_missing)
            .map(|invite| InvitedFile::write(invite, &files.config))
            .transpose()?;
        // The secret in it is lost if a later step fails.
        if output.format() == Format::Text {
            file.iter().try_for_each(|file| output.text(|out| file.write_text(out)))?;
        }
        let _lock = lock(&files.config)?;
        let configured = files.load_file_or_copy()?;
        if let Some(invite) = &invite {
            check_written_from(invite, &files.config, &configured.content.region)?;
            check_authorities(&configured)?;
        }
        let seams = system_seams();
        let host = Host::new(seams.clone());
        let runtime = runtime()?;
        check_file_access(&configured)?;
        check_no_unfinished_recovery(&configured.state)
            .map_err(|text| CliError::new(Exit::Local, text))?;
        // No other machine can run without the secrets.
        let others_lost = self.renames_every_subject;
        if files.has_running_node() && !others_lost && invite.is_none() {
            return self.add_keys(&configured, &seams, output);
        }
        check_folders(&configured)?;
        // Both options may replace the node.
        if !others_lost && invite.is_none() {
            runtime.block_on(Box::pin(check_node_is_known(&configured)))?;
        }
        let is_further_machine =
            !others_lost && invite.is_none() && configured.compiled.settings.listen.peer.is_some();
        let mut beginning =
            runtime.block_on(FoundingGuard::new(&configured, &host, others_lost))?;
        if let Some(invite) = invite {
            beginning =
                runtime.block_on(beginning.invited(&configured, invite, seams.clock.now()))?;
        }
        let database_exists = runtime.block_on(has_database(&configured, &host))?;
        if !database_exists && !self.renames_every_subject {
            check_unused_ledger(&configured)?;
            // Only a new region makes its files a revision without an apply.
            if SavedRevision::read(&configured.state).is_none() {
                crate::files::refuse(&configured.compiled.objections)?;
                Succession::check_first_breaches(&configured.compiled)
                    .map_err(|refusal| CliError::new(Exit::Refused, refusal))?;
            }
        }
        let new_pairwise = if self.renames_every_subject {
            NewPairwise::RenamesEverySubject
        } else {
            NewPairwise::WithNewDatabase { database_exists }
        };
        let keys = runtime.block_on(initialise_key_store(&configured, new_pairwise, &seams))?;
        let ceremony = Ceremony::record(&configured, &keys, &self.witnesses, &seams)?;
        let mention = || ceremony.iter().for_each(Ceremony::mention);
        let store = key_store(&configured).inspect_err(|_| mention())?;
        // In a pod, this command runs between `recover` and `run`, and sends the request again.
        let recovered = recovered_revision(&configured);
        let described = recovered.as_ref().unwrap_or(&configured);
        let mut guard = Some(beginning);
        let attempt = || -> Result<_, Box<InitialiseError>> {
            // A failed attempt releases the guard, so that other machines can begin meanwhile.
            let guard = match guard.take() {
                Some(guard) => guard,
                None => runtime
                    .block_on(FoundingGuard::new(&configured, &host, others_lost))
                    .map_err(InitialiseError::from)?,
            };
            Ok(runtime.block_on(guard.initialise_node(described, &host, store.as_ref()))?)
        };
        let pause = |time| runtime.block_on(async { tokio::time::sleep(time).await });
        let made = await_first_node(is_further_machine, attempt, pause);
        let made = made.inspect_err(|_| mention())?;
        // Only a node with a log in the database can read that it is removed.
        runtime.block_on(Box::pin(check_node_is_known(&configured))).inspect_err(|_| mention())?;
        let request = made.joining.map(|joining| Request::send(&joining, &host, &runtime));
        let request = request.transpose().inspect_err(|_| mention())?;
        let made = InitOutput {
            region: configured.compiled.policy.region.to_string(),
            keys,
            ceremony,
            database: made.log,
            has_new_log: made.log && database_exists,
            joins: made.joins,
            moved: made.before,
            request,
            file,
            node: NodeReport::new(&made.identity),
            directory: configured.directory,
        };
        output.result(&made, |out| made.write_text(out))
    }

    /// Creates the keys that changed files need. A node that runs has everything else.
    fn add_keys(
        &self,
        configured: &LoadedConfig,
        seams: &Seams,
        output: &mut Output<'_>,
    ) -> Result<(), CliError> {
        if key_store(configured)?.held(Purpose::Identity)?.is_empty() {
            return Err(InitialiseError::OtherKeyStore.into());
        }
        let new_pairwise = NewPairwise::WithNewDatabase { database_exists: true };
        let keys = runtime()?.block_on(initialise_key_store(configured, new_pairwise, seams))?;
        let ceremony = Ceremony::record(configured, &keys, &self.witnesses, seams)?;
        // The keys exist by now, so an id that cannot be read does not fail the command.
        let kept = match node_id(configured) {
            Ok(node) => format!("kept node {node}"),
            Err(error) => format!("the node's id cannot be read: {}", with_causes(&error)),
        };
        output.result(&serde_json::json!({ "keys": keys, "ceremony": ceremony }), |out| {
            write_keys(&keys, out)?;
            ceremony.iter().try_for_each(|ceremony| ceremony.write_text(out))?;
            if keys.is_empty() {
                writeln!(out, "nothing was missing")?;
                writeln!(out, "{kept}")
            } else {
                writeln!(out, "{kept}")?;
                if keys.iter().any(|key| key.starts_with(Purpose::AccessToken.as_str())) {
                    writeln!(
                        out,
                        "services need time to fetch new keys: see `exequatur plan` first"
                    )?;
                }
                writeln!(out, "the node runs: `exequatur apply` puts the files in force")
            }
        })
    }
}

impl InitOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        write_keys(&self.keys, out)?;
        self.ceremony.iter().try_for_each(|ceremony| ceremony.write_text(out))?;
        if self.node.made {
            writeln!(out, "made node {}", self.node.id)?;
        }
        if self.has_new_log {
            writeln!(out, "began this node's audit log in the region's database")?;
        } else if self.database {
            writeln!(out, "made the database")?;
        }
        if let Some(before) = &self.moved {
            writeln!(
                out,
                "the directory of this machine's previous node is now `{}`",
                before.display()
            )?;
        }
        let is_complete = self.keys.is_empty() && !self.database && !self.node.made;
        // An invited region sends its request each time.
        if is_complete && self.request.is_none() {
            writeln!(out, "nothing was missing")?;
        }
        // A certificate for `cluster.tls` must name the id.
        if !self.node.made {
            writeln!(out, "kept node {}", self.node.id)?;
        }
        if let Some(request) = &self.request {
            request.write_text(&self.region, out)?;
        } else if self.joins {
            writeln!(out, "this machine joins the others when it runs")?;
        }
        if self.has_new_log
            && self.keys.iter().any(|key| key.starts_with(Purpose::Identity.as_str()))
        {
            writeln!(
                out,
                "the new identity key has signed no revision: once the node runs, it serves nothing until `exequatur apply`"
            )?;
        }
        writeln!(out, "region `{}` is ready for `exequatur run`", self.region)
    }
}

impl Ceremony {
    /// Writes the record of the key ceremony if keys were created, a witness is named, or no record
    /// exists.
    pub(super) fn record(
        configured: &LoadedConfig,
        made: &[String],
        witnesses: &[String],
        seams: &Seams,
    ) -> Result<Option<Self>, CliError> {
        let settings = &configured.compiled.settings;
        let directory = &configured.state;
        let region = &configured.compiled.policy.region;
        let is_due =
            !made.is_empty() || !witnesses.is_empty() || !CeremonyRecord::exists(region, directory);
        if !is_due || matches!(settings.keys.store, KeyStoreSettings::Software { .. }) {
            return Ok(None);
        }
        let store = key_store(configured)?;
        let now = seams.clock.now();
        let read =
            CeremonyRecord::read(region, store.as_ref(), made, now, person().as_ref(), witnesses)?;
        let (record, sha256) = read.keep(directory).map_err(|error| {
            let text = format_args!(
                "the keys were created, but not their record: {error}; run the command again"
            );
            CliError::new(Exit::Local, text)
        })?;
        Ok(Some(Self { record, sha256 }))
    }

    /// Names the record when a later step fails. Only this record shows which keys were created now.
    pub(super) fn mention(&self) {
        warn(&format!(
            "the keys stay, and their ceremony is recorded in {}; its SHA-256, to store elsewhere: {}",
            self.record.display(),
            self.sha256
        ));
    }

    pub(super) fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "recorded the ceremony in {}", self.record.display())?;
        writeln!(out, "its SHA-256, to store elsewhere: {}", self.sha256)
    }
}

impl Request {
    pub(super) fn send(
        joining: &Joining,
        machine: &Host,
        runtime: &Runtime,
    ) -> Result<Self, CliError> {
        let (host, host_fingerprint) = joining.host();
        let (unsent, is_admitted) = match runtime.block_on(joining.send())? {
            JoinAnswer::Pending => (None, false),
            JoinAnswer::Admitted { document, nodes } => {
                runtime.block_on(joining.complete(machine, &document, &nodes))?;
                (None, true)
            }
            JoinAnswer::Refused(reason) => return Err(refused(&host, &reason)),
            JoinAnswer::Unavailable(cause) => (Some(printable(&cause)), false),
        };
        Ok(Self { fingerprint: joining.fingerprint(), host, host_fingerprint, unsent, is_admitted })
    }

    pub(super) fn write_text(&self, region: &str, out: &mut dyn Write) -> io::Result<()> {
        let Self { fingerprint, host, host_fingerprint, unsent, is_admitted } = self;
        if *is_admitted {
            return writeln!(out, "the other regions have approved {region}");
        }
        writeln!(out, "fingerprint of {host}: {host_fingerprint}")?;
        writeln!(out, "fingerprint of {region}: {fingerprint}")?;
        if let Some(cause) = unsent {
            writeln!(
                out,
                "warning: {host} does not have the request yet, and `exequatur run` sends it again: {cause}"
            )?;
        }
        writeln!(out, "compare both with an operator of {host}, who then runs:")?;
        writeln!(out, "  exequatur approve {region} --fingerprint {fingerprint}")
    }
}

/// Locks the region file until the result is dropped. Two processes that create the same keys
/// could leave files that do not fit together, so each takes the
/// lock before it reads any file.
pub(super) fn lock(region_file: &Path) -> Result<File, CliError> {
    let file = UserFile::open_regular(region_file)
        .map_err(|error| unreadable(region_file, &error))?
        .into_file();
    if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        let path = region_file.display();
        let text = format!(
            "another command of `exequatur` works with `{path}`: try again when it has finished"
        );
        return Err(CliError::new(Exit::Local, text));
    }
    // Some file systems have no locks. The command works there too.
    Ok(file)
}

pub(super) fn witness_name(text: &str) -> Result<String, &'static str> {
    // A line break in a name could forge further lines wherever the record is printed.
    let is_line = !text.trim().is_empty() && !text.contains(char::is_control);
    is_line.then(|| text.to_owned()).ok_or("a name must be one line of text")
}

impl NodeReport {
    fn new(made: &InitialisedIdentity) -> Self {
        let id = made.ticket.description.node.to_string();
        Self { id, identity: made.region.to_string(), made: made.made }
    }
}

pub(super) fn write_keys(keys: &[String], out: &mut dyn Write) -> io::Result<()> {
    keys.iter().try_for_each(|key| writeln!(out, "made {key}"))?;
    // The audit key proves nothing: in AWS KMS it has P-256 although the store has Ed25519.
    let without_ed25519 = format!("{} {} ", Purpose::Witness, Algorithm::Es256.as_str());
    if keys.iter().any(|key| key.starts_with(&without_ed25519)) {
        let text = "the key store has no Ed25519, so audit logs are signed with P-256: other \
                    programs can verify this region's checkpoints, but not its cosignatures";
        writeln!(out, "{text}")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warns(witness: &str) -> bool {
        let keys = ["audit ES256 first".to_owned(), format!("witness {witness} second")];
        let mut out = Vec::new();
        write_keys(&keys, &mut out).unwrap();
        String::from_utf8(out).unwrap().contains("has no Ed25519")
    }

    #[test]
    fn only_a_witness_key_with_p256_shows_that_ed25519_is_missing() {
        assert!(warns("ES256"));
        assert!(!warns("EdDSA"));
    }
}
