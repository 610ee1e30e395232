//! Tests the proposals that nodes must make, until none is left.

use exequatur_core::{
    fixed::{Digest, FixedBytes, List},
    region::RegionNumber,
    time::Ttl,
};
use exequatur_ledger::{
    AnnounceConfig, Bearer, COSIGNATURES_MAX, Command, ConfigScope, Drift, HeadToCosign,
    KeyAlgorithm, KeyPurpose, KeyState, Ledger, LedgerKey, LogName, Outcome, OwnKey, OwnState,
    PolicyVersion, RevokeKey, rotation::PUBLISHED_BEFORE,
};

use super::{
    checkpoints::{Log, anchor, cosign, cosignature, name, with_audit_keys, with_keys},
    world::{DAY, NOW, World, at, entries, kid, ledger_key, node, policy, region},
};

fn own_key(number: u16, purpose: KeyPurpose) -> OwnKey {
    let key: LedgerKey = ledger_key(&format!("{purpose:?} of region {number}"));
    OwnKey { purpose, algorithm: KeyAlgorithm::EdDsa, kid: kid(&key), key }
}

fn keys(number: u16) -> [OwnKey; 2] {
    [KeyPurpose::AccessToken, KeyPurpose::Response].map(|purpose| own_key(number, purpose))
}

const ROTATE_EVERY: Ttl = Ttl::from_seconds(30 * 86_400);
const OVERLAP: Ttl = Ttl::from_seconds(7_200);

/// Returns the required proposals of a region's first node with these keys.
fn due_with(
    world: &World,
    number: u16,
    keys: &[OwnKey],
    configuration: Option<Digest>,
) -> Vec<Command> {
    let bearer = Bearer { region: region(number), node: node(number, 0) };
    let overlap = OVERLAP;
    let now = at(NOW);
    let rotate_every = ROTATE_EVERY;
    // Each digest is that of another revision.
    let revision = |digest: Digest| PolicyVersion { digest, version: digest.0[0].into() };
    let configuration = configuration.map(revision);
    world.ledger.due(&OwnState { bearer, keys, rotate_every, overlap, configuration, now })
}

fn due(world: &World, number: u16, configuration: Option<Digest>) -> Vec<Command> {
    due_with(world, number, &keys(number), configuration)
}

fn digest(number: u16) -> Digest {
    FixedBytes([u8::try_from(number).unwrap(); 32])
}

fn state(world: &World, number: u16, purpose: KeyPurpose) -> Option<KeyState> {
    world.ledger.key(region(number), own_key(number, purpose).kid).map(|row| row.state)
}

/// Lets each region in turn make its required proposals.
fn round(world: &mut World, regions: impl Iterator<Item = u16>) {
    for number in regions {
        for command in due(world, number, Some(digest(number))) {
            let outcome = world.propose(number, command.clone());
            assert_eq!(outcome, Outcome::Applied, "{command:?}");
        }
    }
}

#[test]
fn no_proposal_is_required_before_genesis() {
    let mut world = World::new(3, 1);
    world.ledger = Ledger::new(world.ledger.genesis());
    assert_eq!(due(&world, 1, Some(digest(1))), []);
}

#[test]
fn keys_are_published_by_their_region_acknowledged_by_all_and_then_sign() {
    let mut world = World::new(3, 1);
    round(&mut world, 1..=3);
    // Region 3 found the keys of all regions, but region 1 only its own.
    assert_eq!(state(&world, 1, KeyPurpose::AccessToken), Some(KeyState::Published));
    round(&mut world, 1..=3);
    round(&mut world, 1..=3);
    for number in 1..=3 {
        for purpose in [KeyPurpose::AccessToken, KeyPurpose::Response] {
            assert_eq!(state(&world, number, purpose), Some(KeyState::Active), "{number}");
        }
        assert_eq!(due(&world, number, Some(digest(number))), []);
    }
}

