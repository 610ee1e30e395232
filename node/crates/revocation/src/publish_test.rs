//! Tests of the publisher with a real database and real keys. They read its lists as a verifier
//! does.

use std::{path::Path, sync::Mutex};

use exequatur_consensus::consensus::SharedLedger;
use exequatur_core::{
    region::{RegionId, RegionNumber},
    time::Moment,
};
use exequatur_keystore::{
    HeldKey, KeyStore as _, Outage, Purpose, SignFuture,
    software::{SoftwareConfig, SoftwareKeyStore},
};
use exequatur_ledger::{freshness::ViewCompleteness, revocation::Revocation};
use exequatur_platform::{
    blocking::BlockingPool, entropy::SystemEntropy, telemetry::metrics::Metrics,
};
use exequatur_store::{Binding, Location, LogId, OpenMode, RowKey, RowMac, create, open};
use exequatur_verify::{
    jose::{Algorithm, from_base64url, parse_object},
    status_list::{ARRAY_BYTES_MAX, LIST_SIZE, StatusReference, uri},
};
use serde_json::{Map, Value};
use tempfile::TempDir;

use super::*;
use crate::{FeedNotifier, ListLookup, view::tests::view_of};

const ISSUER: &str = "https://eu.example";
/// The seed of the lists under test, and their first decoy.
const SEED: [u8; 32] = [7; 32];
const FIRST_DECOY: u64 = 385_098;
const DAY: u64 = 86_400;

struct TestClock(Mutex<u64>);

impl Clock for TestClock {
    fn now(&self) -> UnixTime {
        UnixTime::from_seconds(*self.0.lock().unwrap())
    }

    fn monotonic(&self) -> Duration {
        Duration::from_secs(*self.0.lock().unwrap())
    }
}

/// A real signer that can be switched to fail.
struct FaultySigner {
    real: Arc<dyn Signer>,
    broken: Mutex<bool>,
    signatures: Mutex<usize>,
}

impl Signer for FaultySigner {
    fn key_id(&self) -> &KeyId {
        self.real.key_id()
    }

    fn algorithm(&self) -> Algorithm {
        self.real.algorithm()
    }

    fn public_key(&self) -> &exequatur_verify::jose::PublicKey {
        self.real.public_key()
    }

    fn sign<'a>(&'a self, message: &'a [u8]) -> SignFuture<'a> {
        if *self.broken.lock().unwrap() {
            return Box::pin(async { Err(SignError::Unavailable(Outage::BreakerOpen)) });
        }
        *self.signatures.lock().unwrap() += 1;
        self.real.sign(message)
    }
}

struct Lab {
    store: Arc<dyn Store>,
    clock: Arc<TestClock>,
    view: Arc<SharedView>,
    age: Arc<ViewAge>,
    signer: Arc<FaultySigner>,
    feed: Arc<Feed>,
    published: Arc<PublishedLists>,
    publisher: Publisher,
    _directory: TempDir,
}

impl Lab {
    async fn at(now: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let store = store(directory.path()).await;
        let clock = Arc::new(TestClock(Mutex::new(now)));
        let real = signer(directory.path());
        let signer =
            Arc::new(FaultySigner { real, broken: Mutex::new(false), signatures: Mutex::new(0) });
        let held =
            HeldKey { signer: Arc::<FaultySigner>::clone(&signer), made_at: UnixTime::default() };
        let held = [(KeyPurpose::StatusList, held)].into_iter().collect();
        let time = Arc::<TestClock>::clone(&clock);
        let ledger = SharedLedger::empty();
        let signers = Signers::new(held, ledger.clone(), RegionNumber::FIRST, time);
        let meters = Metrics::new().status_lists.clone();
        let entropy = Arc::new(SystemEntropy::default());
        let feed = Arc::new(Feed::new(ISSUER, entropy, meters.clone()).unwrap());
        let view = view_of(&ledger);
        let age = Arc::new(ViewAge::for_member(Arc::<TestClock>::clone(&clock)));
        let published = Arc::new(PublishedLists::default());
        let publisher = Publisher::new(PublisherParts {
            issuer: ISSUER.to_owned(),
            settings: watch::channel(StatusLists {
                ttl: Ttl::from_seconds(60),
                publish_every: Ttl::from_seconds(10),
            })
            .1,
            store: Arc::clone(&store),
            view: Arc::clone(&view),
            view_age: Arc::clone(&age),
            signers,
            feed: Arc::clone(&feed),
            published: Arc::clone(&published),
            meters,
            clock: Arc::<TestClock>::clone(&clock),
            blocking: Arc::new(BlockingPool),
        });
        Self { store, clock, view, age, signer, feed, published, publisher, _directory: directory }
    }

