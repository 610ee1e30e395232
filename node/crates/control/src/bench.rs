//! Regions for tests. The database, the audit log, the ledger and the keys are real. The node that serves
//! requests and the network are doubles.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use exequatur_admin_api::{
    AdminError, Intent, RecordedAction, Recorder,
    model::{ApplyOutcome, ApplyRequest, Plan, Source},
};
use exequatur_audit::Action;
use exequatur_consensus::{
    consensus::{AgreeRequest, AgreeResponder as _, AgreeResponse, control::ControlError},
    identity::{
        build, federation_digest, make_genesis, make_ticket, sign_command, sign_for_ledger,
    },
};
use exequatur_core::{
    fixed::{Digest, FixedBytes, List},
    region::{RegionId, RegionNumber},
};
use exequatur_fixtures::keys::Key;
use exequatur_issuance::{
    audit::{AuditLog, faulty::FaultyStore, open_log},
    drills::Drills,
    key_plan::IDENTITY_ALGORITHM,
    secrets::{SECRETS, own_keys},
};
use exequatur_keystore::{
    KeyStore as _, Purpose, Secret32, Secrets, Signer,
    software::{SoftwareConfig, SoftwareKeyStore},
};
use exequatur_ledger::{
    AnnounceConfig, Batch, Bearer, Command, ConfigScope, Header, IdentityKey, Join, KeyPurpose,
    Ledger, LedgerId, Outcome, PolicyVersion, Proposal, STAND_INS_MAX,
    membership::{LEVELS, NodeDescription, NodeId, NodeTicket, RegisteredNode, Registration},
};
use exequatur_membership::{
    KnownDocument, LoadedConfig, OwnConfiguration, Sources, genesis_settings,
};
use exequatur_platform::{seams::Seams, sync::lock, telemetry::health::Health};
use exequatur_policy::{
    config::SourceFile, federation::FederationDocument, operator::Operator,
    region_policy::RegionPolicy, revision::RevisionContent,
};
use exequatur_store::{LogId, Store};
use exequatur_verify::jose::sha256;
use futures_util::future::BoxFuture;
use serde_json::Value;
use tempfile::TempDir;
use tokio::{sync::watch, task::JoinSet};

use crate::{
    AgreementKeeper, AgreementParts, Approvals, Federation, Installer, LedgerReader, Observations,
    Prepared, RegionControl, RegionSecrets, RevisionParts, Revisions, RevisionsHandle, SealedStore,
    SealingKeys, ServedRevision, Standing, StartingRevision, Trial,
};

pub(crate) const LEAD: &str = "spiffe://example/lead";
pub(crate) const CI: &str = "spiffe://example/ci";
pub(crate) const ROLES: &str =
    "[roles]\n'spiffe://example/lead' = 'admin'\n'spiffe://example/ci' = 'deployer'\n";
/// A check of a revision with this word waits until [`Node::open_gate`].
pub(crate) const SLOW: &str = "waits-at-the-gate";

const LEDGER: LedgerId = LedgerId { cluster: FixedBytes([0xc1; 16]), epoch: 0 };
const SITES: [(&str, &str); 3] = [("eu-central", "EU"), ("us-east", "US"), ("ap-south", "IN")];

/// Returns the table of a further service.
pub(crate) fn service(name: &str) -> String {
    format!("[[resource]]\nid = 'https://api.example/{name}'\nscopes = ['read']\n")
}

pub(crate) fn socket() -> Operator {
    Operator::local(0, 0).unwrap()
}

/// Waits until a condition holds. The deadline only ends a test that hangs.
pub(crate) async fn until(what: &str, holds: impl Fn() -> bool) {
    for _ in 0..6_000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("waited in vain for {what}");
}

/// The line with which the first region names the second as its stand-in.
pub(crate) const STAND_IN_LINE: &str = "stand_ins.us-east = { jurisdiction = 'US', legal_basis = \
    { code = 'standard-clauses' }, owner = 'privacy-office', expires = 2099-12-31 }\n";

