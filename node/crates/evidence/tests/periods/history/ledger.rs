//! The real ledger of three regions, without Raft: a command applies at once, unless its machine is cut off.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use exequatur_archive::{AnchoredSize, Keys};
use exequatur_consensus::consensus::ProposeError;
use exequatur_core::{
    fixed::{FixedBytes, List},
    region::RegionNumber,
    time::UnixTime,
};
use exequatur_evidence::{
    anchors::AnchorError,
    heartbeat::{LedgerLogs, RegionLedger, last_checkpoint},
    key_history::{KeyHistory, KeyHistoryError},
};
use exequatur_issuance::audit::{Federation, OutboxRow};
use exequatur_ledger::{
    AnchorCheckpoint, BatchBuilder, Bearer, Command, Cosign, Cosignature, FinalHead, Genesis,
    HeadToCosign, Header, IdentityKey, Join, KeyAlgorithm, KeyPurpose, KeyThumbprint, Leave,
    Ledger, LedgerId, LedgerKey, LogName, Outcome, PolicyVersion, Proposal, PublishKey,
    RegionEntry, Signature, Target, TreeHead, checkpoint_body, cosignature_message,
    membership::{Build, LEVELS, NodeDescription, NodeId, NodeTicket},
};
use exequatur_platform::{clock::Clock, entropy::EntropyError, sync::lock};
use exequatur_store::{Head, LogId, TrustedHeads};
use exequatur_verify::jose::{from_base64url, sha256};
use futures_util::future::{BoxFuture, FutureExt as _, ready};

/// The region whose periods are judged.
pub(crate) const REGION: &str = "eu-central";
const OWN: u16 = 1;
const WITNESSES: [u16; 2] = [2, 3];
const REGIONS: [(u16, &str); 3] = [(OWN, REGION), (2, "us-east"), (3, "ap-south")];
const LEDGER: LedgerId = LedgerId { cluster: FixedBytes([7; 16]), epoch: 0 };

/// What a node knows of the federation at one moment.
pub(crate) struct View {
    ledger: Ledger,
    history: KeyHistory,
    /// The number of entries that the ledger has applied.
    entries: u64,
}

/// The state on which the regions agree.
pub(crate) struct Quorum {
    clock: Arc<dyn Clock>,
    view: Mutex<Arc<View>>,
}

/// The ledger as one machine of the region sees it.
#[derive(Clone)]
pub(crate) struct MachineLedger {
    quorum: Arc<Quorum>,
    own: Bearer,
    cut: Arc<Mutex<Option<Cut>>>,
}

/// The last state that a machine has got, and when.
#[derive(Clone)]
struct Cut {
    view: Arc<View>,
    at: UnixTime,
}

/// A key that is derived from its name.
struct Key(Ed25519KeyPair);

impl Key {
    fn new(role: &str, number: u64) -> Self {
        let seed = sha256(format!("{role} {number}").as_bytes());
        Self(Ed25519KeyPair::from_seed_unchecked(&seed).unwrap())
    }

    fn of_region(region: RegionNumber) -> Self {
        Self::new("identity", region.number().into())
    }

    /// Returns the audit key of the region under test, or the key of a witness.
    fn of_heads(region: RegionNumber) -> Self {
        Self::new("heads", region.number().into())
    }

    fn public(&self) -> FixedBytes<32> {
        FixedBytes(self.0.public_key().as_ref().try_into().unwrap())
    }

    fn kid(&self) -> KeyThumbprint {
        let public = LedgerKey::Ed25519(self.public()).to_public().unwrap();
        FixedBytes(from_base64url(public.thumbprint().as_str()).unwrap().try_into().unwrap())
    }

    fn sign(&self, message: &[u8]) -> Signature {
        FixedBytes(self.0.sign(message).as_ref().try_into().unwrap())
    }
}

impl View {
    /// Returns the keys that a region with this state prints at `now`.
    pub(crate) fn keys(&self, now: UnixTime) -> Keys {
        let mut list = self.history.key_list(&LEDGER.cluster, &[]);
        for (name, log) in self.ledger.logs() {
            let id = Some(LogId(name.log).to_string());
            for row in list.keys.iter_mut().filter(|row| row.log == id) {
                row.anchored = Some(AnchoredSize { records: log.anchor.head.size, at: now });
            }
        }
        Keys::from_lists(&[list]).unwrap()
    }

