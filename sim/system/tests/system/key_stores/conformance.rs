//! What every key store must do. One function, run on each of them.

use std::{collections::BTreeSet, sync::Arc};

use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_keystore::{
    KeyStore, KeyStoreError, KeyStoreExt as _, Purpose, Secret32, Secrets, Signer,
};
use exequatur_platform::entropy::SystemEntropy;
use exequatur_verify::jose::Algorithm;
use tokio::task::JoinSet;

/// Signatures made at once: as many as the connections of a busy node.
const CONCURRENT: usize = 64;

/// When keys were made, where that does not matter.
pub(crate) const MADE_AT: UnixTime = UnixTime::from_seconds(1_781_524_800);

pub(crate) const SECRET: Secret32 = Secret32::from_bytes([0x5a; 32]);

/// Opens the same key store again.
pub(crate) type KeyStoreOpener<'a> = &'a dyn Fn() -> Box<dyn KeyStore>;

/// Runs the suite on an empty key store that has these algorithms.
pub(crate) fn conforms(open: KeyStoreOpener<'_>, algorithms: &[Algorithm]) {
    searching_makes_nothing(open);
    the_oldest_key_is_replaced(open);
    for algorithm in algorithms {
        key_is_found_after_reopening(open, *algorithm);
        keys_follow_each_other(open, *algorithm);
    }
    keys_of_different_purposes_differ(open, algorithms);
    failover_keys_come_and_go(open, algorithms);
    audit_head_key_prefers_ed25519(open, algorithms);
    many_signatures_are_made_at_once(open);
    sealed_secrets_open_only_unchanged(open);
    open().check().unwrap();
    assert!(open().health().available);
}

/// Signs and verifies, on a runtime of its own.
pub(crate) fn signs(signer: &dyn Signer, message: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let signature = runtime.block_on(signer.sign(message)).unwrap();
    let verifies = |message| signer.public_key().verify(signer.algorithm(), message, &signature);
    assert!(verifies(message));
    assert!(!verifies(b"another message"));
}

/// A region that no longer stands in destroys its last failover key, which is no loss for its other machines.
fn failover_keys_come_and_go(open: KeyStoreOpener<'_>, algorithms: &[Algorithm]) {
    let store = open();
    let create =
        |algorithm: &Algorithm| store.create(Purpose::Failover, *algorithm, MADE_AT).unwrap();
    let made: Vec<_> = algorithms.iter().take(2).map(create).collect();
    let other = open();
    let found = other.held(Purpose::Failover).unwrap();
    assert!(found.iter().map(|key| key.signer.key_id()).eq(made.iter().map(|key| key.key_id())));
    for key in &made {
        store.destroy(key.key_id()).unwrap();
    }
    other.check().unwrap();
    assert!(other.held(Purpose::Failover).unwrap().is_empty());
}

fn searching_makes_nothing(open: KeyStoreOpener<'_>) {
    for _ in 0..2 {
        let store = open();
        for purpose in Purpose::ALL {
            for algorithm in Algorithm::ALL {
                assert!(store.find(purpose, algorithm).unwrap().is_none());
            }
        }
        assert!(store.wrapper().unwrap_secret(&[7; 60]).unwrap().is_none());
        store.check().unwrap();
    }
}

/// The first object of a slot disappears in the process that makes the next ones.
fn the_oldest_key_is_replaced(open: KeyStoreOpener<'_>) {
    let store = open();
    let make = || store.create(Purpose::Response, Algorithm::Es256, MADE_AT).unwrap();
    let oldest = make();
    let spare = make();
    store.destroy(oldest.key_id()).unwrap();
    let newest = make();
    for store in [&*store, &*open()] {
        let held = store.held(Purpose::Response).unwrap();
        let ids: Vec<_> = held.iter().map(|key| key.signer.key_id()).collect();
        assert_eq!(ids, [spare.key_id(), newest.key_id()]);
        for key in &held {
            signs(&*key.signer, b"after a replacement");
        }
    }
    for key in [spare, newest] {
        store.destroy(key.key_id()).unwrap();
    }
}

fn key_is_found_after_reopening(open: KeyStoreOpener<'_>, algorithm: Algorithm) {
    let store = open();
    let made = store.create(Purpose::AccessToken, algorithm, MADE_AT).unwrap();
    assert_eq!(made.algorithm(), algorithm);
    assert_eq!(*made.key_id(), made.public_key().thumbprint());
    // Lengths at which a mechanism that is given the message itself would show.
    for length in [0, 1, 31, 32, 33, 600, 5_000] {
        signs(&*made, &vec![7; length]);
    }
    for store in [store, open()] {
        let found = store.find(Purpose::AccessToken, algorithm).unwrap().unwrap();
        assert_eq!(found.public_key(), made.public_key());
        signs(&*found, b"after reopening");
    }
    assert!(open().find(Purpose::Identity, algorithm).unwrap().is_none());
}

