//! Finds the border across which a client may take a user.

use exequatur_core::{
    refusal::{self, Refusal},
    region::RegionNumber,
};
use exequatur_ledger::trailer::RuleReference;
use exequatur_policy::{
    client::{Client, ClientId},
    region_policy::RegionPolicy,
    residency::{BorderRule, Destination},
};

/// A crossing that a `[[border]]` allows.
#[derive(Clone, Copy, Debug)]
pub struct Crossing<'policy> {
    /// The border that allows the crossing.
    pub rule: &'policy BorderRule,
    /// The purpose of the crossing, one of those in the rule.
    pub purpose: &'policy str,
    /// The client's id at the target.
    pub client: &'policy ClientId,
    /// The issuer of the other region or server.
    pub issuer: &'policy str,
    /// The service behind a server outside the federation that the assertion is for.
    pub resource: Option<&'policy str>,
    /// This region's number.
    pub here: RegionNumber,
    /// The number of the other region; `None` for a server outside the federation.
    pub there: Option<RegionNumber>,
}

impl Crossing<'_> {
    /// Returns the numbers of the border.
    pub(crate) fn rule_reference(&self) -> RuleReference {
        RuleReference { region: self.here, number: self.rule.number() }
    }
}

/// Finds the border crossing that a client requests. The purpose may be omitted if there is only
/// one.
pub(crate) fn find_crossing<'policy>(
    policy: &'policy RegionPolicy,
    client: &Client,
    issuer: &str,
    purpose: Option<&str>,
) -> Result<Crossing<'policy>, Refusal> {
    let region = policy.region_issuers.iter().find(|(_, known)| *known == issuer);
    let there = match region {
        Some((region, _)) => {
            Some(*policy.region_numbers.get(region).ok_or(refusal::BORDER_NOT_ALLOWED)?)
        }
        None => None,
    };
    let leads_there = |rule: &&BorderRule| match (&rule.to, region) {
        (Destination::Region(to), Some((region, _))) => to == region,
        (Destination::Server(to), None) => to == issuer,
        (Destination::Region(_), None) | (Destination::Server(_), Some(_)) => false,
    };
    let rules = policy.borders.values().filter(leads_there);
    let rules = rules.filter(|rule| client.borders.contains(&rule.id));
    let ways = rules.filter_map(|rule| Some((rule, rule.clients.get(&client.id)?)));
    let ways = ways.flat_map(|(rule, there)| {
        rule.purposes.iter().map(move |purpose| (rule, there, purpose.as_str()))
    });
    let ways: Vec<_> = ways.collect();
    let (rule, client, purpose) = match (purpose, ways.as_slice()) {
        (_, []) => return Err(refusal::BORDER_NOT_ALLOWED.into()),
        (None, [only]) => *only,
        // The purpose selects the rule and its legal basis, so the region does not guess it.
        (None, _) => return Err(refusal::PURPOSE_MISSING.into()),
        (Some(wanted), ways) => {
            let found = ways.iter().find(|(_, _, purpose)| *purpose == wanted);
            *found.ok_or(refusal::PURPOSE_NOT_ALLOWED)?
        }
    };
    let issuer = region.map_or_else(|| rule.to.as_str(), |(_, issuer)| issuer);
    Ok(Crossing {
        rule,
        purpose,
        client,
        issuer,
        resource: None,
        here: policy.region_number,
        there,
    })
}
