//! Tests the formats of level 1 byte by byte: `testdata/golden/level-1`. Every file is generated
//! again in memory and compared. Each document is decoded and encoded again. The log is replayed to
//! the outcomes, the digest and the snapshot that it had when the level was released.
//!
//! A file of a released level never changes, and no test writes one. For a new level, copy what a
//! failing test prints, and check each line of it.

use std::path::PathBuf;

use exequatur_core::{
    fixed::{Digest, FixedBytes, List},
    time::Ttl,
};
use exequatur_ledger::{
    AcknowledgeKey, ActivateConfig, ActivateKey, AnnounceConfig, AnnounceDrill, ApprovalScope,
    Batch, Command, ConfigScope, DocumentOutline, DrillKind, EntryPayload, Erasure, ErasureId,
    ErasureProgress, FailoverRules, IdentityKey, Join, KeyAlgorithm, KeyPurpose, Kind, Leave,
    Ledger, LedgerKey, LogEntry, LogId, Member, Membership, Mode, Objection, Outcome, Proposal,
    PublishKey, RaiseLevel, RegionEntry, RegionState, RequestPart, RequestRegionState, RetireKey,
    RevokeKey, RevokeRegion, SetRegionState, SnapshotMetadata, Target, Tick, Vote, envelope,
    membership::{
        Ballot, BallotContent, End, EpochNotice, EpochStart, Greeting, Hello, HelloRefusal,
        Invitation, Invite, LevelRange, NodeDescription, NodeTicket, RollbackGuard,
    },
};
use exequatur_verify::{jose::sha256, status_list::ListId};

use super::{
    checkpoints::{Log, anchor, cosign, cosignature, name},
    failover_keys::enter,
    regions::set,
    world::{
        BLOCK, DAY, LEDGER, LEVELS, LIFT, NOW, at, batch, description, digest_of, entries, entry,
        founding, genesis, header, identity, identity_pair, kid, ledger_key, node, pair, policy,
        proposal, publish, region, revoke, sign, signed, signed_ticket, status, ticket,
    },
};

const LINE: usize = 96;

/// The content of a file, with the function that decodes and encodes it again.
struct Document {
    name: String,
    bytes: Vec<u8>,
    again: Reencoder,
}

/// Decodes the content of a file and encodes it again. Returns `None` if it is invalid.
type Reencoder = fn(&[u8]) -> Option<Vec<u8>>;

fn document(name: &str, bytes: Vec<u8>, again: Reencoder) -> Document {
    Document { name: format!("{name}.hex"), bytes, again }
}

fn log_id(index: u64) -> LogId {
    LogId { term: 3, leader: node(1, 0), index }
}

fn membership() -> Membership {
    let member = |n| Member { region: region(n), key: FixedBytes([u8::try_from(n).unwrap(); 32]) };
    let voters = (1..=3).map(|n| node(n, 0)).collect();
    Membership {
        configurations: List::new(vec![List::new(voters).unwrap()]).unwrap(),
        nodes: List::new((1..=4).map(|n| (node(n, 0), member(n))).collect()).unwrap(),
    }
}

fn invite() -> Invite {
    let invitation = Invitation {
        cluster: LEDGER.cluster,
        epoch: LEDGER.epoch,
        genesis: FixedBytes([0x6e; 32]),
        node: node(2, 1),
        region: region(1),
        expires_at: at(NOW + DAY),
        members: membership().nodes,
    };
    let signature = sign(&identity_pair(1), &invitation.signing_bytes());
    Invite { invitation, signature }
}

fn ballot() -> Ballot {
    let cluster = LEDGER.cluster;
    let epoch = LEDGER.epoch;
    let yielding =
        BallotContent { cluster, epoch, node: node(2, 0), last: log_id(300), to: node(1, 0) };
    let signature = sign(&pair("node 0 of region 2"), &yielding.signing_bytes());
    Ballot { yielding, signature }
}