    fn apply(&self, proposal: &Proposal) -> Self {
        let mut batch = BatchBuilder::default();
        assert!(batch.push(proposal));
        let mut ledger = self.ledger.clone();
        let outcomes = ledger.apply(self.entries, &batch.finish());
        assert!(matches!(outcomes[0], Outcome::Applied), "{outcomes:?}: {proposal:?}");
        let names = REGIONS.map(|(number, name)| (node(number, 0).region, name.to_owned()));
        let mut history = self.history.clone();
        history.add(&KeyHistory::of_ledger(&ledger, Some(&self.ledger), &BTreeMap::from(names)));
        Self { ledger, history, entries: self.entries + 1 }
    }
}

impl Quorum {
    /// Founds the federation with the first node of each region, and publishes the keys.
    pub(crate) fn found(clock: Arc<dyn Clock>) -> Arc<Self> {
        let founders = REGIONS.map(|(number, _)| node(number, 0));
        let entries = founders.map(|Bearer { region, .. }| RegionEntry {
            region,
            identity: IdentityKey::Ed25519(Key::of_region(region).public()),
            stand_ins: List::new(Vec::new()).unwrap(),
            witness: true,
        });
        let genesis = Genesis {
            cluster: LEDGER.cluster,
            epoch: LEDGER.epoch,
            level: LEVELS.highest,
            policy: PolicyVersion { digest: FixedBytes([1; 32]), version: 1 },
            regions: List::new(entries.to_vec()).unwrap(),
            founders: List::new(founders.map(ticket).to_vec()).unwrap(),
        };
        let founding = proposal(founders[0], 0, clock.now(), Command::Genesis(genesis));
        let ledger = Ledger::new(FixedBytes(sha256(&founding.seal())));
        let view = View { ledger, history: KeyHistory::default(), entries: 0 }.apply(&founding);
        let quorum = Self { clock, view: Mutex::new(Arc::new(view)) };
        let purposes = [KeyPurpose::Audit, KeyPurpose::Witness, KeyPurpose::Witness];
        for (founder, purpose) in founders.into_iter().zip(purposes) {
            let key = Key::of_heads(founder.region);
            let command = PublishKey {
                purpose,
                algorithm: KeyAlgorithm::EdDsa,
                kid: key.kid(),
                key: LedgerKey::Ed25519(key.public()),
            };
            quorum.propose(founder, Command::PublishKey(command));
        }
        Arc::new(quorum)
    }

    pub(crate) fn view(&self) -> Arc<View> {
        lock(&self.view).clone()
    }

    /// Lets one of the two witnesses cosign what is due.
    pub(crate) fn cosign(&self, witness: usize) {
        let own = node(WITNESSES[witness], 0);
        let due = self.view().ledger.heads_to_cosign(own, None, self.clock.now());
        if due.is_empty() {
            return;
        }
        let key = Key::of_heads(own.region);
        let cosignatures = due.into_iter().map(|HeadToCosign { log, head, at }| {
            let signature = key.sign(&cosignature_message(&LEDGER.cluster, log, &head, at));
            Cosignature { log, head, at, signature }
        });
        let cosignatures = List::new(cosignatures.collect()).unwrap();
        self.propose(own, Command::Cosign(Cosign { kid: key.kid(), cosignatures }));
    }

    fn propose(&self, by: Bearer, command: Command) {
        let view = self.view();
        let next = view.apply(&proposal(by, view.entries, self.clock.now(), command));
        *lock(&self.view) = Arc::new(next);
    }
}

impl MachineLedger {
    /// Adds a machine to the region. The one with the place 0 is a founder.
    pub(crate) fn join(quorum: &Arc<Quorum>, place: usize) -> Self {
        let own = node(OWN, place);
        if place > 0 {
            quorum.propose(own, Command::Join(Join { ticket: ticket(own) }));
        }
        Self { quorum: Arc::clone(quorum), own, cut: Arc::default() }
    }

    /// Removes the machine. It does not learn of that while it is cut off.
    pub(crate) fn remove(&self) {
        self.quorum.propose(node(OWN, 0), Command::Leave(Leave { node: self.own.node }));
    }

    pub(crate) const fn first_log(&self) -> LogId {
        LogId(self.own.node.bits())
    }

    pub(crate) fn cut(&self) {
        let cut = self.state();
        *lock(&self.cut) = Some(cut);
    }

