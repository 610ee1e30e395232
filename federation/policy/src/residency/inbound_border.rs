//! The claims that a region accepts from another region, under its own `[[inbound_border]]` tables.
//!
//! An `[[inbound_border]]` joins all borders of a region, and only grows. It says nothing about clients,
//! lifetimes or legal bases. So a node also checks each grant against the one border that the
//! grant names, as operators of this region have approved it: the home region can sign any grant.

use std::collections::BTreeSet;

use exequatur_core::{
    refusal::{self, Refusal},
    region::RegionId,
    time::{Ttl, UnixTime},
};
use serde_json::{Map, Value};

use super::{BorderPurpose, ITEMS_MAX, TEXT_BYTES_MAX};
use crate::{
    claims::{RegionalClaims, UNREADABLE_CLAIM, elements},
    client::id_number,
    terms::Terms,
};

/// A compiled `[[inbound_border]]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboundBorder {
    /// The region that issues the border grants.
    pub from: RegionId,
    /// The accepted purposes.
    pub purposes: BTreeSet<String>,
    /// The accepted claims. Their names are the same in both regions.
    pub claims: BTreeSet<String>,
    /// The accepted scopes. Their names are the same in both regions.
    pub scopes: BTreeSet<String>,
    /// What operators of this region have approved to receive. A node
    /// [sets it](Terms::restrict_inbound_border) for every rule. It is `None` in a file that was only compiled,
    /// where the rule applies as if they had approved all that the other region offers.
    pub approved: Option<Terms>,
}

/// What a border grant says about the border that it belongs to. Only its signature was checked.
#[derive(Clone, Copy, Debug)]
pub struct ClaimedBorder<'a> {
    /// The [number](id_number) of the border's id.
    pub rule: u32,
    /// The number of the client that has asked for the grant in the home region.
    pub home_client: u32,
    /// The id of the client that redeems it here.
    pub client: &'a str,
    /// The purpose and the legal basis.
    pub purpose: &'a BorderPurpose,
    /// The context class of the login (`acr`).
    pub acr: Option<&'a str>,
    /// The time at which the grant was issued.
    pub issued: UnixTime,
    /// The time until which the grant lets a token be valid.
    pub until: UnixTime,
}

/// What a token for an accepted border grant may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcceptedBorder {
    /// The claims that are taken from the grant.
    pub claims: BTreeSet<String>,
    /// The scopes that are taken from it.
    pub scopes: BTreeSet<String>,
    /// The latest expiry time of the token.
    pub until: UnixTime,
}

impl InboundBorder {
    /// Checks a border grant against this rule and one approved border. Further claims and scopes
    /// and a longer lifetime are cut off and not refused, because an honest grant has them if the
    /// terms have narrowed since it was issued.
    ///
    /// # Errors
    /// Returns [`refusal::INBOUND_BORDER_NOT_ALLOWED`], with the term that the grant does not meet as its cause.
    pub fn accept(
        &self,
        grant: &ClaimedBorder<'_>,
        now: UnixTime,
    ) -> Result<AcceptedBorder, Refusal> {
        let refused = |cause: &'static str| refusal::INBOUND_BORDER_NOT_ALLOWED.because(cause);
        if !self.purposes.contains(&grant.purpose.name) {
            return Err(refused("the `[[inbound_border]]` does not have the purpose"));
        }
        let Some(approved) = &self.approved else {
            let claims = self.claims.clone();
            return Ok(AcceptedBorder { claims, scopes: self.scopes.clone(), until: grant.until });
        };
        // A dishonest region can give two borders the same number. The grant gets the terms of one.
        let mut cause = "the grant belongs to no border that this region has approved";
        for (_, terms) in approved.borders.iter().filter(|(id, _)| id_number(id) == grant.rule) {
            let is_its_pair = |(home, here): (&String, &String)| {
                id_number(home) == grant.home_client && here == grant.client
            };
            // The home region chooses `iat`, and must not extend the lifetime by a time in the
            // future.
            let longest = grant.issued.min(now).plus(Ttl::from_seconds(terms.ttl));
            let has_class =
                |classes: &BTreeSet<String>| grant.acr.is_some_and(|acr| classes.contains(acr));
            let checks = [
                (
                    terms.clients.iter().any(is_its_pair),
                    "the approved border does not have this pair of clients",
                ),
                (
                    terms.purposes.contains(&grant.purpose.name),
                    "the approved border does not have the purpose",
                ),
                (
                    terms.legal_basis == grant.purpose.legal_basis.as_str(),
                    "the approved border has another legal basis",
                ),
                (
                    terms.acr.as_ref().is_none_or(has_class),
                    "the approved border needs another class of login",
                ),
                (now < terms.expires, "the last day of the approved border has passed"),
                (now < longest, "the grant is older than the approved lifetime of its token"),
            ];
            let Some((_, unmet)) = checks.into_iter().find(|(is_met, _)| !is_met) else {
                return Ok(AcceptedBorder {
                    claims: &self.claims & &terms.claims.names().cloned().collect::<BTreeSet<_>>(),
                    scopes: &self.scopes & &terms.scopes,
                    until: grant.until.min(longest).min(terms.expires),
                });
            };
            cause = unmet;
        }
        Err(refused(cause))
    }

