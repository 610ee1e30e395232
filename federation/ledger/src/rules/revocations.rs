//! Rules for the tables of revocations.
//!
//! The tables only grow until their rows expire. When a table is full, the revocation of a single
//! token becomes one of its whole status list, and that of a list becomes one of all lists of its
//! owner. This revokes more than was requested, but never less.
//!
//! A revocation that finds no room otherwise is refused, and its region sends it again until there
//! is room. Meanwhile it is in force in that region.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_core::{
    fixed::FixedBytes,
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_verify::status_list::{LIST_SIZE, ListId};

use super::{Case, Judgement, Verdict, effect::Effect, purge::PURGE_MARGIN};
use crate::{
    Mode, Objection, Revoke, StatusTarget, Target,
    state::{
        CutRow, EndedLogin, Indexes, LedgerPosition, ListRow, LogoutTable, Owner, Quota,
        ROWS_PER_SHARD_MAX, RegionRow, ShardedMap, State,
    },
};

/// The maximum time for which a revocation lasts. No token is valid for longer. A block that must
/// last longer is renewed.
pub const REVOCATION_LIFETIME_MAX: Ttl = Ttl::from_seconds(400 * 24 * 3_600);
/// The maximum number of revoked single tokens of a region: 8 MiB at two bytes each.
pub const INDEXES_PER_REGION_MAX: u64 = 1 << 22;
/// The maximum number of ended logins of a region: 100 MB at six bytes each. It is six times the
/// number of a region whose three million users log out within a day and an hour.
pub const LOGOUTS_PER_REGION_MAX: u64 = 1 << 24;
/// The maximum number of hours for which an ended login is kept.
pub const LOGOUT_HOURS_MAX: u8 = 48;
/// The maximum number of clients of a region with a cut-off or block at a time.
pub const CLIENTS_PER_REGION_MAX: usize = 4_096;
/// The maximum number of borders of a region with a cut-off or block at a time.
pub const RULES_PER_REGION_MAX: usize = 1_024;
/// The maximum number of other regions' tokens that a region may revoke in an hour of replicated
/// time. It is one a second, for logouts of users whose tokens the region had exchanged. This
/// limits the damage that a faulty region can do to others.
pub const FOREIGN_REVOCATIONS_PER_HOUR_MAX: u32 = 3_600;

/// The maximum time for which a revocation of another region's token lasts: the longest lifetime of
/// a token from which others are derived, and an hour for differences between clocks.
const FOREIGN_REVOCATION_LIFETIME_MAX: Ttl = Ttl::from_seconds(25 * 3_600);

/// The maximum time by which a revocation may be ahead of replicated time. It limits how long a leader
/// with a fast clock can keep a person from logging in.
const AHEAD_MAX: Ttl = Ttl::from_seconds(31 * 24 * 3_600);

/// The maximum time by which a stand-in's logout or event may be ahead while the home region is in
/// service. A provider's clock may be five minutes ahead. A later time would keep a person from logging
/// in, or make the home region's next blocks count as outdated.
const STAND_IN_AHEAD_MAX: Ttl = Ttl::from_seconds(15 * 60);

/// A change of the tables of one owner.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    owner: RegionNumber,
    row: Row,
    /// The region that revoked a token of another region, with its new quota.
    charged: Option<(RegionNumber, Quota)>,
}

#[derive(Clone, Copy, Debug)]
enum Row {
    Index(StatusTarget, UnixTime),
    /// The cut-off of a list, which replaces its indexes.
    List(ListId, LedgerPosition, UnixTime),
    /// The cut-off of all lists, which replaces the lists.
    AllLists(CutRow),
    Session(FixedBytes<16>, CutRow),
    Subject(FixedBytes<16>, CutRow),
    Account(FixedBytes<16>, CutRow),
    Client(u32, CutRow),
    Rule(u32, CutRow),
    /// The end of a login, and the number of hours for which it is kept.
    Logout(FixedBytes<16>, LogoutTable, EndedLogin),
}

