//! A federation as the test knows it. The oracle reads this model, and the product reads the files that are
//! written from it.

use std::collections::BTreeMap;

use super::users::{EMAIL_VERIFIED, is_within};

/// The region whose users' data is followed.
pub(super) const HOME: &str = "eu-central";
pub(super) const HOME_JURISDICTION: &str = "EU";
pub(super) const TIEBREAKER: &str = "arbiter";
/// The servers outside the federation.
pub(super) const SERVERS: [&str; 2] = ["https://crm.example/login", "https://hr.example/login"];
/// The resource that calls others.
pub(super) const SERVICE: &str = "https://api.eu.example/service";
/// The resource whose tokens other regions may introspect.
pub(super) const SHARED: &str = "https://api.eu.example/shared";
pub(super) const ARCHIVE: &str = "archive `cold`";
pub(super) const STREAM: &str = "stream `siem`";
/// The name of the last rule's claim, which becomes a member of an object.
pub(super) const NESTED: &str = "/nested/last";

#[derive(Clone, Debug, Default)]
pub(super) struct Federation {
    pub(super) home: Home,
    /// The other regions that have users, by name.
    pub(super) regions: BTreeMap<&'static str, Region>,
    /// The jurisdiction of the tiebreaker, if there is one.
    pub(super) tiebreaker: Option<&'static str>,
}

#[derive(Clone, Debug)]
pub(super) struct Region {
    pub(super) jurisdiction: &'static str,
    pub(super) stand_in: Option<&'static str>,
}

/// The file of the home region.
#[derive(Clone, Debug, Default)]
pub(super) struct Home {
    /// Three rules.
    pub(super) rules: Vec<Rule>,
    /// A claim that a further rule drops, and the class that this rule gives it.
    pub(super) dropped: Option<(&'static str, &'static str)>,
    pub(super) profile: Profile,
    pub(super) condition: Option<Condition>,
    /// The borders, by the name of a region or the issuer of a server.
    pub(super) borders: BTreeMap<&'static str, Border>,
    pub(super) shared: Shared,
    /// True if [`SERVICE`] calls [`SHARED`] and each region with a border.
    pub(super) has_calls: bool,
    /// A region, and the jurisdiction that the file gives it.
    pub(super) stand_in: Option<(&'static str, &'static str)>,
    /// The same for `forwarded_by`.
    pub(super) forwarder: Option<(&'static str, &'static str)>,
    /// The region that gets logouts.
    pub(super) logouts: Option<&'static str>,
    /// The jurisdiction of the archive, if there is one.
    pub(super) archive: Option<&'static str>,
    /// The jurisdiction of the stream, if there is one.
    pub(super) stream: Option<&'static str>,
    pub(super) guarantees: Vec<Never>,
}

#[derive(Clone, Debug)]
pub(super) struct Rule {
    /// No location, that of `from`, or the two of `first_of`.
    pub(super) from: Vec<&'static str>,
    pub(super) action: Action,
    pub(super) class: &'static str,
    /// The claim that must have its planted value.
    pub(super) when: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    AgeOver,
    Constant,
    Country,
    Each,
    EmailDomain,
    Keep,
    Keys,
    Map,
    PostalPrefix,
    Pseudonymise,
    Rename,
    Split,
    Year,
}

/// The claims at which `profile` points the fields of the protocol.
#[derive(Clone, Debug, Default)]
pub(super) struct Profile {
    pub(super) acr: Option<&'static str>,
    pub(super) client: Option<&'static str>,
    pub(super) scope: Option<&'static str>,
    pub(super) subject: Option<&'static str>,
    /// True if every token counts as that of a service, whose `sub` has the claim in `client`.
    pub(super) has_only_services: bool,
}

/// What a condition tests before it drops a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    /// The context class of the login.
    Class,
    /// Whether the first rule releases its claim.
    FirstRule,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Border {
    /// The positions of the rules whose claims are sent.
    pub(super) rules: Vec<usize>,
    /// The jurisdiction that the file gives a server.
    pub(super) jurisdiction: Option<&'static str>,
    pub(super) has_acr: bool,
    pub(super) has_scopes: bool,
}