fn epoch_notice() -> EpochNotice {
    let NodeDescription { region, node: founder, key, .. } = description(2, 0);
    let start = EpochStart {
        cluster: LEDGER.cluster,
        epoch: LEDGER.epoch + 1,
        genesis: FixedBytes([0x6f; 32]),
        previous: FixedBytes([0x6e; 32]),
        last: log_id(300),
        committed: 299,
        region,
        founder,
        key,
    };
    EpochNotice { start, signature: sign(&identity_pair(2), &start.signing_bytes()) }
}

fn hello() -> Hello {
    let greeting = Greeting {
        cluster: LEDGER.cluster,
        epoch: LEDGER.epoch,
        genesis: FixedBytes([0x6e; 32]),
        region: region(1),
        node: node(1, 0),
        to: node(2, 0),
        levels: LEVELS,
        build: description(1, 0).build,
        starts: 7,
        flushed: 300,
    };
    let message = greeting.signing_bytes(End::Initiator, &FixedBytes([0xcb; 32]));
    let signature = sign(&pair("node 0 of region 1"), &message);
    Hello { greeting, key: description(1, 0).key, signature }
}

const fn refusals() -> [HelloRefusal; 8] {
    [
        HelloRefusal::Certificate,
        HelloRefusal::Cluster,
        HelloRefusal::Genesis,
        HelloRefusal::Member,
        HelloRefusal::Proof,
        HelloRefusal::Level,
        HelloRefusal::Recipient,
        HelloRefusal::RolledBack,
    ]
}

/// Returns proposals that publish a key of each type for each purpose. The keys need not be valid.
fn keys_of_every_kind() -> Vec<u8> {
    let keys = [
        (KeyAlgorithm::Es256, LedgerKey::P256(FixedBytes([2; 33]))),
        (KeyAlgorithm::EdDsa, LedgerKey::Ed25519(FixedBytes([3; 32]))),
        (KeyAlgorithm::Ps256, LedgerKey::Rsa2048(Box::new(FixedBytes([4; 256])))),
        (KeyAlgorithm::Rs256, LedgerKey::Rsa3072(Box::new(FixedBytes([5; 384])))),
    ];
    let purposes = [
        KeyPurpose::AccessToken,
        KeyPurpose::BorderGrant,
        KeyPurpose::Response,
        KeyPurpose::StatusList,
        KeyPurpose::Audit,
        KeyPurpose::Witness,
    ];
    let of = |((algorithm, key), purpose): (&(KeyAlgorithm, LedgerKey), KeyPurpose)| {
        let command = PublishKey {
            purpose,
            algorithm: *algorithm,
            key: key.clone(),
            kid: FixedBytes([6; 32]),
        };
        proposal(header(1, 0, NOW), Command::PublishKey(command)).seal()
    };
    let pairs = keys.iter().flat_map(|key| purposes.map(|purpose| (key, purpose)));
    let other = RegionEntry { identity: IdentityKey::P256(FixedBytes([2; 33])), ..entry(1, &[2]) };
    let policy_of = ConfigScope::Federation(DocumentOutline {
        regions: List::new(vec![other]).unwrap(),
        scope: ApprovalScope::AllRegions,
    });
    let announce = AnnounceConfig { policy: policy(2), scope: policy_of };
    let announce = proposal(header(1, 0, NOW), Command::AnnounceConfig(announce)).seal();
    pairs.flat_map(of).chain(announce).collect()
}

/// Decodes each frame and encodes it again.
fn each_frame(bytes: &[u8], again: Reencoder) -> Option<Vec<u8>> {
    let mut rest = bytes;
    let mut out = Vec::new();
    while !rest.is_empty() {
        let (_, after) = envelope::open(rest, envelope::BODY_BYTES_MAX).ok()?;
        out.extend(again(&rest[..rest.len() - after.len()])?);
        rest = after;
    }
    Some(out)
}

