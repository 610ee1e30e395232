//! Reports the age of the revocation view in `/readyz`, in metrics, and in `status`.

use std::{sync::Arc, time::Duration};

use exequatur_ledger::freshness::{
    Bounds, DataScope, Freshness, ViewCompleteness, ViewFacts, judge, minutes_left,
};
use exequatur_platform::{
    clock::every,
    telemetry::{
        health::HealthCheck,
        metrics::{ViewMeters, ViewStateLabel},
    },
};

use super::ViewAge;

/// The longest interval between two reports.
const EVERY: Duration = Duration::from_secs(1);

/// Reports the state of the view periodically. Decisions do not depend on it.
pub struct ViewReport {
    /// The age of the view.
    pub age: Arc<ViewAge>,
    /// The region's own bounds.
    pub bounds: Bounds,
    /// True if the region's database is a server, and false if it is a file of this machine.
    pub has_database_server: bool,
    /// The health check in `/readyz`.
    pub health_check: HealthCheck,
    /// The values in `/metrics`.
    pub meters: ViewMeters,
}

impl ViewReport {
    /// Reports until the node stops.
    pub async fn run(self) {
        let started = self.age.now().boottime;
        let mut due = every(EVERY);
        loop {
            tokio::select! {
                biased;
                _ = due.tick() => {}
                // A probe often returns just after a tick. For the whole next interval, the health check
                // would then deny a confirmation that the node has.
                () = self.age.renewed() => {}
            }
            // After a pause, the report waits as requests do, so that it shows no outage that they
            // do not see.
            self.age.catch_up().await;
            self.report(started);
        }
    }

    fn report(&self, started: Duration) {
        let facts = self.age.facts();
        let since_start = facts.now.boottime.saturating_sub(started);
        // A view without an age counts as old as the process, so that an alert on the age can fire.
        self.meters.age_seconds.set(facts.age().unwrap_or(since_start).as_secs_f64());
        let (label, left) = match judge(&self.bounds, DataScope::Resident, &facts) {
            Freshness::Fresh => {
                self.health_check.ready();
                (ViewStateLabel::Fresh, Duration::ZERO)
            }
            Freshness::Local { left, .. } => {
                self.health_check.degraded(local_text(left));
                (ViewStateLabel::Local, left)
            }
            Freshness::Stale => {
                if self.age.is_withheld() {
                    self.health_check.cannot_introspect(
                        "the view of revocations waits for the health check `recovery`",
                    );
                } else if facts.as_of == ViewCompleteness::Never {
                    // The start is not complete.
                    self.health_check.not_ready(stale_text(&facts, self.has_database_server));
                } else {
                    self.health_check
                        .cannot_introspect(stale_text(&facts, self.has_database_server));
                }
                (ViewStateLabel::Stale, Duration::ZERO)
            }
        };
        self.meters.state(label);
        self.meters.local_seconds_left.set(left.as_secs_f64());
    }
}

fn local_text(left: Duration) -> String {
    let minutes = minutes_left(left);
    let unit = if minutes == 1 { "minute" } else { "minutes" };
    format!(
        "too few voters can be reached to confirm the view of revocations: the node issues and \
         accepts no border grants, and issues only short-lived tokens to the region's own users, \
         for {minutes} more {unit}"
    )
}