fn region_file(name: &str, jurisdiction: &str) -> String {
    format!(
        r#"
[region]
federation   = "example"
name         = "{name}"
jurisdiction = "{jurisdiction}"
issuer       = "https://{name}.id.example"
[listen]
plain_http = true
peer       = "127.0.0.1:8445"
[keys]
store = "software"
software = {{ file = "keys", passphrase_file = "passphrase" }}
[store]
url = "sqlite:region.db"
[[provider]]
name        = "global"
preset      = "keycloak"
issuer      = "https://login.example.com/realms/global"
audience    = ["https://exequatur.example"]
home_region = {{ from = "/home_region", values = ["{name}"] }}
[[claim]]
from   = "/realm_access/roles"
class  = "entitlement"
action = {{ map = {{ reader = "reader" }} }}
to     = "roles"
[[resource]]
id     = "https://api.{name}.example/orders"
scopes = ["orders:read"]
claims = ["roles"]
[[client]]
id        = "gateway"
auth      = {{ private_key_jwt = "gateway.jwks" }}
grants    = ["token-exchange"]
resources = ["https://api.{name}.example/orders"]
"#
    )
}

/// Writes a machine's files, and compiles them.
fn load(directory: &TempDir, text: String, federation: Option<FederationDocument>) -> LoadedConfig {
    let directory = directory.path().to_owned();
    let path = directory.join("region.toml");
    fs::write(&path, &text).unwrap();
    fs::write(directory.join("gateway.jwks"), Key::named("gateway").jwks()).unwrap();
    let region = SourceFile { name: path.display().to_string(), text };
    Sources { region, federation, state: directory.clone(), directory, files: None }
        .compile()
        .unwrap()
}

/// The first machine of each region, which answers the others.
type Network = Arc<Mutex<BTreeMap<RegionNumber, Weak<AgreementKeeper>>>>;

/// What the machines of a region share.
pub(crate) struct Region {
    pub(crate) name: RegionId,
    pub(crate) store: Arc<FaultyStore>,
    text: String,
    pub(crate) number: RegionNumber,
    pub(crate) document: FederationDocument,
    pub(crate) identity: Arc<dyn Signer>,
    keys: SealingKeys,
    key_store: Arc<SoftwareKeyStore>,
    pub(crate) secrets: Secrets,
    pub(crate) audit: AuditLog,
    ledger: Arc<Mutex<Ledger>>,
    /// The number of the region's proposals.
    serial: AtomicU64,
    network: Network,
    machines: AtomicUsize,
    seams: Seams,
    _directory: TempDir,
    _writer: JoinSet<()>,
}

/// A machine whose tasks end with it.
pub(crate) struct Machine {
    pub(crate) node: Arc<Node>,
    pub(crate) control: RegionControl,
    pub(crate) health: Health,
    region: Arc<Region>,
    directory: TempDir,
    tasks: JoinSet<()>,
}

/// The double of a node, and of its connections.
pub(crate) struct Node {
    /// The node can serve no revision with this word.
    pub(crate) lacks: Mutex<Option<&'static str>>,
    /// The purposes of the keys in its key store.
    pub(crate) key_purposes: Mutex<Vec<KeyPurpose>>,
    /// The number of checks that have come to the gate.
    pub(crate) at_gate: AtomicUsize,
    /// While this is true, the node reaches no node of the other region.
    pub(crate) is_cut_off: AtomicBool,
    /// If this is set, each other region has a second node, which answers while the value is true.
    pub(crate) second_node_answers: Mutex<Option<bool>>,
    /// While this is true, the node has not caught up with the ledger.
    pub(crate) is_joining: AtomicBool,
    gate: watch::Sender<bool>,
    id: NodeId,
    region: Arc<Region>,
    prepared: Mutex<Arc<dyn Prepared>>,
    configured: watch::Sender<Arc<LoadedConfig>>,
    pub(crate) announcement: watch::Sender<Option<OwnConfiguration>>,
    approvals: watch::Sender<Arc<Approvals>>,
}

struct Compiled(Arc<LoadedConfig>, Arc<RegionPolicy>);

pub(crate) fn node_id(region: RegionNumber, place: usize) -> NodeId {
    NodeId::new((u64::from(region.number()) << 16) + place as u64).unwrap()
}

impl Region {
    /// Founds `eu-central` and `us-east`. Each has a ledger of its own.
    pub(crate) async fn pair() -> [Arc<Self>; 2] {
        Box::pin(Self::found(false)).await
    }

