//! Tests with a real database and writer. The tests of the program have archives and several regions.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_admin_api::{Intent, RecordedAction, Recorder};
use exequatur_audit::{Action, AuthorizedToken, LegalHold, PersonalData, Pruning};
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_exchange::seal::{ReaderKey, Versions};
use exequatur_issuance::audit::{faulty::FaultyStore, open_log};
use exequatur_ledger::FinalHead;
use exequatur_platform::seams::Seams;
use exequatur_policy::{
    config::{AuditStream, OnLoss, StreamFormat, StreamTarget},
    operator::Operator,
};
use exequatur_store::{
    DatabaseLogs, Head, LogId, StoreError, StreamPosition, read_records, verify,
};
use exequatur_verify::jose::base64_padded;
use tokio::task::JoinSet;

use super::*;
use crate::{archives::Archiver, no_names::NoNames};

const DAY: Ttl = Ttl::from_seconds(86_400);
const ISSUER: &str = "https://login.example";

const fn at(seconds: u64) -> UnixTime {
    UnixTime::from_seconds(seconds)
}

struct Lab(
    Pruner,
    Arc<FaultyStore>,
    Arc<Anchors>,
    #[expect(dead_code, reason = "it ends the writer")] JoinSet<()>,
);

/// Stands for the ledger.
#[derive(Default)]
struct Anchors(Mutex<BTreeMap<LogId, Head>>);

impl TrustedHeads for Anchors {
    fn anchored(&self) -> BTreeMap<LogId, Head> {
        self.0.lock().unwrap().clone()
    }
}

impl Lab {
    /// Returns a log of two tiles and a bit. Record `n` is from the second `n`, and of the user `n % 100`.
    async fn new() -> Self {
        Self::with(token).await
    }

    async fn with(record: impl Fn(u64) -> AuditRecord) -> Self {
        let database = FaultyStore::new().await;
        let store = Arc::clone(&database) as Arc<dyn Store>;
        let seams = Seams::system();
        let keys = Versions::only(ReaderKey::new(&[2; 32]));
        let (audit, writer) = open_log(Arc::clone(&store), seams.entropy, keys).await.unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { writer.run().await.unwrap() });
        for n in 0..520 {
            audit.record_only(&record(n)).await.unwrap();
        }
        let streams = Vec::new();
        let archives = Vec::new();
        let on_loss = OnLoss::Continue;
        let settings = Audit {
            keep: DAY,
            requests: DAY,
            changes: DAY,
            minimum: None,
            heartbeat: None,
            on_loss,
            streams,
            archives,
            guests: BTreeMap::new(),
        };
        let persons = Arc::new(NoNames);
        let past = Some(at(600).plus(DAY));
        assert_eq!(store.retention().pack(at(9_000)).await, Ok(2));
        let anchors = Arc::new(Anchors::default());
        let heads = Arc::clone(&anchors) as Arc<dyn TrustedHeads>;
        let pruner = Pruner { store, audit, heads, clock: seams.clock, persons, settings, past };
        let lab = Self(pruner, database, anchors, tasks);
        lab.finalise().await;
        lab
    }

    /// Returns the proof that an operator's action has begun.
    async fn action(&self) -> RecordedAction {
        let Seams { clock, entropy, .. } = Seams::system();
        let recorder = Recorder::new(self.0.audit.clone(), clock, entropy, None);
        let keep = |action| std::future::ready(Ok(action));
        recorder.act(&Operator::node("ops"), Intent::new(Action::Hold, None), keep).await.unwrap()
    }

    /// Does what the sealer and the witnesses do.
    async fn finalise(&self) {
        let anchor = self.0.audit.head();
        self.2.0.lock().unwrap().insert(self.0.store.log(), anchor);
        self.save_checkpoint(anchor).await;
    }

    async fn save_checkpoint(&self, Head { size, root }: Head) {
        let root = base64_padded(&root);
        let note = format!("test/1/{}\n{size}\n{root}\n", self.0.store.log().0);
        let head = FinalHead { size, anchored_at: at(0), note };
        self.0.store.keep_final_head(head, at(0)).await.unwrap();
    }

    /// Prunes, and checks that nothing is deleted before its record is final.
    async fn prune(&self) -> Result<u64, RetentionError> {
        self.prune_until(self.finalise()).await
    }

    /// Prunes, and runs `then` once the deletion is recorded.
    async fn prune_until(&self, then: impl Future<Output = ()>) -> Result<u64, RetentionError> {
        let audit = &self.0.audit;
        let archives = self.archiver();
        let before = self.remaining().await;
        let size = audit.head().size;
        let mut log = audit.clone();
        let witnesses = async {
            while log.head().size == size && log.changed().await {}
            assert_eq!(self.remaining().await, before);
            then.await;
            std::future::pending().await
        };
        tokio::select! {
            pruned = self.0.prune(&archives) => pruned,
            never = witnesses => never,
        }
    }

    fn archiver(&self) -> Archiver {
        let Pruner { store, clock, .. } = &self.0;
        Archiver {
            archives: Vec::new(),
            store: Arc::clone(store),
            region: RegionId::new("eu").unwrap(),
            directory: ".".into(),
            secrets: ".".into(),
            public_files: [].into(),
            proxy: None,
            clock: Arc::clone(clock),
            heads: Arc::new(BTreeMap::<LogId, Head>::new()),
            keys: Box::new(|| Box::pin(async { Err("there is no archive".to_owned()) })),
        }
    }

    async fn deleted(&self) -> Vec<(u64, u64)> {
        let verified = verify(self.0.store.as_ref(), None).await.unwrap();
        verified.deleted.iter().map(|range| (range.start, range.end)).collect()
    }

    /// Returns how many records of [`Lab::new`] are left, also in a database that does not verify.
    async fn remaining(&self) -> Result<usize, StoreError> {
        let store = self.0.store.as_ref();
        read_records(&DatabaseLogs(store), store.log(), 0..520).await.map(|left| left.len())
    }

    /// Returns the records after those of [`Lab::new`].
    async fn later_records(&self) -> String {
        let store = self.0.store.as_ref();
        let records = read_records(&DatabaseLogs(store), store.log(), 520..600).await.unwrap();
        records
            .iter()
            .map(|stored| String::from_utf8_lossy(&stored.sealed.record).into_owned())
            .collect()
    }
}

