//! A compiled `[[never]]` table, and the flows that break it.

use std::{collections::BTreeSet, fmt};

use exequatur_core::region::Jurisdiction;

use crate::{
    claims::Pointer,
    flows::{Data, Derivation, Flow, FlowPath, Place},
    residency::{ClaimClass, ClaimRule},
};

/// The classes of the standard claims (OpenID Connect Core section 5.1). A guarantee for a class covers
/// them whatever a rule calls them.
pub(super) const STANDARD_CLAIMS: [(ClaimClass, &[&str]); 3] = [
    (
        ClaimClass::Contact,
        &["/address/formatted", "/address/street_address", "/email", "/phone_number"],
    ),
    (
        ClaimClass::Identity,
        &[
            "/birthdate",
            "/family_name",
            "/gender",
            "/given_name",
            "/middle_name",
            "/name",
            "/nickname",
            "/picture",
            "/preferred_username",
            "/profile",
            "/website",
        ],
    ),
    (
        ClaimClass::Location,
        &[
            "/address/country",
            "/address/locality",
            "/address/postal_code",
            "/address/region",
            "/zoneinfo",
        ],
    ),
];

/// A compiled `[[never]]` table: claims that no receiver outside some jurisdictions gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guarantee {
    /// Where the table is.
    pub place: Place,
    /// The claims that it names, by their locations in the global token.
    pub claims: BTreeSet<Pointer>,
    /// The classes that it names.
    pub classes: BTreeSet<ClaimClass>,
    /// The claims of these classes: the standard ones, and those that a rule with such a class reads.
    pub classified: BTreeSet<Pointer>,
    /// The jurisdictions in which the claims stay.
    pub outside: BTreeSet<Jurisdiction>,
    /// The kinds of derived values that may leave.
    pub except: BTreeSet<Derivation>,
}

/// A flow that a guarantee forbids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Breach {
    /// The guarantee.
    pub guarantee: Guarantee,
    /// The flow.
    pub flow: Flow,
}

/// Returns the claims that have one of these classes. A rule that drops a claim classifies it too.
pub(crate) fn claims_of_classes(
    classes: &BTreeSet<ClaimClass>,
    rules: &[ClaimRule],
) -> BTreeSet<Pointer> {
    let standard = STANDARD_CLAIMS.iter().filter(|(class, _)| classes.contains(class));
    let standard = standard.flat_map(|(_, claims)| *claims).flat_map(|claim| Pointer::new(claim));
    let ruled = rules.iter().filter(|rule| classes.contains(&rule.class));
    standard.chain(ruled.flat_map(|rule| rule.from.iter().cloned())).collect()
}

/// Returns each of the flows with each guarantee that it breaks.
#[must_use]
pub fn breaches(guarantees: &[Guarantee], flows: &[Flow]) -> Vec<Breach> {
    let mut found = Vec::new();
    for flow in flows {
        let broken = guarantees.iter().filter(|guarantee| guarantee.forbids(flow));
        found.extend(broken.map(|one| Breach { guarantee: one.clone(), flow: flow.clone() }));
    }
    found
}

/// Returns guarantees as audit records have them: one sentence for each claim and each class. So a sentence
/// stays the same when tables are merged or get further claims, and evidence shows that it has held throughout.
#[must_use]
pub fn recorded_guarantees(guarantees: &[Guarantee]) -> Vec<String> {
    let mut sentences = BTreeSet::new();
    for Guarantee { claims, classes, outside, except, .. } in guarantees {
        let single = |claim: Option<&Pointer>, class: Option<&ClaimClass>| Guarantee {
            place: Place::default(),
            claims: claim.into_iter().cloned().collect(),
            classes: class.into_iter().copied().collect(),
            classified: BTreeSet::new(),
            outside: outside.clone(),
            except: except.clone(),
        };
        sentences.extend(claims.iter().map(|claim| single(Some(claim), None).to_string()));
        sentences.extend(classes.iter().map(|class| single(None, Some(class)).to_string()));
    }
    sentences.into_iter().collect()
}

impl Guarantee {
    /// Returns the claims that it covers, by name or by class.
    pub fn covered_claims(&self) -> impl Iterator<Item = &Pointer> {
        self.claims.union(&self.classified)
    }