    /// Founds a federation of one region, whose changes need no approval.
    pub(crate) async fn alone() -> Arc<Self> {
        let [region] = Box::pin(Self::found(false)).await;
        region
    }

    /// Founds two or three regions with one ledger. The second is the declared stand-in of the first.
    pub(crate) async fn with_stand_in<const N: usize>() -> [Arc<Self>; N] {
        let regions = Box::pin(Self::found(true)).await;
        for region in regions.iter().skip(1) {
            let ticket = ticket(region.identity.as_ref(), &region.document, region.number).await;
            assert_eq!(region.propose(Command::Join(Join { ticket })).await, Outcome::Applied);
        }
        regions
    }

    async fn found<const N: usize>(has_stand_in: bool) -> [Arc<Self>; N] {
        let seams = Seams::system();
        let mut document: Option<FederationDocument> = None;
        let mut sites = Vec::new();
        for (number, (name, jurisdiction)) in (1..).zip(SITES).take(N) {
            let directory = tempfile::tempdir().unwrap();
            let config = SoftwareConfig {
                region: RegionId::new(name).unwrap(),
                key_file: directory.path().join("keys"),
                passphrase_file: directory.path().join("passphrase"),
            };
            let keys = SoftwareKeyStore::initialise(config, Arc::clone(&seams.entropy)).unwrap();
            let identity =
                keys.create(Purpose::Identity, IDENTITY_ALGORITHM, seams.clock.now()).unwrap();
            let mut text = region_file(name, jurisdiction);
            if has_stand_in && number == 1 {
                text = text.replace("[listen]", &format!("{STAND_IN_LINE}[listen]"));
            }
            let alone = load(&directory, text.clone(), None).compiled;
            let mut description = alone.description;
            description.number = RegionNumber::new(number).unwrap();
            description.identity = IdentityKey::from_public(identity.public_key());
            if has_stand_in && number == 1 {
                // The file is compiled without the document, so it knows no other region yet.
                description.roles.stand_ins = [RegionId::new("us-east").unwrap()].into();
            }
            sites.push((
                alone.policy.region.clone(),
                description.number,
                text,
                keys,
                identity,
                directory,
            ));
            document
                .get_or_insert(alone.federation)
                .regions
                .insert(alone.policy.region, description);
        }
        let document = document.unwrap();
        let network = Network::default();
        let mut regions: Vec<Arc<Self>> = Vec::new();
        for (name, number, text, keys, identity, directory) in sites {
            let mut secrets = Secrets::default();
            for secret in SECRETS {
                secrets.add(secret, Secret32::generate(seams.entropy.as_ref()).unwrap());
            }
            let store = FaultyStore::new().await;
            let database: Arc<dyn Store> = Arc::<FaultyStore>::clone(&store);
            let opened =
                open_log(database, Arc::clone(&seams.entropy), own_keys(&secrets).unwrap());
            let (audit, writer) = opened.await.unwrap();
            let mut writing = JoinSet::new();
            writing.spawn(async { writer.run().await.unwrap() });
            let own = found_ledger(identity.as_ref(), &document, number, &seams).await;
            let shared =
                regions.first().filter(|_| has_stand_in).map(|home| Arc::clone(&home.ledger));
            regions.push(Arc::new(Self {
                name,
                store,
                text,
                number,
                document: document.clone(),
                identity,
                keys: SealingKeys::read(&keys, &secrets).unwrap(),
                key_store: Arc::new(keys),
                secrets,
                audit,
                ledger: shared.unwrap_or_else(|| Arc::new(Mutex::new(own))),
                serial: AtomicU64::new(1),
                network: Arc::clone(&network),
                machines: AtomicUsize::new(0),
                seams: seams.clone(),
                _directory: directory,
                _writer: writing,
            }));
        }
        regions.try_into().ok().unwrap()
    }

    pub(crate) async fn new() -> Arc<Self> {
        let [region, _] = Box::pin(Self::pair()).await;
        region
    }

