//! `exequatur recover`: finds out what a region has lost, shows the plan, asks, and recovers it.

mod guarantees;
mod outputs;
mod quorum;
mod reach;
mod storage;

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use exequatur_admin_api::model::Plan;
use exequatur_control::{
    Consent, RecoveredRevision, SavedRevision,
    recovery::{
        DatabaseClaim, Findings, PlanRefusal, RecoveryAction, RecoveryFailure, RecoveryPlan,
        RecoveryRequest, RevisionChoice, act, backup::Backup, decide, gather, reseal,
    },
    setup::{check_file_access, check_folders, check_owner},
};
use exequatur_membership::{
    LoadedConfig, Sources, check_isolation, check_peer_certificate, location,
};
use exequatur_platform::error_chain::with_causes;
use exequatur_policy::{
    config::{FileContent, NamedFile, SourceFile},
    operator::UnnamedOperator,
};
use exequatur_server::node::Host;
use exequatur_store::{Location, SqliteImage};
use serde::Serialize;

use self::{guarantees::RestoredGuarantees, quorum::Quorum, storage::MachineStorage};
use crate::{
    CliError, Exit, Files, Format, Output,
    backup::BackupInput,
    config::{open_invite, write_revision},
    files::{HERE, INSTALLED, compile, parent},
    init::{Ceremony, Request, lock, witness_name, write_keys},
    operator::{confirm, person},
    plan::write_plan,
    run::{Runtime, runtime, system_seams},
};

#[derive(Debug, Args)]
#[command(after_help = "\
Stop this machine's node first, unless only the secrets are lost. The command looks at the database,
the key store, this machine and the other regions. It says what is lost, what it will do and what that
costs, and changes nothing before the answer. If it is interrupted, run it again. Its last line
names what remains.

A backup is needed if the key store is lost, or the database together with all machines. Without the
key store, a region of a federation also needs --invite. A missing region file is written from the
newest revision.

To try a backup while the region runs, add --rehearse. Without it, the recovered node is the region: it
writes to the real archives and streams, which the plan names.

If the ledger has lost most of its voters for good, one survivor founds the next epoch. Two must never
do this, because neither would learn of the other's revocations:

1. Stop the nodes of all survivors, and run `recover` at each. It prints where the log ends.
2. Choose the node whose log ends last: first by term, then by index, then by the higher node id.
3. At every other survivor that the chosen node lists, also at one without a ledger, run `recover
   --yield-to NODE --last-entry TERM:INDEX`. This cannot be undone. Copy the file `ballot` that it
   writes to the chosen node.
4. At the chosen node, run `recover --unsafe`, with `--ballot` for each ballot and `--lost` for each
   permanently lost node. Start that node, then all others. Destroy the directory of each lost node:
   if it runs again, it stays in the old epoch, and receives no revocations from here.

Exit codes: 0 done or nothing is lost, 1 error here or no answer to the question, 3 refused and nothing
changed, 4 only the region file is written, and the message says what is needed next.

Examples:
  exequatur recover --dry-run
  exequatur recover eu-central.backup --shares first.share second.share
  exequatur recover eu-central.backup --shares first.share second.share --invite eu-central.invite
  exequatur recover eu-central.backup --shares first.share second.share --rehearse
  exequatur recover --database-restored
  exequatur recover --yield-to 0123456789abcdef --last-entry 9:48211
  exequatur recover --unsafe --ballot ap.ballot --lost 89abcdef01234567")]
