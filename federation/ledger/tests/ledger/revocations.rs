//! Tests that revocations last until everything that they cover has expired, and that there is
//! always room for another one.

use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::{
    BlockId, CLIENTS_PER_REGION_MAX, Command, CutRow, FOREIGN_REVOCATIONS_PER_HOUR_MAX,
    INDEXES_PER_REGION_MAX, Kind, LOGOUT_HOURS_MAX, Ledger, LedgerPosition, LogoutDuty, Mode,
    Objection, Outcome, PURGE_MARGIN, Proposal, REVOCATION_LIFETIME_MAX, ROWS_PER_SHARD_MAX,
    RULES_PER_REGION_MAX, RegionState, Revoke, Target, Tick, envelope,
};
use exequatur_verify::{
    jose::sha256,
    status_list::{LIST_SIZE, ListId},
};

use super::{
    regions::{ask_return, evacuate, set},
    world::{
        BLOCK, DAY, LIFT, NOW, World, at, batch, header, identity_pair, position_of, refused,
        region, revoke, signed, status,
    },
};

fn token(list: u64, index: u32) -> Target {
    Target::Status(status(list, index))
}

fn covers(world: &World, owner: u16, list: u64, index: u32, position: u64) -> bool {
    let owner = world.ledger.revocations(region(owner));
    owner.is_some_and(|owner| owner.covers(status(list, index), position_of(position)))
}

const PERSON: Target = Target::Subject(FixedBytes([7; 16]));

#[test]
fn token_is_revoked_for_the_requested_duration() {
    let mut world = World::new(3, 1);
    let of = |seconds| revoke(1, token(5, 9), Mode::Cutoff, NOW + seconds);
    assert_eq!(world.propose(1, of(300)), Outcome::Applied);
    assert_eq!(world.propose(1, of(300)), Outcome::Duplicate);
    assert_eq!(world.propose(1, of(200)), Outcome::Duplicate);
    assert_eq!(world.propose(1, of(400)), Outcome::Applied);
    let row = world.ledger.revocations(region(1)).unwrap().lists.get(&ListId::new(5)).unwrap();
    assert_eq!(row.expires_at, at(NOW + 400));
    // The revocation covers the token whatever its position is, and no other token.
    assert!(covers(&world, 1, 5, 9, u64::MAX));
    assert!(!covers(&world, 1, 5, 8, 0) && !covers(&world, 1, 6, 9, 0));
    assert!(!covers(&world, 2, 5, 9, 0), "a list of the same number is another region's");
}

#[test]
fn invalid_index_or_mode_is_refused() {
    let mut world = World::new(3, 1);
    let command = revoke(1, token(5, LIST_SIZE), Mode::Cutoff, NOW + 300);
    assert_eq!(world.propose(1, command), refused(Objection::Invalid));
    for mode in [BLOCK, LIFT] {
        for target in [token(5, 0), Target::List(ListId::new(5))] {
            let command = revoke(1, target, mode, NOW + 300);
            assert_eq!(world.propose(1, command), refused(Objection::Invalid));
        }
    }
    let command = revoke(9, token(5, 0), Mode::Cutoff, NOW + 300);
    assert_eq!(world.propose(1, command), refused(Objection::Unknown));
}

#[test]
fn expired_revocation_is_refused_and_all_revocations_expire() {
    let mut world = World::new(3, 1);
    let margin = u64::from(PURGE_MARGIN.seconds());
    let of = |seconds| revoke(1, token(5, 0), Mode::Cutoff, seconds);
    assert_eq!(world.propose(1, of(NOW - margin - 1)), refused(Objection::Expired));
    assert_eq!(world.propose(1, of(NOW - margin)), Outcome::Applied);
    assert_eq!(world.propose(1, of(u64::MAX)), Outcome::Applied);
    let row = world.ledger.revocations(region(1)).unwrap().lists.get(&ListId::new(5)).unwrap();
    let last = NOW + u64::from(REVOCATION_LIFETIME_MAX.seconds());
    assert_eq!((row.expires_at, last), (at(last), NOW + 400 * DAY));
}