/// The table of [`SHARED`].
#[derive(Clone, Debug, Default)]
pub(super) struct Shared {
    pub(super) readers: Vec<&'static str>,
    pub(super) has_acr: bool,
    pub(super) has_azp: bool,
    /// True if its tokens are wrapped, and have the claims of all rules.
    pub(super) is_wrapped: bool,
}

/// A `[[never]]` table.
#[derive(Clone, Debug, Default)]
pub(super) struct Never {
    pub(super) claims: Vec<&'static str>,
    pub(super) classes: Vec<&'static str>,
    pub(super) outside: Vec<&'static str>,
    pub(super) except: Vec<&'static str>,
}

pub(super) fn issuer(region: &str) -> String {
    format!("https://{region}.id.example")
}

impl Federation {
    /// Returns the jurisdiction of a receiver, or `None` if it is unknown.
    pub(super) fn jurisdiction(&self, receiver: &str) -> Option<&'static str> {
        match receiver {
            ARCHIVE => self.home.archive,
            STREAM => self.home.stream,
            TIEBREAKER => self.tiebreaker,
            server if SERVERS.contains(&server) => self.home.borders.get(server)?.jurisdiction,
            region => Some(self.regions[region].jurisdiction),
        }
    }
}

impl Home {
    /// Returns the name of the claim that the rule at this position releases.
    pub(super) fn claim_name(&self, position: usize) -> &'static str {
        let rule = &self.rules[position];
        if rule.action == Action::Keep {
            return rule.from[0].rsplit('/').next().unwrap();
        }
        ["first", "second", NESTED][position]
    }

    pub(super) fn rule_of(&self, name: &str) -> Option<&Rule> {
        let position = (0..self.rules.len()).find(|position| self.claim_name(*position) == name)?;
        Some(&self.rules[position])
    }

    /// Returns the locations that the file reads. Those of one `first_of` are in one list.
    pub(super) fn locations(&self) -> Vec<Vec<&'static str>> {
        let Profile { acr, client, scope, .. } = self.profile;
        let tested = self.rules.iter().flat_map(|rule| [rule.when, rule.action.further_claim()]);
        let single = tested.chain([acr, client, scope]).flatten().map(|pointer| vec![pointer]);
        self.rules.iter().map(|rule| rule.from.clone()).chain(single).collect()
    }

    /// Returns each way in which the file makes a member of a token from a claim: the name in `except`, or
    /// `None` for the value itself.
    pub(super) fn derivations(&self, member: &str, claim: &str) -> Vec<Option<&'static str>> {
        if let Some(rule) = self.rule_of(member) {
            return rule.derivations(claim);
        }
        let is_tested = match self.condition {
            Some(Condition::Class) => self.profile.acr == Some(claim),
            Some(Condition::FirstRule) => !self.rules[0].derivations(claim).is_empty(),
            None => false,
        };
        let ways = [
            (member == "acr" && self.profile.acr == Some(claim), "map"),
            (member == "scope" && self.profile.scope == Some(claim), "map"),
            (member == "scope" && is_tested, "condition"),
        ];
        ways.into_iter().filter(|(applies, _)| *applies).map(|(_, kind)| Some(kind)).collect()
    }
}

impl Rule {
    fn derivations(&self, claim: &str) -> Vec<Option<&'static str>> {
        let is_read = self.from.iter().any(|from| is_within(claim, from))
            || self.action.further_claim() == Some(claim);
        let by_action = is_read.then_some(self.action.derivation());
        let by_test = (self.when == Some(claim)).then_some(Some("condition"));
        by_action.into_iter().chain(by_test).collect()
    }
}

impl Action {
    /// Returns its name in `except`, or `None` if it releases the value itself.
    pub(super) const fn derivation(self) -> Option<&'static str> {
        Some(match self {
            Self::AgeOver => "age-over",
            Self::Constant => "constant",
            Self::Country => "country",
            Self::EmailDomain => "email-domain",
            Self::Map => "map",
            Self::PostalPrefix => "postal-prefix",
            Self::Pseudonymise => "pseudonymise",
            Self::Year => "year",
            Self::Each | Self::Keep | Self::Keys | Self::Rename | Self::Split => return None,
        })
    }

    /// Returns the claim that it reads although no file names it.
    fn further_claim(self) -> Option<&'static str> {
        (self == Self::EmailDomain).then_some(EMAIL_VERIFIED)
    }
}