const fn stale_text(facts: &ViewFacts, has_database_server: bool) -> &'static str {
    match facts.as_of {
        ViewCompleteness::Unheld if !has_database_server => {
            "the node has neither heard a leader nor read the region's database file for some seconds, \
             so tokens are neither issued nor introspected: after a pause of the machine this ends by \
             itself; if it lasts, check the disk and the network"
        }
        ViewCompleteness::Unheld => {
            "the node cannot reach the region's database, and the region may have continued without \
             it, so tokens are neither issued nor introspected: check that PostgreSQL answers"
        }
        ViewCompleteness::Never => {
            "no leader has confirmed the view of revocations since the node started, so tokens are \
             neither issued nor introspected: start the missing nodes, or repair the network"
        }
        ViewCompleteness::Alone | ViewCompleteness::Probe(_) => {
            "the view of revocations is too old, so tokens are neither issued nor introspected: \
             start the missing nodes, or repair the network"
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::time::Ttl;
    use exequatur_ledger::freshness::OnStale;
    use exequatur_platform::{
        clock::{Clock as _, testing::HandClock},
        telemetry::{health::Health, metrics::Metrics},
    };

    use super::*;

    #[test]
    fn only_a_node_with_a_database_server_is_told_to_check_it() {
        let clock = Arc::new(HandClock::default());
        let age = Arc::new(ViewAge::for_member(Arc::<HandClock>::clone(&clock)));
        age.confirmed(clock.moment());
        age.placed(clock.moment());
        clock.pass(Duration::from_secs(60));
        assert_eq!(age.facts().as_of, ViewCompleteness::Unheld);
        for has_database_server in [false, true] {
            let reason = stale_text(&age.facts(), has_database_server);
            assert_eq!(reason.contains("PostgreSQL"), has_database_server, "{reason}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_confirmation_ends_the_alarm_before_the_next_interval() {
        let clock = Arc::new(HandClock::default());
        let age = Arc::new(ViewAge::for_member(Arc::<HandClock>::clone(&clock)));
        let health = Health::new();
        let report = ViewReport {
            age: Arc::clone(&age),
            bounds: Bounds { max_staleness: Ttl::from_seconds(10), on_stale: OnStale::Refuse },
            has_database_server: false,
            health_check: health.add_check("revocation_view"),
            meters: Metrics::new().view,
        };
        let mut running = tokio::task::JoinSet::new();
        running.spawn(report.run());
        // The paused time passes only when the report has nothing left to do.
        let reasons = async || {
            tokio::time::sleep(EVERY / 10).await;
            health.faults().into_iter().map(|fault| fault.reason).collect::<String>()
        };
        assert!(reasons().await.contains("since the node started"));
        age.confirmed(clock.moment());
        assert_eq!(reasons().await, "");

        age.withhold();
        tokio::time::sleep(EVERY).await;
        assert!(reasons().await.contains("`recovery`"));
        assert!(age.release());
        assert_eq!(reasons().await, "");
    }

    #[test]
    fn readiness_and_metrics_follow_the_view() {
        let clock = Arc::new(HandClock::default());
        let age = Arc::new(ViewAge::for_member(Arc::<HandClock>::clone(&clock)));
        let health = Health::new();
        let metrics = Metrics::new();
        let stale_ttl = Ttl::from_seconds(60);
        let local_max = Ttl::from_seconds(3_600);
        let report = ViewReport {
            age: Arc::clone(&age),
            bounds: Bounds {
                max_staleness: Ttl::from_seconds(10),
                on_stale: OnStale::Local { stale_ttl, local_max },
            },
            has_database_server: false,
            health_check: health.add_check("revocation_view"),
            meters: metrics.view.clone(),
        };
        let shown = || {
            report.report(Duration::ZERO);
            let readiness = health.readiness();
            let reason = readiness.checks[0].reason.clone().unwrap_or_default();
            (readiness.ready, reason.into_owned(), metrics.text().unwrap())
        };
        let has = |text: &str, line: &str| {
            assert!(text.lines().any(|l| l == line), "{line} is missing in\n{text}");
        };
        clock.pass(Duration::from_secs(3));
        let (ready, reason, text) = shown();
        assert!(!ready && reason.contains("since the node started"), "{reason}");
        has(&text, r#"exequatur_view_state{state="stale"} 1"#);
        has(&text, "exequatur_view_age_seconds 3.0");

        age.confirmed(clock.moment());
        let (ready, reason, text) = shown();
        assert_eq!((ready, reason.as_str()), (true, ""));
        has(&text, r#"exequatur_view_state{state="fresh"} 1"#);
        has(&text, r#"exequatur_view_state{state="stale"} 0"#);

        clock.pass(Duration::from_secs(3_541));
        let (ready, reason, text) = shown();
        assert!(ready && reason.ends_with("for 1 more minute"), "{reason}");
        has(&text, r#"exequatur_view_state{state="local"} 1"#);
        has(&text, "exequatur_view_local_seconds_left 59.0");

        clock.pass(Duration::from_secs(59));
        let (ready, reason, text) = shown();
        assert!(!ready && reason.contains("too old"), "{reason}");
        has(&text, "exequatur_view_age_seconds 3600.0");
        has(&text, "exequatur_view_local_seconds_left 0.0");
    }
}