#[test]
fn repeated_cut_off_covers_later_tokens() {
    let mut world = World::new(3, 1);
    for target in
        [PERSON, Target::Session(FixedBytes([7; 16])), Target::Client(7), Target::BorderRule(7)]
    {
        let of = |seconds| revoke(1, target, Mode::Cutoff, NOW + seconds);
        let cut =
            |world: &World| *world.ledger.revocations(region(1)).unwrap().cut(&target).unwrap();
        let first = world.index;
        assert_eq!(world.propose(1, of(300)), Outcome::Applied);
        assert!(
            cut(&world).covers(position_of(first - 1)) && !cut(&world).covers(position_of(first))
        );
        // A token of the previous entry is still valid. A second cut-off revokes it.
        let second = world.index;
        assert_eq!(world.propose(1, of(200)), Outcome::Applied);
        assert_eq!(
            (cut(&world).cutoff, cut(&world).expires_at),
            (position_of(second), at(NOW + 300))
        );
    }
    // The second cut-off in the same entry is a duplicate.
    let twice = [3, 4].map(|_| {
        Proposal::unsigned(header(1, 0, NOW), revoke(1, PERSON, Mode::Cutoff, NOW + 300)).unwrap()
    });
    let outcomes = world.ledger.apply(world.index, &batch(&twice));
    assert_eq!(outcomes, [Outcome::Applied, Outcome::Duplicate]);
}

#[test]
fn block_ends_but_its_cut_off_stays() {
    let mut world = World::new(3, 1);
    let of = |mode, seconds| revoke(1, PERSON, mode, NOW + seconds);
    let cut = |world: &World| *world.ledger.revocations(region(1)).unwrap().cut(&PERSON).unwrap();
    assert_eq!(world.propose(1, of(LIFT, DAY)), refused(Objection::Unknown));
    assert_eq!(world.propose(1, of(BLOCK, DAY)), Outcome::Applied);
    let blocked = cut(&world);
    assert_eq!(blocked.blocked_until, Some(at(NOW + DAY)));
    // During a block nothing is issued, so there is nothing new to cut off.
    assert_eq!(world.propose(1, of(BLOCK, DAY)), Outcome::Duplicate);
    assert_eq!(world.propose(1, of(Mode::Cutoff, DAY)), Outcome::Duplicate);
    assert_eq!(world.propose(1, of(BLOCK, 2 * DAY)), Outcome::Applied);
    assert_eq!(cut(&world).blocked_until, Some(at(NOW + 2 * DAY)));
    // A shorter block does not shorten the existing one.
    assert_eq!(world.propose(1, of(BLOCK, 60)), Outcome::Duplicate);
    let lifted = world.index;
    assert_eq!(world.propose(1, of(LIFT, 60)), Outcome::Applied);
    let row = cut(&world);
    assert_eq!((row.cutoff, row.blocked_until), (position_of(lifted), None));
    assert_eq!(row.expires_at, at(NOW + 2 * DAY));
    assert_eq!(world.propose(1, of(LIFT, 60)), Outcome::Duplicate);
    assert_eq!(world.propose(1, of(Mode::Cutoff, 60)), Outcome::Applied);
}

const BLOCKABLE: [Target; 4] =
    [PERSON, Target::Session(FixedBytes([7; 16])), Target::Client(7), Target::BorderRule(7)];

fn is_blocked(world: &World, target: Target) -> bool {
    world.ledger.revocations(region(1)).unwrap().cut(&target).unwrap().blocked_until.is_some()
}

#[test]
fn a_leader_cannot_lift_a_block_of_another_region() {
    let mut world = World::new(3, 1);
    for target in BLOCKABLE.into_iter().chain([Target::Account(FixedBytes([7; 16]))]) {
        world.propose(1, revoke(1, target, BLOCK, NOW + DAY));
        let lift = revoke(1, target, LIFT, NOW + DAY);
        assert_eq!(Proposal::unsigned(header(1, 0, NOW), lift.clone()), None);
        let forged = signed(header(1, 0, NOW), lift, &identity_pair(2));
        assert_eq!(world.apply(&forged), refused(Objection::Signature));
        assert!(is_blocked(&world, target));
    }
}

#[test]
fn the_latest_event_decides_about_an_account_in_any_order() {
    let mut world = World::new(3, 1);
    let mut accounts = (0..).map(|number| Target::Account(FixedBytes([number; 16])));
    for (events, ends_blocked) in [
        ([disabled(1), enabled(2), disabled(3)], true),
        ([enabled(1), disabled(2), enabled(3)], false),
    ] {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let account = accounts.next().unwrap();
            for event in order {
                world.propose(1, revoke(1, account, events[event], NOW + DAY));
            }
            for event in events {
                let again = world.propose(1, revoke(1, account, event, NOW + DAY));
                assert_eq!(again, Outcome::Duplicate);
            }
            assert_eq!(is_blocked(&world, account), ends_blocked, "{order:?}");
        }
    }
    let cutoff = revoke(1, accounts.next().unwrap(), Mode::Cutoff, NOW + DAY);
    assert_eq!(world.propose(1, cutoff), refused(Objection::Invalid));
}