/// Returns all documents that are not proposals.
fn documents() -> Vec<Document> {
    let reopened: Reencoder = |bytes| {
        let (frame, rest) = envelope::open(bytes, envelope::BODY_BYTES_MAX).ok()?;
        rest.is_empty().then(|| envelope::seal(frame.kind, frame.body))
    };
    let entry: Reencoder = |bytes| Some(LogEntry::open(bytes).ok()?.seal());
    let log_entry = |index, payload| LogEntry { id: log_id(index), payload }.seal();
    let vote = Vote { term: 3, node: node(1, 0), committed: true };
    let guard = RollbackGuard {
        node: node(1, 0),
        starts: 7,
        genesis: Some(FixedBytes([0x6e; 32])),
        vote: Some(vote),
        flushed: Some(log_id(300)),
    };
    let tick = proposal(header(1, 0, NOW), Command::Tick(Tick {}));
    vec![
        document("envelope", envelope::seal(Kind::Vote, b"body"), reopened),
        document("ticket", ticket(1, 0).seal(), |b| Some(NodeTicket::open(b).ok()?.seal())),
        document("invite", invite().seal(), |b| Some(Invite::open(b).ok()?.seal())),
        document("anchor", guard.seal(), |b| Some(RollbackGuard::open(b).ok()?.seal())),
        document("ballot", ballot().seal(), |b| Some(Ballot::open(b).ok()?.seal())),
        document("epoch-notice", epoch_notice().seal(), |b| {
            Some(EpochNotice::open(b).ok()?.seal())
        }),
        document("hello", hello().seal(), |b| Some(Hello::open(b).ok()?.seal())),
        document("hello-refused", refusals().iter().flat_map(HelloRefusal::seal).collect(), |b| {
            each_frame(b, |frame| Some(HelloRefusal::open(frame).ok()?.seal()))
        }),
        document("keys", keys_of_every_kind(), |b| {
            each_frame(b, |frame| Some(Proposal::open(frame).ok()?.0.seal()))
        }),
        document("vote", vote.seal(), |b| Some(Vote::open(b).ok()?.seal())),
        document("entry-blank", log_entry(1, EntryPayload::Blank), entry),
        document(
            "entry-batch",
            log_entry(300, EntryPayload::Batch(batch(&[tick.clone(), tick]))),
            entry,
        ),
        document("entry-membership", log_entry(2, EntryPayload::Membership(membership())), entry),
    ]
}

/// The log of a federation in which every command is accepted and refused, with the outcomes.
struct GoldenLog {
    entries: Vec<LogEntry>,
    ledger: Ledger,
    now: u64,
    serial: u64,
    lines: Vec<String>,
}

impl GoldenLog {
    fn entry(&mut self, payload: EntryPayload) {
        let index = self.entries.len() as u64;
        let entry = LogEntry { id: log_id(index), payload };
        self.lines.extend(apply(&mut self.ledger, &entry));
        self.entries.push(entry);
    }

    fn make(&mut self, by: u16, command: Command) -> Proposal {
        self.serial += 1;
        proposal(header(by, self.serial, self.now), command)
    }

    /// Adds an entry with one proposal of each region.
    fn each(&mut self, by: impl IntoIterator<Item = u16>, command: impl Fn(u16) -> Command) {
        let proposals: Vec<_> = by.into_iter().map(|n| self.make(n, command(n))).collect();
        self.entry(EntryPayload::Batch(batch(&proposals)));
    }

    fn one(&mut self, by: u16, command: Command) {
        let proposal = self.make(by, command);
        self.entry(EntryPayload::Batch(batch(&[proposal])));
    }

    fn later(&mut self, seconds: u64) {
        self.now += seconds;
        self.each(1..=4, |_| Command::Tick(Tick {}));
    }
}

/// Applies an entry, and returns one line with the outcome of each proposal.
fn apply(ledger: &mut Ledger, entry: &LogEntry) -> Vec<String> {
    let EntryPayload::Batch(batch) = &entry.payload else { return Vec::new() };
    let outcomes = ledger.apply(entry.id.index, batch);
    let line = |(proposal, outcome): (Proposal, Outcome)| {
        let by = proposal.header.region;
        let kind = proposal.command.kind();
        format!("{} region {by} {kind:?}: {outcome:?}", entry.id.index)
    };
    batch.proposals().zip(outcomes).map(line).collect()
}

