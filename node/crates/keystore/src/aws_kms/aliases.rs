//! The aliases by which nodes find the region's keys.
//!
//! | alias, after `alias/PREFIX/` | key |
//! |---|---|
//! | `REGION/PURPOSE/ALGORITHM/TIME/RANDOM` | a signing key |
//! | `wrapping` | the key that wraps secrets |
//! | `destroyed/KEY_ID` | a signing key whose destruction has begun |

use std::collections::BTreeSet;

use super::api::Alias;
use crate::remote::KeyName;

/// The prefix of the region's aliases, with a trailing slash.
pub(super) struct Names(String);

/// The region's aliases at one time.
pub(super) struct Listing(pub(super) BTreeSet<Alias>);

impl Names {
    pub(super) fn new(prefix: &str) -> Self {
        Self(format!("alias/{prefix}/"))
    }

    /// Returns the alias of a signing key. Slashes replace the dots of its name, because an alias
    /// cannot contain dots.
    pub(super) fn signing(&self, name: &KeyName) -> String {
        format!("{}{}", self.0, name.text.replace('.', "/"))
    }

    pub(super) fn wrapping(&self) -> String {
        format!("{}wrapping", self.0)
    }

    /// The name of a key that `keys doctor` tries. No node reads it.
    pub(super) fn trial(&self) -> String {
        format!("{}exequatur-doctor-trial", self.0)
    }

    pub(super) fn marker(&self, key_id: &str) -> Alias {
        Alias { name: format!("{}destroyed/{key_id}", self.0), key_id: key_id.to_owned() }
    }

    /// Returns `None` unless `alias` is that of a signing key.
    pub(super) fn parse(&self, alias: &str) -> Option<KeyName> {
        KeyName::parse(&alias.strip_prefix(&self.0)?.replace('/', "."))
    }

    /// Returns whether a node with this prefix could have chosen the name. A longer prefix that begins
    /// with this one belongs to another region.
    pub(super) fn is_own(&self, alias: &str) -> bool {
        self.parse(alias).is_some() || alias == self.wrapping() || alias == self.trial()
    }

    pub(super) fn select(&self, all: Vec<Alias>) -> Listing {
        let own = |alias: &Alias| self.is_own(&alias.name) || *alias == self.marker(&alias.key_id);
        Listing(all.into_iter().filter(own).collect())
    }
}

impl Listing {
    /// Returns the id of the key that has this alias.
    pub(super) fn target(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|alias| alias.name == name).map(|alias| alias.key_id.as_str())
    }
}
