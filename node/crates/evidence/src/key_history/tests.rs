use exequatur_archive::{KeyList, KeyRow, Keys, WindowRow};
use exequatur_core::{fixed::FixedBytes, region::RegionNumber, time::UnixTime};
use exequatur_issuance::audit::faulty::FaultyStore;
use exequatur_ledger::{IdentityKey, KeyPurpose, membership::ClusterId};
use exequatur_store::Versioned;
use exequatur_verify::jose::sha256;

use super::{
    history::{EvidenceKey, LogStart, RegionKeyHistory, RegionSighting, SeenWindow, thumbprint},
    *,
};

const CLUSTER: ClusterId = FixedBytes([1; 16]);
const NAMES: [&str; 3] = ["eu", "us", "ap"];

/// Returns the public key with this number: the next bytes that are a point of the curve.
fn public(number: u16) -> IdentityKey {
    let candidates =
        (0..=u16::MAX).map(|seed| IdentityKey::Ed25519(FixedBytes(sha256(&seed.to_be_bytes()))));
    let mut keys = candidates.filter(|key| IdentityKey::parse(&key.to_string()).is_ok());
    keys.nth(usize::from(number)).unwrap()
}

/// Returns a witness with one log, as a ledger shows it under a version of the document. Its audit key
/// has the region's number, and its witness key three more.
fn region(number: u16, version: u64) -> RegionKeyHistory {
    let published_at = UnixTime::from_seconds(version);
    let key = |purpose| EvidenceKey { purpose, published_at, is_revoked: false };
    let name = NAMES[usize::from(number) - 1].to_owned();
    RegionKeyHistory {
        cluster: CLUSTER,
        number: RegionNumber::new(number).unwrap(),
        last_seen: RegionSighting { epoch: 0, version, is_revoked: false, is_witness: true, name },
        was_witness: true,
        logs: [FixedBytes(u64::from(number).to_be_bytes())].into(),
        starts: BTreeMap::new(),
        keys: [
            (public(number).to_string(), key(KeyPurpose::Audit)),
            (public(number + 3).to_string(), key(KeyPurpose::Witness)),
        ]
        .into(),
        windows: BTreeSet::new(),
    }
}

#[test]
fn a_window_outlasts_the_ledgers_memory_and_keeps_its_latest_end() {
    let at = UnixTime::from_seconds;
    let seen = |since, until: Option<u64>| {
        let window =
            SeenWindow { since: at(since), stand_in: "us".to_owned(), until: until.map(at) };
        RegionKeyHistory { windows: [window].into(), ..region(1, 1) }
    };
    let sightings =
        [seen(10, None), seen(10, Some(200)), seen(10, Some(50)), seen(300, None), region(1, 2)];
    let lists = [
        joined(&sightings).key_list(&CLUSTER, &[]),
        joined(&sightings[..1]).key_list(&CLUSTER, &[]),
    ];
    let named = |start, end| {
        let rows = WindowRow::from_lists(&lists, Some(&(at(start)..at(end))));
        assert!(rows.iter().all(|row| row.region == "eu" && row.stand_in == "us"));
        rows.iter()
            .map(|row| (row.since.seconds(), row.until.map(UnixTime::seconds)))
            .collect::<Vec<_>>()
    };
    assert_eq!(lists[0].failover_windows.len(), 2);
    assert_eq!(named(200, 301), [(10, Some(200)), (300, None)]);
    assert_eq!(named(201, 300), []);
}

fn with_revoked_keys(mut region: RegionKeyHistory) -> RegionKeyHistory {
    region.keys.values_mut().for_each(|key| key.is_revoked = true);
    region
}