fn golden() -> GoldenLog {
    let founding = founding(genesis(4, 1));
    let ledger = Ledger::new(digest_of(&founding));
    let mut log = GoldenLog { entries: Vec::new(), ledger, now: NOW, serial: 0, lines: Vec::new() };
    log.entry(EntryPayload::Membership(membership()));
    log.entry(EntryPayload::Blank);
    log.one(1, Command::Tick(Tick {}));
    log.entry(EntryPayload::Batch(batch(&[founding])));
    log.one(2, Command::Genesis(genesis(4, 1)));
    log.later(10);
    keys(&mut log);
    revocations(&mut log);
    logs(&mut log);
    members(&mut log);
    policies(&mut log);
    failovers(&mut log);
    erasures(&mut log);
    regions(&mut log);
    log.later(DAY + 7_200);
    for _ in 0..3 {
        log.later(60);
    }
    log
}

fn keys(log: &mut GoldenLog) {
    let access = KeyPurpose::AccessToken;
    let audit = |n: u16| publish(&format!("audit key of region {n}"), KeyPurpose::Audit);
    let witness = |n: u16| publish(&format!("witness key of region {n}"), KeyPurpose::Witness);
    log.each(1..=4, |n| Command::PublishKey(audit(n)));
    log.each(1..=4, |n| Command::PublishKey(witness(n)));
    for name in ["a", "b"] {
        log.one(1, Command::PublishKey(publish(name, access)));
    }
    log.one(2, Command::PublishKey(audit(1)));
    let kid = |name: &str| kid(&ledger_key(name));
    let activate = |name: &str| Command::ActivateKey(ActivateKey { kid: kid(name) });
    log.one(1, activate("a"));
    let acknowledge = |of: u16, name: &str, n: u16| {
        let region = region(of);
        let kid = kid(name);
        Command::AcknowledgeKey(AcknowledgeKey { region, kid, node: node(n, 0) })
    };
    log.each(1..=4, |n| acknowledge(1, "a", n));
    log.one(2, acknowledge(1, "c", 2));
    log.one(1, activate("a"));
    let retire = |name: &str, seconds| {
        let verifies_until = at(NOW + seconds);
        Command::RetireKey(RetireKey { kid: kid(name), verifies_until })
    };
    log.one(1, retire("a", 600));
    log.one(1, retire("b", 0));
    let revoke = |name: &str| Command::RevokeKey(RevokeKey { region: region(1), kid: kid(name) });
    log.one(2, revoke("b"));
    log.one(3, revoke("b"));
    log.one(2, revoke("c"));
}

fn revocations(log: &mut GoldenLog) {
    let end = NOW + DAY;
    for index in [0, 1, 300, (1 << 20) - 1] {
        let target = Target::Status(status(0x0123_4567_89ab_cdef, index));
        log.one(1, revoke(1, target, Mode::Cutoff, end));
        log.one(3, revoke(1, target, Mode::Cutoff, end));
    }
    log.one(3, revoke(1, Target::Status(status(7, 7)), Mode::Cutoff, end));
    for target in [
        Target::Session(FixedBytes([1; 16])),
        Target::Subject(FixedBytes([2; 16])),
        Target::Client(3),
        Target::BorderRule(4),
        Target::List(ListId::new(5)),
    ] {
        log.one(1, revoke(1, target, Mode::Cutoff, 2 * end));
        log.one(2, revoke(1, target, Mode::Cutoff, end));
    }
    let person = Target::Subject(FixedBytes([6; 16]));
    for (mode, until) in [(LIFT, end), (BLOCK, end), (LIFT, end), (Mode::Cutoff, NOW - DAY)] {
        log.one(2, revoke(2, person, mode, until));
    }
    for (target, hours) in [(person, 2), (Target::Session(FixedBytes([8; 16])), 24), (person, 0)] {
        log.one(2, revoke(2, target, Mode::Logout(hours), NOW + 2 * DAY));
    }
}

