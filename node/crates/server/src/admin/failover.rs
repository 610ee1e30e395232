//! The commands `region evacuate` and `region return` as sequences of [requests](super::regions). Each
//! waits for the second region, and its request ends with it.

use std::time::Duration;

use exequatur_admin_api::{
    AdminClient, AdminError, AdminRequest as _, CallError, Cause, OperatorRequestId,
    model::{CopyOverview, Overview, RegionProgress, WaitingRequest},
};
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_ledger::RegionState;
use exequatur_platform::{clock::rfc3339, failpoint};
use tokio::time::sleep;

use super::{
    copies::AcceptOlderCopy,
    regions::{GetRegionProgress, SetRegionState},
    status::{GetOperator, GetOverview, GetStatus},
};

/// The interval at which the command polls the progress.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// The number of polls within which a stand-in must serve. After the loss of the leader its view of
/// revocations needs some seconds.
const UNSERVED_QUESTIONS_MAX: u32 = 32;

/// The region that is to serve the users of an evacuated one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StandInChoice {
    /// The [preferred one](exequatur_admin_api::model::Overview::preferred_stand_in), if there is any.
    Preferred,
    /// This one.
    Named(RegionId),
    /// None. This also ends the service of a stand-in.
    None,
}

/// The command to take a region out of service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evacuation {
    /// The region.
    pub region: RegionId,
    /// Its stand-in.
    pub stand_in: StandInChoice,
    /// See [`SetRegionState::wait_seconds`].
    pub wait: Option<Ttl>,
    /// The id that makes the request safe to repeat.
    pub id: Option<OperatorRequestId>,
}

/// An evacuation that has taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evacuated {
    /// The stand-in.
    pub stand_in: Option<RegionId>,
    /// The reason why the stand-in was not seen to serve all users, with the next step. The command has
    /// then failed in its purpose.
    pub unserved: Option<String>,
    /// The outage that the evacuation has caused for regions that this one stood in for, with the next step.
    pub abandoned: Option<String>,
    /// True if a drill had already handed the users to the stand-in. The region then still returns by itself.
    pub is_in_drill: bool,
    /// True if an earlier request with the same id had already done it.
    pub repeated: bool,
}

/// The command to bring a region back into service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Return {
    /// The region.
    pub region: RegionId,
    /// See [`SetRegionState::wait_seconds`].
    pub wait: Option<Ttl>,
    /// The id that makes the request safe to repeat.
    pub id: Option<OperatorRequestId>,
}

/// A region that is in service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Returned {
    /// What the command has changed.
    pub effect: ReturnEffect,
    /// True if an earlier request with the same id had already done it.
    pub repeated: bool,
}

/// What the command to bring a region back has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReturnEffect {
    /// The region was out of service, and has agreed to its return.
    BroughtBack,
    /// It was in service before, and a request for its evacuation is withdrawn.
    Withdrawn,
    /// It was in service before. The region was not asked, and may be lost.
    Nothing,
}

/// Evacuates a region, and waits until its stand-in serves.
///
/// # Errors
/// [`Cause::Pending`] if no second region has agreed, a refusal if the command names no stand-in for a
/// revoked region that none serves, or the error of a request.
pub async fn evacuate(node: &AdminClient, command: &Evacuation) -> Result<Evacuated, CallError> {
    let Evacuation { region, wait, id, .. } = command;
    let preferred = async || {
        let overview = node.send(&GetOverview {}).await?;
        Ok::<_, CallError>(default_stand_in(&overview, region)?)
    };
    let stand_in = match &command.stand_in {
        StandInChoice::Preferred => preferred().await?,
        StandInChoice::Named(other) => Some(other.clone()),
        StandInChoice::None => None,
    };
    let mut request = attended(region, RegionState::Evacuated, stand_in, *wait);
    let repeated = change(node, *id, &request).await?;
    if command.stand_in == StandInChoice::Preferred && request.stand_in.is_none() {
        // A node that has just started may not have applied the entry that names the stand-in. After the
        // change it has, and the users must not stay without tokens because of that moment.
        request.stand_in = preferred().await?;
        if request.stand_in.is_some() {
            // This is a different request, so it must not have the id of the first one.
            change(node, None, &request).await?;
        }
    }
    let stand_in = request.stand_in.clone();
    let unserved = if stand_in.is_some() { until_served(node, &request).await } else { None };
    let abandoned = abandoned(node, region).await;
    Ok(Evacuated { stand_in, unserved, abandoned, is_in_drill: false, repeated })
}