/// Joins sightings, and checks that neither their order nor a repetition matters.
fn joined(regions: &[RegionKeyHistory]) -> KeyHistory {
    let single = |region: &RegionKeyHistory| KeyHistory { regions: vec![region.clone()] };
    let mut forwards = KeyHistory::default();
    let mut backwards = KeyHistory::default();
    for (first, last) in regions.iter().zip(regions.iter().rev()) {
        forwards.add(&single(first));
        backwards.add(&single(last));
    }
    assert_eq!(forwards, backwards);
    assert!(!forwards.add(&backwards));
    forwards
}

#[test]
fn a_log_is_dated_by_its_last_absence_before_its_first_anchor() {
    let began_after = |sightings: &[(Option<u64>, u64)]| {
        let seen = |&(absent_at, anchored_at): &(Option<u64>, u64)| {
            let start = LogStart {
                absent_at: absent_at.map(UnixTime::from_seconds),
                anchored_at: UnixTime::from_seconds(anchored_at),
            };
            RegionKeyHistory {
                starts: [("0000000000000001".to_owned(), start)].into(),
                ..region(1, 1)
            }
        };
        let regions: Vec<RegionKeyHistory> = sightings.iter().map(seen).collect();
        let list = joined(&regions).key_list(&CLUSTER, &[]);
        list.keys.iter().find_map(|row| row.began_after).map(UnixTime::seconds)
    };
    assert_eq!(began_after(&[(None, 50)]), None);
    assert_eq!(began_after(&[(Some(10), 60), (Some(49), 50), (None, 70)]), Some(49));
    assert_eq!(began_after(&[(None, 50), (Some(900), 901)]), Some(50));
}

/// Names the rows of `keys`, `former_witnesses` and `revoked`.
fn summary(list: &KeyList) -> [String; 3] {
    Keys::from_lists(std::slice::from_ref(list)).unwrap();
    let name = |row: &KeyRow| {
        format!("{} {}", row.region, if row.log.is_some() { "log" } else { "witness" })
    };
    [&list.keys, &list.former_witnesses, &list.revoked].map(|rows| {
        let mut names: Vec<String> = rows.iter().map(name).collect();
        names.sort();
        names.join(", ")
    })
}

#[test]
fn a_removed_region_keeps_its_log_and_is_no_longer_a_witness() {
    let history = joined(&[region(1, 1), region(2, 1), region(1, 2)]);
    let expected = ["eu log, eu witness, us log", "us witness", ""];
    assert_eq!(summary(&history.key_list(&CLUSTER, &[])), expected);
    let owner = history.audit_key_owner(thumbprint(&public(2)).unwrap());
    assert_eq!(owner, Some(AuditKeyOwner { region: "us".to_owned(), is_revoked: false }));
    assert_eq!(history.audit_key_owner(thumbprint(&public(5)).unwrap()), None);
}

#[test]
fn a_key_stays_after_the_ledger_has_forgotten_it() {
    let later = RegionKeyHistory { keys: Default::default(), ..region(1, 2) };
    let list = joined(&[region(1, 1), later]).key_list(&CLUSTER, &[]);
    assert_eq!(summary(&list), ["eu log, eu witness", "", ""]);
}

#[test]
fn a_revoked_key_is_revoked_in_every_ledger_and_cannot_be_cleared() {
    let next = FixedBytes([2; 16]);
    let founded_again = RegionKeyHistory { cluster: next, ..region(1, 1) };
    let history = joined(&[with_revoked_keys(region(1, 1)), region(1, 2), founded_again]);
    let list = history.key_list(&next, &["eu".to_owned()]);
    assert_eq!(summary(&list), ["", "", "eu log, eu log, eu witness, eu witness"]);
    assert!(history.audit_key_owner(thumbprint(&public(1)).unwrap()).unwrap().is_revoked);
}