#[test]
fn differences_between_regions_are_reported_as_drift() {
    let mut world = World::new(3, 1);
    let [one, two, three] = [1, 2, 3].map(region);
    let not_announced = [one, two, three].map(Drift::NotAnnounced);
    assert_eq!(world.ledger.drift(), not_announced);
    round(&mut world, 1..=2);
    let waits = |region| Drift::KeysWait { region, keys: 2 };
    assert_eq!(world.ledger.drift(), [waits(one), waits(two), Drift::NotAnnounced(three)]);
    round(&mut world, 1..=3);
    round(&mut world, 1..=3);
    round(&mut world, 1..=3);
    assert_eq!(world.ledger.drift(), []);
    let regions = List::new(entries(3)).unwrap();
    let scope = ConfigScope::Federation(exequatur_ledger::DocumentOutline {
        regions,
        scope: exequatur_ledger::ApprovalScope::ActiveRegions,
    });
    let announce = AnnounceConfig { policy: policy(2), scope };
    assert_eq!(world.propose(2, Command::AnnounceConfig(announce)), Outcome::Applied);
    let not_staged = |region| Drift::NotStaged { region, version: 2 };
    let staged = Drift::Staged { region: two, version: 2 };
    assert_eq!(world.ledger.drift(), [not_staged(one), staged, not_staged(three)]);
}

#[test]
fn a_silent_region_delays_a_key_but_not_permanently() {
    let mut world = World::new(3, 1);
    round(&mut world, 1..=2);
    round(&mut world, 1..=2);
    round(&mut world, 1..=2);
    assert_eq!(state(&world, 1, KeyPurpose::AccessToken), Some(KeyState::Published));
    assert_eq!(due(&world, 1, Some(digest(1))), []);
    world.pass(DAY, 3);
    round(&mut world, 1..=2);
    assert_eq!(state(&world, 1, KeyPurpose::AccessToken), Some(KeyState::Active));
}

#[test]
fn only_a_later_revision_is_announced() {
    let mut world = World::new(3, 1);
    round(&mut world, 1..=1);
    round(&mut world, 1..=1);
    let own =
        |world: &World| world.ledger.config(RegionNumber::new(1).unwrap()).unwrap().own.unwrap();
    let first = own(&world);
    assert_eq!((first.digest, first.version), (digest(1), 1));
    assert_eq!(due(&world, 1, None), [], "nothing to announce");
    let [Command::AnnounceConfig(next)] = &due(&world, 1, Some(digest(9)))[..] else {
        panic!("{:?}", due(&world, 1, Some(digest(9))))
    };
    assert_eq!((next.policy.digest, next.policy.version), (digest(9), 9));
    let outcome = world.propose(1, Command::AnnounceConfig(next.clone()));
    assert_eq!(outcome, Outcome::Applied);
    assert_eq!(own(&world).digest, digest(9));
    assert_eq!(due(&world, 1, Some(digest(5))), [], "a machine that is behind");
}

fn activated(world: &mut World, name: &str, purpose: KeyPurpose) -> OwnKey {
    world.activate(1, name, purpose);
    OwnKey {
        purpose,
        algorithm: KeyAlgorithm::EdDsa,
        kid: kid(&ledger_key(name)),
        key: ledger_key(name),
    }
}

/// Lets region 1 make its required proposals with these keys until none is left.
fn settle(world: &mut World, held: &[OwnKey]) {
    for _ in 0..4 {
        for command in due_with(world, 1, held, Some(digest(1))) {
            assert_eq!(world.propose(1, command), Outcome::Applied);
        }
    }
    assert_eq!(due_with(world, 1, held, None), []);
}

