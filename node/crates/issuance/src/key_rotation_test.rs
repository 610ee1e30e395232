//! Tests of several rotators with one database. The ledger is empty, and a key is due because the only
//! one counts as revoked.

use std::collections::BTreeSet;

use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_exchange::seal::ReaderKey;
use exequatur_fixtures::region::RegionFiles;
use exequatur_keystore::software::{SoftwareConfig, SoftwareKeyStore};
use exequatur_platform::clock::{Clock, testing::HandClock};
use futures_util::future::join_all;
use tempfile::TempDir;

use super::*;
use crate::{
    audit::{PersonalKeys, faulty::FaultyStore, open_log},
    keyring::Signers,
};

const PURPOSE: Purpose = Purpose::Response;
const MACHINES: usize = 3;

struct Region {
    rotators: Vec<KeyRotator>,
    clock: Arc<HandClock>,
    revoked: BTreeSet<KeyThumbprint>,
    _directory: TempDir,
}

impl Region {
    /// Creates three machines that are spread over this number of key stores.
    async fn new(key_stores: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let clock = Arc::new(HandClock::default());
        let seams = Seams::with_clock(Arc::<HandClock>::clone(&clock));
        let database: Arc<dyn Store> = FaultyStore::new().await;
        let personal = PersonalKeys::only(ReaderKey::new(&[7; 32]));
        // Without its writer the log refuses records at once, which does not stop a rotation.
        let (audit, _) =
            open_log(Arc::clone(&database), Arc::clone(&seams.entropy), personal).await.unwrap();
        let mut stores: Vec<Arc<dyn KeyStore>> = Vec::new();
        let mut revoked = BTreeSet::new();
        for number in 0..key_stores {
            let config = SoftwareConfig {
                region: RegionId::new("eu-central").unwrap(),
                key_file: directory.path().join(format!("keys-{number}")),
                passphrase_file: directory.path().join(format!("passphrase-{number}")),
            };
            let store = SoftwareKeyStore::initialise(config, Arc::clone(&seams.entropy)).unwrap();
            let first = store.create(PURPOSE, Algorithm::Es256, clock.now()).unwrap();
            revoked.insert(thumbprint(first.key_id().as_str()).unwrap());
            stores.push(Arc::new(store));
        }
        let (_, settings) = watch::channel(Arc::new(RegionFiles::minimal().compile().settings));
        let rotators = stores.iter().cycle().take(MACHINES).map(|store| {
            let held = HeldKeys::read(store.as_ref(), [PURPOSE]).unwrap();
            let time = Arc::clone(&seams.clock);
            let signers = Signers::new(held, SharedLedger::empty(), RegionNumber::FIRST, time);
            signers.ring().set_revoked(revoked.clone());
            KeyRotator::new(
                Arc::clone(signers.ring()),
                audit.clone(),
                Arc::clone(&database),
                Arc::clone(store),
                settings.clone(),
                &seams,
            )
        });
        let rotators = rotators.collect();
        Self { rotators, clock, revoked, _directory: directory }
    }

    /// Returns the number of new keys in the key store of each machine.
    fn new_keys(&self) -> Vec<usize> {
        let is_new = |kid: &KeyId| !self.revoked.contains(&thumbprint(kid.as_str()).unwrap());
        let count = |rotator: &KeyRotator| {
            let held = rotator.store.held(PURPOSE).unwrap();
            held.iter().filter(|key| is_new(key.signer.key_id())).count()
        };
        self.rotators.iter().map(count).collect()
    }
}

/// Lets the machines look at the same time, until each can have had the lease.
async fn poll_together(rotators: &[KeyRotator]) {
    for _ in 0..MACHINES {
        // Two machines may destroy the revoked key at once, and one then finds the key file locked.
        let _ = join_all(rotators.iter().map(KeyRotator::poll)).await;
    }
}

#[tokio::test]
async fn machines_that_start_together_make_one_key() {
    let region = Region::new(1).await;
    poll_together(&region.rotators).await;
    assert_eq!(region.new_keys(), [1; MACHINES]);
}

#[tokio::test]
async fn operators_on_several_machines_make_one_key_until_the_ledger_has_it() {
    let region = Region::new(1).await;
    let (first, others) = region.rotators.split_first().unwrap();
    let turn = first.begin_turn(KeyPurpose::Response, Duration::ZERO).await.unwrap();
    for other in others {
        let refused = other.begin_turn(KeyPurpose::Response, Duration::ZERO).await;
        assert!(matches!(refused, Err(TurnError::Busy)));
    }
    region.clock.pass(Duration::from_secs(1));
    let made = first.store.create(PURPOSE, Algorithm::Es256, region.clock.now()).unwrap();
    first.end_turn(turn, Duration::ZERO).await;
    for other in others {
        let refused = other.begin_turn(KeyPurpose::Response, Duration::ZERO).await;
        assert!(
            matches!(refused, Err(TurnError::Unpublished(kid)) if kid == made.key_id().as_str())
        );
    }
}