fn logs(log: &mut GoldenLog) {
    let short = Log::with_records(5, 1);
    let long = Log::with_records(9, 1);
    log.one(1, Command::AnchorCheckpoint(anchor(1, 1, &short, 0)));
    log.one(1, Command::AnchorCheckpoint(anchor(1, 1, &long, 5)));
    log.one(1, Command::AnchorCheckpoint(anchor(1, 1, &Log::with_records(9, 2), 5)));
    log.one(1, Command::AnchorCheckpoint(anchor(1, 1, &Log::with_records(12, 2), 9)));
    for n in 2..=3 {
        let seen = [&short, &long].map(|tree| cosignature(n, name(1, 1), tree.head()));
        log.one(n, cosign(n, seen.to_vec()));
    }
    log.one(2, cosign(2, vec![cosignature(3, name(1, 1), long.head())]));
}

fn members(log: &mut GoldenLog) {
    let join = |ticket| Command::Join(Join { ticket });
    log.one(1, join(ticket(2, 1)));
    log.one(1, join(ticket(2, 1)));
    let leave = |n, place| Command::Leave(Leave { node: node(n, place) });
    log.one(2, leave(2, 1));
    log.one(2, join(ticket(2, 1)));
    log.one(2, leave(2, 9));
    log.one(1, join(ticket(3, 1)));
    log.one(1, leave(3, 1));
    log.one(2, leave(3, 1));
    log.one(1, Command::RaiseLevel(RaiseLevel { level: 2 }));
    log.one(1, Command::RaiseLevel(RaiseLevel { level: 3 }));
    let levels = LevelRange { lowest: 1, highest: 2 };
    log.one(1, join(signed_ticket(NodeDescription { levels, ..description(1, 0) })));
}

fn policies(log: &mut GoldenLog) {
    let announce =
        |version, scope| Command::AnnounceConfig(AnnounceConfig { policy: policy(version), scope });
    log.each(1..=2, |n| announce(u64::from(n), ConfigScope::Region));
    log.one(2, announce(1, ConfigScope::Region));
    let mut next = entries(4);
    next[3].witness = false;
    let regions = List::new(next).unwrap();
    let activate = Command::ActivateConfig(ActivateConfig { policy: policy(2) });
    log.one(1, activate.clone());
    log.each(1..=4, |_| {
        announce(
            2,
            ConfigScope::Federation(DocumentOutline {
                regions: regions.clone(),
                scope: ApprovalScope::ActiveRegions,
            }),
        )
    });
    log.each([1, 1, 2], |_| activate.clone());
    log.one(
        3,
        announce(
            3,
            ConfigScope::Federation(DocumentOutline {
                regions: List::new(entries(5)).unwrap(),
                scope: ApprovalScope::AllRegions,
            }),
        ),
    );
}

fn failovers(log: &mut GoldenLog) {
    let rules = FailoverRules { minimum_revision: 1, after: Some(Ttl::from_seconds(15)) };
    let withdrawn = List::new(vec![region(4)]).unwrap();
    for scope in [ConfigScope::Failover(rules), ConfigScope::WithdrawnStandIns(withdrawn)] {
        log.one(3, Command::AnnounceConfig(AnnounceConfig { policy: policy(2), scope }));
    }
    let until = at(log.now + 300);
    let drill = AnnounceDrill { kind: DrillKind::Silence, node: node(1, 0), until, is_over: false };
    log.each([2, 1], |_| Command::AnnounceDrill(drill));
    log.one(1, Command::AnnounceDrill(AnnounceDrill { is_over: true, ..drill }));
    let request = |state, part| {
        let change = SetRegionState { region: region(3), state, stand_in: None };
        Command::RequestRegionState(RequestRegionState { change, part })
    };
    let of_operator = RequestPart::Operator(Ttl::from_seconds(600));
    log.one(1, request(RegionState::Evacuated, RequestPart::Confirmation));
    log.each([1, 2], |_| request(RegionState::Evacuated, of_operator));
    log.one(1, request(RegionState::Active, of_operator));
    log.one(3, request(RegionState::Active, RequestPart::Confirmation));
}