#[test]
fn superseded_key_is_retired() {
    let mut world = World::new(1, 1);
    let old = activated(&mut world, "old", KeyPurpose::Response);
    world.pass(60, 1);
    let [token, new] = keys(1);
    let held = [old.clone(), new, token];
    let state_of = |world: &World| world.ledger.key(region(1), old.kid).unwrap().state;
    settle(&mut world, &held);
    // Every node has the new key for responses, but services may not have fetched it yet. The key
    // for access tokens replaces no other key, so it signs at once.
    assert_eq!(state(&world, 1, KeyPurpose::Response), Some(KeyState::Published));
    assert_eq!(state(&world, 1, KeyPurpose::AccessToken), Some(KeyState::Active));
    world.pass(PUBLISHED_BEFORE.seconds().into(), 1);
    settle(&mut world, &held);
    assert_eq!(state(&world, 1, KeyPurpose::Response), Some(KeyState::Active));
    assert_eq!(state_of(&world), KeyState::Active, "other nodes may still need the old one");
    world.pass(120, 1);
    // A node that has only one of the two keys does not retire the other one.
    assert_eq!(due(&world, 1, None), []);
    assert_eq!(due_with(&world, 1, &held[..1], None), []);
    let [retire] = &due_with(&world, 1, &held, None)[..] else { panic!("nothing is retired") };
    assert_eq!(world.propose(1, retire.clone()), Outcome::Applied);
    let KeyState::Retired(until) = state_of(&world) else { panic!("the old key still signs") };
    assert!(until >= world.ledger.time().plus(OVERLAP));
    assert_eq!(state(&world, 1, KeyPurpose::Response), Some(KeyState::Active));
    assert_eq!(due_with(&world, 1, &held, None), []);
}

#[test]
fn spare_activates_once_services_have_its_successor() {
    let mut world = World::new(1, 1);
    let purpose = KeyPurpose::AccessToken;
    let mut held = vec![activated(&mut world, "old", purpose), own_key(1, purpose)];
    world.pass(60, 1);
    settle(&mut world, &held);
    world.pass(DAY, 1);
    settle(&mut world, &held);
    assert_eq!(state(&world, 1, purpose), Some(KeyState::Published));
    held.push(own_key(2, purpose));
    settle(&mut world, &held);
    // If it signed now and were revoked, only a key that no service has could take over.
    world.pass(u64::from(PUBLISHED_BEFORE.seconds()) - 1, 1);
    settle(&mut world, &held);
    assert_eq!(state(&world, 1, purpose), Some(KeyState::Published));
    world.pass(1, 1);
    settle(&mut world, &held);
    let states: Vec<_> =
        held.iter().map(|key| world.ledger.key(region(1), key.kid).unwrap().state).collect();
    let [KeyState::Retired(_), KeyState::Active, KeyState::Published] = states.as_slice() else {
        panic!("{states:?}")
    };
}

#[test]
fn the_spare_signs_at_once_when_the_signing_key_was_revoked() {
    let mut world = World::new(1, 1);
    let purpose = KeyPurpose::AccessToken;
    let stolen = activated(&mut world, "stolen", purpose);
    let held = [stolen.clone(), own_key(1, purpose), own_key(2, purpose)];
    settle(&mut world, &held[..2]);
    assert_eq!(state(&world, 1, purpose), Some(KeyState::Published));
    let revoke = Command::RevokeKey(RevokeKey { region: region(1), kid: stolen.kid });
    assert_eq!(world.propose(1, revoke), Outcome::Applied);
    // A key that was made in the meantime becomes the next spare.
    settle(&mut world, &held);
    assert_eq!(state(&world, 1, purpose), Some(KeyState::Active));
    let next = world.ledger.key(region(1), held[2].kid).unwrap().state;
    assert_eq!(next, KeyState::Published);
}

