//! The request that says whether one person is blocked, by whom and until when.
//!
//! The ledger decides whether and until when, by digests that an erasure leaves alone. It names no
//! operator. The row of the outbox that has made a block has a receipt, and the record with that receipt
//! has the operator and the reason, or the provider's event. So no record has to name the person.

use std::{sync::Arc, time::Duration};

use exequatur_admin_api::{AdminError, AdminRequest, Api, Cause, Recorded, RecordedRequest, Route};
use exequatur_audit::Action;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_exchange::revocation::{self, RevocationTarget};
use exequatur_ledger::{Mode, REVOCATION_LIFETIME_MAX, Revoke, revocation::BlockInForce};
use exequatur_platform::clock::within;
use exequatur_policy::{operator::Permission, region_policy::RegionPolicy};
use exequatur_privacy::{CustodianSource, PersonBlock};
use exequatur_store::{
    DatabaseLogs, LogReader as _, OutboxKey, OutboxQuery, PAGE_RECORDS_MAX, Store, StoreError,
    read_records,
};
use exequatur_verify::jose::base64url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    ids, parts::AdminParts, pseudonyms::LinkedPseudonym, revocations::BlockedSubject,
    revoker::Revoker,
};
use crate::facade::{Facade, RevokeError};

/// The longest time for which the record of a block is searched. The answer does not depend on it.
const RECORD_SEARCH_MAX: Duration = Duration::from_secs(15);
/// The time by which a provider may have dated an event later than its arrival.
const EVENT_AHEAD_MAX: Ttl = Ttl::from_seconds(600);
/// The time by which a record may be earlier than its receipt: it has the time at which its request began.
const REQUEST_MAX: Ttl = Ttl::from_seconds(30);

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| (Arc::clone(&parts.custodian), parts.revoker.clone())).record(check_block);
}

/// Returns the blocks of one user or service. It fails while the node's view of revocations is stale. The
/// audit log has the request, but neither the person nor the answer.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckBlock {
    /// The user or service.
    pub subject: NamedSubject,
    /// The home region, if this region stands in for it. While it serves another region, an id needs
    /// this for the region's own users too. For a pseudonym, its record decides.
    pub home: Option<String>,
}

/// A user or service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NamedSubject {
    /// By the id at the provider, which also works after an erasure.
    Id(BlockedSubject),
    /// By the `sub` of a token.
    Pseudonym(LinkedPseudonym),
}

impl AdminRequest for CheckBlock {
    type Reply = SubjectBlocks;
    const ROUTE: Route = Route::post("/v1/blocks/check");
    const PERMISSION: Permission = Permission::Respond;
}

impl RecordedRequest for CheckBlock {
    const ACTION: Action = Action::CheckBlock;
    const EXAMPLE: &'static str =
        r#"{"subject": {"id": {"provider": "global", "value": "248289761001"}}}"#;
    const KEEPS_REPLY: bool = false;
}

/// What blocks a user or service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SubjectBlocks {
    /// The region whose blocks were checked.
    pub region: String,
    /// The blocks in force: at most one of operators, and one of the provider.
    pub blocks: Vec<ExplainedBlock>,
    /// Other regions that may be the home region. Their blocks were not checked.
    pub elsewhere: Vec<String>,
}

/// A block and its cause.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExplainedBlock {
    /// The block.
    #[serde(flatten)]
    pub block: PersonBlock,
    /// The record of its latest request, or `null` if that was not found: another region has made the block, a recovery has
    /// lost the record, or the database has not answered in time.
    pub record: Option<BlockRecord>,
    /// The end that the latest request has asked for, if an earlier block lasts longer.
    pub record_until: Option<UnixTime>,
    /// The record of an earlier block that has set `until`, if there is one and it was found.
    pub longer_record: Option<BlockRecord>,
}

/// Members of the record `operator_revoked` or `provider_revoked`, as the database has them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BlockRecord {
    /// The receipt of the revocation.
    pub receipt: String,
    /// The operator who has asked for it.
    pub operator: Option<String>,
    /// The reason that the operator gave.
    pub reason: Option<String>,
    /// The name of the `[[provider]]` that has sent the event.
    pub provider: Option<String>,
    /// The type of that event, such as `account-disabled`.
    pub signal: Option<String>,
}

async fn check_block(
    (custodian, revoker): (CustodianSource, Revoker),
    request: Recorded<CheckBlock>,
) -> Result<SubjectBlocks, AdminError> {
    let (subject, home) = match &request.subject {
        NamedSubject::Id(subject) => (subject.clone(), request.home.clone()),
        NamedSubject::Pseudonym(pseudonym) => {
            let resolved = pseudonym.resolve(&custodian, &revoker.facade).await?;
            (resolved.subject, resolved.home)
        }
    };
    let facade = revoker.facade.load();
    if home.is_none() && matches!(request.subject, NamedSubject::Id(_)) {
        check_serves_one_home(&facade, &subject)?;
    }
    let served = facade.for_home(home.as_deref())?;
    let policy = served.policy();
    if matches!(request.subject, NamedSubject::Id(_)) {
        ids::check_party(policy, subject.party())?;
    }
    let user = revocation::subject(policy, subject.party()).map_err(RevokeError::from)?;
    let in_force = served.blocks(&user, subject.service)?;
    let elsewhere = unchecked_homes(policy, &subject, !in_force.is_empty())?;
    let now = served.shared.clock.now();
    let mut blocks = Vec::new();
    for block in &in_force {
        let mut explained = ExplainedBlock {
            block: block.into(),
            record: None,
            record_until: None,
            longer_record: None,
        };
        let search = Box::pin(add_records(revoker.store.as_ref(), block, now, &mut explained));
        if let Ok(Err(error)) = within(RECORD_SEARCH_MAX, search).await {
            tracing::warn!(%error, "cannot read the record of a block");
        }
        blocks.push(explained);
    }
    Ok(SubjectBlocks { region: policy.region.to_string(), blocks, elsewhere })
}