    /// Returns this region after the loss of its database. It has the same keys, secrets and ledger.
    pub(crate) async fn with_empty_database(&self) -> Arc<Self> {
        let store = FaultyStore::new().await;
        let database: Arc<dyn Store> = Arc::<FaultyStore>::clone(&store);
        let entropy = Arc::clone(&self.seams.entropy);
        let opened = open_log(database, entropy, own_keys(&self.secrets).unwrap());
        let (audit, writer) = opened.await.unwrap();
        let mut writing = JoinSet::new();
        writing.spawn(async { writer.run().await.unwrap() });
        lock(&self.network).remove(&self.number);
        Arc::new(Self {
            name: self.name.clone(),
            store,
            text: self.text.clone(),
            number: self.number,
            document: self.document.clone(),
            identity: Arc::clone(&self.identity),
            keys: self.keys.clone(),
            key_store: Arc::clone(&self.key_store),
            secrets: self.secrets.clone(),
            audit,
            ledger: Arc::clone(&self.ledger),
            serial: AtomicU64::new(self.serial.load(Ordering::SeqCst)),
            network: Arc::clone(&self.network),
            machines: AtomicUsize::new(0),
            seams: self.seams.clone(),
            _directory: tempfile::tempdir().unwrap(),
            _writer: writing,
        })
    }

    pub(crate) fn identity_key(&self) -> IdentityKey {
        IdentityKey::from_public(self.identity.public_key()).unwrap()
    }

    /// Returns the region's database, as a command uses it while no node runs.
    pub(crate) fn sealed(&self) -> SealedStore {
        self.sealed_with(self.keys.clone())
    }

    /// Does the same with the region's secrets, but a new identity key.
    pub(crate) fn sealed_with_other_identity(&self) -> SealedStore {
        let directory = tempfile::tempdir().unwrap();
        let config = SoftwareConfig {
            region: self.name.clone(),
            key_file: directory.path().join("keys"),
            passphrase_file: directory.path().join("passphrase"),
        };
        let keys = SoftwareKeyStore::initialise(config, Arc::clone(&self.seams.entropy)).unwrap();
        keys.create(Purpose::Identity, IDENTITY_ALGORITHM, self.seams.clock.now()).unwrap();
        self.sealed_with(SealingKeys::read(&keys, &self.secrets).unwrap())
    }

    fn sealed_with(&self, keys: SealingKeys) -> SealedStore {
        let store: Arc<dyn Store> = Arc::<FaultyStore>::clone(&self.store);
        SealedStore::new(store, Arc::clone(&self.seams.entropy), keys)
    }

    /// Returns the configuration of a machine whose region file ends with these tables.
    pub(crate) fn compile(&self, tables: &str) -> LoadedConfig {
        load(&tempfile::tempdir().unwrap(), self.file(tables), Some(self.document.clone()))
    }

    /// Returns the registration of the region's first node.
    pub(crate) async fn registration(&self) -> Registration {
        let identity = self.identity.as_ref();
        let ledger = self.ledger();
        let node = RegisteredNode {
            ticket: ticket(identity, &self.document, self.number).await,
            cluster: LEDGER.cluster,
            epoch: LEDGER.epoch,
            genesis: ledger.genesis(),
            address: format!("{}.example:8445", self.name),
            policy: self.document.policy().digest,
            registered_at: self.seams.clock.now(),
        };
        let signature = sign_for_ledger(identity, &node.signing_bytes()).await.unwrap();
        Registration { node, signature }
    }

    /// Starts a machine whose region file ends with these tables.
    pub(crate) async fn start(self: &Arc<Self>, tables: &str) -> Machine {
        let (mut machine, revisions) = Box::pin(self.prepare(tables, false)).await;
        machine.tasks.spawn(async { match Box::pin(revisions.run()).await {} });
        machine
    }