pub(super) struct Recover {
    #[command(flatten)]
    input: Option<BackupInput>,
    /// A later backup with the same shares, from which only the erasures of persons are taken. Those in the
    /// folder of the backup are found without this. Can be given several times.
    #[arg(long, value_name = "LATER", requires = "file")]
    erasures_from: Vec<PathBuf>,
    /// An invite of another region. It lets a new identity key join, and has the present addresses.
    #[arg(long, value_name = "FILE")]
    invite: Option<PathBuf>,
    /// Make a copy of the region that writes nowhere outside this machine, also after a restart or an
    /// `apply`. It needs an empty machine with software keys, a local database and no `listen.peer`.
    #[arg(long, requires = "file", conflicts_with = "invite")]
    rehearse: bool,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    /// Show the plan, and change nothing.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// The database was restored from a dump or a snapshot, so the region's tokens must end. This is
    /// assumed if all machines are lost.
    #[arg(long)]
    database_restored: bool,
    /// The database has every commit although all machines are lost, so tokens stay valid.
    #[arg(long, conflicts_with = "database_restored")]
    database_intact: bool,
    /// Give this machine's node up although it could start, and make a new one.
    #[arg(long)]
    new_node: bool,
    /// Let the files undo revisions that were made from other files, if they become the next revision.
    #[arg(long)]
    overwrite: bool,
    /// Let them bring back secrets, keys and certificates that a revision has removed.
    #[arg(long)]
    restore_credentials: bool,
    /// Let them make changes that cannot be undone.
    #[arg(long)]
    allow_irreversible: bool,
    /// Name of a witness of the key ceremony, for its record. Can be given several times.
    #[arg(long = "witness", value_name = "NAME", value_parser = witness_name)]
    witnesses: Vec<String>,
    #[command(flatten)]
    quorum: Quorum,
    #[command(flatten)]
    files: Files,
}

#[derive(Serialize)]
struct RecoverOutput<'a> {
    region: &'a str,
    plan: &'a RecoveryPlan,
    /// Present if the machine's files become the next revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    files: Option<&'a Plan>,
    /// Present if the region continues on this machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    guarantees: Option<RestoredGuarantees>,
    /// The places to which the recovered node will write.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    writes_to: Vec<String>,
    /// True if the result is the copy of a rehearsal.
    rehearsal: bool,
    /// True if the region file is missing.
    writes_region_file: bool,
    /// False if nothing was changed.
    recovered: bool,
    #[serde(flatten)]
    done: Option<Done>,
}

#[derive(Serialize)]
struct Done {
    /// The configuration files that were written.
    written: Vec<String>,
    keys: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ceremony: Option<Ceremony>,
    node: String,
    /// True if the node was created, and not kept.
    #[serde(skip)]
    is_new_node: bool,
    /// The new path of the former node's directory.
    moved: Option<PathBuf>,
    revision: Option<RecoveredRevision>,
    /// Present if the region has a new identity key, which other regions must approve.
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<Request>,
    warnings: Vec<String>,
    next: Vec<String>,
}

fn failed(error: &RecoveryFailure) -> CliError {
    CliError::local(&**error)
}

fn refused(refusal: &PlanRefusal) -> CliError {
    CliError::new(Exit::Refused, format_args!("nothing was changed: {refusal}"))
}

impl Recover {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if self.quorum.is_given() {
            return self.quorum.run(&self.files, output);
        }
        let mut files = self.files.clone();
        if files.config == Path::new(INSTALLED) && !parent(&files.config).exists() {
            files.config = HERE.into();
        }
        // While the node runs, only its secrets can be restored, and that needs a backup.
        let is_running = files.has_running_node();
        if is_running && self.input.is_none() {
            return Err(refused(&PlanRefusal::NodeRuns));
        }
        let is_missing = matches!(files.config.try_exists(), Ok(false));
        let _lock = (!is_missing).then(|| lock(&files.config)).transpose()?;
        let present = (!is_missing).then(|| files.load_file_or_copy()).transpose()?;
        let runtime = runtime()?;
        let (backup, image) = self.open_backup(present.as_ref(), &runtime)?;
        let configured = match present {
            Some(configured) => configured,
            None => from_revision(&files, backup.as_ref())?,
        };
        if let Some((input, backup)) = self.input.as_ref().zip(backup.as_ref()) {
            input.require_region(backup, &configured.compiled.policy.region)?;
        }
        if is_missing {
            self.require_private_files(&files, &configured, output)?;
            self.require_usable_settings(&files, &configured)?;
        }
        self.check_rehearsal(&configured)?;
        check_file_access(&configured)?;
        check_folders(&configured)?;