fn token(n: u64) -> AuditRecord {
    token_of(n, None)
}

/// Returns the record of a token that the region has issued as the stand-in of `home`, or for itself.
fn token_of(n: u64, home: Option<RegionId>) -> AuditRecord {
    let text = |text: &str| text.to_owned();
    let token = AuthorizedToken {
        token_id: n.to_string(),
        home,
        client: if n < 100 { "first" } else { "later" }.into(),
        resource: text("orders"),
        form: None,
        scope: String::new(),
        kid: None,
        signing_input_sha256: String::new(),
        parent_sha256: None,
        parent_token_id: None,
        txn: None,
        actor_sha256: None,
        refreshed: false,
        provider: None,
        tenant: None,
        service: false,
        border: None,
        claims: vec![text("roles")],
        rules: Vec::new(),
        expires: at(n),
        stale: false,
        policy_sha256: String::new(),
    };
    let personal = PersonalData {
        issuer: text(ISSUER),
        subject: format!("user-{}", n % 100),
        regional_subject: format!("pseudonym-{}", n % 100),
        actor: None,
        guest: None,
        began: None,
    };
    AuditRecord::new(at(n), None, Event::TokenAuthorized(token.into()))
        .with_personal(Some(personal))
}

fn hold(from: u64, to: u64, client: Option<&str>) -> LegalHold {
    LegalHold { from: at(from), to: Some(at(to)), client: client.map(str::to_owned) }
}

