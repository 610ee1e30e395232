//! Finds gateways whose questions do not reach the stand-in.
//!
//! After the switch, the balancer sends no question to the region. So one that still arrives there comes
//! from a gateway that names a machine in place of the balancer. The region may answer it, because it checks
//! the stand-in's tokens, but a region that is really lost would not.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use exequatur_consensus::consensus::{GatewayVerdicts, ServedClient};

use crate::{GatewayFigures, live::SWITCH_WITHIN};

/// The maximum number of gateways in the figures.
pub(super) const GATEWAYS_MAX: usize = 20;

/// What the regions have answered to each gateway.
#[derive(Debug, Default)]
pub(super) struct Gateways {
    answers: BTreeMap<String, Answers>,
    /// The time until the region was evacuated, before which no balancer switches.
    pub(super) delay: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
struct Answers {
    asked_at_home: u64,
    at_stand_in: GatewayVerdicts,
    /// The questions at the region, and those that the stand-in left undecided, during the switch.
    tolerated: (u64, u64),
}

impl Gateways {
    /// Adds the counters of the region itself, at a time since the beginning of the drill.
    pub(super) fn note_home(&mut self, clients: &[ServedClient], at: Duration) {
        self.note(clients, at, |known, new| {
            known.asked_at_home = known.asked_at_home.max(new.undecided);
        });
    }

    /// Adds those of the stand-in.
    pub(super) fn note_stand_in(&mut self, clients: &[ServedClient], at: Duration) {
        self.note(clients, at, |known, new| {
            known.at_stand_in = known.at_stand_in.combine(new, u64::max);
        });
    }

    fn note(
        &mut self,
        clients: &[ServedClient],
        at: Duration,
        add: fn(&mut Answers, GatewayVerdicts),
    ) {
        for client in clients.iter().filter(|client| client.verdicts != GatewayVerdicts::default())
        {
            let known = self.answers.entry(client.client.clone()).or_default();
            add(known, client.verdicts);
            if at <= self.delay + SWITCH_WITHIN {
                known.tolerated = (known.asked_at_home, known.at_stand_in.undecided);
            }
        }
    }

    /// Returns the figures. Gateways with lost requests come first, so that the limit removes none.
    pub(super) fn figures(self) -> Vec<GatewayFigures> {
        let figures = self.answers.into_iter().map(|(gateway, answers)| {
            let Answers { asked_at_home, at_stand_in, tolerated } = answers;
            let GatewayVerdicts { allowed, denied, undecided } = at_stand_in;
            // A stand-in that has allowed nothing has not served this gateway, so every question there
            // is lost, even those of the switch.
            let lost_at_stand_in = if allowed == 0 {
                denied.saturating_add(undecided)
            } else {
                undecided - tolerated.1
            };
            let lost = (asked_at_home - tolerated.0).saturating_add(lost_at_stand_in);
            GatewayFigures { gateway, asked_at_home, allowed, denied, undecided, lost }
        });
        let mut all: Vec<_> = figures.collect();
        all.sort_by_key(|gateway| Reverse(gateway.lost));
        all.truncate(GATEWAYS_MAX);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_lost_unless_the_stand_in_decides_them() {
        // Questions at home, and the stand-in's three kinds of answers: after 5 s, and after 60 s.
        for (case, early, late, lost) in [
            ("some tokens are invalid", [0, 4, 0, 0], [0, 57, 2, 0], 0),
            ("switches after a second", [1, 4, 0, 1], [1, 59, 0, 1], 0),
            ("stays with the region", [5, 0, 0, 0], [60, 0, 0, 0], 55),
            ("asks only during the switch", [1, 0, 0, 0], [1, 0, 0, 0], 0),
            ("one of two machines stays", [5, 5, 0, 0], [60, 60, 0, 0], 55),
            ("the stand-in denies every token", [0, 0, 5, 0], [0, 0, 60, 0], 60),
            ("the stand-in fails at times", [0, 5, 0, 0], [0, 57, 0, 3], 3),
        ] {
            let mut gateways = Gateways::default();
            for (second, [refused, allowed, denied, undecided]) in [(5, early), (60, late)] {
                let client = |verdicts| [ServedClient { verdicts, ..ServedClient::default() }];
                let at_home = GatewayVerdicts { undecided: refused, ..GatewayVerdicts::default() };
                let at = Duration::from_secs(second);
                gateways.note_home(&client(at_home), at);
                gateways.note_stand_in(&client(GatewayVerdicts { allowed, denied, undecided }), at);
            }
            assert_eq!(gateways.figures()[0].lost, lost, "{case}");
        }
    }
}