/// Returns the stand-in for a command that names none.
///
/// Operators may have ended the stand-in of a revoked region because they distrust its copy. The ledger
/// does not record their reason, so only a command that names the stand-in undoes that.
fn default_stand_in(overview: &Overview, home: &RegionId) -> Result<Option<RegionId>, AdminError> {
    let row = overview.region(home.as_str());
    let is_doubtful = row.is_some_and(|row| row.is_revoked && row.served_by.is_none());
    match overview.preferred_stand_in(home.as_str()) {
        Some(stand_in) if is_doubtful => Err(AdminError::refused(format_args!(
            "`{home}` is revoked, so an attacker may have written the copy of its files that \
             `{stand_in}` has. If you trust that copy, add --stand-in {stand_in}"
        ))),
        preferred => Ok(preferred),
    }
}

/// Evacuates a region to the node's own region, which then serves by its copy even if that is out of date.
/// Returns that copy too. The command's choice of a stand-in has no effect, because only the stand-in's own
/// operator may decide this. A region whose drill has left its users unserved here stays in that drill.
///
/// # Errors
/// As for [`evacuate`]. If the copy cannot be accepted, the region stays evacuated, and the error says so.
pub async fn evacuate_with_older_copy(
    node: &AdminClient,
    command: &Evacuation,
) -> Result<(Evacuated, CopyOverview), CallError> {
    let Evacuation { region, wait, id, .. } = command;
    // A refusal after the evacuation would leave the region's users without tokens.
    let status = node.send(&GetStatus::default()).await?;
    if !node.send(&GetOperator {}).await?.may(AcceptOlderCopy::PERMISSION) {
        let text = "nothing was changed: accepting an older copy needs the role `admin`";
        return Err(AdminError::refused(text).into());
    }
    let here = status.region;
    let stand_in = RegionId::new(&here).map_err(AdminError::local)?;
    if stand_in == *region {
        let text = format!(
            "only a stand-in of `{region}` can accept an older copy: run the command there"
        );
        return Err(AdminError::refused(text).into());
    }
    // No other region can evacuate a region in a drill to a stand-in, and the copy does not need that: the
    // drill has handed the users over. If they are served, the request below is refused as any other.
    let drill = attended(region, RegionState::Draining, Some(stand_in), *wait);
    let before = progress(node, region).await?;
    let is_in_drill = has_effect(&drill, &before) && before.unserved.is_some();
    let request =
        if is_in_drill { drill } else { SetRegionState { state: RegionState::Evacuated, ..drill } };
    let repeated = if is_in_drill { false } else { change(node, *id, &request).await? };
    // The node refuses this before the evacuation, so that it never applies to a later, automatic one.
    let copy = node.send(&AcceptOlderCopy { region: region.clone() }).await.map_err(|error| {
        let cause = error.cause().unwrap_or(Cause::Deadline);
        let how = if is_in_drill { "has handed its users in a drill" } else { "is evacuated" };
        AdminError::new(cause, format_args!("`{region}` {how} to `{here}`, but {error}"))
    })?;
    let unserved = until_served(node, &request).await;
    let abandoned = abandoned(node, region).await;
    Ok((Evacuated { stand_in: request.stand_in, unserved, abandoned, is_in_drill, repeated }, copy))
}

/// Brings a region back into service. If it is in service, withdraws the request of the node's region
/// for its evacuation.
///
/// # Errors
/// [`Cause::Pending`] if the region has not agreed, or if a request for its evacuation still waits; or
/// the error of a request.
pub async fn return_region(node: &AdminClient, command: &Return) -> Result<Returned, CallError> {
    let Return { region, wait, id } = command;
    let before = progress(node, region).await?;
    let repeated = change(node, *id, &attended(region, RegionState::Active, None, *wait)).await?;
    if before.state != RegionState::Active {
        return Ok(Returned { effect: ReturnEffect::BroughtBack, repeated });
    }
    if before.requests.is_empty() {
        return Ok(Returned { effect: ReturnEffect::Nothing, repeated });
    }
    let Some(waiting) = describe(&progress(node, region).await?.requests) else {
        return Ok(Returned { effect: ReturnEffect::Withdrawn, repeated });
    };
    Err(pending(format_args!(
        "`{region}` is in service, but {waiting}. Only the region that asks can withdraw an operator's \
         request, with this command. A node asks for as long as it finds the \
         region lost"
    )))
}

