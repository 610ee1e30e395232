//! Finds the claim that a misspelt location means.
//!
//! A protection that names a claim which no token has protects nothing, and nothing ever fails to show that.
//! A finding stops a change, so the tolerance is lower than that of [hints](crate::naming::nearest), by which
//! `/custom:iban` would be a misspelling of `/custom:plan`.

use std::collections::BTreeSet;

use super::rule::STANDARD_CLAIMS;
use crate::{
    claims::Pointer,
    region_policy::RegionPolicy,
    residency::{ClaimAction, ClaimRule},
};

/// The claims about a person that have no class (OpenID Connect Core section 5.1, RFC 9068 section 2.2.3.1).
const UNCLASSIFIED_CLAIMS: [&str; 9] = [
    "/address",
    "/email_verified",
    "/entitlements",
    "/groups",
    "/locale",
    "/phone_number_verified",
    "/roles",
    "/sub",
    "/updated_at",
];

/// The claims about a token's session, key and actor (RFC 7800, RFC 8693, OpenID Connect's logouts).
const PROTOCOL_CLAIMS: [&str; 5] = ["/act", "/cnf", "/may_act", "/session_state", "/sid"];

/// The locations that a region's tokens are known to have.
pub(crate) struct KnownClaims<'c> {
    rules: &'c [ClaimRule],
    /// What the rules read, also to drop it, and the providers' ids of users.
    read: BTreeSet<&'c Pointer>,
    standard: BTreeSet<Pointer>,
}

impl<'c> KnownClaims<'c> {
    pub(crate) fn new(policy: &'c RegionPolicy) -> Self {
        let rules = policy.rules.as_slice();
        let tested = rules.iter().filter_map(|rule| Some(&rule.when.as_ref()?.at));
        let ids = policy.providers.values().flat_map(|provider| &provider.profile.subject);
        let read = rules.iter().flat_map(|rule| &rule.from).chain(tested).chain(ids).collect();
        let classified = STANDARD_CLAIMS.iter().flat_map(|(_, claims)| claims.iter().copied());
        let standard = classified.chain(UNCLASSIFIED_CLAIMS).flat_map(Pointer::new).collect();
        Self { rules, read, standard }
    }

    /// Returns whether the files read this claim, or a member of it.
    pub(crate) fn is_read(&self, claim: &Pointer) -> bool {
        self.read.iter().any(|read| claim.contains(read))
    }

    /// Returns the claim about a person that `written` probably means, among those that are still `is_open`.
    pub(crate) fn meant(
        &self,
        written: &Pointer,
        is_open: impl Fn(&Pointer) -> bool,
    ) -> Option<&Pointer> {
        if self.is_read(written) {
            return self.variant(written, is_open);
        }
        // A standard claim is no misspelling of another one, but a provider may spell it in its own way.
        let is_standard = self.standard.contains(written);
        let known = self.read.iter().copied().chain(&self.standard);
        let known: Vec<&Pointer> = known
            .filter(|claim| is_open(claim) && !(is_standard && self.standard.contains(*claim)))
            .collect();
        let name = letters(written.as_str());
        let renamed = || {
            let rules = self.rules.iter().filter(|rule| rule.action != ClaimAction::Drop);
            let mut sources =
                rules.filter(|rule| letters(&rule.to) == name).flat_map(|rule| &rule.from);
            sources.find(|claim| is_open(claim))
        };
        // `name` is a word of `given_name`, and `phone` one of `phone_number_verified`, which are other claims.
        let is_whole_name = self.standard.iter().any(|claim| letters(claim.as_str()) == name);
        let shortened = || {
            known.iter().copied().find(|claim| {
                let last = claim.last_member();
                let is_word = !is_whole_name
                    && self.standard.contains(*claim)
                    && !last.ends_with("_verified")
                    && last.split('_').any(|word| word == name);
                is_word || letters(own_name(last)) == name
            })
        };
        nearest(written, known.iter().copied()).or_else(renamed).or_else(shortened)
    }

    /// Returns a claim that is read and `is_open`, and differs from `claim` only in case or punctuation.
    pub(crate) fn variant(
        &self,
        claim: &Pointer,
        is_open: impl Fn(&Pointer) -> bool,
    ) -> Option<&Pointer> {
        let plain = letters(claim.as_str());
        self.read.iter().copied().find(|other| is_open(other) && letters(other.as_str()) == plain)
    }

    /// Returns the claim of any kind that `written` probably means, unless it is a known one itself.
    pub(crate) fn meant_in_protocol(&self, written: &Pointer) -> Option<Pointer> {
        let protocol: Vec<Pointer> = PROTOCOL_CLAIMS.into_iter().flat_map(Pointer::new).collect();
        let known = || self.read.iter().copied().chain(&self.standard).chain(&protocol);
        let is_known = known().any(|claim| claim.contains(written) || written.contains(claim));
        nearest(written, known()).filter(|_| !is_known).cloned()
    }
}

fn nearest<'p>(written: &Pointer, known: impl Iterator<Item = &'p Pointer>) -> Option<&'p Pointer> {
    let near = known.filter_map(|claim| {
        let (own, other) = (written.members(), claim.members());
        // The mistake may be in the object around a claim, or in the claim around a member.
        let depth = own.len().min(other.len());
        let outer = own.get(..depth).zip(other.get(..depth));
        let pairs = outer.into_iter().chain([(own, other)]);
        Some((pairs.filter_map(|(own, other)| typos(own, other)).min()?, claim))
    });
    near.min().map(|(_, claim)| claim)
}

/// Returns the number of typos between two paths, if it is low for the length of the written name.
fn typos(written: &[String], known: &[String]) -> Option<usize> {
    let tolerated = match letters(own_name(written.last()?)).chars().count() {
        0..=3 => 0,
        4 => 1,
        _ => 2,
    };
    let distance = strsim::osa_distance(&letters(&written.concat()), &letters(&known.concat()));
    (distance <= tolerated).then_some(distance)
}

/// Returns the name of a member without a namespace, such as `custom:` or a URL.
fn own_name(member: &str) -> &str {
    member.rsplit(['/', ':']).next().unwrap_or(member)
}

/// Returns a text without case and punctuation.
fn letters(text: &str) -> String {
    text.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}