    async fn draw(&self, list_id: u64, seed: Option<[u8; 32]>) {
        let now = self.clock.now();
        let list = StatusList {
            list_id,
            log: self.store.log(),
            drawn_at: now,
            used_at: now,
            decoy_seed: seed,
            mac: RowMac::default(),
        };
        assert!(self.store.draw_status_list(list).await.unwrap());
    }

    async fn publish_at(&mut self, now: u64) {
        *self.clock.0.lock().unwrap() = now;
        self.publisher.publish().await;
    }

    fn revoke(&self, list: u64, index: u32, expires: u64) {
        let status = StatusReference { list: ListId::new(list), index };
        self.view.mark([Revocation { status, expires: UnixTime::from_seconds(expires) }]);
    }

    /// Verifies the signature of a list and returns its claims and its statuses.
    fn read(&self, list: u64) -> (Map<String, Value>, StatusArray) {
        let ListLookup::Published(published) = self.published.find(ListId::new(list)) else {
            panic!("list {list} is not published");
        };
        let text = String::from_utf8(published.body.to_vec()).unwrap();
        let (signed, signature) = text.rsplit_once('.').unwrap();
        let signature = from_base64url(signature).unwrap();
        let key = self.signer.public_key();
        assert!(key.verify(self.signer.algorithm(), signed.as_bytes(), &signature));
        let (header, payload) = signed.split_once('.').unwrap();
        let header = parse_object(&from_base64url(header).unwrap()).unwrap();
        assert_eq!(header["typ"], "statuslist+jwt");
        let payload = parse_object(&from_base64url(payload).unwrap()).unwrap();
        let list = &payload["status_list"];
        let lst = list["lst"].as_str().unwrap();
        let array = StatusArray::decode(list["bits"].as_u64().unwrap(), lst, ARRAY_BYTES_MAX);
        (payload.clone(), array.unwrap())
    }

    fn marked(&self, list: u64) -> Vec<u64> {
        let (_, array) = self.read(list);
        (0..LIST_SIZE.into()).filter(|index| array.status(*index) == Some(1)).collect()
    }

    fn signatures(&self) -> usize {
        *self.signer.signatures.lock().unwrap()
    }
}

async fn store(directory: &Path) -> Arc<dyn Store> {
    let location = Location::Sqlite { path: directory.join("region.db") };
    let binding = Binding::for_node(RegionId::new("eu-central").unwrap(), LogId(1));
    create(&location, &binding).await.unwrap();
    let store = open(&location, &binding, OpenMode::Write).await.unwrap();
    store.set_live_token_key(RowKey::new(&[1; 32]).live_token_key().unwrap());
    store
}

fn signer(directory: &Path) -> Arc<dyn Signer> {
    let config = SoftwareConfig {
        region: RegionId::new("eu-central").unwrap(),
        key_file: directory.join("keys.sealed"),
        passphrase_file: directory.join("passphrase"),
    };
    let keys = SoftwareKeyStore::initialise(config, Arc::new(SystemEntropy::default())).unwrap();
    keys.create(Purpose::StatusList, Algorithm::Es256, UnixTime::default()).unwrap()
}

#[tokio::test]
async fn list_contains_its_uri_lifetime_and_revocations() {
    let mut lab = Lab::at(1_000).await;
    lab.draw(1, None).await;
    lab.revoke(1, 5, 1_300);
    lab.revoke(2, 6, 1_300);
    lab.publish_at(1_000).await;
    let (claims, _) = lab.read(1);
    assert_eq!(claims["sub"], uri(ISSUER, ListId::new(1)));
    assert_eq!(claims["iss"], ISSUER);
    let times = ["iat", "exp", "ttl"].map(|name| claims[name].as_u64().unwrap());
    assert_eq!(times, [995, 1_300, 60]);
    assert_eq!(lab.marked(1), [5]);
    // The region does not serve a list that none of its nodes created.
    assert!(matches!(lab.published.find(ListId::new(2)), ListLookup::Unknown));
    assert_eq!(lab.published.ids(), [ListId::new(1)]);
}