#[test]
fn a_lift_ends_only_the_block_that_it_names() {
    let mut world = World::new(3, 1);
    for target in BLOCKABLE {
        let of = |mode| revoke(1, target, mode, NOW + DAY);
        world.propose(1, of(BLOCK));
        assert_eq!(world.propose(1, of(LIFT)), Outcome::Applied);
        assert_eq!(world.propose(1, of(BLOCK)), Outcome::Duplicate, "it was lifted");
        assert!(!is_blocked(&world, target));
        let later = BlockId { number: 2 };
        assert_eq!(world.propose(1, of(Mode::Block(later))), Outcome::Applied);
        assert_eq!(world.propose(1, of(LIFT)), refused(Objection::WrongState));
        // The earlier block does not make its lift valid again.
        world.propose(1, revoke(1, target, BLOCK, NOW + 2 * DAY));
        assert_eq!(world.propose(1, of(LIFT)), refused(Objection::WrongState));
        // A shorter block is a later one too.
        let last = BlockId { number: 3 };
        world.propose(1, revoke(1, target, Mode::Block(last), NOW + 60));
        assert_eq!(world.propose(1, of(Mode::Lift(later))), refused(Objection::WrongState));
        assert!(is_blocked(&world, target));
        assert_eq!(world.propose(1, of(Mode::Lift(last))), Outcome::Applied);
        assert!(!is_blocked(&world, target));
    }
}

#[test]
fn a_leader_that_forges_the_time_ends_no_block() {
    let mut world = World::new(3, 1);
    for target in BLOCKABLE {
        world.propose(1, revoke(1, target, BLOCK, NOW + DAY));
    }
    let later = NOW + 2 * DAY;
    let purge_all = |world: &mut World, from: u64| {
        for minute in 0..130 {
            for number in 1..=3 {
                let header = header(number, 0, from + 60 * minute);
                world.apply(&Proposal::unsigned(header, Command::Tick(Tick {})).unwrap());
            }
        }
    };
    purge_all(&mut world, later);
    world.now = later + 3 * 3_600;
    for target in BLOCKABLE {
        assert!(is_blocked(&world, target), "after a purge");
        world.propose(1, revoke(1, target, Mode::Cutoff, world.now));
        assert!(is_blocked(&world, target), "after a cut-off");
    }
    // The owner signs a time after the end.
    world.propose(1, ask_return(1));
    purge_all(&mut world, later + DAY);
    assert!(world.ledger.revocations(region(1)).is_none());
}

#[test]
fn cut_off_near_a_block_end_is_recorded() {
    let mut world = World::new(3, 1);
    let end = NOW + DAY;
    world.propose(1, revoke(1, PERSON, BLOCK, end));
    world.pass(DAY - 10, 3);
    let now = world.index;
    let outcome = world.propose(1, revoke(1, PERSON, Mode::Cutoff, end));
    assert_eq!(outcome, Outcome::Applied);
    assert_eq!(
        world.ledger.revocations(region(1)).unwrap().cut(&PERSON).unwrap().cutoff,
        position_of(now)
    );
}

#[test]
fn foreign_regions_revoke_only_single_tokens_within_quota() {
    let mut world = World::new(3, 1);
    for target in [
        PERSON,
        Target::Session(FixedBytes([7; 16])),
        Target::Client(7),
        Target::BorderRule(7),
        Target::List(ListId::new(7)),
    ] {
        let command = revoke(1, target, Mode::Cutoff, NOW + 300);
        assert_eq!(world.propose(3, command), refused(Objection::NotAuthorised), "{target:?}");
    }
    for index in 0..FOREIGN_REVOCATIONS_PER_HOUR_MAX {
        let command = revoke(1, token(5, index), Mode::Cutoff, NOW + 7_200);
        assert_eq!(world.propose(3, command), Outcome::Applied);
    }
    let more = |index| revoke(1, token(5, index), Mode::Cutoff, NOW + 7_200);
    assert_eq!(world.propose(3, more(9_999)), refused(Objection::QuotaExceeded));
    // A known revocation does not count towards the quota. Other regions have their own quota, and
    // the owner has none.
    assert_eq!(world.propose(3, more(0)), Outcome::Duplicate);
    assert_eq!(world.propose(2, more(9_999)), Outcome::Applied);
    assert_eq!(world.propose(1, more(10_000)), Outcome::Applied);
    world.pass(3_600, 3);
    assert_eq!(world.propose(3, more(10_001)), Outcome::Applied);
    // Another region's revocation lasts for about a day at most, so that other regions cannot fill
    // the table gradually.
    let long = revoke(1, token(6, 0), Mode::Cutoff, world.now + 2 * DAY);
    assert_eq!(world.propose(3, long.clone()), refused(Objection::Invalid));
    assert_eq!(world.propose(1, long), Outcome::Applied);
}

