//! Finds released claims that have the value of a guaranteed one.
//!
//! A guarantee names locations in the global token, but providers repeat values: Keycloak often has the
//! email address in `preferred_username` too. Only a token shows that, so no check of a file can.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::ClaimRule;
use crate::claims::{GlobalClaims, Pointer, RegionalClaims, elements, to_text};

/// The fewest characters of a value that counts. Unrelated claims share shorter ones, as a country and a
/// language do.
const CHARACTERS_MIN: usize = 3;
/// The longer values that unrelated claims share.
const COMMON: [&str; 3] = ["false", "true", "yes"];
/// The beginning of the keys of [`Copies::to_entries`]. No claim's name has a space.
const ENTRY: &str = "copies of ";

/// The claims of global tokens that guarantees keep from the receivers behind each border.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuardedClaims {
    by_border: BTreeMap<String, BTreeSet<Pointer>>,
    all: BTreeSet<Pointer>,
}

/// By location of a guaranteed claim in one global token: the names of the released claims with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copies(BTreeMap<String, BTreeSet<String>>);

/// The reason why claims may not cross a border. It has no value of a claim.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CopyFault {
    /// A claim would take a guaranteed value along.
    #[error(
        "`{name}` has the value of `{guaranteed}` of this user, which a `[[never]]` keeps from the \
         receiver. Remove `{name}` from the `[[border]]`, or let its rule release a `map` of the \
         values that may cross"
    )]
    Found {
        /// The regional name of the claim.
        name: String,
        /// The location of the guaranteed claim.
        guaranteed: Pointer,
    },
    /// The guarantee is newer than the comparison.
    #[error(
        "the subject token is older than the guarantee for `{guaranteed}`: begin the chain with a \
         new token"
    )]
    NotCompared {
        /// The location of the guaranteed claim.
        guaranteed: Pointer,
    },
}

impl GuardedClaims {
    /// Adds claims that must not cross the border with this id.
    pub(crate) fn add<'p>(&mut self, border: &str, claims: impl Iterator<Item = &'p Pointer>) {
        for claim in claims {
            self.by_border.entry(border.to_owned()).or_default().insert(claim.clone());
            self.all.insert(claim.clone());
        }
    }

    /// Returns the claims that must not cross the border with this id.
    #[must_use]
    pub fn at_border(&self, id: &str) -> &BTreeSet<Pointer> {
        static NONE: BTreeSet<Pointer> = BTreeSet::new();
        self.by_border.get(id).unwrap_or(&NONE)
    }

    /// Returns the claims that must not cross some border.
    #[must_use]
    pub const fn at_any_border(&self) -> &BTreeSet<Pointer> {
        &self.all
    }
}

impl Copies {
    /// Compares the `guarded` claims of a token with the claims that `rules` have released from it. Only
    /// values that are released unchanged count: all others come from the file, or are derived.
    #[must_use]
    pub fn find<'r>(
        guarded: &BTreeSet<Pointer>,
        token: &GlobalClaims,
        rules: impl Iterator<Item = &'r ClaimRule>,
        released: &RegionalClaims,
    ) -> Self {
        if guarded.is_empty() {
            return Self(BTreeMap::new());
        }
        let unchanged = rules.filter(|rule| rule.action.carries_value());
        let unchanged = unchanged.filter_map(|rule| released.members().get_key_value(&rule.to));
        let texts = |value: &Value| elements(value).iter().map(|it| folded(&to_text(it))).collect();
        let unchanged: Vec<(&String, Vec<String>)> =
            unchanged.map(|(name, value)| (name, texts(value))).collect();
        let copies_of = |at: &Pointer| {
            let mut values = BTreeSet::new();
            if let Some(claim) = token.at(at) {
                add_values(claim, &mut values);
            }
            // An address is recognisable inside a text too, such as `Ada <ada@example.com>`.
            let addresses: Vec<&String> = values.iter().filter(|it| it.contains('@')).collect();
            let is_copy = |text: &String| {
                values.contains(text) || addresses.iter().any(|it| text.contains(it.as_str()))
            };
            let copies = unchanged.iter().filter(|(_, texts)| texts.iter().any(is_copy));
            (at.as_str().to_owned(), copies.map(|(name, _)| (*name).clone()).collect())
        };
        Self(guarded.iter().map(copies_of).collect())
    }

    /// Checks that no claim whose name `crosses` has the value of one of the `guarded` claims.
    ///
    /// # Errors
    /// One has such a value, or a guarded claim was not compared.
    pub fn check(
        &self,
        guarded: &BTreeSet<Pointer>,
        crosses: impl Fn(&str) -> bool,
    ) -> Result<(), CopyFault> {
        for at in guarded {
            let Some(names) = self.0.get(at.as_str()) else {
                return Err(CopyFault::NotCompared { guaranteed: at.clone() });
            };
            if let Some(name) = names.iter().find(|name| crosses(name)) {
                return Err(CopyFault::Found { name: name.clone(), guaranteed: at.clone() });
            }
        }
        Ok(())
    }

    /// Returns the result as entries of a map whose other keys are names of claims. The first entry tells
    /// a comparison without guarantees from none.
    pub fn to_entries(&self) -> impl Iterator<Item = (String, String)> {
        let entries = self.0.iter().map(|(at, names)| {
            (format!("{ENTRY}{at}"), Vec::from_iter(names.iter().map(String::as_str)).join(" "))
        });
        std::iter::once((ENTRY.to_owned(), String::new())).chain(entries)
    }

    /// Removes the result of [`to_entries`](Self::to_entries) from a map; `None` if it has none.
    pub fn take_entries(entries: &mut BTreeMap<String, String>) -> Option<Self> {
        entries.remove(ENTRY)?;
        let mut copies = BTreeMap::new();
        entries.retain(|key, names| {
            let Some(at) = key.strip_prefix(ENTRY) else { return true };
            copies.insert(at.to_owned(), names.split_whitespace().map(str::to_owned).collect());
            false
        });
        Some(Self(copies))
    }
}

fn folded(text: &str) -> String {
    text.trim().to_lowercase()
}

/// Adds the values in a claim that can say something about a person. The recursion is bounded by the
/// maximum depth of a token.
fn add_values(claim: &Value, values: &mut BTreeSet<String>) {
    match claim {
        Value::Null | Value::Bool(_) => {}
        Value::Number(_) | Value::String(_) => add_text(&to_text(claim), values),
        Value::Array(items) => items.iter().for_each(|item| add_values(item, values)),
        Value::Object(members) => {
            for (name, member) in members {
                // The name of an object is data, as in Keycloak's `organization`. That of a text is a label.
                if member.is_object() {
                    add_text(name, values);
                }
                add_values(member, values);
            }
        }
    }
}

fn add_text(text: &str, values: &mut BTreeSet<String>) {
    let text = folded(text);
    if text.chars().count() >= CHARACTERS_MIN && !COMMON.contains(&text.as_str()) {
        values.insert(text);
    }
}
