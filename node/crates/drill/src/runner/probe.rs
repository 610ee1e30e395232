//! The calls of the operator's service during a drill. All times are since the beginning of the drill.

use std::time::Duration;

use exequatur_core::remote_text::sanitise;
use exequatur_ledger::drill::ProbeCall;

use super::{observations::period_at, seconds};
use crate::{ProbeFigures, live::SWITCH_WITHIN};

/// The calls so far.
#[derive(Debug, Default)]
pub(super) struct ProbeCalls {
    calls: Vec<Call>,
    /// The address, the client and the last fault.
    texts: ProbeFigures,
    /// The time until the region was evacuated, before which no call can succeed.
    pub(super) delay: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    at: Duration,
    is_by_stand_in: bool,
    is_served: bool,
}

impl ProbeCalls {
    pub(super) fn add(&mut self, at: Duration, call: &ProbeCall) {
        let ProbeCall { url, client, is_by_stand_in, fault } = call;
        self.calls.push(Call { at, is_by_stand_in: *is_by_stand_in, is_served: fault.is_none() });
        self.texts.url = sanitise(url);
        self.texts.client = sanitise(client);
        self.texts.last_fault = fault.as_deref().map(sanitise).or(self.texts.last_fault.take());
    }

    /// Returns whether there is a probe, and no call with a token of the region has succeeded since
    /// the drill ended at `end`.
    pub(super) fn awaits_return(&self, end: Duration) -> bool {
        !self.calls.is_empty() && self.returned(end).is_none()
    }

    fn returned(&self, end: Duration) -> Option<Duration> {
        let mut later = self.calls.iter().filter(|call| call.at >= end);
        later.find(|call| call.is_served && !call.is_by_stand_in).map(|call| call.at)
    }

    /// Returns the figures of a drill that ended at `end` and was observed until `observed`, or `None`
    /// if it had no probe. `every` is the length of a period in seconds.
    pub(super) fn figures(
        &self,
        end: Duration,
        observed: Duration,
        every: u32,
    ) -> Option<ProbeFigures> {
        self.calls.first()?;
        let count =
            |is: &dyn Fn(&Call) -> bool| self.calls.iter().filter(|call| is(call)).count() as u64;
        let is_late = |call: &Call| (self.delay + SWITCH_WITHIN..end).contains(&call.at);
        // Time without calls counts too, so that a command that was ended hides no failure.
        let served = self.calls.iter().filter(|call| call.is_served).map(|call| call.at);
        let times: Vec<Duration> =
            [Duration::ZERO].into_iter().chain(served).chain([observed]).collect();
        let gaps =
            times.iter().zip(times.iter().skip(1)).map(|(last, next)| next.saturating_sub(*last));
        let mut periods = Vec::new();
        for call in &self.calls {
            if let Some([served, failed]) = period_at(&mut periods, call.at, every) {
                *(if call.is_served { served } else { failed }) += 1;
            }
        }
        Some(ProbeFigures {
            calls: count(&|_| true),
            failed: count(&|call| !call.is_served),
            served_by_stand_in: count(&|call| call.is_served && call.is_by_stand_in),
            calls_after_switch: count(&is_late),
            failed_after_switch: count(&|call| is_late(call) && !call.is_served),
            outage_s: seconds(gaps.max().unwrap_or_default()),
            back_after_s: self.returned(end).map(|at| seconds(at.saturating_sub(end))),
            periods,
            ..self.texts.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the figures of a drill of 14 s with a letter for each second: `h` and `s` for a call that
    /// is served with a token of the home region or of the stand-in, `x` for a failure, `.` for no call.
    fn figures(letters: &str) -> Option<ProbeFigures> {
        let mut calls = ProbeCalls::default();
        for (second, letter) in (0..).zip(letters.chars()).filter(|(_, letter)| *letter != '.') {
            let url = "https://api.example/\u{1b}".to_owned();
            let client = "probe".to_owned();
            let fault = (letter == 'x').then(|| "status 401".to_owned());
            let call = ProbeCall { url, client, is_by_stand_in: letter != 'h', fault };
            calls.add(Duration::from_secs(second), &call);
        }
        calls.figures(Duration::from_secs(14), Duration::from_secs(letters.len() as u64), 10)
    }

    #[test]
    fn failures_and_missing_calls_are_an_outage() {
        assert_eq!(figures("................"), None);
        for (letters, expected) in [
            ("xxssssssssssssxh", (2.0, 0, 12, Some(1.0))),
            ("xxxxxxxxxxxxxxxh", (15.0, 4, 0, Some(1.0))),
            ("sxsxsxsxsxsxsxhh", (2.0, 2, 7, Some(0.0))),
            ("sss.............", (14.0, 0, 3, None)),
            ("hsssssssssssssss", (1.0, 0, 15, None)),
        ] {
            let measured = figures(letters).unwrap();
            let found = (
                measured.outage_s,
                measured.failed_after_switch,
                measured.served_by_stand_in,
                measured.back_after_s,
            );
            assert_eq!(found, expected, "{letters}");
        }
    }

    #[test]
    fn calls_are_counted_in_periods_and_texts_are_printable() {
        let found = figures("xxssssssssssssxh").unwrap();
        assert_eq!(found.periods, [[8, 2], [5, 1]]);
        assert_eq!(found.last_fault.as_deref(), Some("status 401"));
        assert!(!found.url.contains(char::is_control), "{}", found.url);
    }
}