/// Refuses an id without a home region while this region also serves another one. An id does not show its
/// home region, and the answer for one region says nothing of another.
fn check_serves_one_home(facade: &Facade, subject: &BlockedSubject) -> Result<(), AdminError> {
    let homes = facade.served_homes(&RevocationTarget::Subject(subject.party()));
    if !homes.is_empty() {
        let text = format_args!(
            "nothing was checked: this region also serves the users of another one now, so name the \
             home region. Add --home {}, or --home {} for this region's own",
            homes.join(" or --home "),
            facade.policy().region,
        );
        return Err(AdminError::new(Cause::Refused, text));
    }
    Ok(())
}

/// Returns the other regions that may be the subject's home. Fails if no block was found and only
/// those regions can know of one.
fn unchecked_homes(
    policy: &RegionPolicy,
    subject: &BlockedSubject,
    is_blocked: bool,
) -> Result<Vec<String>, AdminError> {
    let mut homes = revocation::homes(policy, &RevocationTarget::Subject(subject.party()));
    let is_home = homes.remove(&policy.region);
    let elsewhere: Vec<String> = homes.iter().map(ToString::to_string).collect();
    // "Not blocked" would apply only to this region, but a script would apply it to the person.
    if !is_blocked && !is_home && !elsewhere.is_empty() {
        let text = format_args!(
            "`{}` is not the home region of this provider's subjects, and only that can tell: ask {}",
            policy.region,
            elsewhere.join(" or "),
        );
        return Err(AdminError::new(Cause::Refused, text));
    }
    Ok(elsewhere)
}

/// Adds the records of a block. Blocks of one target merge, so the latest request need not be the one
/// that has set the end.
async fn add_records(
    store: &dyn Store,
    block: &BlockInForce,
    now: UnixTime,
    explained: &mut ExplainedBlock,
) -> Result<(), StoreError> {
    let is_latest = |revoke: &Revoke| block.is_made_by(revoke);
    if let Some((record, until)) = find_record(store, block.since(), now, is_latest).await? {
        explained.record = Some(record);
        if until >= block.until {
            return Ok(());
        }
        explained.record_until = Some(until);
    }
    let sets_end = |revoke: &Revoke| {
        revoke.target == block.target
            && matches!(revoke.mode, Mode::Block(_))
            && revoke.expires_at == block.until
    };
    let since = block.until.minus(REVOCATION_LIFETIME_MAX);
    let longer = find_record(store, since, now, sets_end).await?;
    explained.longer_record = longer.map(|(record, _)| record);
    Ok(())
}

/// Returns the record and the end of the first wanted revocation, which was made at `since` or later.
async fn find_record(
    store: &dyn Store,
    since: UnixTime,
    now: UnixTime,
    is_wanted: impl Fn(&Revoke) -> bool + Send + Sync,
) -> Result<Option<(BlockRecord, UnixTime)>, StoreError> {
    // Keys begin with the time of their request, which is not much earlier than the block's.
    let earliest = u128::from(since.minus(EVENT_AHEAD_MAX).seconds()) << 96;
    let mut after = OutboxKey { receipt: earliest.to_be_bytes(), position: 0 };
    loop {
        let rows = store.outbox(OutboxQuery { after: Some(after), beyond: Some(0), now }).await?;
        let Some(last) = rows.last() else { return Ok(None) };
        after = last.key;
        // A recovery may have copied the block to a further row, which has no record.
        for row in &rows {
            if is_wanted(&row.revoke)
                && let Some(record) = read_record(store, row.key).await?
            {
                return Ok(Some((record, row.revoke.expires_at)));
            }
        }
    }
}

/// Returns the record that has the receipt of a row of the outbox, from any log of the region.
async fn read_record(store: &dyn Store, key: OutboxKey) -> Result<Option<BlockRecord>, StoreError> {
    let receipt = base64url(&key.receipt);
    let asked = key.requested_at();
    let period = asked.minus(REQUEST_MAX)..asked.plus(Ttl::from_seconds(2));
    let logs = DatabaseLogs(store);
    for summary in logs.logs().await? {
        let mut unread = logs.records_between(summary.log, period.clone()).await?;
        // The record is near the end of the period, so read backwards.
        while !unread.is_empty() {
            let start = unread.end.saturating_sub(PAGE_RECORDS_MAX.into()).max(unread.start);
            for stored in read_records(&logs, summary.log, start..unread.end).await? {
                let json = &stored.sealed.record;
                // The search in the bytes is cheap, so only a likely record is hashed and parsed.
                if memchr::memmem::find(json, receipt.as_bytes()).is_some()
                    && stored.verify().is_ok()
                    && let Ok(record) = serde_json::from_slice::<BlockRecord>(json)
                    && record.receipt == receipt
                {
                    return Ok(Some(record));
                }
            }
            unread.end = start;
        }
    }
    Ok(None)
}
