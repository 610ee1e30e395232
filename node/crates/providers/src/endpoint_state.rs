//! The state of a provider's introspection endpoint, as its last responses show it.

use std::time::Duration;

use super::IntrospectionError;

/// The time after refused credentials in which no request is sent. Providers may lock a client that
/// fails to authenticate repeatedly.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
/// The time without a failure after which an outage has ended. If only some requests fail, the
/// state does not change with each of them.
const QUIET: Duration = Duration::from_secs(10);

/// The state of an endpoint.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum EndpointState {
    /// The endpoint has not responded yet.
    #[default]
    Unknown,
    Answers,
    /// The endpoint does not answer correctly.
    Fails {
        error: String,
        /// The time of the last error.
        at: Duration,
    },
    /// The endpoint does not accept the region's credentials.
    RefusesRegion {
        /// The time from which it may be asked again.
        ask_from: Duration,
        /// The status and the reason of the refusal.
        answer: String,
    },
}

impl EndpointState {
    /// Records that a request is sent now. Returns the last refusal instead if none may be sent yet.
    pub(super) fn begin_request(&mut self, now: Duration) -> Result<(), IntrospectionError> {
        let Self::RefusesRegion { ask_from, answer } = self else { return Ok(()) };
        if now < *ask_from {
            return Err(IntrospectionError::RegionRefused(answer.clone()));
        }
        // The pause begins again now, so that only one request tests the credentials.
        *ask_from = now.saturating_add(REFUSED_PAUSE);
        Ok(())
    }

    /// Records a correct response.
    pub(super) fn answered(&mut self, now: Duration) {
        let fails = matches!(self, Self::Fails { at, .. } if now.saturating_sub(*at) < QUIET);
        if !fails {
            *self = Self::Answers;
        }
    }

    /// Records that there was no correct response.
    pub(super) fn failed(&mut self, error: &IntrospectionError, now: Duration) {
        *self = match error {
            IntrospectionError::RegionRefused(answer) => Self::RefusesRegion {
                ask_from: now.saturating_add(REFUSED_PAUSE),
                answer: answer.clone(),
            },
            IntrospectionError::Busy
            | IntrospectionError::Fetch(_)
            | IntrospectionError::NoAnswer(_) => Self::Fails { error: error.to_string(), at: now },
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FetchError;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn an_outage_ends_after_ten_seconds_without_a_failure() {
        let mut endpoint_state = EndpointState::default();
        let silent = IntrospectionError::from(FetchError::status(503));
        for second in 0..100 {
            endpoint_state.failed(&silent, at(second));
            endpoint_state.answered(at(second));
            assert!(
                matches!(endpoint_state, EndpointState::Fails { .. }),
                "every second request fails"
            );
            assert!(endpoint_state.begin_request(at(second)).is_ok(), "the next may succeed");
        }
        endpoint_state.answered(at(108));
        assert!(matches!(endpoint_state, EndpointState::Fails { .. }));
        endpoint_state.answered(at(109));
        assert_eq!(endpoint_state, EndpointState::Answers);
    }

    #[test]
    fn refused_credentials_are_tried_again_once_in_ten_seconds() {
        let mut endpoint_state = EndpointState::default();
        endpoint_state.failed(&IntrospectionError::RegionRefused("status 401".to_owned()), at(0));
        let asked: Vec<u64> =
            (0..30).filter(|second| endpoint_state.begin_request(at(*second)).is_ok()).collect();
        assert_eq!(asked, [10, 20]);
        endpoint_state.answered(at(21));
        assert_eq!(endpoint_state, EndpointState::Answers);
    }
}