/// Judges a revocation. It takes effect unless everything that it covers has expired, or is already
/// revoked for as long.
pub(super) fn judge(case: &Case<'_>, command: &Revoke) -> Judgement {
    let region = case.state.regions.get(&command.owner).ok_or(Objection::Unknown)?;
    let authority = Authority::determine(case, region, command)?;
    let foreign_max = case.now.plus(FOREIGN_REVOCATION_LIFETIME_MAX);
    if authority == Authority::Ancestor && command.expires_at > foreign_max {
        return Err(Objection::Invalid);
    }
    let expires_at = command.expires_at.min(latest_start(case).plus(REVOCATION_LIFETIME_MAX));
    // Until the revocation would be purged, a node whose clock is behind may still accept the
    // token.
    if expires_at.plus(PURGE_MARGIN) < case.now {
        return Err(Objection::Expired);
    }
    let owner = match case.state.revocations.get(&command.owner) {
        Some(owner) => &**owner,
        None => &Owner::default(),
    };
    if authority == Authority::Listener {
        check_listener(case, owner, command)?;
    }
    let row = match command.mode {
        Mode::Logout(hours) => logout(case, owner, &command.target, hours, expires_at)?,
        Mode::Cutoff | Mode::Block(_) | Mode::Lift(_) => {
            updated_row(case, owner, command, expires_at, authority)?
        }
    };
    let Some(row) = row else { return Ok(Verdict::duplicate()) };
    let charged = match authority {
        Authority::Owner | Authority::Listener => None,
        Authority::Ancestor => Some((case.header.region, charge(case)?)),
    };
    Ok(Verdict::take(Effect::Revoke(Change { owner: command.owner, row, charged })))
}

/// Checks the time and the room of a stand-in's revocation for a region in service. Both faults end
/// by themselves, so the stand-in sends the revocation again.
fn check_listener(case: &Case<'_>, owner: &Owner, command: &Revoke) -> Result<(), Objection> {
    let at = match command.mode {
        Mode::Logout(hours) => command.expires_at.minus(logout_lifetime(hours)),
        Mode::Block(id) | Mode::Lift(id) => UnixTime::from_seconds(id.millisecond() / 1_000),
        // The longest lifetime of a revocation limits the time of a cut-off.
        Mode::Cutoff => case.now,
    };
    if at > latest_start(case).plus(STAND_IN_AHEAD_MAX) {
        return Err(Objection::NotReady);
    }
    if owner.has_room_for_stand_in(command) { Ok(()) } else { Err(Objection::TableFull) }
}

/// Returns the time from which the longest lifetime of a revocation counts.
///
/// The time of a person's cut-off follows from its expiry, so an expiry that is shortened spares the
/// latest logins. Replicated time cannot be the bound: it is behind after an outage, and stands still
/// while one of two regions is down. The leader has compared the proposal's time with its own clock.
fn latest_start(case: &Case<'_>) -> UnixTime {
    case.header.proposed_at.clamp(case.now, case.now.plus(AHEAD_MAX))
}

/// Returns the new row of a target, or `None` if nothing changes.
fn updated_row(
    case: &Case<'_>,
    owner: &Owner,
    command: &Revoke,
    expires_at: UnixTime,
    authority: Authority,
) -> Result<Option<Row>, Objection> {
    let cut = |row: Option<&CutRow>| cut(case, command.mode, row, expires_at);
    Ok(match command.target {
        Target::Status(status) => index(case, owner, status, expires_at, authority)?,
        Target::List(list) => whole_list(case, owner, list, expires_at),
        Target::Session(digest) => {
            room(&owner.sessions, &digest)?;
            cut(owner.sessions.get(&digest))?.map(|row| Row::Session(digest, row))
        }
        Target::Subject(digest) => {
            room(&owner.subjects, &digest)?;
            cut(owner.subjects.get(&digest))?.map(|row| Row::Subject(digest, row))
        }
        Target::Account(digest) => {
            room(&owner.accounts, &digest)?;
            let known = owner.accounts.get(&digest).copied().unwrap_or_default();
            let row = account(case, command.mode, known, expires_at, authority)?;
            row.map(|row| Row::Account(digest, row))
        }
        Target::Client(number) => {
            check_capacity(&owner.clients, number, CLIENTS_PER_REGION_MAX)?;
            cut(owner.clients.get(&number))?.map(|row| Row::Client(number, row))
        }
        Target::BorderRule(number) => {
            check_capacity(&owner.rules, number, RULES_PER_REGION_MAX)?;
            cut(owner.rules.get(&number))?.map(|row| Row::Rule(number, row))
        }
    })
}

/// The reason why a region may revoke a target.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Authority {
    /// The region owns the target, or is a stand-in of an owner that is out of service.
    Owner,
    /// The region is a stand-in of an owner that is in service, and reports what a provider has said
    /// of a user: see [`LogoutDuty`](crate::LogoutDuty).
    Listener,
    /// The token is an ancestor of a token that the region issued.
    Ancestor,
}