    /// Returns the scopes that count here in the other region's tokens for a resource, or `None` if
    /// this region has not approved to introspect those tokens.
    #[must_use]
    pub fn introspected_scopes(&self, resource: &str) -> Option<BTreeSet<String>> {
        match &self.approved {
            Some(approved) => Some(&self.scopes & approved.introspection.get(resource)?),
            None => Some(self.scopes.clone()),
        }
    }
}

impl AcceptedBorder {
    /// Returns the accepted claims of a border grant. Only texts, numbers, flags and arrays of
    /// these are accepted, because an object could contain members that no rule names. Any other
    /// value is unreadable, and so is a claim that the other region could not read.
    #[must_use]
    pub fn take(&self, payload: &Map<String, Value>) -> RegionalClaims {
        let marked = payload.get(UNREADABLE_CLAIM).map_or(&[][..], elements);
        // A mark that is not a text could mean any claim, so it marks all of them.
        let is_marked =
            |name: &&str| marked.iter().any(|mark| mark.as_str().is_none_or(|mark| mark == *name));
        let names = self.claims.iter().map(String::as_str);
        let mut unreadable: Vec<&str> = names.chain(["auth_time"]).filter(is_marked).collect();
        let mut taken = Map::new();
        for name in &self.claims {
            let Some(value) = payload.get(name) else { continue };
            let items = elements(value);
            if items.len() <= ITEMS_MAX && items.iter().all(is_plain) {
                taken.insert(name.clone(), value.clone());
            } else {
                unreadable.push(name);
            }
        }
        RegionalClaims::new(taken).with_unreadable(unreadable)
    }
}

fn is_plain(value: &Value) -> bool {
    match value {
        Value::Bool(_) | Value::Number(_) => true,
        Value::String(text) => text.len() <= TEXT_BYTES_MAX,
        Value::Null | Value::Array(_) | Value::Object(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn accepts_only_listed_claims_with_plain_values() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let rule = AcceptedBorder {
            until: UnixTime::from_seconds(1),
            claims: names(&["roles", "adult", "long", "deep", "many", "nothing"]),
            scopes: BTreeSet::new(),
        };
        let payload = json!({
            "roles": ["reader"], "adult": true, "email": "a@b.example", "long": "x".repeat(1_025),
            "deep": [{"email": "a@b.example"}], "many": vec![1; ITEMS_MAX + 1], "nothing": null,
        });
        let taken = rule.take(payload.as_object().unwrap());
        assert!(taken.unreadable().iter().eq(["deep", "long", "many", "nothing"]));
        assert_eq!(
            Value::Object(taken.into_token_members()),
            json!({"adult": true, "roles": ["reader"]})
        );
    }
}
