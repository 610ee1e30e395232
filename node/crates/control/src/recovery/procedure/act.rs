//! Carries out a plan.
//!
//! **Order of writes.** The [journal](super::journal) comes first, and keeps the node from starting until it
//! is removed. The secrets are saved before the directory moves, which may have their only copy. The note
//! comes after everything that is restored, because it names the status lists in the database. The caller
//! sends the request to join last, so that other regions see only the key and the revision that stay.

use std::{path::PathBuf, sync::Arc};

use exequatur_core::time::UnixTime;
use exequatur_issuance::{keyring::thumbprint, revoked_keys::RevokedKeysNote, secrets::row_key};
use exequatur_keystore::{KeyStore, Purpose, Secrets};
use exequatur_ledger::{IdentityKey, KeyPurpose};
use exequatur_membership::{
    FoundingGuard, InitialisedNode, LoadedConfig, MemberMachine, location, log_binding,
    mark_rehearsal, retire_node, retired_directory, take_database,
};
use exequatur_platform::{failpoint, telemetry::health::Health};
use exequatur_policy::federation::FederationDocument;
use exequatur_store::{
    AuthenticatedStore, Note as _, NoteFiles, NoteQuery, NoteStore as _, Store, StoredRegistration,
};

use super::{
    RecoveryFailure, RegionStorage,
    gather::{COMMAND, Findings, RecoveryRequest},
    journal::{Journal, make_state_directory},
    plan::{RecoveryAction, RecoveryPlan, RevisionChoice},
};
use crate::{
    BundleError, HeadNote, OfflinePlan, RenewalError, RevisionBundle, SavedRevision, SealedStore,
    SealingKeys,
    recovery::{
        LostPart, RecoveredRevision, Recovery, RevisionOrigin, UsedBackup, backup::Backup,
        leave_recovery_note,
    },
    renew_own_agreements,
};

/// What a recovery has done.
pub struct Recovered {
    /// This machine's node. If it has a request to join, the caller sends that.
    pub node: InitialisedNode,
    /// The new path of the former node's directory.
    pub retired: Option<PathBuf>,
    /// The revision in force, if one was installed.
    pub revision: Option<RecoveredRevision>,
    /// The differences between the plan and the result.
    pub warnings: Vec<String>,
    /// What remains for operators, in order.
    pub next: Vec<String>,
}

/// The state of the steps that restore the database. They run once this machine's node has an audit
/// log there.
struct Restoration<'a> {
    request: RecoveryRequest<'a>,
    findings: &'a Findings,
    plan: &'a RecoveryPlan,
    configured: &'a LoadedConfig,
    keys: &'a dyn KeyStore,
    secrets: &'a Secrets,
    identity: IdentityKey,
    journal: Journal,
    warnings: Vec<String>,
}

/// Carries out the plan that [`decide`](super::decide) has made of `findings`. `operator` is the name for the
/// audit log, such as `login:alice`.
///
/// # Errors
/// The plan has nothing to do or is one for [`reseal`], a node has started meanwhile, or a step fails.
/// Begin again with [`gather`](super::gather()) then, which finds what remains.
pub async fn act(
    machine: &impl MemberMachine,
    storage: &mut impl RegionStorage,
    request: RecoveryRequest<'_>,
    findings: &Findings,
    plan: &RecoveryPlan,
    operator: &str,
) -> Result<Recovered, RecoveryFailure> {
    match plan.action {
        RecoveryAction::Restore => {
            Box::pin(restore(machine, storage, request, findings, plan, operator)).await
        }
        RecoveryAction::Rejoin => Box::pin(rejoin(machine, findings, plan)).await,
        RecoveryAction::Reseal => Err("no node is made: call `reseal`".into()),
        RecoveryAction::Nothing | RecoveryAction::CheckQuorum => Err("nothing is lost".into()),
    }
}

/// Carries out [`RecoveryAction::Reseal`], which touches no node. Its one write is atomic, so it needs no
/// journal.
///
/// # Errors
/// The key store or the database fails. The call can be repeated.
pub async fn reseal(
    storage: &mut impl RegionStorage,
    findings: &Findings,
) -> Result<(), RecoveryFailure> {
    let secrets = findings.secrets.as_ref().ok_or("the region's secrets are missing")?;
    Box::pin(storage.restore_keys(&findings.configured, secrets)).await.map(drop)
}

