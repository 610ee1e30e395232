//! Compares what two versions of a region's rules decide about the same requests.
//!
//! The result contains names of the configuration, counts and request ids. It contains no value of
//! a request, so that it can be shown to everyone who reviews a change.

use std::{collections::BTreeMap, fmt};

use exequatur_core::refusal::Refusal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::token::UnsignedToken;

/// The maximum number of different differences. Further ones are only counted.
const KINDS_MAX: usize = 200;
/// The number of examples of a difference.
const EXAMPLES_MAX: usize = 3;

/// A difference between two versions, for the requests of a client for a target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct VersionDifference {
    /// The client.
    pub client: String,
    /// The service, or the issuer of the other region or server.
    pub target: String,
    /// The change by the new version.
    pub change: Change,
}

/// A change by the new version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "DecisionChange")]
pub enum Change {
    /// Only the new version refuses the request. The text names the reason.
    Refused(String),
    /// Only the old version refuses the request. The text names the reason.
    Permitted(String),
    /// The target gets this claim only by the new version.
    Released(String),
    /// The target gets this claim only by the old version.
    Withheld(String),
    /// The target gets this claim with another value.
    Altered(String),
    /// The token has this scope only by the new version.
    ScopeAdded(String),
    /// The token has this scope only by the old version.
    ScopeRemoved(String),
    /// The token is valid for a shorter time.
    Shorter,
    /// The token is valid for a longer time.
    Longer,
}

/// The differences between two versions, with counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Comparison {
    /// The number of requests that both versions decided.
    pub compared: u64,
    /// The differences, the most frequent first.
    pub differences: Vec<CountedDifference>,
    /// The number of differences that are not listed, because there are too many kinds.
    pub unlisted: u64,
}

/// A difference with its frequency.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CountedDifference {
    /// The difference.
    pub difference: VersionDifference,
    /// The number of requests with this difference.
    pub count: u64,
    /// The ids of some of these requests.
    pub examples: Vec<String>,
}

/// Collects differences.
#[derive(Clone, Debug, Default)]
pub struct DifferenceTally {
    compared: u64,
    differences: BTreeMap<VersionDifference, (u64, Vec<String>)>,
    unlisted: u64,
}

/// Returns the differences between the decisions of two versions about a request.
#[must_use]
pub fn differences(
    client: &str,
    old: Result<&UnsignedToken, &Refusal>,
    new: Result<&UnsignedToken, &Refusal>,
) -> Vec<VersionDifference> {
    let (target, changes) = match (old, new) {
        (Ok(old), Ok(new)) => (&old.audience, token_changes(old, new)),
        (Ok(old), Err(refusal)) => (&old.audience, vec![Change::Refused(reason(refusal))]),
        (Err(refusal), Ok(new)) => (&new.audience, vec![Change::Permitted(reason(refusal))]),
        (Err(_), Err(_)) => return Vec::new(),
    };
    let difference =
        |change| VersionDifference { client: client.to_owned(), target: target.clone(), change };
    changes.into_iter().map(difference).collect()
}

fn reason(refusal: &Refusal) -> String {
    match &refusal.cause {
        Some(cause) => format!("{}: {cause}", refusal.id),
        None => refusal.id.to_string(),
    }
}

fn token_changes(old: &UnsignedToken, new: &UnsignedToken) -> Vec<Change> {
    let had = old.claims.members();
    let has = new.claims.members();
    let mut changes = names_beyond(has, had, Change::Released);
    changes.extend(names_beyond(had, has, Change::Withheld));
    let is_altered = |name: &str, value: &Value| has.get(name).is_some_and(|now| now != value);
    let altered = had.iter().filter(|(name, value)| is_altered(name, value));
    changes.extend(altered.map(|(name, _)| Change::Altered(name.clone())));
    changes.extend(scopes_beyond(&new.scope, &old.scope, Change::ScopeAdded));
    changes.extend(scopes_beyond(&old.scope, &new.scope, Change::ScopeRemoved));
    if new.expires < old.expires {
        changes.push(Change::Shorter);
    } else if new.expires > old.expires {
        changes.push(Change::Longer);
    }
    changes
}

fn names_beyond(
    some: &Map<String, Value>,
    others: &Map<String, Value>,
    change: fn(String) -> Change,
) -> Vec<Change> {
    some.keys().filter(|name| !others.contains_key(*name)).cloned().map(change).collect()
}

fn scopes_beyond(some: &str, others: &str, change: fn(String) -> Change) -> Vec<Change> {
    let beyond = some.split(' ').filter(|scope| !scope.is_empty());
    let beyond = beyond.filter(|scope| !others.split(' ').any(|other| other == *scope));
    beyond.map(|scope| change(scope.to_owned())).collect()
}

impl DifferenceTally {
    /// Adds the differences for one request.
    pub fn add(&mut self, request_id: &str, differences: Vec<VersionDifference>) {
        self.compared = self.compared.saturating_add(1);
        for difference in differences {
            let is_full = self.differences.len() >= KINDS_MAX;
            if is_full && !self.differences.contains_key(&difference) {
                self.unlisted = self.unlisted.saturating_add(1);
                continue;
            }
            let (count, examples) = self.differences.entry(difference).or_default();
            *count = count.saturating_add(1);
            if examples.len() < EXAMPLES_MAX && !request_id.is_empty() {
                examples.push(request_id.to_owned());
            }
        }
    }