#[test]
fn the_wait_for_an_algorithm_counts_from_the_youngest_key_store() {
    let mut world = World::new(1, 1);
    let purpose = KeyPurpose::AccessToken;
    let wait = |world: &World, is_in_use| {
        let known = world.ledger.signers_known_from(region(1), purpose, is_in_use);
        known.map(|known| known.since(world.ledger.time()))
    };
    let whole = Some(u64::from(PUBLISHED_BEFORE.seconds()));
    assert_eq!(wait(&world, false), None);
    activated(&mut world, "first machine", purpose);
    world.pass(DAY, 1);
    let second = activated(&mut world, "second machine", purpose);
    assert_eq!([wait(&world, false), wait(&world, true)], [whole; 2]);
    world.pass(DAY, 1);
    settle(&mut world, &[second, own_key(1, purpose)]);
    assert_eq!([wait(&world, false), wait(&world, true)], [whole, Some(0)], "a spare is young");
}

/// The time after which jwx 3.4 with its defaults has fetched a JWK set again, in seconds.
const JWX_FETCHES_AFTER: u64 = 922;

#[test]
fn no_revocation_lets_a_key_sign_before_services_have_it() {
    let purpose = KeyPurpose::AccessToken;
    // The key that signs, the spare, and a key of another purpose.
    for stolen in 0..3 {
        let mut world = World::new(1, 1);
        let mut held = vec![
            activated(&mut world, "old", purpose),
            own_key(1, purpose),
            activated(&mut world, "response", KeyPurpose::Response),
        ];
        settle(&mut world, &held);
        world.pass(DAY, 1);
        let revoke = Command::RevokeKey(RevokeKey { region: region(1), kid: held[stolen].kid });
        assert_eq!(world.propose(1, revoke), Outcome::Applied);
        held.extend([2, 3].map(|number| own_key(number, purpose)));
        let later = |world: &World| {
            [3, 4].map(|place| world.ledger.key(region(1), held[place].kid).unwrap().state)
        };
        settle(&mut world, &held);
        world.pass(JWX_FETCHES_AFTER, 1);
        settle(&mut world, &held);
        assert_eq!(later(&world), [KeyState::Published; 2], "{stolen}");
        // Its tokens make services drop the revoked key.
        world.pass(u64::from(PUBLISHED_BEFORE.seconds()) - JWX_FETCHES_AFTER, 1);
        settle(&mut world, &held);
        assert_eq!(later(&world), [KeyState::Active, KeyState::Published], "{stolen}");
    }
}

#[test]
fn a_lost_key_is_retired_a_day_after_its_rotation_was_due() {
    // A key for access tokens first waits as a spare.
    for (purpose, times) in [(KeyPurpose::Response, 1), (KeyPurpose::AccessToken, 2)] {
        let mut world = World::new(1, 1);
        let lost = activated(&mut world, "lost", purpose);
        settle(&mut world, &keys(1));
        world.pass(times * u64::from(ROTATE_EVERY.seconds()) + DAY - 1, 1);
        assert_eq!(due(&world, 1, None), [], "{purpose:?}");
        world.pass(1, 1);
        let due = due(&world, 1, None);
        let [Command::RetireKey(retire)] = due.as_slice() else { panic!("{due:?}") };
        assert_eq!(retire.kid, lost.kid);
    }
}

#[test]
fn an_older_key_that_the_ledger_has_forgotten_is_not_published_again() {
    let mut world = World::new(1, 1);
    let published = |world: &World, held: &[OwnKey]| {
        let commands = due_with(world, 1, held, None).into_iter();
        let published = commands.filter_map(|command| {
            if let Command::PublishKey(publish) = command { Some(publish.kid) } else { None }
        });
        published.collect::<Vec<_>>()
    };
    let [new, response] = keys(1);
    let [ended, spare] = [2, 3].map(|number| own_key(number, KeyPurpose::AccessToken));
    let other = own_key(2, KeyPurpose::Response);
    let held = [ended.clone(), new.clone(), spare.clone(), other, response.clone()];
    assert_eq!(published(&world, &held), [new.kid, spare.kid, response.kid]);
    let known = activated(&mut world, "known", KeyPurpose::AccessToken);
    assert_eq!(published(&world, &[ended.clone(), known.clone()]), []);
    assert_eq!(
        published(&world, &[ended, known, new.clone(), spare.clone()]),
        [new.kid, spare.kid]
    );
}