/// Replaces this machine's node by a new one that joins the running machines. It needs no journal:
/// after an interruption, a machine without a node counts as a new one, and the running machines
/// have all other state.
async fn rejoin(
    machine: &impl MemberMachine,
    findings: &Findings,
    plan: &RecoveryPlan,
) -> Result<Recovered, RecoveryFailure> {
    let configured = &findings.configured;
    let keys = findings.keys.as_deref().ok_or("the key store is missing")?;
    let guard = FoundingGuard::new(configured, machine, false).await?;
    let retired = retire_node(configured)?;
    let node = Box::pin(guard.initialise_node(configured, machine, keys)).await?;
    Ok(Recovered { node, retired, revision: None, warnings: Vec::new(), next: plan.next.clone() })
}

async fn restore(
    machine: &impl MemberMachine,
    storage: &mut impl RegionStorage,
    request: RecoveryRequest<'_>,
    findings: &Findings,
    plan: &RecoveryPlan,
    operator: &str,
) -> Result<Recovered, RecoveryFailure> {
    let secrets = findings.secrets.as_ref().ok_or("the region's secrets are missing")?;
    // The request to join describes the region. That of older files could end the stand-in's service.
    let configured = &match plan.revision {
        RevisionChoice::Files => {
            // The revision may have guarantees that the files lack.
            let files = findings.offline.as_ref().map_or(request.files, OfflinePlan::configured);
            findings.configured.with_revision(&files.content)?
        }
        RevisionChoice::Found | RevisionChoice::None => findings.configured.clone(),
    };
    let now = machine.seams().clock.now();
    let mut guard = FoundingGuard::new(configured, machine, false).await?.recovering(now);
    // The operator may have taken minutes to answer.
    guard.check_unused(configured, machine).await?;
    if request.is_rehearsal {
        // The mark precedes all else, so that no interruption leaves a copy without one.
        make_state_directory(&configured.state)?;
        mark_rehearsal(&configured.state, &configured.compiled.settings)?;
    }
    let journal = write_journal(machine, request, findings, plan, operator)?;
    failpoint!("recover-decided");
    if plan.lost.contains(&LostPart::Database) {
        storage.restore_database(configured).await?;
    }
    let keys = Box::pin(storage.restore_keys(configured, secrets)).await?;
    failpoint!("recover-keys-made");

    let mut retired = None;
    if plan.replaces_node {
        retired = retire_node(configured)?;
        failpoint!("recover-node-retired");
        let invite = request.invite.filter(|_| plan.replaces_identity);
        // An invite brings its own nodes.
        let nodes = if invite.is_some() { Vec::new() } else { findings.foreign_nodes.clone() };
        guard = guard.replacing_all(nodes);
        if let Some(invite) = invite {
            guard = Box::pin(guard.invited(configured, invite.clone(), now)).await?;
        }
    }
    let node = Box::pin(guard.initialise_node(configured, machine, keys.as_ref())).await?;
    if request.is_rehearsal {
        mark_rehearsal(&configured.node_directory(), &configured.compiled.settings)?;
    }
    failpoint!("recover-node-made");

    let mut work = Restoration {
        request,
        findings,
        plan,
        configured,
        keys: keys.as_ref(),
        secrets,
        identity: node.identity.region,
        journal,
        warnings: Vec::new(),
    };
    let place = location(&configured.compiled.settings, &configured.directory);
    let binding =
        log_binding(&configured.compiled.policy.region, node.identity.ticket.description.node);
    let held = take_database(machine, &place).await?;
    let store = machine.open_database(&place, &binding).await?;
    let filled = Box::pin(work.fill(machine, &store)).await;
    // The store and the lock are released before an error of `fill` is returned, so that a repeated
    // command does not find the database in use.
    store.close().await;
    if let Some(held) = held {
        held.release().await;
    }
    filled?;
    failpoint!("recover-noted");
    Journal::remove(&configured.state)?;

    let mut next = plan.next.clone();
    if let Some(joining) = &node.joining {
        // The node waits for the approvals, and everything else waits for the node.
        next.insert(next.len().min(1), findings.facts.approval(&joining.fingerprint()));
    }
    let Restoration { journal, warnings, .. } = work;
    Ok(Recovered { node, retired, revision: journal.recovery.revision, warnings, next })
}