    /// Does the same, but leaves it to the caller to run the task that follows revisions.
    pub(crate) async fn prepare(
        self: &Arc<Self>,
        tables: &str,
        is_watched: bool,
    ) -> (Machine, Box<Revisions>) {
        let directory = tempfile::tempdir().unwrap();
        let mut files = load(&directory, self.file(tables), Some(self.document.clone()));
        files.source.as_mut().unwrap().is_watched = is_watched;
        let prepared = compiled(files.clone());
        let id = node_id(self.number, self.machines.fetch_add(1, Ordering::SeqCst));
        let node = Arc::new(Node {
            lacks: Mutex::default(),
            key_purposes: Mutex::default(),
            at_gate: AtomicUsize::new(0),
            is_cut_off: AtomicBool::new(false),
            second_node_answers: Mutex::default(),
            is_joining: AtomicBool::new(false),
            gate: watch::Sender::new(false),
            id,
            region: Arc::clone(self),
            prepared: Mutex::new(Arc::clone(&prepared)),
            configured: watch::Sender::new(Arc::new(files.clone())),
            announcement: watch::Sender::default(),
            approvals: watch::Sender::default(),
        });
        let seams = &self.seams;
        let store = self.store.for_node(LogId(id.bits()));
        let sealed = SealedStore::new(store, Arc::clone(&seams.entropy), self.keys.clone());
        let agreements = AgreementKeeper::new(AgreementParts {
            served: Arc::<Node>::clone(&node),
            federation: Arc::<Node>::clone(&node),
            sealed: sealed.clone(),
            secrets: Arc::new(RegionSecrets::read(&self.secrets).unwrap()),
            audit: self.audit.clone(),
            recorder: self.recorder(),
            seams: seams.clone(),
        });
        lock(&self.network).entry(self.number).or_insert_with(|| Arc::downgrade(&agreements));
        let parts = RevisionParts {
            name: None,
            installer: Arc::<Node>::clone(&node),
            ledger: Arc::<Node>::clone(&node),
            sealed,
            audit: self.audit.clone(),
            recorder: self.recorder(),
            observations: Observations {
                secret_uses: Arc::default(),
                contacts: Arc::default(),
                drills: Arc::new(Drills::new(Arc::clone(&seams.clock))),
            },
            seams: seams.clone(),
        };
        let starting =
            StartingRevision { prepared, content: files.content.clone(), files, saved: None };
        let health = Health::new();
        let mut revisions = Box::new(Revisions::new(starting, parts, &health).unwrap());
        Box::pin(agreements.begin()).await;
        Box::pin(revisions.poll()).await.unwrap();
        let control = RegionControl::new(Some(revisions.handle()), Arc::clone(&agreements));
        let mut tasks = JoinSet::new();
        tasks.spawn(async { match Box::pin(agreements.run()).await {} });
        tasks.spawn(Arc::clone(self).announce(node.announcement.subscribe()));
        (Machine { node, control, health, region: Arc::clone(self), directory, tasks }, revisions)
    }

    fn file(&self, tables: &str) -> String {
        format!("{}{tables}", self.text)
    }

    /// Returns the region's files with further tables, as an operator on another machine sends them.
    pub(crate) fn files(&self, tables: &str) -> Source {
        let files = [("gateway.jwks".to_owned(), Key::named("gateway").jwks())].into();
        Source::Files { content: RevisionContent { region: self.file(tables), files }, path: None }
    }

    pub(crate) fn recorder(&self) -> Recorder {
        let Seams { clock, entropy, .. } = &self.seams;
        Recorder::new(self.audit.clone(), Arc::clone(clock), Arc::clone(entropy), None)
    }

    /// Runs a request with its two records, as the dispatcher does.
    pub(crate) async fn act<T, F: Future<Output = Result<T, AdminError>>>(
        &self,
        operator: &Operator,
        action: Action,
        effect: impl FnOnce(RecordedAction) -> F,
    ) -> Result<T, AdminError> {
        let recorder = self.recorder();
        let acted = Box::pin(recorder.act(operator, Intent::new(action, None), effect));
        tokio::time::timeout(Duration::from_secs(100), acted).await.expect("the request hangs")
    }

    /// Returns the records that have all these members.
    pub(crate) async fn records(&self, members: &[(&str, &str)]) -> Vec<Value> {
        let page = self.store.audit_page(0, 512).await.unwrap();
        let all = page.iter().map(|stored| serde_json::from_slice(&stored.sealed.record).unwrap());
        all.filter(|record: &Value| members.iter().all(|(name, value)| record[*name] == *value))
            .collect()
    }

    /// Returns the number of the revision that the ledger knows of.
    pub(crate) fn announced(&self) -> Option<u64> {
        lock(&self.ledger).config(self.number)?.own.map(|own| own.version)
    }

    pub(crate) fn ledger(&self) -> Ledger {
        lock(&self.ledger).clone()
    }