    /// Returns the result.
    #[must_use]
    pub fn comparison(&self) -> Comparison {
        let counted =
            self.differences.iter().map(|(difference, (count, examples))| CountedDifference {
                difference: difference.clone(),
                count: *count,
                examples: examples.clone(),
            });
        let mut differences: Vec<CountedDifference> = counted.collect();
        differences.sort_by_key(|counted| std::cmp::Reverse(counted.count));
        Comparison { compared: self.compared, differences, unlisted: self.unlisted }
    }
}

impl Comparison {
    /// Adds the comparison of other requests, such as those to another machine.
    pub fn merge(&mut self, other: Self) {
        self.compared = self.compared.saturating_add(other.compared);
        self.unlisted = self.unlisted.saturating_add(other.unlisted);
        for counted in other.differences {
            let mut known = self.differences.iter_mut();
            if let Some(known) = known.find(|known| known.difference == counted.difference) {
                known.count = known.count.saturating_add(counted.count);
                known.examples.extend(counted.examples);
                known.examples.truncate(EXAMPLES_MAX);
            } else {
                self.differences.push(counted);
            }
        }
        self.differences.sort_by_key(|counted| std::cmp::Reverse(counted.count));
        for rare in self.differences.split_off(KINDS_MAX.min(self.differences.len())) {
            self.unlisted = self.unlisted.saturating_add(rare.count);
        }
    }

    /// Returns the number of differences, listed or not. A request can have several.
    #[must_use]
    pub fn difference_count(&self) -> u64 {
        let counts = self.differences.iter().map(|counted| counted.count);
        counts.fold(self.unlisted, u64::saturating_add)
    }
}

impl fmt::Display for VersionDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, target, change } = self;
        match change {
            Change::Refused(why) => write!(f, "`{client}` would get no token for {target}: {why}"),
            Change::Permitted(why) => {
                write!(f, "`{client}` would get a token for {target}, now refused: {why}")
            }
            Change::Released(claim) => {
                write!(f, "`{claim}` would be released to {target} (`{client}`)")
            }
            Change::Withheld(claim) => {
                write!(f, "`{claim}` would no longer be released to {target} (`{client}`)")
            }
            Change::Altered(claim) => {
                write!(f, "`{claim}` would have another value for {target} (`{client}`)")
            }
            Change::ScopeAdded(scope) => {
                write!(f, "tokens for {target} would have the scope `{scope}` (`{client}`)")
            }
            Change::ScopeRemoved(scope) => {
                write!(f, "tokens for {target} would lack the scope `{scope}` (`{client}`)")
            }
            Change::Shorter => {
                write!(f, "tokens for {target} would be valid for a shorter time (`{client}`)")
            }
            Change::Longer => {
                write!(f, "tokens for {target} would be valid for a longer time (`{client}`)")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn difference(target: &str) -> VersionDifference {
        let change = Change::Released("roles".to_owned());
        VersionDifference { client: "gateway".to_owned(), target: target.to_owned(), change }
    }

    #[test]
    fn differences_are_counted_and_sorted_by_frequency() {
        let mut tally = DifferenceTally::default();
        tally.add("r0", vec![difference("rare")]);
        (1..=5).for_each(|n| tally.add(&format!("r{n}"), vec![difference("often")]));
        tally.add("r6", Vec::new());
        let Comparison { compared, differences, unlisted } = tally.comparison();
        assert_eq!((compared, unlisted), (7, 0));
        let found: Vec<_> = differences.iter().map(|c| (c.count, c.examples.len())).collect();
        assert_eq!(found, [(5, 3), (1, 1)]);
        let text = "`roles` would be released to often (`gateway`)";
        assert_eq!(differences[0].difference.to_string(), text);
    }

    #[test]
    fn comparisons_of_machines_add_up_within_the_limits() {
        let of = |targets: &mut dyn Iterator<Item = String>| {
            let mut tally = DifferenceTally::default();
            targets.for_each(|target| tally.add("r", vec![difference(&target)]));
            tally.comparison()
        };
        let mut sum = of(&mut ["a", "a", "b"].into_iter().map(str::to_owned));
        sum.merge(of(&mut ["b", "b", "b", "c"].into_iter().map(str::to_owned)));
        let found = sum.differences.iter().map(|counted| {
            (counted.difference.target.as_str(), counted.count, counted.examples.len())
        });
        assert_eq!(Vec::from_iter(found), [("b", 4, 3), ("a", 2, 2), ("c", 1, 1)]);
        assert_eq!(sum.compared, 7);

        sum.merge(of(&mut (0..=KINDS_MAX).map(|number| number.to_string())));
        assert_eq!((sum.differences.len(), sum.unlisted), (KINDS_MAX, 4));
        assert_eq!(sum.difference_count(), sum.compared);
    }

    #[test]
    fn kinds_beyond_the_limit_are_only_counted() {
        let mut tally = DifferenceTally::default();
        (0..KINDS_MAX + 7).for_each(|n| tally.add("r", vec![difference(&n.to_string())]));
        let found = tally.comparison();
        assert_eq!((found.differences.len(), found.unlisted), (KINDS_MAX, 7));
    }
}