#[test]
fn stand_in_may_revoke_everything_of_an_evacuated_region() {
    let mut world = World::new(3, 1);
    let of = |mode| revoke(1, PERSON, mode, NOW + DAY);
    assert_eq!(world.propose(2, of(BLOCK)), refused(Objection::NotAuthorised));
    world.propose(1, set(1, RegionState::Draining, None));
    assert_eq!(world.propose(2, of(BLOCK)), Outcome::Applied);
    assert_eq!(world.propose(3, of(LIFT)), refused(Objection::NotAuthorised));
    evacuate(&mut world, 1);
    assert_eq!(world.propose(2, of(LIFT)), Outcome::Applied);
}

#[test]
fn shorter_revocation_does_not_shorten_others() {
    let mut world = World::new(3, 1);
    let list = Target::List(ListId::new(5));
    let end = |world: &World| {
        let owner = world.ledger.revocations(region(1)).unwrap();
        owner.lists.get(&ListId::new(5)).unwrap().expires_at
    };
    world.propose(1, revoke(1, token(5, 1), Mode::Cutoff, NOW + DAY));
    for target in [token(5, 2), list] {
        assert_eq!(world.propose(1, revoke(1, target, Mode::Cutoff, NOW)), Outcome::Applied);
        assert_eq!(end(&world), at(NOW + DAY));
    }
    world.propose(1, revoke(1, list, Mode::Cutoff, NOW + 2 * DAY));
    assert_eq!(end(&world), at(NOW + 2 * DAY));
}

#[test]
fn foreign_revocations_use_half_the_capacity_at_most() {
    let mut world = World::new(3, 1);
    let lists = INDEXES_PER_REGION_MAX / 2 / u64::from(LIST_SIZE);
    let half = with_full_lists(&world.snapshot(), lists);
    let (_, ledger) = Ledger::restore(&half, world.ledger.genesis()).unwrap();
    world.ledger = ledger;
    let one_more = revoke(1, token(lists, 5), Mode::Cutoff, NOW + DAY);
    assert_eq!(world.propose(2, one_more.clone()), refused(Objection::TableFull));
    assert_eq!(world.propose(1, one_more), Outcome::Applied);
    assert!(!covers(&world, 1, lists, 6, 0), "the list itself lives");
}

#[test]
fn list_cut_off_revokes_earlier_tokens() {
    let mut world = World::new(3, 1);
    world.propose(1, revoke(1, token(5, 1), Mode::Cutoff, NOW + 300));
    let cut = world.index;
    let command = revoke(1, Target::List(ListId::new(5)), Mode::Cutoff, NOW + 300);
    assert_eq!(world.propose(1, command), Outcome::Applied);
    assert!(covers(&world, 1, 5, 77, cut - 1) && !covers(&world, 1, 5, 77, cut));
    // The cut-off also covers the single token, because it was issued before its revocation.
    assert!(covers(&world, 1, 5, 1, cut - 1));
    world.propose(1, revoke(1, token(5, 77), Mode::Cutoff, NOW + 300));
    assert!(covers(&world, 1, 5, 77, u64::MAX));
}

#[test]
fn at_the_cap_of_indexes_a_list_is_cut_off_instead() {
    let mut world = World::new(3, 1);
    // A few lists with every index revoked fill the region's room. They come from a snapshot,
    // because four million proposals would take too long.
    let lists = INDEXES_PER_REGION_MAX / u64::from(LIST_SIZE);
    let full = with_full_lists(&world.snapshot(), lists);
    let (_, ledger) = Ledger::restore(&full, world.ledger.genesis()).unwrap();
    world.ledger = ledger;
    assert_eq!(world.ledger.revocations(region(1)).unwrap().indexes, INDEXES_PER_REGION_MAX);
    assert!(full.len() < 6 << 20, "{} bytes: one an index where they stand close", full.len());
    // The next token is in another list. The whole list is cut off, but only if the owner revokes
    // the token.
    let one_more = revoke(1, token(lists, 5), Mode::Cutoff, NOW + DAY);
    assert_eq!(world.propose(2, one_more.clone()), refused(Objection::TableFull));
    let cut = world.index;
    assert_eq!(world.propose(1, one_more), Outcome::Applied);
    assert!(covers(&world, 1, lists, 5, cut - 1) && covers(&world, 1, lists, 6, cut - 1));
    assert!(!covers(&world, 1, lists, 6, cut), "what is issued later lives");
    // Cutting off a full list makes room for more tokens.
    let list = Target::List(ListId::new(0));
    world.propose(1, revoke(1, list, Mode::Cutoff, NOW + DAY));
    let owner = world.ledger.revocations(region(1)).unwrap();
    assert_eq!(owner.indexes, INDEXES_PER_REGION_MAX - u64::from(LIST_SIZE));
    assert_eq!(owner.indexes, owner.count());
    assert!(covers(&world, 1, 0, 0, cut), "the cut-off covers its indexes");
    world.propose(1, revoke(1, token(lists, 7), Mode::Cutoff, NOW + DAY));
    assert!(covers(&world, 1, lists, 7, u64::MAX) && !covers(&world, 1, lists, 8, cut));
}

