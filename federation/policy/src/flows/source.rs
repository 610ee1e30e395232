//! The claims of a global token from which a value is made, and how.
//!
//! The name of a regional claim is only a label, which one changed line gives to other data. So approvals
//! and guarantees are about the sources.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::{
    claims::Pointer,
    content::Fingerprint,
    residency::{ClaimAction, ClaimClass, ClaimRule, Coarsening, Selector, Separator},
    trust::Provider,
};

/// A way to make a value that says less than its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Derivation {
    /// Whether a person has reached an age.
    AgeOver,
    /// The result of a test of the value: `when` of a rule, or a condition that changes a token.
    Condition,
    /// A constant that shows that the claim is present.
    Constant,
    /// The country of an address.
    Country,
    /// The domain of an email address, if it is listed.
    EmailDomain,
    /// The value that a table of the file gives it.
    Map,
    /// The listed prefix of a postal code.
    PostalPrefix,
    /// An HMAC of the value.
    Pseudonymise,
    /// The year of a date.
    Year,
}

/// One claim of a provider's tokens, and what is made of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    /// The name of the result in the token, such as `tier` or `scope`.
    pub name: String,
    /// The provider's issuer as the file has it, which may contain `{tenant}`.
    pub provider: String,
    /// The claim that is read, or `None` for a constant that every user gets.
    pub claim: Option<Pointer>,
    /// How the result is derived, or `None` if it is the value itself.
    pub derivation: Option<Derivation>,
    /// The action in words, such as `coarsen to age-over 18`. They quote no value that is compared with a
    /// claim, so another region may read them.
    pub action: String,
    /// The class that the rule declares. Fields of the protocol and tests have none.
    pub class: Option<ClaimClass>,
    /// The digest of all that determines the result, also of the parameters that `action` leaves out.
    pub definition: Fingerprint,
}

/// All sources of one regional claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimSources {
    /// The sources. There is at least one.
    pub sources: BTreeSet<Source>,
    /// A digest that changes whenever they do.
    pub digest: Fingerprint,
}

impl Derivation {
    /// Returns the name in `except` of a guarantee.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AgeOver => "age-over",
            Self::Condition => "condition",
            Self::Constant => "constant",
            Self::Country => "country",
            Self::EmailDomain => "email-domain",
            Self::Map => "map",
            Self::PostalPrefix => "postal-prefix",
            Self::Pseudonymise => "pseudonymise",
            Self::Year => "year",
        }
    }

    const fn from_action(action: &ClaimAction) -> Option<Self> {
        Some(match action {
            ClaimAction::Coarsen(Coarsening::AgeOver { .. }) => Self::AgeOver,
            ClaimAction::Coarsen(Coarsening::Country { .. }) => Self::Country,
            ClaimAction::Coarsen(Coarsening::EmailDomain { .. }) => Self::EmailDomain,
            ClaimAction::Coarsen(Coarsening::PostalPrefix { .. }) => Self::PostalPrefix,
            ClaimAction::Coarsen(Coarsening::Year) => Self::Year,
            ClaimAction::Constant(_) => Self::Constant,
            ClaimAction::Map(_) => Self::Map,
            ClaimAction::Pseudonymise(_) => Self::Pseudonymise,
            ClaimAction::Drop | ClaimAction::Keep | ClaimAction::Rename => return None,
        })
    }
}

impl Source {
    /// Returns the source of a field of the protocol. `parameters` are the settings that determine it.
    pub(super) fn of_field(
        name: &str,
        provider: &Provider,
        claim: &Pointer,
        derivation: Option<Derivation>,
        parameters: &serde_json::Value,
    ) -> Self {
        let action = derivation.map_or("keep", Derivation::as_str);
        Self {
            name: name.to_owned(),
            provider: provider.declared_issuer.clone(),
            claim: Some(claim.clone()),
            derivation,
            action: action.to_owned(),
            class: None,
            definition: Fingerprint::of_json(&json!([action, parameters])),
        }
    }

    /// Returns the source of what conditions make of this one. `policies` is the digest of their text.
    pub(super) fn tested_by(&self, policies: Fingerprint) -> Self {
        Self {
            name: "scope and lifetime".to_owned(),
            derivation: Some(Derivation::Condition),
            action: format!("condition on `{}`", self.name),
            class: None,
            definition: Fingerprint::of_json(&(policies, self.definition)),
            ..self.clone()
        }
    }

    /// Returns whether the result is the claim's value, and not a part of it or something derived.
    pub(super) fn is_whole_value(&self) -> bool {
        self.derivation.is_none() && self.action == ClaimAction::Keep.as_str()
    }

    /// Returns whether the result can contain the claim at `pointer`, a part of it, or something that is
    /// derived from these.
    #[must_use]
    pub fn reads(&self, pointer: &Pointer) -> bool {
        self.claim.as_ref().is_some_and(|own| own.contains(pointer) || pointer.contains(own))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, action, .. } = self;
        match &self.claim {
            Some(claim) => write!(f, "`{claim}` ({action}) as `{name}`"),
            None => write!(f, "the constant `{name}`"),
        }
    }
}

