//! Tests properties that hold for all proposals, whatever their proposers, times and order.

use std::sync::OnceLock;

use exequatur_core::{
    fixed::{FixedBytes, List},
    region::RegionNumber,
};
use exequatur_ledger::{
    AcknowledgeKey, ActivateConfig, ActivateKey, AnnounceConfig, ApprovalScope, BlockId, Command,
    ConfigScope, DocumentOutline, Header, Join, KeyPurpose, KeyRow, Leave, Ledger, LedgerPosition,
    MemberRow, Mode, Objection, Outcome, PURGE_MARGIN, Proposal, REVOCATION_LIFETIME_MAX,
    RaiseLevel, RegionRow, RegionState, RetireKey, Revoke, RevokeKey, RevokeRegion, SetRegionState,
    SnapshotMetadata, Target, Tick,
    membership::{LevelRange, NodeDescription},
};
use exequatur_verify::status_list::ListId;
use proptest::prelude::*;

use super::{
    checkpoints::{Log, anchor, cosign, cosignature, name, with_audit_keys},
    failover_keys::enter,
    regions::ask_return,
    snapshot::tables,
    world::{
        DAY, NOW, World, at, batch, description, entries, header, identity_pair, kid, ledger_key,
        node, policy, position_of, proposal, publish, region, signed, signed_ticket, status,
        ticket,
    },
};

const REGIONS: u16 = 4;

fn base() -> World {
    static BASE: OnceLock<World> = OnceLock::new();
    BASE.get_or_init(|| with_audit_keys(REGIONS)).clone()
}

/// A proposal to be made: the region, the command, and the seconds since the previous step.
#[derive(Clone, Debug)]
struct Step {
    by: u16,
    command: Command,
    later: u64,
    old_serial: bool,
}

fn number() -> impl Strategy<Value = u16> {
    1..=REGIONS
}

fn revocation() -> impl Strategy<Value = Command> {
    let digest = (0_u8..3).prop_map(|n| FixedBytes([n; 16]));
    let target = prop_oneof![
        4 => (0_u64..3, 0_u32..4).prop_map(|(list, index)| Target::Status(status(list, index))),
        1 => (0_u64..3).prop_map(|list| Target::List(ListId::new(list))),
        1 => digest.clone().prop_map(Target::Session),
        2 => digest.prop_map(Target::Subject),
        1 => (0_u32..3).prop_map(Target::Client),
        1 => (0_u32..3).prop_map(Target::BorderRule),
    ];
    let mode = prop_oneof![
        3 => Just(Mode::Cutoff),
        2 => (0_u64..3).prop_map(|number| Mode::Block(BlockId { number })),
        2 => (0_u64..3).prop_map(|number| Mode::Lift(BlockId { number })),
        2 => (1_u8..4).prop_map(Mode::Logout),
    ];
    let expiry = prop_oneof![0..2 * DAY, Just(500 * DAY)];
    (number(), target, mode, expiry).prop_map(|(owner, target, mode, seconds)| {
        let expires_at = at(NOW - DAY + seconds);
        Command::Revoke(Revoke { owner: region(owner), target, mode, expires_at })
    })
}

fn key_name() -> impl Strategy<Value = String> {
    (0_u8..3).prop_map(|n| format!("key {n}"))
}

fn key_command() -> impl Strategy<Value = Command> {
    let purpose = prop_oneof![Just(KeyPurpose::AccessToken), Just(KeyPurpose::Audit)];
    prop_oneof![
        (key_name(), purpose).prop_map(|(n, p)| Command::PublishKey(publish(&n, p))),
        (number(), key_name(), number()).prop_map(|(of, n, by)| {
            let region = region(of);
            let kid = kid(&ledger_key(&n));
            Command::AcknowledgeKey(AcknowledgeKey { region, kid, node: node(by, 0) })
        }),
        (number(), key_name()).prop_map(|(home, n)| enter(home, &n)),
        key_name().prop_map(|n| Command::ActivateKey(ActivateKey { kid: kid(&ledger_key(&n)) })),
        (key_name(), 0..2 * DAY).prop_map(|(n, seconds)| {
            let verifies_until = at(NOW + seconds);
            Command::RetireKey(RetireKey { kid: kid(&ledger_key(&n)), verifies_until })
        }),
        (number(), key_name()).prop_map(|(of, n)| {
            let region = region(of);
            let kid = kid(&ledger_key(&n));
            Command::RevokeKey(RevokeKey { region, kid })
        }),
    ]
}