#[tokio::test]
async fn records_are_deleted_unless_they_are_held_or_not_streamed() {
    let mut lab = Lab::new().await;
    let name = "soc".to_owned();
    let to = StreamTarget::File("soc".to_owned());
    let format = StreamFormat::Json;
    lab.0.settings.streams.push(AuditStream {
        name,
        to,
        format,
        events: None,
        jurisdiction: None,
        withheld: [].into(),
    });
    let store = Arc::clone(&lab.0.store);
    let log = lab.0.store.log();
    store.move_stream("soc", None, StreamPosition::new(log, 511)).await.unwrap();
    set_hold(&lab.action().await, lab.0.store.as_ref(), "case", Some(hold(90, 110, Some("later"))))
        .await
        .unwrap();
    assert_eq!(lab.prune().await.unwrap(), 245);
    assert_eq!(lab.deleted().await, [(0, 100), (111, 256)]);
    assert!(
        lab.later_records()
            .await
            .contains(r#""records":[{"start":0,"end":100},{"start":111,"end":256}]"#)
    );

    store.move_stream("soc", Some(511), StreamPosition::new(log, 512)).await.unwrap();
    set_hold(&lab.action().await, lab.0.store.as_ref(), "case", None).await.unwrap();
    assert_eq!(lab.0.erase_expired().await.unwrap(), 11 + 256 + 8);
    assert_eq!(lab.prune().await.unwrap(), 11 + 256);
    assert_eq!((lab.deleted().await, lab.prune().await.unwrap()), (vec![(0, 512)], 0));
}

#[tokio::test]
async fn nothing_goes_while_the_clocks_differ_or_the_log_is_not_the_regions() {
    let mut lab = Lab::new().await;
    let past = lab.0.past.take();
    assert!(matches!(lab.prune().await, Err(RetentionError::Clock)));
    assert!(matches!(lab.0.erase_expired().await, Err(RetentionError::Clock)));
    lab.0.settings.minimum = Some(DAY);

    lab.0.past = past;
    let other = Head { size: 520, root: [1; 32] };
    lab.2.0.lock().unwrap().insert(lab.0.store.log(), other);
    let recorded = lab.later_records().await;
    assert!(matches!(lab.prune().await, Err(RetentionError::Mismatch(_))));
    assert_eq!((lab.deleted().await, lab.later_records().await), (Vec::new(), recorded));
    assert!(!lab.later_records().await.contains("records_pruned"));
}

#[tokio::test]
async fn a_backdated_record_is_not_deleted_and_false_columns_delete_nothing() {
    let mut lab = Lab::new().await;
    let log = lab.0.store.log();
    lab.0.past = Some(at(100).plus(DAY));
    lab.1
        .execute("UPDATE audit_tile SET requests_since = 0, newest = 0, times = zeroblob(2048)")
        .await;
    let genuine = lab.1.forge(log, 300, br#"{"at":1,"event":"refused"}"#.to_vec()).await;
    assert!(matches!(lab.prune().await, Err(RetentionError::Mismatch(_))));
    lab.1.forge(log, 300, genuine).await;
    assert_eq!(lab.prune().await.unwrap(), 100);
    let left = read_records(&DatabaseLogs(lab.0.store.as_ref()), log, 0..520).await.unwrap();
    assert_eq!(Vec::from_iter(left.iter().map(|record| record.seq)), Vec::from_iter(100..520));
}

#[tokio::test]
async fn a_forged_checkpoint_does_not_replace_the_anchor() {
    let lab = Lab::new().await;
    lab.save_checkpoint(Head { size: 1_000_000, root: [1; 32] }).await;
    let unanchored = async {
        // The looks of the node and this reader take turns, so the node has seen the forged row.
        for _ in 0..20 {
            assert_eq!(lab.remaining().await, Ok(520));
        }
        lab.finalise().await;
    };
    assert_eq!(lab.prune_until(unanchored).await.unwrap(), 512);

    let lab = Lab::new().await;
    lab.2.0.lock().unwrap().clear();
    assert_eq!(lab.prune().await.unwrap(), 0, "only anchored records are deleted");
}

#[tokio::test]
async fn the_log_of_another_node_is_pruned_only_under_its_last_checkpoint() {
    let mut lab = Lab::new().await;
    let log = lab.0.store.log();
    let own = Arc::clone(&lab.0.store);
    lab.1.execute("UPDATE final_head SET size = 300").await;
    // The deletion is still recorded in the same log, which does not matter to the choice of records.
    lab.0.store = lab.1.for_node(LogId(2));
    let archives = lab.archiver();
    let mut writer = lab.0.audit.clone();
    let size = writer.head().size;
    let recorded = async { while writer.head().size == size && writer.changed().await {} };
    tokio::select! {
        pruned = lab.0.prune(&archives) => panic!("{pruned:?}"),
        () = recorded => {}
    }
    let records = read_records(&DatabaseLogs(own.as_ref()), log, size..size + 1).await.unwrap();
    let pruning = Pruning::read(&records[0].sealed.record).unwrap();
    assert_eq!((pruning.records.len(), pruning.records.first()), (1, Some(&(0..256))));
}

#[tokio::test]
async fn a_record_stays_as_long_as_its_predecessor_is_too_young() {
    // The clock was ahead for two records, of which one ends a tile.
    let mut lab = Lab::with(|n| token(if n == 9 || n == 255 { 5_000 } else { n })).await;
    assert_eq!(lab.prune().await.unwrap(), 508);
    assert_eq!(lab.deleted().await, [(0, 9), (11, 255), (257, 512)]);
    assert_eq!(lab.prune().await.unwrap(), 0);
    lab.0.past = Some(at(5_001).plus(DAY));
    assert_eq!((lab.prune().await.unwrap(), lab.deleted().await), (4, vec![(0, 512)]));
}

#[tokio::test]
async fn a_hold_is_never_replaced_or_invented() {
    let lab = Lab::new().await;
    let store = lab.0.store.as_ref();
    set_hold(&lab.action().await, store, "case", Some(hold(1, 2, None))).await.unwrap();
    for (name, hold, expected) in [
        ("case", Some(hold(1, 1, None)), "exists"),
        ("other", None, "has no hold `other`"),
        ("other", Some(hold(2, 1, None)), "ends before it begins"),
        ("other", Some(hold(1, 2, Some("a\nb"))), "one line"),
        ("an other", Some(hold(1, 2, None)), "letters"),
    ] {
        let error = set_hold(&lab.action().await, store, name, hold).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(
        legal_holds(store).await.unwrap().by_name,
        [("case".to_owned(), hold(1, 2, None))].into()
    );
}

#[tokio::test]
async fn records_of_another_regions_users_end_with_the_periods_that_it_has_approved() {
    use exequatur_policy::agreement::Keeping;

    let is_guest = |n: u64| n % 100 == 3;
    let home = |n: u64| is_guest(n).then(|| RegionId::new("ap").unwrap());
    let mut lab = Lab::with(|n| token_of(n, home(n))).await;
    let long = Ttl::from_seconds(30 * DAY.seconds());
    let settings = &mut lab.0.settings;
    settings.keep = long;
    settings.requests = long;
    settings.changes = long;
    let approved = Keeping {
        keep: DAY.seconds(),
        requests: 3 * DAY.seconds(),
        changes: long.seconds(),
        ..Keeping::BASIC
    };
    settings.guests.insert("ap".to_owned(), approved);
    let store = Arc::clone(&lab.0.store);
    let without_person = async || {
        let mut erased = Vec::new();
        for seq in 0..520 {
            let page = store.audit_page(seq, 1).await.unwrap();
            erased.extend(page[0].sealed.personal.is_none().then_some(seq));
        }
        erased
    };

    lab.0.past = Some(at(300).plus(DAY));
    lab.0.erase_expired().await.unwrap();
    assert_eq!(without_person().await, [3, 103, 203]);
    lab.0.past = Some(at(600).plus(DAY));
    lab.0.erase_expired().await.unwrap();
    assert_eq!(without_person().await, [3, 103, 203, 303, 403, 503]);
    assert_eq!(lab.prune().await.unwrap(), 0);

    lab.0.past = Some(at(600 + 3 * 86_400));
    assert_eq!(lab.prune().await.unwrap(), 6);
    let content = store.tile(store.log(), 0).await.unwrap().content;
    let entries = content.entries().unwrap();
    assert!(entries[3].record().is_none() && entries[4].record().is_some());
}