    /// Returns whether the data is one of its claims, contains one, or is derived from one.
    #[must_use]
    pub fn covers(&self, data: &Data) -> bool {
        let has_class = match data {
            Data::GlobalToken | Data::ProviderNotice => true,
            Data::Claim(source) => source.class.is_some_and(|class| self.classes.contains(&class)),
            Data::Pseudonym | Data::Records | Data::Digests | Data::Secrets => false,
        };
        has_class || self.covered_claims().any(|claim| data.has_claim(claim))
    }

    /// Returns whether a flow takes covered data out of its jurisdictions, as an exception or not.
    #[must_use]
    pub fn is_left_by(&self, flow: &Flow) -> bool {
        let place = flow.receiver.jurisdiction.as_ref();
        self.covers(&flow.data) && !place.is_some_and(|place| self.outside.contains(place))
    }

    /// Returns whether a flow breaks it. A receiver of unknown jurisdiction does so whatever it gets,
    /// because no reviewer could judge that receiver.
    #[must_use]
    pub fn forbids(&self, flow: &Flow) -> bool {
        flow.receiver.jurisdiction.is_none() || self.is_left_by(flow) && !self.excepts(&flow.data)
    }

    /// Returns whether the data is a derived value of a kind that may leave.
    pub(super) fn excepts(&self, data: &Data) -> bool {
        matches!(data, Data::Claim(source)
            if source.derivation.is_some_and(|derivation| self.except.contains(&derivation)))
    }

    /// Returns whether it lets no data leave, of what it covers, that `other` keeps in.
    pub(crate) fn is_as_strict_as(&self, other: &Self) -> bool {
        self.outside.is_subset(&other.outside) && self.except.is_subset(&other.except)
    }
}

/// The guarantee as a sentence without a line, which is the same wherever its table is.
impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let claims = self.claims.iter().map(|claim| format!("`{claim}`"));
        let classes =
            self.classes.iter().map(|class| format!("claims of the class `{}`", class.as_str()));
        let subjects: Vec<String> = claims.chain(classes).collect();
        let verb = if subjects.len() == 1 && self.classes.is_empty() { "leaves" } else { "leave" };
        let places: Vec<String> = self.outside.iter().map(ToString::to_string).collect();
        write!(f, "{} never {verb} {}", enumerate(&subjects, "and"), enumerate(&places, "and"))?;
        let kinds: Vec<String> =
            self.except.iter().map(|kind| format!("`{}`", kind.as_str())).collect();
        if !kinds.is_empty() {
            write!(f, ", except as {}", enumerate(&kinds, "or"))?;
        }
        Ok(())
    }
}

fn enumerate(items: &[String], conjunction: &str) -> String {
    match items {
        [first @ .., last] if !first.is_empty() => {
            format!("{} {conjunction} {last}", first.join(", "))
        }
        _ => items.concat(),
    }
}

impl Breach {
    /// Returns what ends the breach, as an instruction.
    #[must_use]
    pub fn remedy(&self) -> String {
        let Flow { receiver, place, data, path, .. } = &self.flow;
        if receiver.jurisdiction.is_none() {
            if *path == FlowPath::IdentityAssertion {
                return format!("write `jurisdiction` in the `[[border]]` ({place})");
            }
            if let (FlowPath::AuditCopy, Some(host)) = (path, &receiver.via) {
                return format!("ask {host} to give its {} a valid `jurisdiction`", receiver.name);
            }
            return format!(
                "the federation document has the jurisdiction of a region once that has joined. Give \
                 `config check` the document with --federation or --address, or remove {} ({place})",
                receiver.name
            );
        }
        let remove = match (data, &receiver.via) {
            (Data::Claim(source), _) if source.class.is_some() => {
                format!("do not send `{}` there", source.name)
            }
            (Data::Claim(source), _) => {
                format!("do not let `{}` depend on that claim", source.name)
            }
            (_, Some(host)) => format!("remove the entry for {host} ({place})"),
            (_, None) => format!("remove the entry for {} ({place})", receiver.name),
        };
        format!(
            "{remove}. To allow it, change the `[[never]]`, and let an operator with the role `privacy` \
             run `exequatur config weaken`"
        )
    }
}

/// The breach as a clause that names the data, the receiver, the path and both lines.
impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { guarantee, flow } = self;
        let Flow { receiver, path, place, .. } = flow;
        match receiver.jurisdiction {
            Some(_) => write!(f, "sending {flow}")?,
            // The data does not matter then, and would mislead.
            None => write!(
                f,
                "sending anything to {receiver}, by the path `{}` ({place})",
                path.as_str()
            )?,
        }
        write!(f, ", breaks the guarantee that {guarantee} ({})", guarantee.place)
    }
}