fn log_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (number(), 1_u64..4, 0_u8..2, 0_u64..3).prop_map(|(by, size, seed, from)| {
            Command::AnchorCheckpoint(anchor(by, 1, &Log::with_records(size, seed), from.min(size)))
        }),
        (number(), number(), 1_u64..4, 0_u8..2).prop_map(|(by, of, size, seed)| {
            cosign(by, vec![cosignature(by, name(of, 1), Log::with_records(size, seed).head())])
        }),
    ]
}

fn region_command() -> impl Strategy<Value = Command> {
    let state = prop_oneof![
        Just(RegionState::Active),
        Just(RegionState::Draining),
        Just(RegionState::Evacuated)
    ];
    let stand_in = prop::option::of(number().prop_map(region));
    let scope = prop_oneof![
        Just(ConfigScope::Region),
        (3_u16..6).prop_map(|count| ConfigScope::Federation(DocumentOutline {
            regions: List::new(entries(count)).unwrap(),
            scope: ApprovalScope::ActiveRegions
        })),
    ];
    prop_oneof![
        (number(), state, stand_in).prop_map(|(of, state, stand_in)| {
            Command::SetRegionState(SetRegionState { region: region(of), state, stand_in })
        }),
        number().prop_map(ask_return),
        number().prop_map(|of| Command::RevokeRegion(RevokeRegion { region: region(of) })),
        (number(), 0_u16..3).prop_map(|(n, p)| Command::Join(Join { ticket: ticket(n, p) })),
        (number(), 0_u16..3).prop_map(|(n, p)| Command::Leave(Leave { node: node(n, p) })),
        (1_u64..4, scope).prop_map(|(version, scope)| {
            let policy = policy(version);
            Command::AnnounceConfig(AnnounceConfig { policy, scope })
        }),
        (1_u64..4).prop_map(|v| Command::ActivateConfig(ActivateConfig { policy: policy(v) })),
        (1_u16..4).prop_map(|level| Command::RaiseLevel(RaiseLevel { level })),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        6 => revocation(),
        4 => key_command(),
        2 => log_command(),
        3 => region_command(),
        2 => Just(Command::Tick(Tick {})),
    ]
}

/// Returns a command that concerns feature levels, with the node that proposes it: a node announces
/// a newer or older program, joins or leaves, or a region raises the level.
fn level_step() -> impl Strategy<Value = (u16, u16, Command)> {
    let change = prop_oneof![
        6 => (1_u16..3).prop_map(Some),
        1 => Just(None),
    ];
    let node_step = (1_u16..3, 0_u16..3, change).prop_map(|(number, place, highest)| {
        let command = match highest {
            Some(highest) => {
                let levels = LevelRange { lowest: 1, highest };
                let description = NodeDescription { levels, ..description(number, place) };
                Command::Join(Join { ticket: signed_ticket(description) })
            }
            None => Command::Leave(Leave { node: node(number, place) }),
        };
        // A node that has not joined yet proposes nothing.
        (number, place % 2, command)
    });
    let raise = Command::RaiseLevel(RaiseLevel { level: 2 });
    prop_oneof![2 => node_step, 1 => Just((1, 0, raise))]
}