    /// Signs a command as the region's first node, and applies it to the ledger.
    pub(crate) async fn propose(&self, command: Command) -> Outcome {
        self.propose_as(node_id(self.number, 0), command).await
    }

    /// Makes a further node a member of the ledger.
    pub(crate) async fn join(&self, node: NodeId) {
        let first = ticket(self.identity.as_ref(), &self.document, self.number).await;
        // Each member needs a key of its own.
        let key = self.key_store.create(Purpose::Audit, IDENTITY_ALGORITHM, self.seams.clock.now());
        let key = IdentityKey::from_public(key.unwrap().public_key()).unwrap();
        let description = NodeDescription { node, key, ..first.description };
        let ticket = make_ticket(self.identity.as_ref(), description).await.unwrap();
        assert_eq!(self.propose_as(node, Command::Join(Join { ticket })).await, Outcome::Applied);
    }

    /// Does the same as [`Self::propose`] as any node of the region.
    pub(crate) async fn propose_as(&self, node: NodeId, command: Command) -> Outcome {
        let serial = self.serial.fetch_add(1, Ordering::SeqCst);
        let header = Header {
            region: self.number,
            node,
            serial,
            level: self.ledger().level(),
            proposed_at: self.seams.clock.now(),
        };
        let proposal = if command.is_signed() {
            sign_command(self.identity.as_ref(), LEDGER, header, command).await.unwrap()
        } else {
            Proposal::unsigned(header, command).unwrap()
        };
        lock(&self.ledger).apply(serial, &Batch::from_proposal(&proposal).unwrap())[0]
    }

    /// Tells the ledger each revision that a machine loads, as a node does.
    async fn announce(self: Arc<Self>, mut loaded: watch::Receiver<Option<OwnConfiguration>>) {
        loop {
            let own = *loaded.borrow_and_update();
            if let Some(OwnConfiguration { digest, revision: Some(version), .. }) = own {
                let policy = PolicyVersion { digest, version };
                let command =
                    Command::AnnounceConfig(AnnounceConfig { policy, scope: ConfigScope::Region });
                self.propose(command).await;
            }
            if loaded.changed().await.is_err() {
                return;
            }
        }
    }
}

async fn ticket(
    identity: &dyn Signer,
    document: &FederationDocument,
    region: RegionNumber,
) -> NodeTicket {
    let description = NodeDescription {
        federation: federation_digest(&document.name),
        region,
        node: node_id(region, 0),
        key: IdentityKey::from_public(identity.public_key()).unwrap(),
        levels: LEVELS,
        build: build(),
    };
    make_ticket(identity, description).await.unwrap()
}

async fn found_ledger(
    identity: &dyn Signer,
    document: &FederationDocument,
    region: RegionNumber,
    seams: &Seams,
) -> Ledger {
    let founder = ticket(identity, document, region).await;
    let genesis = make_genesis(
        identity,
        genesis_settings(document).unwrap(),
        founder,
        LEDGER,
        seams.clock.now(),
    )
    .await
    .unwrap();
    let mut ledger = Ledger::new(FixedBytes(sha256(&genesis.seal())));
    assert_eq!(ledger.apply(0, &Batch::from_proposal(&genesis).unwrap()), [Outcome::Applied]);
    ledger
}

impl Machine {
    pub(crate) fn revisions(&self) -> &RevisionsHandle {
        self.control.revisions().unwrap()
    }

    /// Returns the number of the revision by which the machine serves clients, unless it refuses them.
    pub(crate) fn serves(&self) -> Option<u64> {
        self.node.announcement.borrow().and_then(|own| own.revision)
    }

    /// Returns the holder of a certificate, if this machine gives it a role now.
    pub(crate) fn operator(&self, uri: &str) -> Option<Operator> {
        self.revisions().roles().ok()?.certified(&[uri]).ok()
    }

