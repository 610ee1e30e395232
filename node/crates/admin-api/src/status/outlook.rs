//! What happens to the users of a region if it is lost, and what has happened to those of a region that
//! is out of service.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::shell::word;
use exequatur_policy::stand_in::{StandInFault, would_help};
use serde::Serialize;

use super::{
    Lockout,
    text::{explain_missing_quorum, format_duration, printable},
};
use crate::model::{Arrivals, CopyOverview, CopyState, Overview, RegionOverview};

/// Who serves the users of a region when the region itself does not. Regions are given by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Outlook {
    /// The region is in service, and a stand-in is ready.
    WouldBeServed {
        /// The stand-in.
        by: String,
        /// The time after the loss at which it takes over, or `None` if that needs a command.
        automatic_after_seconds: Option<u64>,
    },
    /// The region is in service, and no stand-in is ready.
    WouldNotBeServed {
        /// The faults of each stand-in. It is empty if the region has none.
        faults: BTreeMap<String, BTreeSet<StandInFault>>,
    },
    /// The region is out of service, its stand-in serves, and requests arrive there.
    Served {
        /// The stand-in.
        by: String,
        /// The copy by which it serves, if an operator has accepted one that is out of date.
        older_copy: Option<CopyOverview>,
        /// What has reached it.
        arrivals: Arrivals,
    },
    /// The region is out of service, and its stand-in would answer, but gets no requests. Either no client
    /// asks, or the region's balancer does not forward them.
    NotReached {
        /// The stand-in.
        by: String,
        /// The copy by which it would serve, if an operator has accepted one that is out of date.
        older_copy: Option<CopyOverview>,
        /// What has reached it.
        arrivals: Arrivals,
    },
    /// The region is out of service, and some or all of its users get no tokens.
    NotServed {
        /// The faults of the stand-in that should serve. It is empty if none is asked to.
        faults: BTreeMap<String, BTreeSet<StandInFault>>,
    },
}

impl Outlook {
    /// Returns the outlook of each region that has users. The only region of a federation has none.
    pub fn of_all(overview: &Overview) -> impl Iterator<Item = (&RegionOverview, Self)> {
        let has_others = overview.regions.len() > 1;
        let homes = overview.regions.iter().filter(move |home| has_others && !home.is_tiebreaker);
        homes.map(|home| (home, Self::of(home, overview)))
    }

    /// Returns the outlook of a region.
    #[must_use]
    pub fn of(home: &RegionOverview, overview: &Overview) -> Self {
        // A stand-in that the region has withdrawn stays in the ledger's row, and serves no user.
        let candidates = home.stand_ins.iter();
        let candidates =
            candidates.filter(|other| home.serves || home.served_by.as_ref() == Some(*other));
        let mut faults = BTreeMap::new();
        for other in candidates {
            let found = overview.stand_in_faults(other, &home.region);
            if found.is_empty() && home.serves {
                let automatic_after_seconds = overview.automatic_failover(&home.region);
                return Self::WouldBeServed { by: other.clone(), automatic_after_seconds };
            } else if found.is_empty() {
                let older_copy = overview.copy(other, &home.region, CopyState::OlderAccepted);
                let arrivals = overview.arrivals(other, &home.region);
                let by = other.clone();
                return if arrivals.has_requests() {
                    Self::Served { by, older_copy, arrivals }
                } else {
                    Self::NotReached { by, older_copy, arrivals }
                };
            }
            faults.insert(other.clone(), found);
        }
        if home.serves { Self::WouldNotBeServed { faults } } else { Self::NotServed { faults } }
    }

    /// Describes the outlook of `home` in one line.
    #[must_use]
    pub fn describe(&self, home: &RegionOverview, overview: &Overview) -> String {
        let name = &home.region;
        let how = if !home.drills.is_empty() {
            "is in a drill"
        } else if home.is_evacuated_automatically {
            "was evacuated automatically"
        } else {
            "is out of service"
        };
        let outcome = self.outcome(home, overview);
        printable(&if home.serves {
            format!("if {name} is lost: {outcome}")
        } else {
            format!("{name} {how}: {outcome}")
        })
    }