/// Returns the logs whose heads a node must cosign, `later` seconds after [`NOW`].
fn heads_due(world: &World, bearer: (u16, u16), last: Option<LogName>, later: u64) -> Vec<LogName> {
    let bearer = Bearer { region: region(bearer.0), node: node(bearer.0, bearer.1) };
    let heads = world.ledger.heads_to_cosign(bearer, last, at(NOW + later));
    heads.into_iter().map(|head| head.log).collect()
}

#[test]
fn witness_must_cosign_each_marked_foreign_head() {
    let mut world = with_audit_keys(3);
    let tree = Log::with_records(5, 1);
    let first = Command::AnchorCheckpoint(anchor(1, 7, &tree, 0));
    assert_eq!(world.propose(1, first), Outcome::Applied);
    let bearer = Bearer { region: region(2), node: node(2, 0) };
    let due = |world: &World| world.ledger.heads_to_cosign(bearer, None, at(NOW + 5));
    let head = HeadToCosign { log: name(1, 7), head: tree.head(), at: at(NOW + 5) };
    assert_eq!(due(&world), [head], "it states its own time, because the head is the newest");
    let second = Command::AnchorCheckpoint(anchor(1, 7, &Log::with_records(9, 1), 5));
    assert_eq!(world.propose(1, second), Outcome::Applied);
    let outgrown = HeadToCosign { at: at(NOW), ..head };
    assert_eq!(due(&world), [outgrown], "it states when the head was the newest");
    assert_eq!(heads_due(&world, (1, 0), None, 0), [], "its own");
    let cosigned = cosign(2, vec![cosignature(2, name(1, 7), tree.head())]);
    assert_eq!(world.propose(2, cosigned), Outcome::Applied);
    assert_eq!(due(&world), []);
    assert_eq!(heads_due(&world, (3, 0), None, 0), [name(1, 7)]);
}

#[test]
fn cosigning_is_fair_when_logs_exceed_one_command() {
    let mut world = with_audit_keys(2);
    let logs: Vec<LogName> = (0..150).map(|log| name(1, log)).collect();
    for log in &logs {
        let head = Command::AnchorCheckpoint(anchor(1, log.log, &Log::with_records(1, 1), 0));
        assert_eq!(world.propose(1, head), Outcome::Applied);
    }
    // Nothing is ever cosigned, as if each log had a new head again at once.
    let mut last = None;
    let mut seen = Vec::new();
    for _ in 0..3 {
        let heads = heads_due(&world, (2, 0), last, 0);
        assert_eq!(heads.len(), COSIGNATURES_MAX);
        last = heads.last().copied();
        seen.extend(heads);
    }
    assert_eq!(seen[..150], logs);
    assert_eq!(seen[150..], logs[..3 * COSIGNATURES_MAX - 150]);
}

#[test]
fn one_node_per_region_cosigns_with_fallback() {
    let mut world = with_keys(World::new(2, 4), 2);
    for log in 0..4 {
        let head = Command::AnchorCheckpoint(anchor(1, log, &Log::with_records(1, 1), 0));
        assert_eq!(world.propose(1, head), Outcome::Applied);
    }
    let signers = |log: u64, later: u64| {
        let owes =
            |place: &u16| heads_due(&world, (2, *place), None, later).contains(&name(1, log));
        (0..4_u16).filter(owes).collect::<Vec<_>>()
    };
    let first: Vec<Vec<u16>> = (0..4).map(|log| signers(log, 1)).collect();
    assert_eq!(first, [[0], [3], [2], [1]], "each node has its share");
    for log in 0..4 {
        assert_eq!((signers(log, 2).len(), signers(log, 4).len()), (2, 4), "log {log}");
    }
}
