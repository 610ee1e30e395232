//! The calls of the operator's service during a drill. All times are since the beginning of the drill.

use std::time::Duration;

use exequatur_core::{region::RegionNumber, remote_text::sanitise};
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
    key: SigningKey,
    is_served: bool,
}

/// The key that a call's token names. Both regions have one issuer, so only the key tells them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SigningKey {
    /// One of the region's own keys.
    Home,
    /// A failover key of the drill's stand-in.
    Failover,
    /// Any other key, or the call had no token. It proves neither the switch nor the return.
    Other,
}

impl SigningKey {
    pub(super) fn from_owner(
        owner: Option<RegionNumber>,
        home: RegionNumber,
        stand_in: Option<RegionNumber>,
    ) -> Self {
        match owner {
            Some(owner) if owner == home => Self::Home,
            Some(_) if owner == stand_in => Self::Failover,
            Some(_) | None => Self::Other,
        }
    }
}

impl ProbeCalls {
    pub(super) fn add(&mut self, at: Duration, call: &ProbeCall, key: SigningKey) {
        let ProbeCall { url, client, fault, .. } = call;
        self.calls.push(Call { at, key, is_served: fault.is_none() });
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
        later.find(|call| call.is_served && call.key == SigningKey::Home).map(|call| call.at)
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
        // The stand-in goes on serving for some seconds after the return, so that excuses no failure.
        let is_late = |call: &Call| call.at >= self.delay + SWITCH_WITHIN;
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
            served_by_stand_in: count(&|call| call.is_served && call.key == SigningKey::Failover),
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
    /// is served with a token of the home region or of the stand-in, `o` for one with another key, `x`
    /// for a failure, `.` for no call.
    fn figures(letters: &str) -> Option<ProbeFigures> {
        let mut calls = ProbeCalls::default();
        for (second, letter) in (0..).zip(letters.chars()).filter(|(_, letter)| *letter != '.') {
            let url = "https://api.example/\u{1b}".to_owned();
            let client = "probe".to_owned();
            let fault = (letter == 'x').then(|| "status 401".to_owned());
            let key = match letter {
                'h' => SigningKey::Home,
                'o' => SigningKey::Other,
                _ => SigningKey::Failover,
            };
            calls.add(
                Duration::from_secs(second),
                &ProbeCall { url, client, kid: None, fault },
                key,
            );
        }
        calls.figures(Duration::from_secs(14), Duration::from_secs(letters.len() as u64), 10)
    }

    #[test]
    fn failures_and_missing_calls_are_an_outage() {
        assert_eq!(figures("................"), None);
        for (letters, expected) in [
            ("xxssssssssssssxh", (2.0, 1, 12, Some(1.0))),
            ("xxxxxxxxxxxxxxxh", (15.0, 5, 0, Some(1.0))),
            ("xxsssssssssssssh", (2.0, 0, 13, Some(1.0))),
            ("oooooooooooooooo", (1.0, 0, 0, None)),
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
    fn only_a_key_of_the_stand_in_of_the_drill_is_its_failover_key() {
        let [home, stand_in, third] = [1, 2, 3].map(|number| RegionNumber::new(number).unwrap());
        let found = [Some(home), Some(stand_in), Some(third), None]
            .map(|owner| SigningKey::from_owner(owner, home, Some(stand_in)));
        let other = SigningKey::Other;
        assert_eq!(found, [SigningKey::Home, SigningKey::Failover, other, other]);
        assert_eq!(SigningKey::from_owner(None, home, None), other);
    }

    #[test]
    fn calls_are_counted_in_periods_and_texts_are_printable() {
        let found = figures("xxssssssssssssxh").unwrap();
        assert_eq!(found.periods, [[8, 2], [5, 1]]);
        assert_eq!(found.last_fault.as_deref(), Some("status 401"));
        assert!(!found.url.contains(char::is_control), "{}", found.url);
    }
}