/// Returns the sources of each claim that the rules release, by its regional name.
pub(crate) fn claim_sources(
    rules: &[ClaimRule],
    providers: &BTreeMap<String, Provider>,
) -> BTreeMap<String, ClaimSources> {
    let providers: BTreeMap<&str, &str> = (providers.values())
        .map(|provider| (provider.name.as_str(), provider.declared_issuer.as_str()))
        .collect();
    let mut claims = BTreeMap::<String, BTreeSet<Source>>::new();
    for rule in rules.iter().filter(|rule| rule.action != ClaimAction::Drop) {
        for (_, provider) in providers.iter().filter(|(name, _)| rule.is_for(name)) {
            claims.entry(rule.to.clone()).or_default().extend(of_rule(rule, provider));
        }
    }
    let with_digest = |sources: BTreeSet<Source>| {
        let parts: Vec<_> = sources.iter().map(|one| (&one.provider, one.definition)).collect();
        ClaimSources { digest: Fingerprint::of_json(&parts), sources }
    };
    claims.into_iter().map(|(name, sources)| (name, with_digest(sources))).collect()
}

/// Returns a source for each claim that a rule reads. The claim in `when` is one too, because the presence of
/// the result tells its value.
fn of_rule(rule: &ClaimRule, provider: &str) -> Vec<Source> {
    let source = Source {
        name: rule.to.clone(),
        provider: provider.to_owned(),
        claim: None,
        derivation: Derivation::from_action(&rule.action),
        action: action_words(rule),
        class: Some(rule.class),
        definition: definition(rule),
    };
    let read = |claim: &Pointer| Source { claim: Some(claim.clone()), ..source.clone() };
    let mut sources: Vec<Source> = rule.from.iter().map(read).collect();
    // Only a verified address has a domain, so the presence of the result tells that claim too.
    if source.derivation == Some(Derivation::EmailDomain) {
        sources.extend(Pointer::new("/email_verified").ok().as_ref().map(read));
    }
    if let Some(when) = &rule.when {
        let derivation = Some(Derivation::Condition);
        sources.push(Source {
            derivation,
            action: "when".to_owned(),
            class: None,
            ..read(&when.at)
        });
    }
    if rule.from.is_empty() {
        sources.push(source);
    }
    sources
}

fn action_words(rule: &ClaimRule) -> String {
    let action = match &rule.action {
        ClaimAction::Coarsen(Coarsening::AgeOver { years }) => {
            format!("{} {years}", rule.action.as_str())
        }
        // The name of the result is stated by itself.
        ClaimAction::Keep | ClaimAction::Rename => ClaimAction::Keep.as_str().to_owned(),
        other @ (ClaimAction::Coarsen(_)
        | ClaimAction::Constant(_)
        | ClaimAction::Drop
        | ClaimAction::Map(_)
        | ClaimAction::Pseudonymise(_)) => other.as_str().to_owned(),
    };
    match &rule.selector {
        Selector::Each(Some(member)) => format!("{action}, `{member}` of each element"),
        Selector::Keys => format!("{action}, the names of its members"),
        Selector::Members(members) => {
            let members: Vec<&str> = members.iter().map(Pointer::as_str).collect();
            format!("{action}, of an object its names and `{}` of each", members.join("`, `"))
        }
        Selector::Each(None) | Selector::Split(_) | Selector::Whole => action,
    }
}

/// Returns the digest of what determines the value of a rule. Limits of size and `required` only decide
/// whether there is one, and the class only describes it.
///
/// Regions of different releases compare these digests, so the form of the array must not change.
fn definition(rule: &ClaimRule) -> Fingerprint {
    let parameters = match &rule.action {
        ClaimAction::Coarsen(Coarsening::Country { countries: listed })
        | ClaimAction::Coarsen(Coarsening::EmailDomain { domains: listed })
        | ClaimAction::Coarsen(Coarsening::PostalPrefix { prefixes: listed }) => {
            json!(BTreeSet::from_iter(listed))
        }
        ClaimAction::Constant(value) => value.clone(),
        ClaimAction::Map(map) => json!(map),
        ClaimAction::Coarsen(Coarsening::AgeOver { .. } | Coarsening::Year)
        | ClaimAction::Drop
        | ClaimAction::Keep
        | ClaimAction::Pseudonymise(_)
        | ClaimAction::Rename => json!(null),
    };
    let separator = match rule.selector {
        Selector::Split(Separator::Comma) => ",",
        Selector::Split(Separator::Space) => " ",
        Selector::Each(_) | Selector::Keys | Selector::Members(_) | Selector::Whole => "",
    };
    let from: Vec<&str> = rule.from.iter().map(Pointer::as_str).collect();
    let when = rule.when.as_ref().map(|when| (when.at.as_str(), &when.equals));
    Fingerprint::of_json(&json!([from, action_words(rule), parameters, separator, when]))
}
