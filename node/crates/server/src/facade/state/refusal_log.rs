//! Logs the causes of refused tokens and credentials, under the request ids that the clients
//! received.
//!
//! Anyone who reaches the node can cause refusals at any rate. So a minute has only a few lines for
//! each client and cause, and the log then counts the other refusals. Behind a gateway, each application
//! has that many lines, so that a noisy one does not hide the refusals of the others. A line contains no value of
//! the request.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use exequatur_core::refusal::{INTERNAL_FAULT, Refusal, RefusalId};
use exequatur_issuance::audit::Allowances;
use exequatur_platform::{sync::lock, telemetry::metrics::Endpoint};
use exequatur_policy::client::ClientId;

/// The time after which refusals with the same cause are logged again.
const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of lines for each client and cause in this time.
const LINES_MAX: u32 = 3;
/// The maximum number of lines for all requests without a valid authentication in this time.
const STRANGERS_LINES_MAX: u32 = 60;

/// A refused request, apart from the refusal.
#[derive(Clone, Copy)]
pub(crate) struct RefusedRequest<'a> {
    pub(crate) id: &'a str,
    /// The trace of the client's request, if it has one.
    pub(crate) trace_id: Option<&'a str>,
    pub(crate) endpoint: &'static str,
    /// The client, if it has authenticated.
    pub(crate) client: Option<&'a ClientId>,
    /// The number of the application, if the client is a gateway that asks about a genuine token.
    pub(crate) application: Option<u32>,
}

/// The causes that were logged in the last minute.
#[derive(Default)]
pub(crate) struct RefusalLog {
    /// The second at which the minute ends, or 0 if there are no causes. Requests that are not
    /// refused take the lock only at that time.
    ends: AtomicU64,
    window: Mutex<Window>,
}

#[derive(Default)]
struct Window {
    /// The number of lines by client and cause. The configuration limits the number of causes.
    lines: BTreeMap<(Option<ClientId>, RefusalId, Cow<'static, str>), Allowances>,
    /// The number of lines for requests without a valid authentication.
    strangers: u32,
    /// The number of refusals without a line.
    unlogged: BTreeMap<(Option<ClientId>, RefusalId), u64>,
}

impl RefusalLog {
    /// Logs the cause of a refusal. Without one, the description of its id is the cause, if the
    /// request of an authenticated client or of a gateway is at fault. Outages of the node are logged
    /// elsewhere.
    pub(crate) fn add(&self, request: RefusedRequest<'_>, refusal: &Refusal, now: Duration) {
        let RefusedRequest { id: request_id, trace_id, endpoint, client, application } = request;
        // A gateway hides the answer from its operator, who has only the log.
        let needs_line = client.is_some() || endpoint == Endpoint::Verify.name();
        let cause = match &refusal.cause {
            Some(cause) => cause.to_text(),
            None if needs_line && refusal.id.status() < 500 => refusal.id.description().into(),
            None => return,
        };
        self.report(now);
        let has_line = {
            let mut window = lock(&self.window);
            if self.ends.load(Ordering::Relaxed) == 0 {
                self.ends.store(now.saturating_add(WINDOW).as_secs(), Ordering::Relaxed);
            }
            window.reserve_line(client, application, refusal.id, cause.clone())
        };
        if !has_line {
            return;
        }
        let client = client.map(ClientId::as_str);
        let error_id = refusal.id.as_str();
        // No health check reports such a fault, so a log without `info` must have it too.
        if refusal.id == INTERNAL_FAULT {
            tracing::warn!(
                request_id, trace_id, endpoint, client, error_id, %cause,
                "failed to process a request"
            );
        } else {
            tracing::info!(
                request_id, trace_id, endpoint, client, error_id, %cause,
                "refused a request"
            );
        }
    }