fn erasures(log: &mut GoldenLog) {
    let erasure = Erasure {
        id: ErasureId(FixedBytes([1; 16])),
        at: at(NOW),
        expires_at: at(NOW + 400 * DAY),
        own: FixedBytes([0xab; 16]),
        guests: [(region(2), FixedBytes([0xcd; 32]))].into(),
    };
    log.each([2, 1], |_| Command::Erase(erasure.clone()));
    for through in [2, 1] {
        let progress = ErasureProgress { through, ..ErasureProgress::default() };
        log.one(2, Command::ConfirmErasures(progress));
    }
}

fn regions(log: &mut GoldenLog) {
    log.each([3, 1], |_| enter(2, "failover key"));
    log.one(2, enter(1, "waiting failover key"));
    log.one(2, set(2, RegionState::Draining, Some(3)));
    log.one(2, set(2, RegionState::Draining, Some(1)));
    log.one(3, revoke(2, Target::Client(9), BLOCK, NOW + 2 * DAY));
    log.each([2, 1], |_| set(2, RegionState::Active, None));
    let end = |of| Command::RevokeRegion(RevokeRegion { region: region(of) });
    log.one(1, end(1));
    log.each([1, 2], |_| end(4));
    log.one(1, end(9));
    log.one(4, Command::Tick(Tick {}));
    // The proposals are signed by another region, made for another level, and sent twice.
    let header = header(1, 1_000, log.now);
    let forged = signed(header, end(1), &identity_pair(2));
    let mut later = forged.clone();
    later.header.level = 2;
    let good = log.make(1, end(1));
    log.entry(EntryPayload::Batch(batch(&[forged, later, good.clone(), good])));
    log.one(1, Command::RaiseLevel(RaiseLevel { level: 1 }));
    let leave = Command::Leave(Leave { node: node(3, 0) });
    log.one(1, leave);
}

/// Raises the level to 2. This is not part of the golden log, because a program of level 1 has no
/// rules for the entries after it.
fn raised() -> Vec<Outcome> {
    let mut genesis = genesis(1, 1);
    let levels = LevelRange { lowest: 1, highest: 2 };
    let founder = signed_ticket(NodeDescription { levels, ..description(1, 0) });
    genesis.founders = List::new(vec![founder]).unwrap();
    let founding = founding(genesis);
    let mut ledger = Ledger::new(digest_of(&founding));
    let raise = proposal(header(1, 1, NOW), Command::RaiseLevel(RaiseLevel { level: 2 }));
    let tick = proposal(header(1, 2, NOW), Command::Tick(Tick {}));
    ledger.apply(0, &batch(&[founding, raise, tick]))
}

fn head(last: u64) -> SnapshotMetadata {
    SnapshotMetadata {
        last: Some(log_id(last)),
        membership_at: Some(log_id(0)),
        membership: membership(),
    }
}

fn snapshot(log: &[LogEntry], ledger: &Ledger) -> Vec<u8> {
    ledger.snapshot(&head(log.len() as u64 - 1))
}

/// Returns the text of `log.txt`: the outcomes, the digest of the ledger and that of its snapshot.
fn story(lines: &[String], ledger: &Ledger, snapshot: &[u8]) -> String {
    let snapshot: Digest = FixedBytes(sha256(snapshot));
    format!("{}\ndigest {}\nsnapshot {snapshot}\n", lines.join("\n"), ledger.digest())
}