    /// Returns the machine's state directory.
    pub(crate) fn state(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn write_files(&self, tables: &str) {
        fs::write(self.directory.path().join("region.toml"), self.region.file(tables)).unwrap();
    }

    pub(crate) async fn plan(&self, source: Source) -> Result<Plan, AdminError> {
        let check = |action| async move { self.revisions().check(&action, source).await };
        self.region.act(&socket(), Action::Plan, check).await
    }

    pub(crate) async fn send(
        &self,
        operator: &Operator,
        request: ApplyRequest,
    ) -> Result<ApplyOutcome, AdminError> {
        let apply = |action| async move { self.control.apply(&action, request).await };
        self.region.act(operator, Action::Apply, apply).await
    }

    pub(crate) async fn apply(
        &self,
        operator: &Operator,
        tables: &str,
    ) -> Result<ApplyOutcome, AdminError> {
        self.send(operator, ApplyRequest::new(self.region.files(tables))).await
    }
}

fn compiled(configured: LoadedConfig) -> Arc<dyn Prepared> {
    let policy = Arc::new(configured.compiled.policy.clone());
    Arc::new(Compiled(Arc::new(configured), policy))
}

impl Prepared for Compiled {
    fn configured(&self) -> &Arc<LoadedConfig> {
        &self.0
    }

    fn policy(&self) -> &Arc<RegionPolicy> {
        &self.1
    }
}

impl Node {
    pub(crate) fn open_gate(&self) {
        self.gate.send_replace(true);
    }

    pub(crate) async fn has_at_gate(&self, checks: usize) {
        until("a check at the gate", || self.at_gate.load(Ordering::SeqCst) >= checks).await;
    }
}

impl Installer for Node {
    fn prepare(
        &self,
        configured: LoadedConfig,
        _: Arc<dyn Prepared>,
    ) -> BoxFuture<'_, Result<Arc<dyn Prepared>, String>> {
        let lacking = lock(&self.lacks).filter(|word| configured.content.region.contains(word));
        let prepared = match lacking {
            Some(word) => Err(format!("the secret of {word} is missing")),
            None => Ok(compiled(configured)),
        };
        Box::pin(async { prepared })
    }

    fn check(
        &self,
        configured: LoadedConfig,
        earlier: Arc<dyn Prepared>,
    ) -> BoxFuture<'_, Result<(Arc<dyn Prepared>, Vec<String>), String>> {
        Box::pin(async move {
            if configured.content.region.contains(SLOW) {
                self.at_gate.fetch_add(1, Ordering::SeqCst);
                self.gate.subscribe().wait_for(|is_open| *is_open).await.map(drop).unwrap();
            }
            Ok((self.prepare(configured, earlier).await?, Vec::new()))
        })
    }

    fn install(
        &self,
        _: u64,
        revision: Arc<dyn Prepared>,
        _: Option<(Arc<dyn Prepared>, Arc<Trial>)>,
    ) -> BoxFuture<'_, Result<(), String>> {
        self.configured.send_replace(Arc::clone(revision.configured()));
        *lock(&self.prepared) = revision;
        Box::pin(async { Ok(()) })
    }

    fn installed(&self) -> BoxFuture<'_, (Arc<FederationDocument>, Arc<dyn Prepared>)> {
        let prepared = Arc::clone(&lock(&self.prepared));
        Box::pin(async { (Arc::new(self.region.document.clone()), prepared) })
    }

    fn key_purposes(&self) -> Vec<KeyPurpose> {
        lock(&self.key_purposes).clone()
    }

    fn current_approvals(&self) -> Arc<Approvals> {
        Arc::clone(&self.approvals().borrow())
    }

    fn set_standing(&self, standing: Option<Standing>) {
        let announcement = standing.map(|standing| standing.announcement);
        if *self.announcement.borrow() != announcement {
            self.announcement.send_replace(announcement);
        }
    }

    fn begin_pointer_read(&self) -> Box<dyn FnOnce() + Send> {
        Box::new(|| ())
    }

    fn open_peer_port<'a>(&'a self, _: &'a LoadedConfig) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Err("the port is open already".to_owned()) })
    }
}

impl ServedRevision for Node {
    fn configured(&self) -> watch::Receiver<Arc<LoadedConfig>> {
        self.configured.subscribe()
    }

    fn announcement(&self) -> watch::Receiver<Option<OwnConfiguration>> {
        self.announcement.subscribe()
    }

    fn approvals(&self) -> &watch::Sender<Arc<Approvals>> {
        &self.approvals
    }