    pub(crate) fn reconnect(&self) {
        *lock(&self.cut) = None;
    }

    pub(crate) fn is_cut(&self) -> bool {
        lock(&self.cut).is_some()
    }

    /// Returns the marked head of a log, with the cosignatures that the machine knows.
    pub(crate) fn marked_head(&self, log: LogId) -> Option<FinalHead> {
        self.state().view.ledger.final_head(self.name(log))
    }

    fn state(&self) -> Cut {
        let cut = lock(&self.cut).clone();
        cut.unwrap_or_else(|| Cut { view: self.quorum.view(), at: self.quorum.clock.now() })
    }

    const fn name(&self, log: LogId) -> LogName {
        LogName { region: self.own.region, log: log.0 }
    }
}

impl RegionLedger for MachineLedger {
    fn logs(&self) -> LedgerLogs {
        let Cut { view, at } = self.state();
        LedgerLogs::of(&view.ledger, self.own, Some(at))
    }

    fn history(&self) -> BoxFuture<'_, Result<KeyHistory, KeyHistoryError>> {
        ready(Ok(self.state().view.history.clone())).boxed()
    }

    fn anchor(
        &self,
        log: LogId,
        head: Head,
        proof: Vec<[u8; 32]>,
    ) -> BoxFuture<'_, Result<(), AnchorError>> {
        if self.is_cut() {
            return ready(Err(AnchorError::Proposal(ProposeError::NoQuorum))).boxed();
        }
        let key = Key::of_heads(self.own.region);
        let head = TreeHead { size: head.size, root: FixedBytes(head.root) };
        let signature = key.sign(&checkpoint_body(&LEDGER.cluster, self.name(log), &head));
        let proof = List::new(proof.into_iter().map(FixedBytes).collect()).unwrap();
        let command = AnchorCheckpoint { log: log.0, head, kid: key.kid(), signature, proof };
        self.quorum.propose(self.own, Command::AnchorCheckpoint(command));
        ready(Ok(())).boxed()
    }

    fn must_anchor_again(&self, log: LogId) -> bool {
        let Cut { view, .. } = self.state();
        let now = self.quorum.clock.now();
        view.ledger.log(self.name(log)).is_some_and(|row| row.must_anchor_again(now))
    }

    fn final_head(&self, log: LogId) -> Option<FinalHead> {
        last_checkpoint(&self.state().view.ledger, self.name(log), self.quorum.clock.now())
    }
}

impl TrustedHeads for MachineLedger {
    fn anchored(&self) -> BTreeMap<LogId, Head> {
        self.logs().anchors
    }
}

impl Federation for MachineLedger {
    fn anchors(&self) -> BTreeMap<LogId, (Head, UnixTime)> {
        let Cut { view, .. } = self.state();
        let anchored_at = |log| view.ledger.log(self.name(log)).unwrap().anchor.anchored_at;
        self.anchored().into_iter().map(|(log, head)| (log, (head, anchored_at(log)))).collect()
    }

    /// These tokens have no status lists.
    fn cut_off(&self, _: Vec<(Target, UnixTime)>) -> Result<Vec<OutboxRow>, EntropyError> {
        Ok(Vec::new())
    }
}

fn node(region: u16, place: usize) -> Bearer {
    let node = NodeId::new(u64::from(region) * 0x100 + place as u64).unwrap();
    Bearer { region: RegionNumber::new(region).unwrap(), node }
}

fn ticket(Bearer { region, node }: Bearer) -> NodeTicket {
    let description = NodeDescription {
        federation: FixedBytes([2; 32]),
        region,
        node,
        key: IdentityKey::Ed25519(Key::new("node", node.bits()).public()),
        levels: LEVELS,
        build: Build { major: 0, minor: 3, patch: 0 },
    };
    let signature = Key::of_region(region).sign(&description.signing_bytes());
    NodeTicket { description, signature }
}

fn proposal(by: Bearer, serial: u64, proposed_at: UnixTime, command: Command) -> Proposal {
    let Bearer { region, node } = by;
    let header = Header { region, node, serial, level: LEVELS.highest, proposed_at };
    let sign = || Key::of_region(region).sign(&Proposal::signing_bytes(LEDGER, &header, &command));
    let signature = command.is_signed().then(sign);
    Proposal { header, command, signature }
}