/// Returns the snapshot with a table of revocations of region 1, which has `lists` lists with every
/// index revoked.
fn with_full_lists(snapshot: &[u8], lists: u64) -> Vec<u8> {
    let end = snapshot.len() - 32 - envelope::FRAME_BYTES;
    // The number of the table, the region, and the number of lists.
    let mut body = vec![0, 11, 1, u8::try_from(lists).unwrap()];
    for list in 0..lists {
        body.extend_from_slice(&list.to_be_bytes());
        // 2^20 indexes: the first one is 0, and the distance to each next one is 1.
        body.extend_from_slice(&[0x80, 0x80, 0x40, 0]);
        body.resize(body.len() + LIST_SIZE as usize - 1, 1);
        // No cut-off, and then the time at which the row ends.
        body.push(0);
        let mut expires_at = NOW + DAY;
        while expires_at >= 0x80 {
            body.push(expires_at.to_le_bytes()[0] | 0x80);
            expires_at >>= 7;
        }
        body.push(expires_at.to_le_bytes()[0]);
    }
    // No cut-off of all lists, and no sessions, persons, accounts, clients, borders or logouts.
    body.extend_from_slice(&[0; 7]);
    let mut full = snapshot[..end].to_vec();
    envelope::seal_into(&mut full, Kind::SnapshotTable, &body);
    let digest = sha256(&full);
    envelope::seal_into(&mut full, Kind::SnapshotEnd, &digest);
    full
}

fn flush(world: &mut World, commands: &mut Vec<Command>) {
    let proposals: Vec<Proposal> = commands
        .drain(..)
        .map(|command| Proposal::unsigned(header(1, 0, NOW), command).unwrap())
        .collect();
    if !proposals.is_empty() {
        let outcomes = world.ledger.apply(world.index, &batch(&proposals));
        world.index += 1;
        assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Applied));
    }
}

#[test]
fn owner_at_list_cap_gets_all_lists_cut_off() {
    let mut world = World::new(3, 1);
    let half = ROWS_PER_SHARD_MAX as u64 / 2;
    // Another region makes up lists, which are all in one shard of the table.
    for list in 0..half {
        let command = revoke(1, token(list, 0), Mode::Cutoff, NOW + DAY);
        assert_eq!(world.propose(2, command), Outcome::Applied);
    }
    let one_more = |list| revoke(1, token(list, 0), Mode::Cutoff, NOW + 2 * DAY);
    let other = |list| revoke(1, token(list, 1), Mode::Cutoff, NOW + DAY);
    assert_eq!(world.propose(2, other(half)), refused(Objection::TableFull));
    assert_eq!(world.propose(2, other(0)), Outcome::Applied, "a list that is known");
    for list in half..2 * half {
        assert_eq!(world.propose(1, one_more(list)), Outcome::Applied);
    }
    let cut = world.index;
    assert_eq!(world.propose(1, one_more(2 * half)), Outcome::Applied);
    for list in [0, half, 2 * half, 99_999] {
        assert!(covers(&world, 1, list, 0, cut - 1), "{list}");
        assert!(!covers(&world, 1, list, 0, cut));
    }
    let owner = world.ledger.revocations(region(1)).unwrap();
    assert!(owner.lists.is_empty() && owner.indexes == 0);
    assert_eq!(owner.all_lists.unwrap().expires_at, at(NOW + 2 * DAY));
    assert!(!covers(&world, 2, 0, 0, 0));
}

#[test]
fn full_tables_refuse_new_rows_but_accept_updates() {
    let mut world = World::new(3, 1);
    let digest = |n: usize| {
        let mut bytes = [0; 16];
        bytes[8..].copy_from_slice(&(n as u64).to_be_bytes());
        FixedBytes(bytes)
    };
    let number = |n: usize| u32::try_from(n).unwrap();
    let tables: [(usize, &dyn Fn(usize) -> Target); 4] = [
        (ROWS_PER_SHARD_MAX, &|n| Target::Session(digest(n))),
        (ROWS_PER_SHARD_MAX, &|n| Target::Subject(digest(n))),
        (CLIENTS_PER_REGION_MAX, &|n| Target::Client(number(n))),
        (RULES_PER_REGION_MAX, &|n| Target::BorderRule(number(n))),
    ];
    for (max, target) in tables {
        let mut commands = Vec::new();
        for n in 0..max {
            commands.push(revoke(1, target(n), Mode::Cutoff, NOW + DAY));
            if commands.len() == 100 {
                flush(&mut world, &mut commands);
            }
        }
        flush(&mut world, &mut commands);
        let of = |n| revoke(1, target(n), BLOCK, NOW + DAY);
        assert_eq!(world.propose(1, of(max)), refused(Objection::TableFull));
        assert_eq!(world.propose(1, of(0)), Outcome::Applied);
    }
    // Another region has its own room.
    let own = Command::Revoke(Revoke {
        owner: region(2),
        target: Target::Client(number(CLIENTS_PER_REGION_MAX)),
        mode: Mode::Cutoff,
        expires_at: at(NOW + DAY),
    });
    assert_eq!(world.propose(2, own), Outcome::Applied);
}