        let invite = self.invite.as_deref().map(open_invite).transpose()?;
        let request = RecoveryRequest {
            files: &configured,
            backup: backup.as_ref(),
            invite: invite.as_ref(),
            database: self.database_claim(),
            new_node: self.new_node,
            is_rehearsal: self.rehearse,
            consent: Consent {
                overwrite: self.overwrite,
                restore_credentials: self.restore_credentials,
                allow_irreversible: self.allow_irreversible,
            },
        };
        let seams = system_seams();
        let host = Host::new(seams.clone());
        let mut storage = MachineStorage {
            seams: &seams,
            witnesses: &self.witnesses,
            image,
            keys: Vec::new(),
            ceremony: None,
            remarks: Vec::new(),
        };
        let findings = runtime.block_on(gather(&host, &storage, request));
        let findings = findings.map_err(|error| failed(&error))?;
        let plan = decide(&findings.facts).map_err(|refusal| refused(&refusal))?;
        if is_running && plan.action != RecoveryAction::Reseal {
            return Err(refused(&PlanRefusal::NodeRuns));
        }
        if plan.action == RecoveryAction::CheckQuorum && Quorum::report(&files, output)? {
            return Ok(());
        }
        let mut shown = RecoverOutput::new(&findings, &plan, &configured, is_missing);
        let has_work =
            !matches!(plan.action, RecoveryAction::Nothing | RecoveryAction::CheckQuorum);
        if self.dry_run || !(has_work || is_missing) {
            return output.result(&shown, |out| {
                shown.write_plan(out)?;
                writeln!(out, "nothing was changed")?;
                write_next(if has_work { "afterwards" } else { "next" }, &plan.next, out)
            });
        }
        // The records of the recovery need a name, so a missing one must fail before the first
        // change.
        let operator = person().ok_or(UnnamedOperator)?.to_string();
        if output.format() == Format::Text {
            output.result(&(), |out| shown.write_plan(out))?;
        }
        if !self.yes {
            confirm(if self.rehearse { "Make the copy?" } else { "Recover the region?" })?;
        }