impl Authority {
    fn determine(case: &Case<'_>, owner: &RegionRow, command: &Revoke) -> Result<Self, Objection> {
        // Single tokens and lists cannot be blocked, so there is no block to lift. New tokens can
        // be issued instead.
        if matches!(command.target, Target::Status(_) | Target::List(_))
            && command.mode != Mode::Cutoff
        {
            return Err(Objection::Invalid);
        }
        let proposer = case.header.region;
        let is_stand_in = case.state.stand_ins(command.owner).any(|region| region == proposer);
        if command.owner == proposer || (is_stand_in && !owner.serves()) {
            return Ok(Self::Owner);
        }
        let is_of_provider = matches!(
            (command.target, command.mode),
            (Target::Session(_) | Target::Subject(_), Mode::Logout(_) | Mode::Cutoff)
                | (Target::Account(_), Mode::Block(_) | Mode::Lift(_))
        );
        if is_stand_in && is_of_provider {
            return Ok(Self::Listener);
        }
        if matches!(command.target, Target::Status(_)) {
            return Ok(Self::Ancestor);
        }
        // Sessions, persons and clients belong to their home region. Any other region could lock
        // them out.
        Err(Objection::NotAuthorised)
    }
}

/// Returns the cut-off that replaces `before`, or `None` if nothing changes.
///
/// A repeated cut-off is a later cut-off, which covers what was issued in between. If it were
/// treated as a duplicate, tokens would stay valid although their revocation was confirmed. During
/// a block nothing is issued, so a repeated cut-off changes nothing.
///
/// Only a lift removes a block from its row. Replicated time does not, because a leader can forge
/// it. Blocks of one target merge under the greatest id, so an earlier block that is sent again
/// does not let its lift end a later one.
fn cut(
    case: &Case<'_>,
    mode: Mode,
    before: Option<&CutRow>,
    expires_at: UnixTime,
) -> Result<Option<CutRow>, Objection> {
    let known = before.copied().unwrap_or_default();
    // The block must hold for every clock. Near its end, a node whose clock is ahead may already
    // issue tokens.
    let stays_blocked =
        known.blocked_until.is_some_and(|until| until.minus(PURGE_MARGIN) > case.now);
    let is_lifted = |id| known.blocked_until.is_none() && known.block == Some(id);
    let later =
        CutRow { cutoff: case.position, expires_at: expires_at.max(known.expires_at), ..known };
    let row = match mode {
        Mode::Cutoff | Mode::Logout(_) => later,
        // A block that arrives again after its lift must not block the target again.
        Mode::Block(id) | Mode::Lift(id) if is_lifted(id) => return Ok(None),
        Mode::Block(id) => CutRow {
            blocked_until: known.blocked_until.max(Some(expires_at)),
            block: known.blocked_until.and(known.block).max(Some(id)),
            ..later
        },
        Mode::Lift(id) if known.block == Some(id) => CutRow { blocked_until: None, ..later },
        Mode::Lift(_) if before.is_none() => return Err(Objection::Unknown),
        Mode::Lift(_) => return Err(Objection::WrongState),
    };
    Ok(match before {
        Some(before) if before.cutoff >= case.position && *before == row => None,
        Some(before) if stays_blocked && is_weaker(before, &row) => None,
        Some(before) => {
            let stays = before.cutoff.max(row.cutoff);
            Some(CutRow { cutoff: stays, ..row })
        }
        None => Some(row),
    })
}