#[test]
fn a_cut_off_of_a_later_epoch_covers_every_index_of_an_earlier_one() {
    let cutoff = LedgerPosition { epoch: 1, index: 5 };
    let row = CutRow { cutoff, expires_at: at(NOW), ..CutRow::default() };
    let of = |epoch, index| LedgerPosition { epoch, index };
    assert!(row.covers(of(0, u64::MAX)) && row.covers(of(1, 4)));
    assert!(!row.covers(cutoff) && !row.covers(of(2, 0)));
}

/// Returns the digest of a session. Its bits differ from those of others, like the output of an
/// HMAC.
fn session(number: u64) -> Target {
    let mixed = sha256(&number.to_be_bytes());
    Target::Session(FixedBytes(*mixed.first_chunk().unwrap()))
}

#[test]
fn logout_covers_earlier_tokens_and_expires() {
    let hours = |count: u64| count * 3_600;
    for target in [PERSON, session(1)] {
        let mut world = World::new(3, 1);
        let ended = |world: &World| {
            world.ledger.revocations(region(1)).and_then(|owner| owner.ended_login(&target))
        };
        let of = |world: &World, length| {
            let end = world.now + hours(u64::from(length));
            revoke(1, target, Mode::Logout(length), end)
        };
        let first = world.index;
        let command = of(&world, 2);
        assert_eq!(world.propose(1, command), Outcome::Applied);
        let end = ended(&world).unwrap();
        assert!(end.covers(position_of(first - 1)) && !end.covers(position_of(first)));
        assert_eq!(end.ended_at, at(NOW));
        // The next logout of the person also ends tokens that were issued in between.
        world.pass(600, 3);
        let second = world.index;
        let command = of(&world, 2);
        assert_eq!(world.propose(1, command), Outcome::Applied);
        assert!(ended(&world).unwrap().covers(position_of(second - 1)));
        let margin = u64::from(PURGE_MARGIN.seconds());
        world.pass(hours(2) + margin - 60, 3);
        assert!(ended(&world).is_some(), "a node whose clock is behind may accept its tokens");
        for _ in 0..61 {
            world.pass(60, 3);
        }
        assert_eq!(world.ledger.revocations(region(1)), None);
    }
}

#[test]
fn logout_is_limited_to_own_subjects_and_two_days() {
    let mut world = World::new(3, 1);
    let mode = Mode::Logout(2);
    for target in [token(5, 0), Target::List(ListId::new(5)), Target::Client(1)] {
        let command = revoke(1, target, mode, NOW + 7_200);
        assert_eq!(world.propose(1, command), refused(Objection::Invalid), "{target:?}");
    }
    for (hours, outcome) in [
        (0, refused(Objection::Invalid)),
        (1, Outcome::Applied),
        (LOGOUT_HOURS_MAX, Outcome::Applied),
        (LOGOUT_HOURS_MAX + 1, refused(Objection::Invalid)),
    ] {
        let command = revoke(1, PERSON, Mode::Logout(hours), NOW + DAY);
        assert_eq!(world.propose(1, command), outcome, "{hours}");
    }
    let command = revoke(1, PERSON, mode, NOW + 7_200);
    assert_eq!(world.propose(3, command.clone()), refused(Objection::NotAuthorised));
    world.propose(1, set(1, RegionState::Draining, None));
    assert_eq!(world.propose(2, command), Outcome::Applied, "a declared stand-in");
}