fn write_journal(
    machine: &impl MemberMachine,
    request: RecoveryRequest<'_>,
    findings: &Findings,
    plan: &RecoveryPlan,
    operator: &str,
) -> Result<Journal, RecoveryFailure> {
    let configured = &findings.configured;
    let summary = request.backup.map(Backup::summary);
    let backup =
        summary.map(|summary| UsedBackup { id: summary.shares.clone(), made_at: summary.made_at });
    let earlier = findings.journal.as_ref();
    // The notes in the directory of another installation must not become authentic ones of this region.
    let has_notes = plan.replaces_node && findings.facts.own_node.is_some();
    let mut journal = Journal {
        recovery: Recovery {
            operator: operator.to_owned(),
            at: machine.seams().clock.now(),
            lost: plan.lost.clone(),
            backup: backup.or_else(|| earlier?.recovery.backup.clone()),
            revision: None,
            lost_nodes: plan.lost_nodes.clone(),
            lost_machines: findings.facts.members.filter(|_| plan.replaces_node),
            ends_tokens: ends_tokens(plan),
            next: plan.next.clone(),
            log_sizes: request.backup.map(Backup::log_sizes).unwrap_or_default(),
        },
        replaces_identity: plan.replaces_identity,
        identities: findings.identities.clone(),
        interim_nodes: plan.interim_nodes.clone(),
        document: findings.document.as_ref().map(FederationDocument::canonical),
        former_directory: match earlier {
            Some(earlier) => earlier.former_directory.clone(),
            None => has_notes.then(|| retired_directory(configured)),
        },
    };
    if let Some(earlier) = earlier {
        journal.recovery.add_log_sizes(&earlier.recovery.log_sizes);
    }
    journal.write(&configured.state)?;
    Ok(journal)
}

fn ends_tokens(plan: &RecoveryPlan) -> bool {
    failpoint!("recovery-ends-no-tokens", false);
    plan.ends_tokens
}

/// Lists all keys for tokens as revoked. A node publishes no such key, and creates others. Their tokens end
/// anyway, while the keys of audit logs must go on verifying evidence.
async fn revoke_token_keys(
    keys: &dyn KeyStore,
    store: &dyn Store,
    now: UnixTime,
) -> Result<(), RecoveryFailure> {
    let cell = RevokedKeysNote::of_region(store);
    let mut note = cell.get().await?.unwrap_or_default();
    for purpose in Purpose::ALL {
        // Delegated keys exist only in the memory of a node.
        let is_stored = purpose != Purpose::AccessTokenDelegated;
        if !is_stored || purpose.in_ledger().is_none_or(KeyPurpose::signs_heads) {
            continue;
        }
        for key in keys.held(purpose)? {
            let kid =
                thumbprint(key.signer.key_id().as_str()).ok_or("a key's id is no thumbprint")?;
            if !note.value.0.contains(&kid) {
                note.value.0.push(kid);
            }
        }
    }
    // The time is beyond the revision of any copy that a lost machine could write back.
    if cell.replace(note.revision, &note.advance_to(now)).await? {
        return Ok(());
    }
    Err("another process has changed the revoked keys: stop all nodes, and run the command again"
        .into())
}