/// Returns the first proposal of each command in the log as a separate document.
fn proposals(log: &GoldenLog) -> Vec<Document> {
    let again: Reencoder = |bytes| {
        let (proposal, rest) = Proposal::open(bytes).ok()?;
        rest.is_empty().then(|| proposal.seal())
    };
    let of_kind = |kind: Kind| {
        let batches = log.entries.iter().filter_map(|entry| match &entry.payload {
            EntryPayload::Batch(batch) => Some(batch),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        batches.flat_map(Batch::proposals).find(|proposal| proposal.command.kind() == kind)
    };
    let document_of = |kind| {
        let proposal = of_kind(kind)?;
        Some(document(&format!("proposal-{kind:?}"), proposal.seal(), again))
    };
    Kind::ALL.into_iter().filter_map(document_of).collect()
}

fn all() -> (GoldenLog, Vec<Document>) {
    let log = golden();
    let mut files = documents();
    files.extend(proposals(&log));
    let snapshot = snapshot(&log.entries, &log.ledger);
    let genesis: Reencoder = |bytes| {
        let (head, ledger) = Ledger::restore(bytes, golden().ledger.genesis()).ok()?;
        Some(ledger.snapshot(&head))
    };
    files.push(document("snapshot", snapshot, genesis));
    let framed: Vec<u8> = log.entries.iter().flat_map(LogEntry::seal).collect();
    let read: Reencoder =
        |bytes| each_frame(bytes, |frame| Some(LogEntry::open(frame).ok()?.seal()));
    files.push(document("log", framed, read));
    (log, files)
}

/// Decodes the entries in a file of frames.
fn opened(bytes: &[u8]) -> Vec<LogEntry> {
    let mut rest = bytes;
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let (_, after) = envelope::open(rest, envelope::BODY_BYTES_MAX).unwrap();
        entries.push(LogEntry::open(&rest[..rest.len() - after.len()]).unwrap());
        rest = after;
    }
    entries
}

fn path(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "testdata", "golden", "level-1", name].iter().collect()
}

#[expect(clippy::disallowed_methods, reason = "the files that the formats are compared with")]
fn committed(name: &str) -> String {
    std::fs::read_to_string(path(name)).unwrap_or_default()
}

fn hex(bytes: &[u8]) -> String {
    let digits = hex::encode(bytes);
    let lines = digits.as_bytes().chunks(LINE);
    lines.map(|line| format!("{}\n", std::str::from_utf8(line).unwrap())).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    hex::decode(text.replace('\n', "")).unwrap()
}

#[test]
fn formats_match_the_golden_files() {
    let made = all().1.into_iter().map(|file| (file.name, hex(&file.bytes)));
    let changed: Vec<String> = made
        .chain([("outcomes.txt".to_owned(), outcomes())])
        .filter(|(name, is)| *is != committed(name))
        .map(|(name, is)| format!("{} has changed. It is now:\n{is}", path(&name).display()))
        .collect();
    assert!(changed.is_empty(), "{}", changed.join("\n"));
}

/// Returns the numbers of all outcomes, which are folded into the digest.
fn outcomes() -> String {
    let refused = Objection::ALL.into_iter().map(Outcome::Refused);
    [Outcome::Applied, Outcome::Duplicate, Outcome::Pending]
        .into_iter()
        .chain(refused)
        .map(|outcome| {
            assert_eq!(Outcome::from_code(outcome.code()), Some(outcome));
            format!("{:04x} {outcome:?}\n", outcome.code())
        })
        .collect()
}

#[test]
fn golden_documents_round_trip() {
    for file in all().1 {
        let bytes = unhex(&committed(&file.name));
        assert!(!bytes.is_empty(), "{}", file.name);
        assert_eq!((file.again)(&bytes).as_ref(), Some(&bytes), "{}", file.name);
    }
}

#[test]
fn a_document_with_a_byte_changed_or_missing_is_refused() {
    for file in all().1.into_iter().filter(is_small) {
        // A file of several frames is still valid if it is cut between two of them.
        let (_, rest) = envelope::open(&file.bytes, envelope::BODY_BYTES_MAX).unwrap();
        for at in 0..file.bytes.len() {
            let mut changed = file.bytes.clone();
            changed[at] ^= 1 << (at % 8);
            assert_eq!((file.again)(&changed), None, "{} at {at}", file.name);
            if rest.is_empty() && at > 0 {
                assert_eq!((file.again)(&file.bytes[..at]), None, "{} at {at}", file.name);
            }
        }
    }
}