        let written = is_missing.then(|| write_revision(&files.config, &findings.configured, None));
        let written = written.transpose()?.unwrap_or_default();
        if plan.action == RecoveryAction::Reseal {
            runtime.block_on(reseal(&mut storage, &findings)).map_err(|error| failed(&error))?;
            storage.ceremony.iter().for_each(Ceremony::mention);
            shown.recovered = true;
            return output.result(&shown, |out| {
                write_keys(&storage.keys, out)?;
                writeln!(out, "the key store opens the region's secrets again")?;
                write_next("next", &plan.next, out)
            });
        }
        if !has_work {
            return output.result(&shown, |out| write_next("next", &plan.next, out));
        }
        let acting = act(&host, &mut storage, request, &findings, &plan, &operator);
        let recovered = runtime.block_on(acting).map_err(|error| {
            storage.ceremony.iter().for_each(Ceremony::mention);
            let cause = failed(&error);
            let text =
                format_args!("{cause}\nthe recovery is not finished: mend that, and run it again");
            CliError::new(Exit::Local, text)
        })?;
        let joining = recovered.node.joining.as_ref();
        let request = joining.map(|joining| Request::send(joining, &host, &runtime)).transpose();
        let request =
            request.inspect_err(|_| storage.ceremony.iter().for_each(Ceremony::mention))?;
        let node = recovered.node.identity.ticket.description.node;
        let mut next = recovered.next;
        // A certificate in `cluster.tls` names the id of a node, and a new node has another one.
        let check = check_peer_certificate(&findings.configured, node, Arc::clone(&seams.clock));
        if let Err(error) = runtime.block_on(check) {
            storage.remarks.push(format!("the node cannot start yet: {}", with_causes(&error)));
            let step = format!(
                "install a certificate for node {node} in `cluster.tls`, or remove that setting"
            );
            next.insert(0, step);
        }
        shown.recovered = true;
        shown.done = Some(Done {
            written,
            keys: storage.keys,
            ceremony: storage.ceremony,
            node: node.to_string(),
            is_new_node: recovered.node.identity.made,
            moved: recovered.retired,
            revision: recovered.revision,
            request,
            warnings: [storage.remarks, recovered.warnings].concat(),
            next,
        });
        output.result(&shown, |out| {
            let region = shown.region;
            let name =
                if self.rehearse { format!("a copy of {region}") } else { region.to_owned() };
            shown.done.iter().try_for_each(|done| done.write_text(&name, out))
        })
    }

    const fn database_claim(&self) -> DatabaseClaim {
        match (self.database_restored, self.database_intact) {
            (true, _) => DatabaseClaim::Restored,
            (false, true) => DatabaseClaim::Intact,
            (false, false) => DatabaseClaim::Unknown,
        }
    }

    /// Opens the backup. An SQLite database in it goes to a file without a name, if the region may need it.
    fn open_backup(
        &self,
        configured: Option<&LoadedConfig>,
        runtime: &Runtime,
    ) -> Result<(Option<Backup>, Option<SqliteImage>), CliError> {
        let Some(input) = &self.input else { return Ok((None, None)) };
        let later = Some(self.erasures_from.as_slice());
        let place = configured.map(|known| location(&known.compiled.settings, &known.directory));
        let directory = match place {
            Some(Location::Postgres { .. }) => {
                return Ok((Some(input.open(&mut io::sink(), later)?), None));
            }
            Some(Location::Sqlite { path }) => Path::new(".").join(parent(&path)),
            None => std::env::temp_dir(),
        };
        // `check_folders` says more about a folder that is missing.
        let directory = if directory.is_dir() { directory } else { std::env::temp_dir() };
        let (backup, image) = input.open_with_database(runtime, &directory, later)?;
        Ok((Some(backup), image))
    }

    fn check_rehearsal(&self, configured: &LoadedConfig) -> Result<(), CliError> {
        if !self.rehearse {
            return Ok(());
        }
        check_isolation(&configured.compiled.settings).map_err(|error| {
            CliError::new(Exit::Refused, format_args!("nothing was changed: {error}"))
        })
    }

    /// Writes only the configuration if this process cannot go on with it. A rehearsal needs a file in which
    /// to change the settings, and the folder of an installed region file belongs to root.
    fn require_usable_settings(
        &self,
        files: &Files,
        configured: &LoadedConfig,
    ) -> Result<(), CliError> {
        let mut faults = Vec::new();
        faults.extend(check_owner(configured).err().map(|error| error.to_string()));
        let isolation = check_isolation(&configured.compiled.settings).err();
        faults.extend(isolation.filter(|_| self.rehearse).map(|error| error.to_string()));
        if faults.is_empty() {
            return Ok(());
        }
        let config = files.config.display();
        let faults = faults.join("\n");
        if self.dry_run {
            return Err(CliError::pending(format_args!(
                "`{config}` is missing, and without --dry-run only that file is written, because {faults}"
            )));
        }
        if !self.yes {
            confirm("Write the region file?")?;
        }
        write_revision(&files.config, configured, None)?;
        Err(CliError::pending(format_args!("wrote only `{config}`, because {faults}")))
    }

    /// Writes only the configuration if private files are missing, without which nothing can be examined.
    fn require_private_files(
        &self,
        files: &Files,
        configured: &LoadedConfig,
        output: &mut Output<'_>,
    ) -> Result<(), CliError> {
        let mut missing = Vec::new();
        // A plain name does not say where the file belongs.
        let shown = |file: &NamedFile| match file.is_in_folder() {
            true => configured.path(file).display().to_string(),
            false => file.path.clone(),
        };
        for file in &configured.compiled.files {
            let is_supplied = file.content != FileContent::GeneratedSecret
                && !configured.content.files.contains_key(&file.path);
            if is_supplied && matches!(configured.path(file).try_exists(), Ok(false)) {
                missing.push((file.is_secret(), format!("`{}` ({})", shown(file), file.key)));
            }
        }
        // The node creates some of the other files itself, such as that of an audit stream.
        if !missing.iter().any(|(is_secret, _)| *is_secret) {
            return Ok(());
        }
        let missing: Vec<String> = missing.into_iter().map(|(_, file)| file).collect();
        let config = files.config.display();
        output.result(&serde_json::json!({ "missing_files": missing }), |out| {
            writeln!(out, "`{config}` is missing, and is to be written with its public files")?;
            write_list("no revision has these files:", &missing, out)
        })?;
        if self.dry_run {
            return Err(CliError::pending("nothing was changed, and nothing else was examined"));
        }
        if !self.yes {
            confirm("Write the region file?")?;
        }
        write_revision(&files.config, configured, None)?;
        Err(CliError::pending(format_args!(
            "wrote `{config}`: check its machine settings, supply {}, and run the command again",
            missing.join(", ")
        )))
    }
}