impl Restoration<'_> {
    async fn fill(
        &mut self,
        machine: &impl MemberMachine,
        store: &Arc<dyn Store>,
    ) -> Result<(), RecoveryFailure> {
        let seams = machine.seams();
        if let Some(backup) = self.request.backup {
            Box::pin(backup.restore(store.as_ref(), seams.clock.now())).await?;
        }
        for known in &self.findings.foreign_nodes {
            let node = known.node.id().bits();
            store.register(StoredRegistration { node, document: known.seal() }).await?;
        }
        if self.request.is_rehearsal {
            // The copy trusts none of the real nodes, and would report their rows as forged.
            for StoredRegistration { node, .. } in store.registrations().await? {
                if node != store.log().0 {
                    store.register(StoredRegistration { node, document: Vec::new() }).await?;
                }
            }
        }
        // They never ran, so only the database knows them.
        for node in &self.plan.interim_nodes {
            store.register(StoredRegistration { node: node.bits(), document: Vec::new() }).await?;
        }
        let epoch = self.findings.foreign_nodes.iter().map(|known| known.node.epoch).max();
        if let Some(epoch) = epoch.filter(|_| self.plan.replaces_node) {
            // A survivor may have founded a later epoch without entries that this region had decided. The
            // new node does not know which, so it sends all revocations again.
            store.reopen_outbox(epoch, 0).await?;
        }
        failpoint!("recover-restored");

        // A forged revision pointer would make every read of the notes fail.
        let key = row_key(self.secrets)?;
        HeadNote::of_region(&**store).with_key(&key).delete_if_forged().await?;
        // The copies of the former node may have later approvals, holds and revoked keys than the database.
        let former = self.journal.former_directory.clone().filter(|path| path.is_dir());
        let directory = former.unwrap_or_else(|| self.configured.node_directory());
        let copies = NoteFiles::open(&directory, &seams.blocking)?;
        let health_check = Health::new().add_check("database_rows");
        let authenticated =
            Arc::new(AuthenticatedStore::new(Arc::clone(store), key, copies, health_check));
        authenticated.begin_start();
        authenticated.notes(NoteQuery::All).await?;
        let is_ledger_lost = self.plan.lost.contains(&LostPart::Ledger);
        self.findings.erasures.order_again(authenticated.as_ref(), is_ledger_lost).await?;
        if self.plan.revokes_token_keys() {
            revoke_token_keys(self.keys, authenticated.as_ref(), seams.clock.now()).await?;
        }
        let sealed = SealedStore::new(
            Arc::<AuthenticatedStore>::clone(&authenticated),
            Arc::clone(&seams.entropy),
            SealingKeys::read(self.keys, self.secrets)?,
        );
        self.journal.recovery.revision = Box::pin(self.install_revision(&sealed)).await?;
        failpoint!("recover-revision-installed");
        self.renew_agreements(&sealed).await?;
        self.journal.recovery.at = seams.clock.now();
        let note = leave_recovery_note(&authenticated, &self.journal.recovery).await?;
        // The former node's copy of an earlier note may be later than the one that the plan has read.
        if note.recovery.ends_tokens && !self.plan.ends_tokens {
            self.warnings.push(
                "all tokens that the region has issued end, because this machine knows of an earlier \
                 recovery that the database lacks"
                    .to_owned(),
            );
        }
        Ok(())
    }

    async fn install_revision(
        &mut self,
        sealed: &SealedStore,
    ) -> Result<Option<RecoveredRevision>, RecoveryFailure> {
        let Findings { facts, revision, offline, identities, .. } = self.findings;
        let region = &self.configured.compiled.policy.region;
        // The recovery may have replaced the identity key, so the revision may be signed by an
        // earlier key or by the new one.
        let mut signers: Vec<IdentityKey> = identities.iter().copied().collect();
        signers.push(self.identity);
        // The tables of an older release could not be read for the plan.
        let stored = match RevisionBundle::read(sealed).await {
            Err(BundleError::Missing { .. }) => None,
            read => read?.and_then(|bundle| bundle.check(region, &signers).ok()),
        };
        let planned = revision.as_ref().map_or(0, |known| known.header().number);
        // A recovery never replaces a verified revision by an older one.
        let later = stored.filter(|stored| stored.header().number > planned);
        let offline = offline.as_ref().filter(|_| self.plan.revision == RevisionChoice::Files);
        let mut changes = Vec::new();
        let (installed, origin) =
            match (later, offline, revision.as_ref().zip(facts.revision.as_ref())) {
                (Some(later), _, _) => (later.install(sealed).await, RevisionOrigin::Database),
                (None, Some(offline), _) => {
                    let Recovery { operator, at, .. } = &self.journal.recovery;
                    changes = offline.describe();
                    let installing =
                        offline.install(sealed, self.request.consent, COMMAND, operator, *at);
                    (installing.await, RevisionOrigin::Files)
                }
                (None, None, Some((found, facts))) => {
                    let installed = match found.install(sealed).await {
                        Err(BundleError::Missing { number }) if facts.is_confirmed => {
                            self.warnings.push(format!(
                                "the apply of revision {number} was interrupted, and its files are \
                                 lost. The ledger does not know of it, so revision {planned} is in \
                                 force: repeat that apply"
                            ));
                            found.replace_lost(sealed).await
                        }
                        installed => installed,
                    };
                    (installed, facts.origin.clone())
                }
                (None, None, None) => return Ok(None),
            };
        if let Err(BundleError::Missing { number }) = installed {
            self.warnings.push(format!(
                "revision {number} was in force and is lost, so the region serves no client until \
                 `exequatur apply`"
            ));
            return Ok(None);
        }
        installed?;
        let bundle =
            RevisionBundle::read(sealed).await?.ok_or("the database has lost the revision")?;
        let number = bundle.clone().check(region, &signers)?.header().number;
        // The node builds its parts and its request to join from this copy, and not from older files.
        SavedRevision::keep(bundle, self.request.files)?;
        Ok(Some(RecoveredRevision { number, origin, changes }))
    }

    async fn renew_agreements(&mut self, sealed: &SealedStore) -> Result<(), RenewalError> {
        if self.findings.facts.federation.is_none() {
            return Ok(());
        }
        let region = &self.configured.compiled.policy.region;
        for old in self.findings.identities.iter().filter(|old| **old != self.identity) {
            match renew_own_agreements(sealed, region, *old, self.identity).await {
                Ok(_) => {}
                Err(error @ RenewalError::Unreadable) => {
                    self.warnings.push(error.to_string());
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