/// A region that is cut off continues to sign, but does not know what other regions revoke.
#[tokio::test]
async fn every_signed_list_carries_its_as_of_time() {
    let mut lab = Lab::at(1_000).await;
    lab.draw(1, None).await;
    let confirmed = |lab: &Lab, seconds| {
        let at = Duration::from_secs(seconds);
        lab.age.marked(ViewCompleteness::Probe(Moment { boottime: at, wall: at }));
    };
    let says = |lab: &Lab| {
        let (claims, _) = lab.read(1);
        // `iat` is 5 s before the signature.
        (claims["iat"].as_u64().unwrap() + 5, claims.get("as_of").and_then(Value::as_u64))
    };
    lab.publish_at(1_000).await;
    assert_eq!(says(&lab), (1_000, None), "no other region was asked yet");
    confirmed(&lab, 1_005);
    lab.publish_at(1_010).await;
    assert_eq!(says(&lab), (1_010, Some(1_005)));
    lab.publish_at(1_070).await;
    assert_eq!(says(&lab), (1_070, Some(1_005)));
    lab.revoke(1, 5, 1_300);
    lab.publish_at(1_080).await;
    assert_eq!(says(&lab), (1_080, Some(1_005)));
    confirmed(&lab, 1_064);
    lab.publish_at(1_090).await;
    assert_eq!(says(&lab), (1_080, Some(1_005)), "it is signed when it is due");
    confirmed(&lab, 1_095);
    lab.publish_at(1_100).await;
    assert_eq!(says(&lab), (1_100, Some(1_095)), "it lags by a `ttl` when the region is back");
    confirmed(&lab, 1_150);
    lab.publish_at(1_150).await;
    assert_eq!(says(&lab), (1_100, Some(1_095)));
    lab.publish_at(1_160).await;
    assert_eq!(says(&lab), (1_160, Some(1_150)));
}

#[tokio::test]
async fn a_list_gets_its_age_without_waiting_for_the_next_publication() {
    let mut lab = Lab::at(1_000).await;
    lab.draw(1, None).await;
    lab.publish_at(1_000).await;
    let list = ListId::new(1);
    assert!(matches!(lab.published.find_dated(list).await, ListLookup::Undated));
    let settings = *lab.publisher.parts.settings.borrow();
    let settings = StatusLists { publish_every: Ttl::from_seconds(86_400), ..settings };
    lab.publisher.parts.settings = watch::channel(settings).1;
    let dated = async {
        let at = Duration::from_secs(999);
        lab.age.marked(ViewCompleteness::Probe(Moment { boottime: at, wall: at }));
        loop {
            if let ListLookup::Published(found) = lab.published.find_dated(list).await {
                return found.as_of;
            }
        }
    };
    tokio::select! {
        never = lab.publisher.run() => match never {},
        as_of = tokio::time::timeout(Duration::from_secs(120), dated) => {
            assert_eq!(as_of.unwrap(), Some(UnixTime::from_seconds(999)));
        }
    }
}

#[tokio::test]
async fn only_changed_or_due_lists_are_signed() {
    let mut lab = Lab::at(1_000).await;
    lab.draw(1, None).await;
    lab.draw(2, None).await;
    lab.publish_at(1_000).await;
    assert_eq!(lab.signatures(), 2);
    lab.publish_at(1_010).await;
    assert_eq!(lab.signatures(), 2);
    lab.revoke(2, 6, 1_300);
    lab.publish_at(1_020).await;
    assert_eq!(lab.signatures(), 3);
    // The first list is as old as its `ttl`, the second is not.
    lab.publish_at(1_060).await;
    assert_eq!(lab.signatures(), 4);
    // After the clock was set back, no list may contain a time in the future.
    lab.publish_at(1_030).await;
    assert_eq!(lab.signatures(), 5);
    assert_eq!(lab.read(1).0["iat"], 1_025);
}

#[tokio::test]
async fn a_requested_publication_signs_lists_that_are_not_due() {
    let mut lab = Lab::at(1_000).await;
    lab.draw(1, None).await;
    lab.publish_at(1_000).await;
    lab.age.marked(ViewCompleteness::Probe(Moment {
        boottime: Duration::ZERO,
        wall: Duration::from_secs(7),
    }));
    lab.publisher.publish_all().await;
    assert_eq!(lab.signatures(), 2);
    assert_eq!(lab.read(1).0["as_of"], 7);
}

#[tokio::test]
async fn a_list_that_another_node_has_created_is_published_at_once() {
    let mut lab = Lab::at(1_000).await;
    lab.draw(1, None).await;
    lab.publish_at(1_000).await;
    lab.publisher.publish_new().await;
    assert_eq!(lab.signatures(), 1);
    lab.draw(2, None).await;
    lab.publisher.publish_new().await;
    assert_eq!(lab.published.ids(), [1, 2].map(ListId::new));
}