fn steps(pause: u64) -> impl Strategy<Value = Vec<Step>> {
    let later = prop_oneof![4 => 0..2_u64, 2 => 0..120_u64, 1 => 0..=pause];
    let step = (number(), command(), later, prop::bool::weighted(0.1));
    let step =
        step.prop_map(|(by, command, later, old_serial)| Step { by, command, later, old_serial });
    prop::collection::vec(step, 1..60)
}

/// Returns the proposals of the steps, made by the first nodes of their regions.
fn proposals(steps: &[Step]) -> Vec<Proposal> {
    let mut now = NOW;
    (1_000_u64..)
        .zip(steps)
        .map(|(serial, step)| {
            now += step.later;
            let serial = if step.old_serial { serial - 5 } else { serial };
            proposal(header(step.by, serial, now), step.command.clone())
        })
        .collect()
}

/// Splits proposals into entries. The lengths are used again and again.
fn entries_of<'a>(proposals: &'a [Proposal], lengths: &[usize]) -> Vec<&'a [Proposal]> {
    let mut rest = proposals;
    let mut found = Vec::new();
    for length in lengths.iter().cycle() {
        let (entry, after) = rest.split_at((*length).min(rest.len()));
        found.push(entry);
        rest = after;
        if rest.is_empty() {
            break;
        }
    }
    found
}

fn lengths() -> impl Strategy<Value = Vec<usize>> {
    prop::collection::vec(1_usize..8, 1..5)
}

/// Returns whether a proposal was not refused.
const fn is_taken(outcome: Outcome) -> bool {
    !matches!(outcome, Outcome::Refused(_))
}