/// Thirty regions log out a thousand people each.
#[test]
fn logout_storm_is_compact_and_fully_accepted() {
    const REGIONS: u16 = 30;
    const LOGOUTS: u64 = 1_000;
    let mut world = World::new(REGIONS, 1);
    let empty = world.snapshot().len();
    for number in 1..=REGIONS {
        let logout = |n| revoke(number, session(n), Mode::Logout(9), NOW + 9 * 3_600);
        let of = |n| Proposal::unsigned(header(number, 0, NOW), logout(n)).unwrap();
        let all: Vec<Proposal> = (0..LOGOUTS).map(of).collect();
        for some in all.chunks(100) {
            let outcomes = world.ledger.apply(world.index, &batch(some));
            world.index += 1;
            assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Applied));
        }
    }
    let bytes = world.snapshot();
    let used = (bytes.len() - empty) / (usize::from(REGIONS) * 1_000);
    assert!(used <= 10, "{used} bytes a logout; with millions, six");
    let (_, restored) = Ledger::restore(&bytes, world.ledger.genesis()).unwrap();
    assert_eq!(restored, world.ledger);
    for number in 1..=REGIONS {
        let owner = restored.revocations(region(number)).unwrap();
        assert_eq!(owner.ended_logins, LOGOUTS);
        assert!((0..LOGOUTS).all(|n| owner.ended_login(&session(n)).is_some()));
        assert!((LOGOUTS..2 * LOGOUTS).all(|n| owner.ended_login(&session(n)).is_none()));
    }
}

/// The time of a cut-off follows from its expiry, so a shorter one would end fewer logins.
#[test]
fn a_cut_off_keeps_its_time_while_replicated_time_stands_still() {
    let longest = u64::from(REVOCATION_LIFETIME_MAX.seconds());
    for (behind, kept) in [(7_200, 7_200), (9 * DAY, 9 * DAY), (900 * DAY, 31 * DAY)] {
        let mut world = World::new(2, 1);
        // The second region is silent.
        world.now += behind;
        let cut_off = revoke(1, PERSON, Mode::Cutoff, world.now + longest);
        let proposal = world.make(1, cut_off);
        assert_eq!(world.apply(&proposal), Outcome::Applied);
        assert_eq!(world.ledger.time(), at(NOW));
        let row = world.ledger.revocations(region(1)).unwrap().cut(&PERSON).unwrap();
        assert_eq!(row.expires_at, at(NOW + kept + longest), "{behind} s");
    }
}

#[test]
fn logouts_of_neighbouring_seconds_keep_their_times() {
    let first = NOW / 4 * 4 - 4;
    let mut world = World::new(2, 1);
    for second in 0..4_u8 {
        let end = first + u64::from(second) + 2 * DAY;
        let logout = revoke(1, session(second.into()), Mode::Logout(LOGOUT_HOURS_MAX), end);
        let proposal = world.make(1, logout);
        assert_eq!(world.apply(&proposal), Outcome::Applied);
    }
    let owner = world.ledger.revocations(region(1)).unwrap();
    let ended_at = |second| owner.ended_login(&session(second)).unwrap().ended_at.seconds() - first;
    assert_eq!([0, 1, 2, 3].map(ended_at), [0, 1, 2, 3]);
    assert_eq!(owner.ended_logins, 4);
}

const ACCOUNT: Target = Target::Account(FixedBytes([7; 16]));
const HOME: u16 = 1;
const STAND_IN: u16 = 2;

/// Returns the block of an account that was disabled so many seconds after the start.
const fn disabled(seconds: u64) -> Mode {
    Mode::Block(BlockId { number: (NOW + seconds) * 1_000_000 + 1 })
}

/// Returns the lift for an account that was enabled so many seconds after the start.
const fn enabled(seconds: u64) -> Mode {
    Mode::Lift(BlockId { number: (NOW + seconds) * 1_000_000 })
}

/// Proposes a revocation of the home region.
#[track_caller]
fn report(world: &mut World, by: u16, target: Target, mode: Mode, end: u64) -> Outcome {
    world.propose(by, revoke(HOME, target, mode, end))
}

#[test]
fn stand_in_of_a_region_in_service_only_ends_logins_and_blocks_accounts() {
    let mut world = World::new(3, 1);
    let end = NOW + 7_200;
    for (target, mode) in [
        (session(1), Mode::Logout(2)),
        (PERSON, Mode::Logout(2)),
        (session(1), Mode::Cutoff),
        (PERSON, Mode::Cutoff),
        (ACCOUNT, disabled(0)),
    ] {
        assert_eq!(report(&mut world, 3, target, mode, end), refused(Objection::NotAuthorised));
        assert_eq!(report(&mut world, STAND_IN, target, mode, end), Outcome::Applied);
    }
    assert_eq!(report(&mut world, HOME, PERSON, BLOCK, NOW + DAY), Outcome::Applied);
    for (target, mode) in [
        (PERSON, BLOCK),
        (PERSON, LIFT),
        (session(1), BLOCK),
        (Target::Client(7), Mode::Cutoff),
        (Target::BorderRule(7), Mode::Cutoff),
        (Target::List(ListId::new(7)), Mode::Cutoff),
    ] {
        let outcome = report(&mut world, STAND_IN, target, mode, end);
        assert_eq!(outcome, refused(Objection::NotAuthorised), "{target:?} {mode:?}");
    }
    for (target, mode, end) in [
        (PERSON, Mode::Logout(2), end + 3_600),
        (ACCOUNT, disabled(3_600), end),
        (ACCOUNT, enabled(3_600), end),
    ] {
        let outcome = report(&mut world, STAND_IN, target, mode, end);
        assert_eq!(outcome, refused(Objection::NotReady), "{mode:?} is an hour ahead");
    }
    assert!(is_blocked(&world, PERSON) && is_blocked(&world, ACCOUNT));
}

