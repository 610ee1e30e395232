//! Tests of the key ring with real keys that the ledger does not know yet. The tests of faults
//! rotate the keys of a whole region.

use exequatur_keystore::software::{SoftwareConfig, SoftwareKeyStore};
use exequatur_platform::{clock::testing::HandClock, entropy::SystemEntropy};
use tempfile::TempDir;

use super::*;

const EVERY: Ttl = Ttl::from_seconds(30 * 86_400);
const OVERLAP: Ttl = Ttl::from_seconds(7_200);
const PLAN: [(Purpose, Algorithm); 1] = [(Purpose::AccessToken, Algorithm::Es256)];
const PURPOSE: KeyPurpose = KeyPurpose::AccessToken;

/// Returns an empty key ring.
fn signers(clock: &Arc<HandClock>) -> Signers {
    let ledger = SharedLedger::empty();
    let region = RegionNumber::FIRST;
    let clock = Arc::<HandClock>::clone(clock);
    Signers::new(HeldKeys::default(), ledger, region, clock)
}

struct Lab {
    store: SoftwareKeyStore,
    clock: Arc<HandClock>,
    signers: Signers,
    _directory: TempDir,
}

impl Lab {
    /// Creates a region with its first key and the spare key.
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let config = SoftwareConfig {
            region: exequatur_core::region::RegionId::new("eu-central").unwrap(),
            key_file: directory.path().join("keys"),
            passphrase_file: directory.path().join("passphrase"),
        };
        let entropy = Arc::new(SystemEntropy::default());
        let store = SoftwareKeyStore::initialise(config, entropy).unwrap();
        let clock = Arc::new(HandClock::default());
        for _ in 0..2 {
            store.create(Purpose::AccessToken, Algorithm::Es256, clock.now()).unwrap();
        }
        let signers = signers(&clock);
        let lab = Self { store, clock, signers, _directory: directory };
        let made = lab.poll();
        assert!(matches!(made[..], [KeyChange::Made(PURPOSE, _), KeyChange::Made(PURPOSE, _)]));
        lab
    }

    fn ring(&self) -> &KeyRing {
        self.signers.ring()
    }

    fn signing(&self) -> KeyId {
        self.ring().signing(PURPOSE).unwrap().0
    }

    /// Returns the ids of all keys, oldest first.
    fn kids(&self) -> Vec<KeyId> {
        self.ring().list().into_iter().map(|(_, kid, _)| kid).collect()
    }

    fn poll(&self) -> Vec<KeyChange> {
        self.ring().replace(HeldKeys::read(&self.store, [Purpose::AccessToken]).unwrap())
    }

    fn pass(&self, seconds: u32) {
        self.clock.pass(std::time::Duration::from_secs(seconds.into()));
    }
}

#[test]
fn empty_looking_key_store_changes_no_keys() {
    let lab = Lab::new();
    let before = lab.signing();
    assert_eq!(lab.ring().replace(HeldKeys::default()), []);
    assert_eq!(lab.signing(), before);
    assert_eq!(lab.ring().rotation_plan(&PLAN, EVERY, OVERLAP), RotationPlan::default());
    assert_eq!(
        signers(&lab.clock).ring().rotation_plan(&PLAN, EVERY, OVERLAP),
        RotationPlan::default()
    );
}

#[test]
fn future_dated_key_counts_from_first_sight() {
    let lab = Lab::new();
    let seen = lab.clock.now();
    let year = seen.plus(Ttl::from_seconds(365 * 86_400));
    lab.store.create(Purpose::AccessToken, Algorithm::Es256, year).unwrap();
    lab.poll();
    lab.pass(60);
    lab.poll();
    let held = lab.ring().held.load();
    assert_eq!(lab.ring().kept(&held, PURPOSE).nth(2).unwrap().0.made_at, seen);
}

#[test]
fn successor_is_the_longest_published_key() {
    let lab = Lab::new();
    lab.store.create(Purpose::AccessToken, Algorithm::Es256, lab.clock.now()).unwrap();
    lab.poll();
    let kids: Vec<_> = lab.kids().iter().map(|kid| thumbprint(kid.as_str()).unwrap()).collect();
    for (ended, next) in [(0, 1), (1, 2), (2, 1)] {
        let successor = lab.ring().successor(PURPOSE, kids[ended]);
        assert_eq!(successor, Some(kids[next]), "{ended}");
    }
    assert_eq!(lab.ring().successor(KeyPurpose::Response, kids[0]), None);
}

#[test]
fn unused_key_verifies_until_it_is_ended() {
    let lab = Lab::new();
    let purpose = KeyPurpose::AccessTokenRs256;
    let now = lab.clock.now();
    let key = lab.store.create(Purpose::AccessTokenRs256, Algorithm::Rs256, now).unwrap();
    let kid = key.key_id().clone();
    assert_eq!(lab.poll(), [KeyChange::Made(purpose, kid.clone())]);
    lab.pass(EVERY.seconds());
    assert_eq!(lab.ring().rotation_plan(&PLAN, EVERY, OVERLAP), RotationPlan::default());
    assert!(lab.ring().verifying_token(kid.as_str()).is_some());
    assert!(lab.ring().verifying(KeyPurpose::Response, kid.as_str()).is_none());
    assert!(lab.signers.for_key_id(&kid).is_some(), "a request that was decided before is signed");
    lab.store.destroy(&kid).unwrap();
    assert_eq!(lab.poll(), [KeyChange::Destroyed(kid.clone())]);
    assert!(lab.ring().verifying_token(kid.as_str()).is_none());
    assert!(lab.signers.for_key_id(&kid).is_none());
}