/// A new key is newer than all, whatever the clocks of their makers say.
fn keys_follow_each_other(open: KeyStoreOpener<'_>, algorithm: Algorithm) {
    let store = open();
    let purpose = Purpose::StatusList;
    let times = [3_000, 1_000, 2_000].map(UnixTime::from_seconds);
    let made = times.map(|at| store.create(purpose, algorithm, at).unwrap().key_id().clone());
    let held = |store: &dyn KeyStore| {
        let held = store.held(purpose).unwrap().into_iter();
        held.map(|key| (key.made_at.seconds(), key.signer.key_id().clone())).collect::<Vec<_>>()
    };
    let [first, second, third] = made;
    let oldest = (3_000, first);
    let middle = (3_001, second);
    let newest = (3_002, third);
    for store in [&*store, &*open()] {
        assert_eq!(held(store), [oldest.clone(), middle.clone(), newest.clone()]);
        assert_eq!(*store.find(purpose, algorithm).unwrap().unwrap().key_id(), newest.1);
    }
    // Another node of the region has them in use.
    let other = open();
    held(&*other);
    store.destroy(&middle.1).unwrap();
    assert!(matches!(store.destroy(&middle.1), Err(KeyStoreError::KeyAbsent { .. })));
    for store in [&*store, &*open()] {
        assert_eq!(held(store), [oldest.clone(), newest.clone()]);
    }
    // What is gone is not missed, by whomever it was destroyed.
    held(&*other);
    for store in [&store, &other] {
        store.check().unwrap();
        assert!(store.health().available);
    }
    for key in [&oldest, &newest] {
        store.destroy(&key.1).unwrap();
    }
    assert_eq!(held(&*open()), []);
}

fn keys_of_different_purposes_differ(open: KeyStoreOpener<'_>, algorithms: &[Algorithm]) {
    let store = open();
    store.create(Purpose::Audit, Algorithm::Es256, MADE_AT).unwrap();
    store.create(Purpose::Response, Algorithm::Es256, MADE_AT).unwrap();
    let mut ids = BTreeSet::new();
    let mut keys = 0;
    for purpose in [Purpose::AccessToken, Purpose::Audit, Purpose::Response] {
        for algorithm in algorithms {
            if let Some(key) = store.find(purpose, *algorithm).unwrap() {
                ids.insert(key.key_id().clone());
                keys += 1;
            }
        }
    }
    assert_eq!((ids.len(), keys), (algorithms.len() + 2, algorithms.len() + 2));
}

fn audit_head_key_prefers_ed25519(open: KeyStoreOpener<'_>, algorithms: &[Algorithm]) {
    let store = open();
    let preferred = Algorithm::EdDsa;
    let expected = if algorithms.contains(&preferred) { preferred } else { Algorithm::Es256 };
    let made = store.create_preferring(Purpose::Witness, preferred, MADE_AT).unwrap();
    assert_eq!(made.algorithm(), expected);
    signs(&*made, b"head");
    store.destroy(made.key_id()).unwrap();
    // Other keys have the algorithm that was asked for, or none.
    let other = store.create_preferring(Purpose::Response, preferred, MADE_AT);
    assert_eq!(other.is_ok(), algorithms.contains(&preferred));
    if let Ok(other) = other {
        store.destroy(other.key_id()).unwrap();
    }
}

fn many_signatures_are_made_at_once(open: KeyStoreOpener<'_>) {
    let store = open();
    let signer = store.find(Purpose::AccessToken, Algorithm::Es256).unwrap().unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let signatures = runtime.block_on(async {
        let mut tasks = JoinSet::new();
        for number in 0..CONCURRENT {
            let signer = Arc::clone(&signer);
            tasks.spawn(async move {
                let message = format!("message {number}");
                let signature = signer.sign(message.as_bytes()).await.unwrap();
                // Each answer belongs to its own question.
                let algorithm = signer.algorithm();
                assert!(signer.public_key().verify(algorithm, message.as_bytes(), &signature));
                signature
            });
        }
        tasks.join_all().await
    });
    assert_eq!(signatures.into_iter().collect::<BTreeSet<_>>().len(), CONCURRENT);
}

fn sealed_secrets_open_only_unchanged(open: KeyStoreOpener<'_>) {
    let [region, other] = ["eu-central", "us-east"].map(|name| RegionId::new(name).unwrap());
    let mut secrets = Secrets::default();
    let entropy = SystemEntropy::default();
    secrets.add("pairwise", SECRET);
    let [sealed, again] =
        [(); 2].map(|()| secrets.seal(open().wrapper(), &region, 7, &entropy).unwrap());
    assert_ne!(sealed, again);
    let store = open();
    let unseal = |region, generation, sealed: &[u8]| {
        Secrets::open(store.wrapper(), region, generation, sealed).unwrap()
    };
    let opened = unseal(&region, 7, &sealed).unwrap();
    assert_eq!(opened.get("pairwise").unwrap().expose(), SECRET.expose());
    opened.check(store.wrapper()).unwrap();
    assert!(unseal(&other, 7, &sealed).is_none() && unseal(&region, 8, &sealed).is_none());
    for position in (0..sealed.len()).step_by(20) {
        let mut changed = sealed.clone();
        changed[position] ^= 1;
        assert!(unseal(&region, 7, &changed).is_none(), "byte {position}");
        assert!(unseal(&region, 7, &sealed[..position]).is_none(), "{position} bytes");
    }
}