/// Returns whether a command cuts off the list of the token that `revoke` revokes.
fn cuts_token_list(command: &Command, revoke: &Revoke) -> bool {
    let Command::Revoke(Revoke { owner, target: Target::List(list), .. }) = command else {
        return false;
    };
    *owner == revoke.owner
        && matches!(revoke.target, Target::Status(status) if status.list == *list)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn equal_logs_give_equal_snapshots(
        steps in steps(3 * DAY), lengths in lengths()
    ) {
        let proposals = proposals(&steps);
        let mut straight = base();
        let mut restored = base().ledger;
        let mut copies = Vec::new();
        for entry in entries_of(&proposals, &lengths) {
            let outcomes = straight.ledger.apply(straight.index, &batch(entry));
            let bytes = restored.snapshot(&SnapshotMetadata::default());
            copies.push((restored.clone(), bytes.clone()));
            (_, restored) = Ledger::restore(&bytes, restored.genesis()).unwrap();
            prop_assert_eq!(&outcomes, &restored.apply(straight.index, &batch(entry)));
            straight.index += 1;
        }
        prop_assert_eq!(straight.ledger.digest(), restored.digest());
        let bytes = restored.snapshot(&SnapshotMetadata::default());
        prop_assert_eq!(straight.snapshot(), bytes);
        for (copy, bytes) in copies {
            prop_assert_eq!(copy.snapshot(&SnapshotMetadata::default()), bytes);
        }
    }

    #[test]
    fn check_predicts_the_outcome_of_apply(steps in steps(3 * DAY)) {
        let mut world = base();
        for proposal in proposals(&steps) {
            // `World::apply` compares the two results.
            world.apply(&proposal);
        }
    }

    #[test]
    fn batch_check_equals_checks_of_its_proposals(steps in steps(3 * DAY)) {
        let ledger = base().ledger;
        let mut checks = ledger.checks();
        for proposal in proposals(&steps) {
            prop_assert_eq!(checks.check(&proposal), ledger.check(&proposal));
        }
    }

    #[test]
    fn batching_does_not_change_outcomes(
        steps in steps(60), lengths in lengths()
    ) {
        let proposals = proposals(&steps);
        let mut one_by_one = base();
        let mut together = base();
        let alone: Vec<bool> =
            proposals.iter().map(|p| is_taken(one_by_one.apply(p))).collect();
        let mut joined = Vec::new();
        for entry in entries_of(&proposals, &lengths) {
            let outcomes = together.ledger.apply(together.index, &batch(entry));
            joined.extend(outcomes.into_iter().map(is_taken));
            together.index += 1;
        }
        prop_assert_eq!(alone, joined);
        prop_assert_eq!(one_by_one.ledger.time(), together.ledger.time());
    }

    #[test]
    fn replayed_proposals_change_nothing(steps in steps(3 * DAY)) {
        let mut world = base();
        let proposals = proposals(&steps);
        let outcomes: Vec<Outcome> = proposals.iter().map(|p| world.apply(p)).collect();
        for (proposal, before) in proposals.iter().zip(outcomes) {
            // The ledger must be as after an entry without effect, which may purge something, or as
            // after a tick with the same header. Every admitted proposal reports a time, and some
            // of these are so old that a leader would not accept them.
            let stranger = Header { region: region(99), ..proposal.header };
            let same = [stranger, proposal.header].map(|header| {
                let mut same = world.clone();
                same.apply(&super::world::proposal(header, Command::Tick(Tick {})));
                same.snapshot()
            });
            let again = world.apply(proposal);
            if let Command::Revoke(revoke) = &proposal.command {
                // These documented cases do change something: a repeated cut-off is a later one; an
                // end that is too far ahead is reduced each time; a refused proposal is judged
                // again; and the repeated cut-off of a list replaces its tokens.
                let moves = !matches!(revoke.target, Target::Status(_));
                let far = revoke.expires_at > at(NOW).plus(REVOCATION_LIFETIME_MAX);
                let of_list = proposals.iter().any(|other| cuts_token_list(&other.command, revoke));
                if moves || far || of_list || !is_taken(before) {
                    continue;
                }
            }
            // The ticket of a node that has left is refused, but reports a time. Its tick does not.
            let has_left = world.ledger.is_tombstone(proposal.header.node);
            if has_left && again == Outcome::Refused(Objection::Tombstone) {
                continue;
            }
            prop_assert_ne!(again, Outcome::Pending);
            let genesis = world.ledger.genesis();
            let now = tables(&world.snapshot(), genesis);
            prop_assert!(same.iter().any(|same| tables(same, genesis) == now), "{:?}", proposal);
        }
    }

    /// A node without the level in force would stop, because it has no rules for later entries.
    #[test]
    fn no_member_lacks_the_feature_level_in_force(
        steps in prop::collection::vec(level_step(), 1..60)
    ) {
        let mut world = World::new(2, 2);
        for (number, place, command) in steps {
            let proposal = world.make_of(number, place, command);
            world.apply(&proposal);
            let level = world.ledger.level();
            let lacking: Vec<_> = world.ledger.members_without(level).collect();
            prop_assert!(lacking.is_empty(), "{lacking:?} at level {level}");
        }
    }

    #[test]
    fn revoked_token_stays_revoked_until_expiry(steps in steps(3 * DAY)) {
        let mut world = base();
        let mut promised: Vec<(Revoke, u64, u64)> = Vec::new();
        for proposal in proposals(&steps) {
            let index = world.index;
            let outcome = world.apply(&proposal);
            if let Command::Revoke(revoke) = &proposal.command
                && outcome == Outcome::Applied
            {
                let latest = world.ledger.time().plus(REVOCATION_LIFETIME_MAX);
                let end = revoke.expires_at.min(latest).plus(PURGE_MARGIN).seconds();
                promised.push((*revoke, index, end));
            }
            let time = world.ledger.time().seconds();
            for (revoke, index, _) in promised.iter().filter(|(_, _, end)| time <= *end) {
                prop_assert!(is_dead(&world.ledger, revoke, position_of(index - 1)), "{:?}", revoke);
            }
        }
    }

    #[test]
    fn ledger_time_stays_between_correct_clocks(
        wrong in prop::collection::vec((any::<u64>(), 0_u64..40), 1..100), silent in 0_usize..100
    ) {
        let mut world = World::new(3, 1);
        let mut honest = [NOW, NOW];
        for (at_step, (clock, later)) in wrong.into_iter().enumerate() {
            let turn = at_step % 2;
            honest[turn] = honest[turn].max(honest[1 - turn]) + later;
            let number = u16::try_from(turn + 1).unwrap();
            let tick = |number, clock| proposal(header(number, 0, clock), Command::Tick(Tick {}));
            world.apply(&tick(number, honest[turn]));
            if at_step < silent {
                world.apply(&tick(3, clock));
            }
            let time = world.ledger.time().seconds();
            let low = honest[0].min(honest[1]);
            let high = honest[0].max(honest[1]);
            prop_assert!((low..=high).contains(&time), "{time} in {low}..={high}");
        }
    }

    #[test]
    fn a_forged_proposer_changes_nothing(
        command in command(), as_region in number(), by in number(), serial in any::<u64>()
    ) {
        let mut world = base();
        let mut same = world.clone();
        if !command.is_signed() || as_region == by {
            return Ok(());
        }
        let forged = signed(header(as_region, serial, NOW), command, &identity_pair(by));
        prop_assert_eq!(world.apply(&forged), Outcome::Refused(Objection::Signature));
        let stranger = Header { region: region(99), ..forged.header };
        same.apply(&proposal(stranger, Command::Tick(Tick {})));
        let genesis = world.ledger.genesis();
        prop_assert_eq!(tables(&world.snapshot(), genesis), tables(&same.snapshot(), genesis));
    }

    #[test]
    fn single_region_cannot_change_others_or_the_policy(steps in steps(60)) {
        let mut world = base();
        let others = others(&world.ledger);
        let policy = world.ledger.policy();
        let alone: Vec<Step> = steps.into_iter().map(|step| Step { by: 1, ..step }).collect();
        let has_steps = !alone.is_empty();
        for proposal in proposals(&alone) {
            world.apply(&proposal);
        }
        prop_assert!(has_steps);
        prop_assert_eq!(self::others(&world.ledger), others);
        prop_assert_eq!(world.ledger.policy(), policy);
        prop_assert_eq!(world.ledger.time(), at(NOW), "nor does it tell the time alone");
    }
}