fn attended(
    region: &RegionId,
    state: RegionState,
    stand_in: Option<RegionId>,
    wait_seconds: Option<Ttl>,
) -> SetRegionState {
    SetRegionState { region: region.clone(), state, stand_in, wait_seconds, is_attended: true }
}

/// Sends a request, and polls its progress while it is pending. Returns whether an earlier request
/// had already done it.
async fn change(
    node: &AdminClient,
    id: Option<OperatorRequestId>,
    request: &SetRegionState,
) -> Result<bool, CallError> {
    let first = match node.send_with_id(id, request).await {
        Ok(receipt) => return Ok(receipt.repeated),
        Err(error) if error.cause() == Some(Cause::Pending) => error,
        Err(error) => return Err(error),
    };
    let mut has_waited = false;
    loop {
        let progress = progress(node, &request.region).await?;
        if has_effect(request, &progress) {
            return Ok(false);
        }
        if !progress.is_waiting {
            return Err(if has_waited { unconfirmed(request, &progress) } else { first });
        }
        has_waited = true;
        sleep(ASK_EVERY).await;
    }
}

/// Waits until the stand-in serves, and otherwise returns why not. The evacuation has taken effect, so no
/// error may hide that.
async fn until_served(node: &AdminClient, request: &SetRegionState) -> Option<String> {
    let mut unserved = None;
    for _ in 0..UNSERVED_QUESTIONS_MAX {
        unserved = Some(match progress(node, &request.region).await {
            Ok(progress) if has_effect(request, &progress) => progress.unserved?,
            Ok(_) => return Some("the state of the region has changed again".to_owned()),
            Err(error) => return Some(error.to_string()),
        });
        sleep(ASK_EVERY).await;
    }
    unserved
}

/// Describes which users an evacuated region has stopped serving as a stand-in. Its own stand-in
/// has no copy of their rules, so it does not take them over.
async fn abandoned(node: &AdminClient, region: &RegionId) -> Option<String> {
    failpoint!("outage-not-reported", None);
    let homes = match progress(node, region).await {
        Ok(progress) => progress.stands_in_for,
        Err(error) => {
            return Some(format!(
                "cannot tell whether `{region}` stood in for another region, so run `exequatur status`: {error}"
            ));
        }
    };
    let homes = homes
        .iter()
        .map(|home| format!("`{home}`"))
        .reduce(|all, next| format!("{all} and {next}"))?;
    Some(format!(
        "the users of {homes} get no tokens now, because `{region}` stood in for them: bring their region or \
         `{region}` back with `exequatur region return`"
    ))
}

/// Asks for the progress, and again while the rate limit refuses that.
async fn progress(node: &AdminClient, region: &RegionId) -> Result<RegionProgress, CallError> {
    loop {
        match node.send(&GetRegionProgress { region: region.clone() }).await {
            Err(error) if error.cause() == Some(Cause::RateLimited) => sleep(ASK_EVERY).await,
            answer => return answer,
        }
    }
}

fn has_effect(request: &SetRegionState, progress: &RegionProgress) -> bool {
    progress.state == request.state
        && progress.stand_in.as_deref() == request.stand_in.as_ref().map(RegionId::as_str)
}

fn unconfirmed(request: &SetRegionState, progress: &RegionProgress) -> CallError {
    let region = &request.region;
    let is_return = request.state == RegionState::Active;
    let failure = if is_return {
        format!("`{region}` has not returned")
    } else {
        format!("no second region has confirmed the evacuation of `{region}`")
    };
    let rest = describe(&progress.requests).unwrap_or_else(|| "the request has ended".to_owned());
    // The advice is about the change that leads out of the region's present state.
    if is_return == (progress.state == RegionState::Active) {
        return pending(format_args!("{failure}, and {rest}: see `exequatur status`"));
    }
    pending(format_args!("{failure}, and {rest}. {}", progress.advice))
}

/// Returns the waiting requests as a clause, or `None` if there are none.
fn describe(requests: &[WaitingRequest]) -> Option<String> {
    let clauses =
        requests.iter().map(|WaitingRequest { by, state, is_automatic, until, .. }| {
            let who = if *is_automatic { "a node" } else { "an operator" };
            let what = if *state == RegionState::Active { "return" } else { "evacuation" };
            format!("the request of {who} of `{by}` for the {what} waits until {}", rfc3339(*until))
        });
    clauses.reduce(|all, next| format!("{all}; {next}"))
}

fn pending(message: impl std::fmt::Display) -> CallError {
    AdminError::new(Cause::Pending, message).into()
}