/// Returns the state of an account that replaces `known`, or `None` if nothing changes.
///
/// Events of a provider arrive in any order, and more than once. The one with the greatest id
/// decides, so a lift is kept also if its block has not arrived.
///
/// A stand-in must not end a block of a region in service, and must be able to end its own: the
/// home region may never hear of that account. So its blocks are [provisional](CutRow::is_provisional)
/// until the owner makes one too, and they never shorten or replace one of the owner.
fn account(
    case: &Case<'_>,
    mode: Mode,
    known: CutRow,
    expires_at: UnixTime,
    authority: Authority,
) -> Result<Option<CutRow>, Objection> {
    let is_listener = authority == Authority::Listener;
    let is_provisional = known.is_provisional();
    let is_blocked_by_owner = known.blocked_until.is_some() && !is_provisional;
    let blocked_until = known.blocked_until.max(Some(expires_at));
    let later =
        |id| CutRow { block: Some(id), expires_at: expires_at.max(known.expires_at), ..known };
    let row = match mode {
        Mode::Block(id) if is_listener && Some(id.confirmed()) > known.block => {
            let id = if is_blocked_by_owner { id.confirmed() } else { id.provisional() };
            CutRow { cutoff: case.position, blocked_until, ..later(id) }
        }
        Mode::Block(_) if is_listener => known,
        // The stand-in sends the lift again, until the owner has lifted the block or left service.
        Mode::Lift(id) if is_listener && is_blocked_by_owner && Some(id) >= known.block => {
            return Err(Objection::NotReady);
        }
        Mode::Block(id) if is_provisional => {
            let id = known.block.map_or(id, |known| known.max(id)).confirmed();
            CutRow { cutoff: case.position, blocked_until, ..later(id) }
        }
        Mode::Block(id) if Some(id) > known.block => {
            CutRow { cutoff: case.position, blocked_until: Some(expires_at), ..later(id) }
        }
        Mode::Lift(id) if Some(id) >= known.block => CutRow { blocked_until: None, ..later(id) },
        Mode::Block(_) | Mode::Lift(_) => known,
        Mode::Cutoff | Mode::Logout(_) => return Err(Objection::Invalid),
    };
    Ok((row != known).then_some(row))
}

/// Returns whether `next` adds nothing to the block in `before`.
fn is_weaker(before: &CutRow, next: &CutRow) -> bool {
    next.blocked_until.is_some()
        && next.block == before.block
        && next.blocked_until <= before.blocked_until
        && next.expires_at <= before.expires_at
}

/// Returns the end of a login, or `None` if it has already ended at this entry. Like a repeated
/// cut-off, a repeated logout is a later one.
fn logout(
    case: &Case<'_>,
    owner: &Owner,
    target: &Target,
    hours: u8,
    expires_at: UnixTime,
) -> Result<Option<Row>, Objection> {
    let (Target::Session(digest) | Target::Subject(digest)) = target else {
        return Err(Objection::Invalid);
    };
    if !(1..=LOGOUT_HOURS_MAX).contains(&hours) {
        return Err(Objection::Invalid);
    }
    let ended_at = expires_at.minus(logout_lifetime(hours));
    let ended = EndedLogin { cutoff: case.position, ended_at };
    let table = LogoutTable::new(hours, ended.ended_at);
    match owner.logouts.get(&table).and_then(|logouts| logouts.get(digest)) {
        Some(known) if known.later(ended) == *known => Ok(None),
        None if owner.ended_logins >= LOGOUTS_PER_REGION_MAX => Err(Objection::TableFull),
        Some(_) | None => Ok(Some(Row::Logout(*digest, table, ended))),
    }
}

/// Returns the time for which a logout is kept, from the number of hours in its mode.
#[must_use]
pub const fn logout_lifetime(hours: u8) -> Ttl {
    Ttl::from_seconds(hours as u32 * 3_600)
}

/// Revokes one token. The row of its list lasts until the last revoked token has expired.
fn index(
    case: &Case<'_>,
    owner: &Owner,
    status: StatusTarget,
    expires_at: UnixTime,
    authority: Authority,
) -> Result<Option<Row>, Objection> {
    if status.index >= LIST_SIZE {
        return Err(Objection::Invalid);
    }
    let list = owner.lists.get(&status.list);
    let known = list.is_some_and(|list| list.indexes.contains(status.index));
    if known && list.is_some_and(|list| list.expires_at >= expires_at) {
        return Ok(None);
    }
    // A region may make up the id of an unknown list. Only the owner may fill the table until all
    // lists are cut off. Other regions may fill half of it.
    let has_room = match authority {
        Authority::Owner => owner.lists.has_room(&status.list),
        Authority::Ancestor | Authority::Listener => {
            owner.lists.has_room_below(&status.list, ROWS_PER_SHARD_MAX / 2)
                || return Err(Objection::TableFull)
        }
    };
    if !has_room {
        return Ok(Some(all_lists(case, owner, expires_at)));
    }
    // A region may also make up tokens. When the owner reaches the maximum, the whole list is cut
    // off.
    let max = match authority {
        Authority::Owner => INDEXES_PER_REGION_MAX,
        Authority::Ancestor | Authority::Listener => INDEXES_PER_REGION_MAX / 2,
    };
    if !known && owner.indexes >= max {
        return match authority {
            Authority::Owner => Ok(Some(Row::List(status.list, case.position, expires_at))),
            Authority::Ancestor | Authority::Listener => Err(Objection::TableFull),
        };
    }
    Ok(Some(Row::Index(status, expires_at)))
}