    fn installed(&self) -> BoxFuture<'_, (Arc<LoadedConfig>, Arc<Approvals>)> {
        let configured = Arc::clone(&self.configured.borrow());
        let approvals = Arc::clone(&self.approvals.borrow());
        Box::pin(async { (configured, approvals) })
    }

    fn copy_faults<'a>(&'a self, home: &'a RegionId) -> BoxFuture<'a, Vec<String>> {
        let configured = Arc::clone(&self.configured.borrow());
        let held = self.approvals.borrow().copies.get(home).cloned();
        let served = held.and_then(|(held, package)| {
            Some(configured.compiled.serve_copy(
                home,
                &package.stand_in.as_ref()?.copy,
                &held.terms,
            ))
        });
        let faults =
            served.map(|served| served.map_or_else(|fault| vec![fault], |copy| copy.faults));
        Box::pin(async { faults.unwrap_or_default() })
    }

    fn follow_approvals(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }
}

impl LedgerReader for Node {
    fn own(&self) -> Bearer {
        Bearer { region: self.region.number, node: self.id }
    }

    fn ledger(&self) -> Ledger {
        lock(&self.region.ledger).clone()
    }

    /// The bench has no voters, and its ledger accepts entries from any region.
    fn has_quorum_without(&self, _: RegionNumber) -> bool {
        true
    }
}

/// The federation document never changes here. The worlds of the simulator change it.
impl Federation for Node {
    fn epoch(&self) -> u32 {
        LEDGER.epoch
    }

    fn genesis(&self) -> Digest {
        self.ledger().genesis()
    }

    fn has_peers(&self) -> watch::Receiver<bool> {
        watch::channel(true).1
    }

    fn is_member(&self) -> bool {
        !self.is_joining.load(Ordering::SeqCst)
    }

    fn reachable(&self) -> Vec<Registration> {
        Vec::new()
    }

    fn region_number(&self, name: &RegionId) -> Result<RegionNumber, ControlError> {
        let known = self.region.document.regions.get(name);
        known.map(|known| known.number).ok_or_else(|| ControlError::UnknownRegion(name.clone()))
    }

    fn region_nodes(&self, region: RegionNumber) -> Vec<NodeId> {
        let count = if lock(&self.second_node_answers).is_some() { 2 } else { 1 };
        (0..count).map(|place| node_id(region, place)).collect()
    }

    fn wait_until<'a>(&'a self, is_done: &'a (dyn Fn() -> bool + Sync)) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            while !is_done() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
    }

    fn agree(
        &self,
        node: NodeId,
        request: AgreeRequest,
    ) -> BoxFuture<'_, Result<AgreeResponse, ControlError>> {
        let network = lock(&self.region.network).clone();
        // The first machine also answers for the second one.
        let count = if *lock(&self.second_node_answers) == Some(true) { 2 } else { 1 };
        let found = network
            .iter()
            .find(|(region, _)| (0..count).any(|place| node_id(**region, place) == node));
        let keeper = found.and_then(|(_, keeper)| keeper.upgrade());
        let keeper = keeper.filter(|_| !self.is_cut_off.load(Ordering::SeqCst));
        Box::pin(async move {
            let keeper = keeper.ok_or(ControlError::Unknown(node))?;
            Ok(keeper.answer(self.region.number, request).await)
        })
    }

    fn announce(&self, announcement: AnnounceConfig) -> BoxFuture<'_, Result<(), ControlError>> {
        Box::pin(async move {
            let outcome = self.region.propose(Command::AnnounceConfig(announcement)).await;
            if matches!(outcome, Outcome::Refused(_)) {
                Err(ControlError::NoQuorum)
            } else {
                Ok(())
            }
        })
    }

    fn withdraw_stand_ins(
        &self,
        _: PolicyVersion,
        _: List<RegionNumber, STAND_INS_MAX>,
    ) -> BoxFuture<'_, Result<(), ControlError>> {
        Box::pin(async { Err(ControlError::NoQuorum) })
    }

    fn find_document(&self, _: PolicyVersion) -> BoxFuture<'_, Option<KnownDocument>> {
        Box::pin(async { None })
    }

    fn stage_document<'a>(
        &'a self,
        _: &'a FederationDocument,
        _: exequatur_ledger::ApprovalScope,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Err(ControlError::NoQuorum.to_string()) })
    }
}