/// Returns the configuration of a machine without a region file: its own copy, or else that of the backup.
fn from_revision(files: &Files, backup: Option<&Backup>) -> Result<LoadedConfig, CliError> {
    let has_copy = SavedRevision::read(&files.state_directory()).is_some();
    let Some(content) = backup.and_then(Backup::revision_content).filter(|_| !has_copy) else {
        return files.or_copy(compile).map(|(configured, _)| configured);
    };
    let region =
        SourceFile { name: files.config.display().to_string(), text: content.region.clone() };
    let sources = files.sources(region, backup.and_then(Backup::document).cloned());
    compile(Sources { files: Some(content.files.clone()), ..sources })
}

impl<'a> RecoverOutput<'a> {
    fn new(
        findings: &'a Findings,
        plan: &'a RecoveryPlan,
        files: &LoadedConfig,
        writes_region_file: bool,
    ) -> Self {
        let rehearsal = findings.facts.rehearsal.is_asked;
        let mut writes_to = Vec::new();
        if plan.action == RecoveryAction::Restore {
            // The files may become the revision, but only the findings have the newest document.
            let files = files.with_document(&findings.configured.compiled.federation);
            let is_of_files = plan.revision == RevisionChoice::Files;
            let in_force = if is_of_files { &files } else { &findings.configured };
            writes_to = outputs::describe(in_force, rehearsal);
        }
        let offline = findings.offline.as_ref().filter(|_| plan.revision == RevisionChoice::Files);
        Self {
            region: &findings.facts.region,
            plan,
            files: offline.map(|offline| &offline.plan),
            guarantees: (plan.action == RecoveryAction::Restore)
                .then(|| RestoredGuarantees::new(findings, plan)),
            writes_to,
            rehearsal,
            writes_region_file,
            recovered: false,
            done: None,
        }
    }

    fn write_plan(&self, out: &mut dyn Write) -> io::Result<()> {
        let RecoveryPlan { losses, steps, costs, advice, .. } = self.plan;
        if losses.is_empty() {
            writeln!(
                out,
                "nothing is lost of {}'s keys, database and node, as far as this machine can see",
                self.region
            )?;
        }
        write_list("lost:", losses, out)?;
        if self.writes_region_file {
            writeln!(
                out,
                "the region file is missing, and is written from the newest revision. Its machine \
                 settings may be those of another machine: check them before `exequatur run`"
            )?;
        }
        write_list("the recovery will:", steps, out)?;
        self.files.iter().try_for_each(|files| write_plan(files, out))?;
        self.guarantees.iter().try_for_each(|guarantees| guarantees.write_text(out))?;
        write_list("the node will write to:", &self.writes_to, out)?;
        if !self.writes_to.is_empty() && !self.rehearsal {
            writeln!(out, "  (if the region still runs, and this is a test, add --rehearse)")?;
        }
        write_list("cost:", costs, out)?;
        advice.iter().try_for_each(|line| writeln!(out, "note: {line}"))
    }
}

impl Done {
    fn write_text(&self, region: &str, out: &mut dyn Write) -> io::Result<()> {
        self.written.iter().try_for_each(|path| writeln!(out, "wrote `{path}`"))?;
        write_keys(&self.keys, out)?;
        self.ceremony.iter().try_for_each(|ceremony| ceremony.write_text(out))?;
        // These are the words of `init`, so that one script can certify the nodes of both commands.
        writeln!(out, "{} node {}", if self.is_new_node { "made" } else { "kept" }, self.node)?;
        if let Some(before) = &self.moved {
            writeln!(out, "the directory of the former node is now `{}`", before.display())?;
        }
        if let Some(RecoveredRevision { number, .. }) = &self.revision {
            writeln!(out, "the database has revision {number}")?;
        }
        self.warnings.iter().try_for_each(|line| writeln!(out, "warning: {line}"))?;
        self.request.iter().try_for_each(|request| request.write_text(region, out))?;
        writeln!(out, "{region} continues on this machine")?;
        write_next("next", &self.next, out)
    }
}

fn write_list(title: &str, lines: &[String], out: &mut dyn Write) -> io::Result<()> {
    if !lines.is_empty() {
        writeln!(out, "{title}")?;
    }
    lines.iter().try_for_each(|line| writeln!(out, "  {line}"))
}

fn write_next(label: &str, steps: &[String], out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "{label}: {}", steps.join("; then "))
}