/// Returns everything of regions 2 and up that region 1 could want to change. Only the first
/// members are included, because any region may propose a node that has a ticket of its own region.
fn others(ledger: &Ledger) -> (Vec<RegionRow>, Vec<KeyRow>, Vec<MemberRow>) {
    let other = |number: RegionNumber| number != region(1);
    let regions = ledger.regions().filter(|(number, _)| other(*number));
    let keys = (2..=REGIONS).flat_map(|n| ledger.verifying_keys(region(n), at(NOW)));
    let members = (2..=REGIONS).filter_map(|n| ledger.member(node(n, 0)).copied());
    (
        regions.map(|(_, row)| row.clone()).collect(),
        keys.map(|(_, row)| row.clone()).collect(),
        members.collect(),
    )
}

/// Returns whether the revocation covers a token that was issued at `position`.
fn is_dead(ledger: &Ledger, revoke: &Revoke, position: LedgerPosition) -> bool {
    let Some(owner) = ledger.revocations(revoke.owner) else { return false };
    match revoke.target {
        Target::Status(status) => owner.covers(status, position),
        Target::List(list) => {
            owner.covers(exequatur_ledger::StatusTarget { list, index: 99 }, position)
        }
        Target::Session(_)
        | Target::Subject(_)
        | Target::Account(_)
        | Target::Client(_)
        | Target::BorderRule(_) => {
            owner.cut(&revoke.target).is_some_and(|cut| cut.covers(position))
                || owner.ended_login(&revoke.target).is_some_and(|ended| ended.covers(position))
        }
    }
}