#[tokio::test]
async fn machine_with_an_outdated_plan_makes_no_second_key() {
    let region = Region::new(1).await;
    let plans: Vec<_> = region.rotators.iter().map(KeyRotator::rotation_plan).collect();
    for (rotator, plan) in region.rotators.iter().zip(plans) {
        assert_eq!(plan.due, [DueKey { purpose: KeyPurpose::Response, is_urgent: true }]);
        assert_eq!(rotator.make_due(plan.due).await.unwrap(), Progress::Done);
    }
    assert_eq!(region.new_keys(), [1; MACHINES]);
}

#[tokio::test]
async fn one_machine_takes_over_from_a_holder_that_is_down() {
    let region = Region::new(1).await;
    let (down, others) = region.rotators.split_first().unwrap();
    let _held = down.lease.acquire(ROUTINE_PATIENCE).await.unwrap().unwrap();
    for rotator in others {
        assert_eq!(rotator.poll().await.unwrap(), Progress::Waiting);
    }
    assert_eq!(region.new_keys(), [0; MACHINES]);
    region.clock.pass(URGENT_PATIENCE);
    poll_together(others).await;
    assert_eq!(region.new_keys(), [1; MACHINES]);
}

#[tokio::test]
async fn routine_rotation_waits_for_a_slow_key_store() {
    let region = Region::new(1).await;
    let (slow, other) = region.rotators.first().zip(region.rotators.last()).unwrap();
    let routine = || vec![DueKey { purpose: KeyPurpose::Response, is_urgent: false }];
    let held = slow.lease.acquire(ROUTINE_PATIENCE).await.unwrap().unwrap();
    assert_eq!(other.make_due(routine()).await.unwrap(), Progress::Waiting);
    region.clock.pass(MAKE_MAX);
    assert_eq!(other.make_due(routine()).await.unwrap(), Progress::Waiting);
    region.clock.pass(ANSWER_MAX);
    let _taken_over = other.lease.acquire(ROUTINE_PATIENCE).await.unwrap().unwrap();
    // The first holder cannot free the lease of the second.
    slow.lease.release(held).await;
    assert!(slow.lease.acquire(ROUTINE_PATIENCE).await.unwrap().is_none());
}

#[tokio::test]
async fn each_separate_key_store_gets_a_key() {
    let region = Region::new(MACHINES).await;
    poll_together(&region.rotators).await;
    assert_eq!(region.new_keys(), [1; MACHINES]);
}

#[tokio::test]
async fn a_key_that_cannot_be_created_is_a_fault_until_any_machine_creates_it() {
    let region = Region::new(1).await;
    let (failing, other) = region.rotators.first().zip(region.rotators.last()).unwrap();
    assert_eq!(failing.creation_fault(), None);
    failing.unanswered.store(UNANSWERED_MAX, Ordering::Relaxed);
    assert!(failing.make(KeyPurpose::Response).await.is_err());
    let fault = failing.creation_fault().unwrap();
    for part in ["`response` key", "does not answer", "`exequatur keys doctor`"] {
        assert!(fault.contains(part), "{fault}");
    }
    other.make(KeyPurpose::Response).await.unwrap();
    failing.unanswered.store(0, Ordering::Relaxed);
    failing.read().await.unwrap();
    assert_eq!(failing.creation_fault(), None);
}

#[tokio::test]
async fn the_fault_of_a_due_key_has_the_step_that_fits_its_cause() {
    let region = Region::new(1).await;
    let rotator = region.rotators.first().unwrap();
    rotator.unanswered.store(UNANSWERED_MAX, Ordering::Relaxed);
    assert!(rotator.poll().await.is_err());
    assert!(rotator.creation_fault().unwrap().contains("`exequatur keys doctor`"));
    let lacking = KeyStoreError::Unsupported { algorithm: "EdDSA", detail: "no curve".to_owned() };
    rotator.note_uncreated(KeyPurpose::Response, &KeyRotationError::Store(lacking));
    let fault = rotator.creation_fault().unwrap();
    assert!(fault.contains("no curve") && fault.contains("`exequatur apply`"), "{fault}");
}