#[tokio::test]
async fn marks_stay_for_as_long_as_the_list_lives() {
    let mut lab = Lab::at(1_000).await;
    lab.draw(1, None).await;
    lab.revoke(1, 5, 1_300);
    lab.publish_at(1_000).await;
    lab.view.purge(UnixTime::from_seconds(2_000));
    assert!(lab.view.current().is_empty());
    lab.publish_at(2_000).await;
    assert_eq!(lab.marked(1), [5]);
    let last = 1_000 + u64::from(ALIVE.seconds());
    lab.publish_at(last).await;
    assert_eq!(lab.marked(1), [5]);
    lab.publish_at(last + 1).await;
    assert!(matches!(lab.published.find(ListId::new(1)), ListLookup::Unknown));
}

#[tokio::test]
async fn decoys_accumulate_and_stay_set() {
    let mut lab = Lab::at(DAY).await;
    lab.draw(1, Some(SEED)).await;
    lab.publish_at(DAY).await;
    let first = lab.marked(1);
    assert_eq!(first.len(), 624);
    assert!(first.contains(&FIRST_DECOY));
    lab.revoke(1, 5, DAY + 900);
    lab.publish_at(DAY + 600).await;
    let later = lab.marked(1);
    assert_eq!(later.len(), 667 + 1);
    assert!(first.iter().all(|index| later.contains(index)) && later.contains(&5));
}

#[tokio::test]
async fn node_that_starts_later_marks_only_recent_decoys() {
    let mut lab = Lab::at(DAY).await;
    lab.draw(1, Some(SEED)).await;
    // Another node starts an hour later, while the list is in use.
    lab.store.use_status_list(1, UnixTime::from_seconds(DAY + 3_600)).await.unwrap();
    lab.publisher.started = UnixTime::from_seconds(DAY + 3_600);
    lab.publish_at(DAY + 3_600).await;
    let seed = DecoySeed::new(&SEED);
    let recent = seed.marked(3_600) - seed.marked(3_600 - u64::from(REMEMBERED.seconds()));
    assert_eq!(lab.marked(1).len(), recent);
    assert!(!lab.marked(1).contains(&FIRST_DECOY));
}

#[tokio::test]
async fn while_the_key_fails_the_last_publication_is_served() {
    let mut lab = Lab::at(1_000).await;
    lab.draw(1, None).await;
    lab.publish_at(1_000).await;
    *lab.signer.broken.lock().unwrap() = true;
    lab.draw(2, None).await;
    lab.revoke(1, 5, 1_300);
    lab.publish_at(5_000).await;
    assert_eq!(lab.read(1).0["iat"], 995);
    assert!(matches!(lab.published.find(ListId::new(2)), ListLookup::Unsigned));
    *lab.signer.broken.lock().unwrap() = false;
    lab.publish_at(5_010).await;
    assert_eq!(lab.marked(1), [5]);
    assert!(lab.marked(2).is_empty());
}

#[tokio::test]
async fn signing_stops_while_the_database_lock_is_uncertain() {
    let mut lab = Lab::at(1_000).await;
    let age = Arc::new(ViewAge::for_database_holder(Arc::<TestClock>::clone(&lab.clock)));
    lab.publisher.parts.view_age = Arc::clone(&age);
    lab.draw(1, None).await;
    lab.publish_at(1_000).await;
    age.lost();
    lab.publish_at(1_100).await;
    assert_eq!(lab.read(1).0["iat"], 995);
    age.held(lab.clock.moment());
    lab.publish_at(1_100).await;
    assert_eq!(lab.read(1).0["iat"], 1_095);
}

#[tokio::test]
async fn feed_advances_only_after_all_lists_are_published() {
    let mut lab = Lab::at(1_000).await;
    lab.draw(1, None).await;
    let mut notifier =
        FeedNotifier::new(Arc::clone(&lab.view), Arc::clone(&lab.age), Arc::clone(&lab.feed));
    lab.revoke(1, 5, 1_300);
    notifier.poll(true);
    let begins_with = async |feed: &Arc<Feed>| {
        let client = exequatur_policy::client::ClientId::new("api");
        let mut pieces = Box::pin(feed.follow(&client, None).unwrap());
        let piece = futures_util::StreamExt::next(&mut pieces).await.unwrap();
        String::from_utf8(piece.to_vec()).unwrap()
    };
    *lab.signer.broken.lock().unwrap() = true;
    lab.publish_at(1_000).await;
    assert!(begins_with(&lab.feed).await.contains("\"index\":5"));
    *lab.signer.broken.lock().unwrap() = false;
    lab.publish_at(1_010).await;
    let text = begins_with(&lab.feed).await;
    assert!(text.contains("event: reset") && !text.contains("\"index\":5"), "{text}");
    lab.feed.replaced();
    lab.publish_at(1_020).await;
    assert!(begins_with(&lab.feed).await.contains("event: reset"));
}