fn whole_list(case: &Case<'_>, owner: &Owner, list: ListId, expires_at: UnixTime) -> Option<Row> {
    let before = owner.lists.get(&list);
    if !owner.lists.has_room(&list) {
        return Some(all_lists(case, owner, expires_at));
    }
    let same = |row: &Arc<ListRow>| {
        row.cutoff.is_some_and(|cutoff| cutoff >= case.position) && row.expires_at >= expires_at
    };
    (!before.is_some_and(same)).then_some(Row::List(list, case.position, expires_at))
}

/// Returns the cut-off that replaces all lists. It lasts as long as the last of them.
fn all_lists(case: &Case<'_>, owner: &Owner, expires_at: UnixTime) -> Row {
    let lists = owner.lists.iter().map(|(_, list)| list.expires_at);
    let before = owner.all_lists.iter().map(|cut| cut.expires_at);
    let last = lists.chain(before).fold(expires_at, UnixTime::max);
    Row::AllLists(CutRow { cutoff: case.position, expires_at: last, ..CutRow::default() })
}

fn room(
    rows: &ShardedMap<FixedBytes<16>, CutRow>,
    digest: &FixedBytes<16>,
) -> Result<(), Objection> {
    if rows.has_room(digest) { Ok(()) } else { Err(Objection::TableFull) }
}

fn check_capacity(rows: &BTreeMap<u32, CutRow>, number: u32, max: usize) -> Result<(), Objection> {
    if rows.len() < max || rows.contains_key(&number) { Ok(()) } else { Err(Objection::TableFull) }
}

/// Returns the quota after one more revocation, if the quota of this hour is not used up.
fn charge(case: &Case<'_>) -> Result<Quota, Objection> {
    let hour = case.now.seconds() / 3_600;
    let quota = case.region.quota;
    let used = if quota.hour == hour { quota.used } else { 0 };
    if used >= FOREIGN_REVOCATIONS_PER_HOUR_MAX {
        return Err(Objection::QuotaExceeded);
    }
    Ok(Quota { hour, used: used + 1 })
}

/// Applies the change to the tables.
pub(super) fn take(state: &mut State, change: &Change) {
    let owners = Arc::make_mut(&mut state.revocations);
    let owner = Arc::make_mut(owners.entry(change.owner).or_default());
    match change.row {
        Row::Index(status, expires_at) => {
            let mut added = false;
            owner.lists.update(status.list, |list| {
                let list = Arc::make_mut(list);
                added = list.indexes.insert(status.index);
                list.expires_at = list.expires_at.max(expires_at);
            });
            owner.indexes += u64::from(added);
        }
        Row::List(list, cutoff, expires_at) => {
            let mut freed = 0;
            owner.lists.update(list, |row| {
                let row = Arc::make_mut(row);
                // A token is issued before the entry that revokes it. The new cut-off is later than
                // that entry, and therefore covers each of the indexes.
                freed = row.indexes.len();
                row.indexes = Indexes::default();
                row.cutoff = row.cutoff.max(Some(cutoff));
                row.expires_at = row.expires_at.max(expires_at);
            });
            owner.indexes = owner.indexes.saturating_sub(freed);
        }
        Row::AllLists(cut) => {
            owner.lists = ShardedMap::default();
            owner.indexes = 0;
            owner.all_lists = Some(cut);
        }
        Row::Session(digest, row) => owner.sessions.put(digest, row),
        Row::Subject(digest, row) => owner.subjects.put(digest, row),
        Row::Account(digest, row) => owner.accounts.put(digest, row),
        Row::Client(number, row) => {
            Arc::make_mut(&mut owner.clients).insert(number, row);
        }
        Row::Rule(number, row) => {
            Arc::make_mut(&mut owner.rules).insert(number, row);
        }
        Row::Logout(digest, table, ended) => {
            let logouts = Arc::make_mut(&mut owner.logouts).entry(table).or_default();
            owner.ended_logins += u64::from(logouts.put(&digest, ended));
        }
    }
    if let Some((region, quota)) = change.charged
        && let Some(row) = Arc::make_mut(&mut state.regions).get_mut(&region)
    {
        row.quota = quota;
    }
}