#[test]
fn the_revocation_of_a_region_ends_with_its_admission_and_not_with_its_removal() {
    let mut revoked = region(2, 1);
    revoked.last_seen.is_revoked = true;
    let removed = joined(&[region(2, 1), revoked.clone(), region(1, 2)]);
    let expected = ["eu log, eu witness", "", "us log, us witness"];
    assert_eq!(summary(&removed.key_list(&CLUSTER, &[])), expected);
    let expected = ["eu log, eu witness, us log", "", "us witness"];
    assert_eq!(summary(&removed.key_list(&CLUSTER, &["us".to_owned()])), expected);
    let admitted = joined(&[revoked, region(2, 2)]);
    assert_eq!(summary(&admitted.key_list(&CLUSTER, &[])), ["us log, us witness", "", ""]);
}

#[test]
fn a_region_can_neither_take_nor_revoke_the_key_of_a_removed_one() {
    let thief = with_revoked_keys(RegionKeyHistory { keys: region(2, 2).keys, ..region(1, 2) });
    let list = joined(&[region(2, 1), thief]).key_list(&CLUSTER, &[]);
    assert_eq!(summary(&list), ["us log", "us witness", ""]);
}

#[tokio::test]
async fn merging_adds_and_writes_only_what_is_new() {
    let store: Arc<dyn Store> = FaultyStore::new().await;
    let key = RowKey::new(&[1; 32]);
    assert_eq!(read(store.as_ref(), &key).await.unwrap(), KeyHistory::default());
    let backup = joined(&[region(1, 1), region(2, 1)]);
    let newer = joined(&[with_revoked_keys(region(1, 2))]);
    for history in [&newer, &backup, &backup, &newer] {
        merge(store.as_ref(), &key, history).await.unwrap();
    }
    let found = read(store.as_ref(), &key).await.unwrap();
    assert_eq!(found, joined(&[with_revoked_keys(region(1, 2)), region(1, 1), region(2, 1)]));
    assert_eq!(found.logs(), 2);
    assert_eq!(
        KeyHistory::of_region(&*store).with_key(&key).get().await.unwrap().unwrap().revision,
        2
    );
}

#[tokio::test]
async fn a_writer_of_the_database_adds_no_key() {
    let store: Arc<dyn Store> = FaultyStore::new().await;
    let key = RowKey::new(&[1; 32]);
    merge(store.as_ref(), &RowKey::new(&[2; 32]), &joined(&[region(2, 1)])).await.unwrap();
    assert!(matches!(read(store.as_ref(), &key).await, Err(KeyHistoryError::Forged)));
    let backup = joined(&[region(1, 1)]);
    merge(store.as_ref(), &key, &backup).await.unwrap();
    assert_eq!(read(store.as_ref(), &key).await.unwrap(), backup);
}

#[tokio::test]
async fn a_revocation_that_only_the_database_knows_counts() {
    let store: Arc<dyn Store> = FaultyStore::new().await;
    let key = RowKey::new(&[1; 32]);
    merge(store.as_ref(), &key, &joined(&[region(1, 1)])).await.unwrap();
    let value = RevokedKeysNote(vec![thumbprint(&public(1)).unwrap()]);
    let revoked = RevokedKeysNote::of_region(&*store).with_key(&key);
    assert!(revoked.replace(0, &Versioned { revision: 1, value }).await.unwrap());
    let list = read(store.as_ref(), &key).await.unwrap().key_list(&CLUSTER, &[]);
    assert_eq!(summary(&list), ["eu witness", "", "eu log"]);
}

#[test]
fn a_checkpoint_without_the_signature_of_a_known_key_adds_no_log() {
    let mut history = joined(&[region(1, 1)]);
    let origin = format!("exequatur/{}/1/9", FixedBytes([2; 16]));
    let root = format!("{}=", "A".repeat(43));
    let checkpoint = format!("{origin}\n1\n{root}\n\n\u{2014} {origin} {}=\n", "A".repeat(91));
    assert!(exequatur_ledger::read_checkpoint(&checkpoint).is_some());
    history.add_signed_log("eu", &checkpoint);
    assert_eq!(history, joined(&[region(1, 1)]));
}