    /// Says who serves the users, or why no region does.
    fn outcome(&self, home: &RegionOverview, overview: &Overview) -> String {
        let name = &home.region;
        let evacuate = format!("`exequatur region evacuate {}`", word(name));
        match self {
            Self::WouldBeServed { by, automatic_after_seconds: Some(after) } => {
                format!("{by} takes over, automatically after {}", format_duration(*after))
            }
            Self::WouldBeServed { by, automatic_after_seconds: None } => {
                let why = if home.failover_after_seconds.is_some() {
                    ". Automatic failover lacks the stand-in's approval or a third region in service"
                } else {
                    ""
                };
                format!("{by} takes over after {evacuate}{why}")
            }
            Self::Served { by, older_copy, arrivals } => {
                let age = format_duration(arrivals.request_age_seconds.unwrap_or_default());
                let how = older_copy.map(|copy| format!(" by an OLDER COPY: {copy}"));
                let how = how.unwrap_or_default();
                let refuses = Lockout::find(home, overview).is_some();
                let does = if refuses { "REFUSES many of" } else { "serves" };
                format!("{by} {does} its users (the last request arrived {age} ago){how}")
            }
            Self::NotReached { by, older_copy, arrivals } => {
                let how =
                    older_copy.map(|copy| format!(". It would serve by an OLDER COPY: {copy}"));
                explain_missing_requests(name, by, *arrivals, overview) + &how.unwrap_or_default()
            }
            Self::WouldNotBeServed { faults } if faults.is_empty() => {
                "no region serves its users, because it has no stand-in".to_owned()
            }
            Self::NotServed { faults } if faults.is_empty() => {
                "no region serves its users".to_owned()
            }
            Self::WouldNotBeServed { faults } | Self::NotServed { faults } => {
                let reasons = faults.iter().filter_map(|(other, found)| {
                    Some(explain(*found.first()?, name, other, overview))
                });
                let reasons = Vec::from_iter(reasons).join("; ");
                if !faults.values().any(would_help) {
                    return format!("NONE of its users are served, because {reasons}");
                }
                let when = match overview.automatic_failover(name) {
                    _ if !home.serves => String::new(),
                    Some(after) => {
                        format!(" (some are, automatically after {})", format_duration(after))
                    }
                    None => format!(" (some are, after {evacuate})"),
                };
                format!("NOT ALL of its users are served{when}, because {reasons}")
            }
        }
    }
}

/// Says what is known of a stand-in that should serve and gets no requests, with the next step.
fn explain_missing_requests(
    home: &str,
    stand_in: &str,
    arrivals: Arrivals,
    overview: &Overview,
) -> String {
    // A node counts in memory, so it knows nothing of the time before its start.
    let since = arrivals.request_age_seconds.map_or_else(
        || "since its duty or its nodes began".to_owned(),
        |age| format!("for {}", format_duration(age)),
    );
    let is_complete =
        overview.region(stand_in).is_some_and(|other| other.nodes.values().all(Option::is_some));
    let place = if is_complete { "there" } else { "at its machines that answer" };
    let step = if arrivals.has_checks() {
        let age = format_duration(arrivals.check_age_seconds.unwrap_or_default());
        format!(
            "The last check arrived {age} ago, so ask for a token at the address of {home} to see whether the \
             balancer forwards it"
        )
    } else {
        format!(
            "No check of a balancer arrives either: start a balancer of {home}, with the file of \
             `exequatur config export haproxy`"
        )
    };
    format!("{stand_in} is ready, but NO REQUEST has arrived {place} {since}. {step}")
}

/// Returns the reason and the remedy of a fault, with the age of a copy that is out of date.
pub(super) fn explain(
    fault: StandInFault,
    home: &str,
    stand_in: &str,
    overview: &Overview,
) -> String {
    if fault == StandInFault::NoQuorum {
        let regions = overview.regions.iter().filter(|region| region.serves).count();
        return explain_missing_quorum(home, stand_in, regions);
    }
    let text = fault.explain(home, stand_in);
    match overview.copy(stand_in, home, CopyState::Outdated) {
        Some(copy) if fault == StandInFault::OutdatedCopy => format!("{text}. It has {copy}"),
        _ => text,
    }
}

/// Returns the stand-in to which an operator should evacuate a region now: the region is lost and in
/// service, the stand-in would serve some or all of its users, and the nodes are not about to do it by
/// themselves.
#[must_use]
pub fn due_evacuation(home: &RegionOverview, overview: &Overview) -> Option<String> {
    let by = overview.helpful_stand_in(&home.region)?;
    let is_due = home.serves
        && home.lost_seconds().is_some()
        && heard_by(home, overview).is_none()
        && automatic_evacuation_in(home, overview).is_none();
    is_due.then(|| by.clone())
}

/// The time after `region.failover.after` in which the nodes elect a leader, ask and confirm. An
/// evacuation that has not happened by then needs an operator.
const AUTOMATIC_MARGIN_SECONDS: u64 = 30;

/// Returns the seconds until the nodes evacuate a lost region by themselves, unless that is overdue.
pub(super) fn automatic_evacuation_in(home: &RegionOverview, overview: &Overview) -> Option<u64> {
    let after = overview.automatic_failover(&home.region)?;
    let lost = home.lost_seconds()?;
    (lost < after.saturating_add(AUTOMATIC_MARGIN_SECONDS)).then_some(after.saturating_sub(lost))
}

/// Returns a region that hears a silent one. Then only a link is broken, and no region confirms a loss.
pub(super) fn heard_by<'o>(home: &RegionOverview, overview: &'o Overview) -> Option<&'o str> {
    home.silent_seconds?;
    let hears = |other: &&RegionOverview| {
        other.nodes.values().flatten().any(|node| node.hears.contains(&home.region))
    };
    overview.regions.iter().find(hears).map(|other| other.region.as_str())
}