#[test]
fn stand_in_lifts_only_its_own_blocks_while_the_region_is_in_service() {
    let end = NOW + DAY;
    let mut alone = World::new(3, 1);
    report(&mut alone, STAND_IN, ACCOUNT, disabled(1), end);
    assert_eq!(report(&mut alone, STAND_IN, ACCOUNT, disabled(1), end), Outcome::Duplicate);
    for lifter in [HOME, STAND_IN] {
        let mut world = alone.clone();
        assert_eq!(report(&mut world, lifter, ACCOUNT, enabled(1), end), Outcome::Duplicate);
        assert_eq!(report(&mut world, lifter, ACCOUNT, enabled(2), end), Outcome::Applied);
        for late in [HOME, STAND_IN] {
            assert_eq!(report(&mut world, late, ACCOUNT, disabled(1), end), Outcome::Duplicate);
        }
        assert!(!is_blocked(&world, ACCOUNT));
    }

    // The stand-in's block is the same, an earlier or a later event, and comes first or last.
    for (seconds, is_first) in [1, 2, 3].into_iter().flat_map(|at| [(at, true), (at, false)]) {
        let mut world = World::new(3, 1);
        let mut blocks = [(HOME, disabled(2), end), (STAND_IN, disabled(seconds), NOW)];
        blocks.rotate_left(is_first.into());
        for (by, mode, end) in blocks {
            report(&mut world, by, ACCOUNT, mode, end);
        }
        let outcome = report(&mut world, STAND_IN, ACCOUNT, enabled(4), end);
        assert_eq!(outcome, refused(Objection::NotReady), "{seconds} {is_first}");
        let row = *world.ledger.revocations(region(HOME)).unwrap().cut(&ACCOUNT).unwrap();
        assert_eq!(row.blocked_until, Some(at(end)), "{seconds} {is_first}");

        let mut lifted = world.clone();
        assert_eq!(report(&mut lifted, HOME, ACCOUNT, enabled(4), end), Outcome::Applied);
        assert_eq!(report(&mut lifted, STAND_IN, ACCOUNT, enabled(4), end), Outcome::Duplicate);

        let leaves = world.make(HOME, set(HOME, RegionState::Draining, None));
        assert_eq!(world.apply(&leaves), Outcome::Applied);
        assert_eq!(report(&mut world, STAND_IN, ACCOUNT, enabled(4), end), Outcome::Applied);
        assert!(!is_blocked(&world, ACCOUNT));
    }
}

#[test]
fn stand_in_leaves_a_region_in_service_its_room() {
    let subject: fn(FixedBytes<16>) -> Target = Target::Subject;
    for (target, mode, share) in [
        (subject, Mode::Cutoff, 4),
        (Target::Session, Mode::Cutoff, 4),
        (Target::Account, disabled(0), 2),
    ] {
        let mut world = World::new(3, 1);
        // The first bytes of a digest choose its shard.
        let row = |number: usize| {
            let mut digest = [7; 16];
            digest[15] = u8::try_from(number).unwrap();
            target(FixedBytes(digest))
        };
        let rows = ROWS_PER_SHARD_MAX / share;
        for number in 0..rows {
            assert_eq!(
                report(&mut world, STAND_IN, row(number), mode, NOW + DAY),
                Outcome::Applied
            );
        }
        let outcome = report(&mut world, STAND_IN, row(rows), mode, NOW + DAY);
        assert_eq!(outcome, refused(Objection::TableFull));
        assert_eq!(report(&mut world, HOME, row(rows), mode, NOW + DAY), Outcome::Applied);
    }
}

#[test]
fn a_stand_in_applies_logouts_whether_or_not_the_region_is_in_service() {
    let duty = |world: &World, here| world.ledger.logout_duty(region(here), region(HOME));
    let mut world = World::new(3, 1);
    assert_eq!([duty(&world, STAND_IN), duty(&world, 3)], [LogoutDuty::Apply, LogoutDuty::None]);
    world.propose(HOME, set(HOME, RegionState::Draining, None));
    assert_eq!([duty(&world, STAND_IN), duty(&world, 3)], [LogoutDuty::Apply, LogoutDuty::None]);
}