    /// Logs the number of refusals without a line, if a minute has passed since the first one.
    pub(crate) fn report(&self, now: Duration) {
        let has_ended = || (1..=now.as_secs()).contains(&self.ends.load(Ordering::Relaxed));
        if !has_ended() {
            return;
        }
        let ended = {
            let mut window = lock(&self.window);
            // Another request may have ended the window while this one waited for the lock.
            if !has_ended() {
                return;
            }
            self.ends.store(0, Ordering::Relaxed);
            std::mem::take(&mut *window)
        };
        for ((client, id), count) in ended.unlogged {
            let client = client.as_ref().map(ClientId::as_str);
            let error_id = id.as_str();
            tracing::info!(client, error_id, count, "refused more requests in the last minute");
        }
    }
}

impl Window {
    /// Returns whether a refusal gets a line of its own, and otherwise counts it.
    fn reserve_line(
        &mut self,
        client: Option<&ClientId>,
        application: Option<u32>,
        id: RefusalId,
        cause: Cow<'static, str>,
    ) -> bool {
        let lines =
            self.lines.entry((client.cloned(), id, cause)).or_default().used_by(application);
        // Strangers must not be able to hide a fault of the node. Its causes are few.
        let is_stranger = client.is_none() && id != INTERNAL_FAULT;
        if *lines >= LINES_MAX || (is_stranger && self.strangers >= STRANGERS_LINES_MAX) {
            *self.unlogged.entry((client.cloned(), id)).or_default() += 1;
            return false;
        }
        *lines += 1;
        self.strangers += u32::from(is_stranger);
        true
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::refusal::{
        CLIENT_AUTHENTICATION_FAILED, LOGIN_REVOKED, PARAMETER_MISSING, SUBJECT_TOKEN_EXPIRED,
        VIEW_STALE,
    };
    use exequatur_platform::telemetry::logs::testing::LogLines;

    use super::*;

    const START: Duration = Duration::from_secs(1_000);

    fn by<'a>(id: &'a str, client: Option<&'a ClientId>) -> RefusedRequest<'a> {
        RefusedRequest { id, trace_id: None, endpoint: "token", client, application: None }
    }

    #[test]
    fn first_refusals_are_logged_and_the_rest_counted() {
        let log = RefusalLog::default();
        let lines = LogLines::default();
        let _listening = lines.listen();
        let gateway = ClientId::new("gateway");
        let expired = SUBJECT_TOKEN_EXPIRED.because("`exp` has passed");
        for number in 0..100 {
            log.add(by(&format!("r{number}"), Some(&gateway)), &expired, START);
        }
        let logged = lines.take_with_fields();
        assert_eq!(logged.len(), 3, "{logged:?}");
        for (number, line) in logged.iter().enumerate() {
            let id = format!("r{number}");
            for part in [id.as_str(), "gateway", "subject_token_expired", "`exp` has passed"] {
                assert!(line.contains(part), "{part} is missing: {line}");
            }
        }
        // Another cause has its own lines.
        log.add(by("other", Some(&gateway)), &SUBJECT_TOKEN_EXPIRED.because("other"), START);
        assert_eq!(lines.take(), ["refused a request"]);
        log.report(START + WINDOW / 2);
        assert_eq!(lines.take(), [""; 0]);
        log.report(START + WINDOW);
        let counted = lines.take_with_fields();
        assert!(counted.len() == 1 && counted[0].contains("count=97"), "{counted:?}");
        log.add(by("next", Some(&gateway)), &expired, START + WINDOW);
        assert_eq!(lines.take(), ["refused a request"], "the next minute has lines again");
    }

    #[test]
    fn one_application_does_not_use_up_the_lines_of_another() {
        let log = RefusalLog::default();
        let lines = LogLines::default();
        let _listening = lines.listen();
        let gateway = ClientId::new("gateway");
        for application in [1; 10].into_iter().chain([2]).map(Some) {
            let request = RefusedRequest { application, ..by("r", Some(&gateway)) };
            log.add(request, &SUBJECT_TOKEN_EXPIRED.into(), START);
        }
        assert_eq!(lines.take().len(), 4);
    }

    #[test]
    fn client_fault_without_a_cause_is_logged() {
        let log = RefusalLog::default();
        let lines = LogLines::default();
        let _listening = lines.listen();
        let gateway = ClientId::new("gateway");
        log.add(by("stranger", None), &PARAMETER_MISSING.into(), START);
        log.add(by("node", Some(&gateway)), &VIEW_STALE.into(), START);
        log.add(by("client", Some(&gateway)), &LOGIN_REVOKED.into(), START);
        let logged = lines.take_with_fields();
        assert!(logged.len() == 1 && logged[0].contains(LOGIN_REVOKED.description()), "{logged:?}");
    }

    #[test]
    fn strangers_cannot_fill_the_log() {
        let log = RefusalLog::default();
        let lines = LogLines::default();
        let _listening = lines.listen();
        // Anyone can name every registered client, and each has a cause of its own.
        for number in 0..10_000 {
            let refusal = CLIENT_AUTHENTICATION_FAILED.because(format!("client {number}"));
            log.add(by("r", None), &refusal, START);
        }
        log.report(START + WINDOW);
        assert_eq!(lines.take().len(), 61, "60 lines, and one with the count");
    }

    #[test]
    fn strangers_cannot_hide_an_internal_fault() {
        let log = RefusalLog::default();
        let lines = LogLines::default();
        let _listening = lines.listen();
        for number in 0..STRANGERS_LINES_MAX {
            let refusal = CLIENT_AUTHENTICATION_FAILED.because(format!("client {number}"));
            log.add(by("r", None), &refusal, START);
        }
        log.add(by("r", None), &INTERNAL_FAULT.because("no entropy"), START);
        assert_eq!(lines.take().last().unwrap(), "failed to process a request");
    }
}