#[test]
fn changed_body_with_valid_checksum_never_decodes_equal() {
    let mut others = 0;
    for file in all().1.into_iter().filter(is_small) {
        let (frame, _) = envelope::open(&file.bytes, envelope::BODY_BYTES_MAX).unwrap();
        for at in 0..frame.body.len() {
            for change in [1, 0x7f, 0x80, 0xff] {
                let mut body = frame.body.to_vec();
                body[at] ^= change;
                let bytes = envelope::seal(frame.kind, &body);
                if let Some(again) = (file.again)(&bytes) {
                    assert_eq!(again, bytes, "{} at {at}: one value, one text", file.name);
                    others += 1;
                }
            }
        }
    }
    assert!(others > 1_000, "{others}");
}

/// Returns whether a file is neither the log nor the snapshot, which have their own tests.
fn is_small(file: &Document) -> bool {
    !matches!(file.name.as_str(), "log.hex" | "snapshot.hex")
}

#[test]
fn the_committed_log_replays_to_the_same_outcomes_digest_and_snapshot() {
    let entries = opened(&unhex(&committed("log.hex")));
    let mut ledger = Ledger::new(golden().ledger.genesis());
    let lines: Vec<String> = entries.iter().flat_map(|entry| apply(&mut ledger, entry)).collect();
    let bytes = snapshot(&entries, &ledger);
    let story = story(&lines, &ledger, &bytes);
    assert!(story == committed("log.txt"), "log.txt has changed. It is now:\n{story}");
    assert_eq!(bytes, unhex(&committed("snapshot.hex")));
    // The rest of the log has the same result after a restart from the snapshot of an earlier
    // entry.
    for cut in [4, entries.len() / 2, entries.len() - 1] {
        let mut first = Ledger::new(ledger.genesis());
        entries[..cut].iter().for_each(|entry| drop(apply(&mut first, entry)));
        let middle = first.snapshot(&SnapshotMetadata::default());
        let (_, mut rest) = Ledger::restore(&middle, ledger.genesis()).unwrap();
        entries[cut..].iter().for_each(|entry| drop(apply(&mut rest, entry)));
        assert_eq!(snapshot(&entries, &rest), bytes, "cut at {cut}");
    }
}

#[test]
fn golden_log_accepts_and_refuses_every_command() {
    let log = golden();
    for kind in Kind::ALL {
        if kind.number() >= Kind::LogEntry.number() {
            continue;
        }
        let of_kind = |word: &str| {
            let mark = format!(" {kind:?}: {word}");
            log.lines.iter().any(|line| line.contains(&mark))
        };
        // The log never raises the level, because this program does not support the next one.
        let raises = kind == Kind::RaiseLevel;
        assert!(of_kind("Applied") || raises, "{kind:?} is never taken");
        assert!(of_kind("Refused"), "{kind:?} is never refused");
    }
    for word in ["Duplicate", "Pending"] {
        assert!(log.lines.iter().any(|line| line.ends_with(word)), "{word}");
    }
    let refused = Outcome::Refused(Objection::Level);
    assert_eq!(raised(), [Outcome::Applied, Outcome::Applied, refused]);
}

#[test]
fn signed_documents_verify() {
    let key = identity(1);
    let ticket = NodeTicket::open(&unhex(&committed("ticket.hex"))).unwrap();
    assert!(ticket.verify(&key));
    assert!(Invite::open(&unhex(&committed("invite.hex"))).unwrap().verify(&key));
    let notice = EpochNotice::open(&unhex(&committed("epoch-notice.hex"))).unwrap();
    assert!(notice.verify(&identity(2)) && !notice.verify(&key));
    let hello = Hello::open(&unhex(&committed("hello.hex"))).unwrap();
    assert!(hello.verify(End::Initiator, &FixedBytes([0xcb; 32])));
    assert!(!hello.verify(End::Responder, &FixedBytes([0xcb; 32])));
    assert!(!hello.verify(End::Initiator, &FixedBytes([0xcc; 32])));
    assert!(!ticket.verify(&hello.key));
}
