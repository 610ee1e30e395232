//! Measures how a revocation reaches every region. The other regions decide from the replicated
//! ledger; they do not call the token's home region.

use std::time::Duration;

use exequatur_platform::seams::Seams;
use futures_util::future::{join_all, try_join_all};
use http::StatusCode;

use super::{
    files::Layout,
    http::{Answer, HttpError},
    journey::{JourneyContext, JourneyError},
};

/// Maximum time until a region knows a key or a revocation. This takes milliseconds, but may take
/// far longer on a loaded machine.
const KNOWN_WITHIN: Duration = Duration::from_secs(60);
/// Interval between two introspection requests. It is short compared to the measured times, and the
/// rate is far below a client's limit.
const ASK_EVERY: Duration = Duration::from_millis(1);

/// Interval between two requests for a result that is not available yet.
const ASK_AGAIN: Duration = Duration::from_millis(50);

/// Another region, with its introspection endpoint.
pub(crate) struct RemoteRegion {
    /// The region's name.
    pub(crate) region: &'static str,
    /// The region's issuer.
    pub(crate) issuer: String,
    /// The region's introspection endpoint.
    introspection: String,
}

/// The times in which a revocation reached the regions, measured from its request.
#[derive(Clone, Debug)]
pub(crate) struct Spread {
    /// Time until the home region acknowledged that all regions apply it.
    pub(crate) acknowledged: Duration,
    /// Time until each other region refused the token.
    pub(crate) refused: Vec<(&'static str, Duration)>,
}

impl RemoteRegion {
    pub(crate) fn new(layout: &Layout) -> Self {
        let introspection = format!("{}/introspect", layout.issuer);
        Self { region: layout.site.name, issuer: layout.issuer.clone(), introspection }
    }
}

impl JourneyContext<'_> {
    /// Waits until every other region accepts the token.
    ///
    /// # Errors
    /// A region does not accept the token in time, or a request failed.
    pub(super) async fn wait_until_taken(&self, token: &str) -> Result<(), JourneyError> {
        let started = self.seams.clock.monotonic();
        let taken =
            self.abroad.iter().map(|abroad| self.wait_for_state(abroad, token, true, started));
        try_join_all(taken).await.map(|_| ())
    }

    /// Revokes a token with `ending`, and waits until every other region refuses it.
    ///
    /// # Errors
    /// The revocation failed, or a region still accepts the token.
    pub(super) async fn spread(
        &self,
        token: &str,
        ending: impl Future<Output = Result<(), JourneyError>>,
    ) -> Result<Spread, JourneyError> {
        let started = self.seams.clock.monotonic();
        let acknowledging = async {
            ending.await?;
            Ok::<_, JourneyError>(self.seams.clock.monotonic().saturating_sub(started))
        };
        let refusals =
            self.abroad.iter().map(|abroad| self.wait_for_state(abroad, token, false, started));
        let (acknowledged, refused) = tokio::join!(acknowledging, join_all(refusals));
        let acknowledged = acknowledged?;
        Ok(Spread { acknowledged, refused: refused.into_iter().collect::<Result<_, _>>()? })
    }

    /// Waits until a region reports the expected state of a token, and returns the time.
    pub(super) async fn wait_for_state(
        &self,
        abroad: &RemoteRegion,
        token: &str,
        active: bool,
        started: Duration,
    ) -> Result<(&'static str, Duration), JourneyError> {
        loop {
            let form = [("token", token)];
            let url = &abroad.introspection;
            let answer = self.http.post(url, Some(&self.clients.introspector), &form).await?;
            let took = self.seams.clock.monotonic().saturating_sub(started);
            if reports_state(&answer, active)? {
                return Ok((abroad.region, took));
            }
            if took > KNOWN_WITHIN {
                let region = abroad.region;
                let expected = active;
                return Err(JourneyError::Abroad { region, expected });
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }
}

/// Repeats a request until the response is accepted or the time limit is reached.
pub(super) async fn ready_within(
    seams: &Seams,
    ask: impl AsyncFn() -> Result<Answer, HttpError>,
    is_good: impl Fn(&Answer) -> bool,
) -> Result<Answer, HttpError> {
    let started = seams.clock.monotonic();
    loop {
        let answer = ask().await?;
        if is_good(&answer) || seams.clock.monotonic().saturating_sub(started) > KNOWN_WITHIN {
            return Ok(answer);
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// Returns whether a response reports this state. Returns `false` for an error response.
fn reports_state(answer: &Answer, active: bool) -> Result<bool, HttpError> {
    if answer.status != StatusCode::OK {
        return Ok(false);
    }
    Ok(answer.object()?.get("active").is_some_and(|said| *said == active))
}
