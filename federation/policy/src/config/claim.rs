//! `[[claim]]`: reads the claim rules and refuses rules that would release too much.

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    action::{self, Action},
    diagnostic::{Location, Report},
    key::{At, Key, KeyState, List, Required, present},
    scalar::{Name, Scalar},
    schema::Mark,
};
use crate::{
    claims::Pointer,
    naming::meant,
    provider_subjects::PROVIDER_SUBJECT_CLAIM,
    residency::{
        ClaimAction, ClaimClass, ClaimRule, Coarsening, ITEMS_MAX, NESTING_MAX, RuleRequirement,
        Selector, Separator, TEXT_BYTES_MAX, ValueBounds, ValueKind, claim_path, is_linking_claim,
        is_protocol_claim, nested_pointer,
    },
};

/// The maximum length of a regional claim name, in bytes.
const NAME_BYTES_MAX: usize = 128;

#[derive(Deserialize, JsonSchema)]
pub(super) struct ClaimTable {
    /// The provider that the rule applies to. Required if the region has several.
    pub(super) provider: Key<Name>,
    /// Location of the claim in the global token. Write either this or `first_of`.
    #[schemars(transform = Mark::Label)]
    pub(super) from: Key<Pointer>,
    /// Possible locations of the claim. The first one with a value is used.
    pub(super) first_of: Key<List<Pointer>>,
    /// What the claim reveals about a person: identity, contact data, location, employer,
    /// permissions, or nothing ("technical").
    pub(super) class: Required<ClaimClass>,
    /// What the region does with the claim. "keep": releases it unchanged under its own name.
    /// "rename": releases it unchanged under the name in `to`. "drop": releases nothing.
    /// "pseudonymise": releases an HMAC that links only tokens of the same person.
    pub(super) action: Required<Action>,
    /// Name of the released claim. By default its original name, without the objects around it. A pointer
    /// such as "/realm_access/roles" writes a member of an object, and is the claim's name in this file.
    #[schemars(transform = Mark::Label)]
    pub(super) to: Key<String>,
    /// Requirement under which the rule applies.
    pub(super) when: Key<WhenTable>,
    /// Whether a token is refused if the rule applies but releases nothing.
    #[schemars(extend("default" = false))]
    pub(super) required: Key<bool>,
    /// The only accepted type. Another one, or an object, refuses each token that would have the claim.
    pub(super) r#type: Key<ValueKind>,
    /// Maximum length of a text that is released unchanged, in bytes. A longer one refuses each token
    /// that would have the claim.
    #[schemars(range(min = 1, max = TEXT_BYTES_MAX), extend("default" = 256))]
    pub(super) bytes_max: Key<u32>,
    /// Maximum number of elements that are released. A longer list refuses each token that would have
    /// the claim. Without this key, `token_bytes_max` of the resource decides.
    #[schemars(range(min = 1, max = ITEMS_MAX))]
    pub(super) items_max: Key<u32>,
    /// The service always gets an array, also if the provider sends a single value without one. The
    /// action applies to each element, or to the member of each element that a pointer names.
    /// Without `each`, the service gets an array only if the provider sends one.
    pub(super) each: Key<EachSelector>,
    /// The claim must be an object. The action applies to its member names.
    pub(super) keys: Key<bool>,
    /// The claim must be a text or an array of texts. The action applies to each part, and the
    /// service gets an array.
    pub(super) split: Key<Separator>,
    /// The claim may also be an object with an object for each customer, as Keycloak's `organization`. The
    /// service gets all of its names, each with only these members, such as "/id". A condition sees the
    /// names. Another region accepts no object at a border.
    pub(super) members: Key<List<Pointer>>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct WhenTable {
    /// Location of the value.
    pub(super) at: Required<Pointer>,
    /// Expected value.
    pub(super) equals: Required<Scalar>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum EachSelector {
    Flag(bool),
    Member(Pointer),
}

impl ClaimTable {
    /// Returns those of the keys that select parts of the claim that the file has.
    fn selectors(&self) -> Vec<&KeyState> {
        present(&[&self.each, &self.keys, &self.split, &self.members])
    }

    /// Returns the location of the claim's sources.
    fn source(&self) -> &Location {
        if self.from.is_set { &self.from.location } else { &self.first_of.location }
    }
}

/// Reads one `[[claim]]` table. `providers` contains the names of the region's providers.
pub(super) fn compile(
    table: &At<ClaimTable>,
    providers: &[&str],
    report: &mut Report<'_>,
) -> Option<ClaimRule> {
    let class = table.class.cloned();
    let action = table.action.at().and_then(|action| action::compile(action, class, report));
    let from = from(table, action.as_ref(), report);
    let selector = selector(table, report);
    let provider = provider(table, providers, report);
    let when = table.when.get().and_then(requirement);
    let bounds = ValueBounds {
        kind: table.r#type.cloned(),
        bytes_max: size(table.bytes_max.cloned()),
        items_max: table.items_max.cloned().map_or(ITEMS_MAX, |items| size(Some(items))),
    };
    let action = action?;
    let from = from?;
    let selector = selector?;
    check_selector(table, &action, &selector, report);
    check_releases(table, &action, &from, &selector, report);
    check_linking(table, &action, &from, &selector, report);
    check_email(table, &action, &from, report);
    let to = to(table, &action, &from, report)?;
    let required = table.required.is_true();
    if required && action == ClaimAction::Drop {
        let message = "`required` has no meaning for a claim that is dropped";
        report.error(&table.required.location, message, None);
    }
    Some(ClaimRule {
        line: report.line(&table.location),
        provider: provider?,
        from,
        class: class?,
        when,
        selector,
        bounds,
        action,
        to,
        required,
    })
}

/// Reports rules for the same provider that write the same claim.
pub(super) fn check_targets(rules: &[(&At<ClaimTable>, ClaimRule)], report: &mut Report<'_>) {
    for (index, (table, rule)) in rules.iter().enumerate() {
        let same = |(_, other): &&(&At<ClaimTable>, ClaimRule)| {
            let both = other.provider.is_none() || rule.provider.is_none();
            let releases = other.action != ClaimAction::Drop && rule.action != ClaimAction::Drop;
            releases && other.to == rule.to && (both || other.provider == rule.provider)
        };
        if let Some((_, first)) = rules.iter().take(index).find(same) {
            let message = format!("the rule in line {} already writes `{}`", first.line, rule.to);
            let hint = "write one rule for each claim, and use `first_of` for several sources";
            report.error(&table.to.location, message, Some(hint.to_owned()));
        }
    }
}

/// Returns the name of the claim that a rule with errors is meant to write.
pub(super) fn declared_name(table: &ClaimTable) -> Option<String> {
    let own = || Some(table.from.get()?.as_str().rsplit('/').next()?.to_owned());
    table.to.string().or_else(own)
}

fn size(number: Option<u32>) -> usize {
    number.and_then(|n| usize::try_from(n).ok()).unwrap_or_default()
}

fn from(
    table: &At<ClaimTable>,
    action: Option<&ClaimAction>,
    report: &mut Report<'_>,
) -> Option<Vec<Pointer>> {
    let lone_constant = matches!(action, Some(ClaimAction::Constant(_)));
    match (table.from.is_set, table.first_of.is_set) {
        (true, false) => Some(vec![table.from.cloned()?]),
        (false, true) => {
            let locations = table.first_of.values();
            if locations.is_empty() {
                report.error(
                    &table.first_of.location,
                    "`first_of` must name at least one location",
                    None,
                );
                return None;
            }
            Some(locations)
        }
        (false, false) if lone_constant => Some(Vec::new()),
        (..) => {
            let hint = "write from = \"/claim\", or first_of = [\"/one\", \"/other\"]";
            let message = "the rule needs exactly one of `from` and `first_of`";
            report.error(&table.first_of.location, message, Some(hint.to_owned()));
            None
        }
    }
}

fn selector(table: &At<ClaimTable>, report: &mut Report<'_>) -> Option<Selector> {
    if let [_, second, ..] = table.selectors().as_slice() {
        let message = "a rule can have only one of `each`, `keys`, `members` and `split`";
        report.error(&second.location, message, None);
        return None;
    }
    if table.members.is_set {
        report.needs_level_2(&table.members.location);
        return Some(Selector::Members(table.members.values()));
    }
    Some(match (table.each.get(), table.split.cloned()) {
        (Some(EachSelector::Member(member)), _) => Selector::Each(Some(member.clone())),
        (Some(EachSelector::Flag(true)), _) => Selector::Each(None),
        (_, Some(separator)) => Selector::Split(separator),
        _ if table.keys.is_true() => Selector::Keys,
        _ => Selector::Whole,
    })
}

/// Returns the provider of the rule. `Some(None)` means the only provider of the region.
fn provider(
    table: &At<ClaimTable>,
    providers: &[&str],
    report: &mut Report<'_>,
) -> Option<Option<String>> {
    match table.provider.text() {
        Some(name) if providers.contains(&name.value.as_str()) => Some(Some(name.value)),
        Some(name) => {
            let message = format!("`{}` is not a provider of this region", name.value);
            report.error(&name.location, message, meant(&name.value, providers));
            None
        }
        None if providers.len() > 1 && !table.provider.is_set => {
            let message = "the rule needs `provider`, because the region has several";
            report.error(&table.location, message, meant("", providers));
            None
        }
        None => Some(None),
    }
}

fn requirement(table: &WhenTable) -> Option<RuleRequirement> {
    Some(RuleRequirement { at: table.at.cloned()?, equals: table.equals.get()?.into() })
}

/// Returns the regional name of the claim: `to`, or else the claim's own name.
fn to(
    table: &At<ClaimTable>,
    action: &ClaimAction,
    from: &[Pointer],
    report: &mut Report<'_>,
) -> Option<String> {
    let own = from.first().map(Pointer::last_member);
    let given = table.to.text();
    if let Some(problem) = naming_problem(action, from.first(), given.as_ref()) {
        report.error(&table.to.location, problem.0, Some(problem.1.to_owned()));
        return None;
    }
    let location = if given.is_some() { &table.to.location } else { &table.from.location };
    let to = given.map_or_else(|| own.unwrap_or_default().to_owned(), |t| t.value);
    if *action == ClaimAction::Drop {
        return Some(to);
    }
    let is_nested = to.starts_with('/');
    let plain = |b: u8| {
        b.is_ascii_alphanumeric() || b"_-.:/".contains(&b) || (is_nested && b"~@".contains(&b))
    };
    if to.len() > NAME_BYTES_MAX || !to.bytes().all(plain) {
        let message = format!("`{to}` cannot be a claim's name: use letters, digits, _ - . : /");
        report.error(location, message, Some("name it with `to`".to_owned()));
        return None;
    }
    if !check_nested(&to, location, report) {
        return None;
    }
    // A rule could otherwise put a value of the provider's token into `cnf`, `act` or `scope`.
    if is_protocol_claim(&to) {
        let message = format!("`{to}` is a claim of the protocol, which rules cannot write");
        report.error(location, message, Some("choose another name in `to`".to_owned()));
        return None;
    }
    Some(to)
}

/// Reports a name that begins like that of a nested claim, and is none. Returns whether the name is valid.
fn check_nested(name: &str, location: &Location, report: &mut Report<'_>) -> bool {
    let is_valid = !name.starts_with('/')
        || nested_pointer(name)
            .is_some_and(|at| at.members().first().is_some_and(|at| at != PROVIDER_SUBJECT_CLAIM));
    if !is_valid {
        let message = format!("`{name}` begins with a slash, but cannot be a nested claim");
        let hint = format!(
            "write a plain name such as \"roles\", or a pointer with 2 to {NESTING_MAX} members such as \
             \"/realm_access/roles\". The first has no `~`, and is not `{PROVIDER_SUBJECT_CLAIM}`"
        );
        report.error(location, message, Some(hint));
    }
    is_valid
}

/// Reports the claims of one token that cannot all be in it, because one would be inside another.
pub(super) fn check_layout(names: &[At<String>], report: &mut Report<'_>) {
    for name in names.iter().filter(|name| name.value.starts_with('/')) {
        check_nested(&name.value, &name.location, report);
        let path = claim_path(&name.value);
        let is_around = |other: &&At<String>| {
            other.value != name.value && path.starts_with(&claim_path(&other.value))
        };
        if let Some(outer) = names.iter().find(is_around) {
            let message = format!("`{}` would be inside the claim `{}`", name.value, outer.value);
            let hint = "remove one of the two, or give one another name in `to`".to_owned();
            report.error(&name.location, message, Some(hint));
        }
    }
}

fn naming_problem(
    action: &ClaimAction,
    source: Option<&Pointer>,
    given: Option<&At<String>>,
) -> Option<(&'static str, &'static str)> {
    let is_own =
        |name: &str| source.is_some_and(|at| [at.last_member(), at.as_str()].contains(&name));
    match (action, given) {
        (ClaimAction::Rename, None) => Some(("`rename` needs a name", "write to = \"name\"")),
        (ClaimAction::Keep, Some(to)) if !is_own(&to.value) => {
            Some(("`keep` keeps the claim's own name", "write action = \"rename\""))
        }
        (ClaimAction::Drop, Some(_)) => {
            Some(("a dropped claim cannot have a new name", "remove `to`"))
        }
        (ClaimAction::Constant(_), None) if source.is_none() => {
            Some(("a constant without `from` needs a name", "write to = \"name\""))
        }
        _ => None,
    }
}

fn check_selector(
    table: &At<ClaimTable>,
    action: &ClaimAction,
    selector: &Selector,
    report: &mut Report<'_>,
) {
    let whole =
        matches!(action, ClaimAction::Coarsen(_) | ClaimAction::Constant(_) | ClaimAction::Drop);
    if let Some(key) = table.selectors().first().filter(|_| whole && *selector != Selector::Whole) {
        let message = format!("`{}` applies to the claim as a whole", action.as_str());
        report.error(&key.location, message, Some(format!("remove `{}`", key.name)));
    } else if table.members.is_set && !action.carries_value() {
        let message = "`members` needs the action \"keep\" or \"rename\"";
        let hint = "to transform the names of an object, write keys = true instead".to_owned();
        report.error(&table.members.location, message, Some(hint));
    }
}

/// Returns a member that a rule can read instead, if providers send an object at this location: Keycloak's
/// roles, and the address of OpenID Connect Core section 5.1.1.
fn member_of_object(at: &Pointer) -> Option<String> {
    let members: Vec<&str> = at.members().iter().map(String::as_str).collect();
    match members.as_slice() {
        ["realm_access"] | ["resource_access", _] => Some(format!("{at}/roles")),
        ["resource_access"] => Some(format!("{at}/CLIENT/roles")),
        ["address"] => Some(format!("{at}/country")),
        _ => None,
    }
}

/// Refuses a rule that can never release anything. Its service would miss the claim only in production.
fn check_releases(
    table: &At<ClaimTable>,
    action: &ClaimAction,
    from: &[Pointer],
    selector: &Selector,
    report: &mut Report<'_>,
) {
    if matches!(action, ClaimAction::Coarsen(_) | ClaimAction::Constant(_) | ClaimAction::Drop) {
        return;
    }
    let kind = table.r#type.cloned();
    match selector {
        Selector::Keys | Selector::Split(_) if kind.is_some_and(|kind| kind != ValueKind::Text) => {
            let message =
                "the rule can never release anything: `keys` and `split` yield only texts";
            report.error(&table.r#type.location, message, Some("remove `type`".to_owned()));
        }
        // With `type`, the file says that this provider sends something else than an object.
        Selector::Each(None) | Selector::Split(_) | Selector::Whole if kind.is_none() => {
            let members: Option<Vec<String>> = from.iter().map(member_of_object).collect();
            let Some(member) = members.and_then(|members| members.into_iter().next()) else {
                return;
            };
            let message = "the rule can never release anything: the claim is an object, which could \
                           contain members that no rule names";
            let hint = format!(
                "write a rule for each member, such as from = \"{member}\" with to = \"{member}\". If \
                 your provider sends a text there, write type = \"text\""
            );
            report.error(table.source(), message, Some(hint));
        }
        Selector::Each(_)
        | Selector::Keys
        | Selector::Members(_)
        | Selector::Split(_)
        | Selector::Whole => {}
    }
}

/// The linking claims in which providers have the id of a user.
const USER_ID_CLAIMS: [&str; 5] = ["oid", "sub", "uid", "user_id", "userid"];

fn check_linking(
    table: &At<ClaimTable>,
    action: &ClaimAction,
    from: &[Pointer],
    selector: &Selector,
    report: &mut Report<'_>,
) {
    // Only a value that is released unchanged can link a person's records.
    if !action.carries_value() {
        return;
    }
    let inner = match selector {
        Selector::Each(Some(inner)) => std::slice::from_ref(inner),
        Selector::Members(members) => members.as_slice(),
        Selector::Each(None) | Selector::Keys | Selector::Split(_) | Selector::Whole => &[],
    };
    let mut members = from.iter().chain(inner).flat_map(|p| p.members());
    if let Some(linking) = members.find(|m| is_linking_claim(m)) {
        let message = format!(
            "`{linking}` is the same at every service, so services could link a person's data"
        );
        let mut hint = "drop it, or write action = \"pseudonymise\"".to_owned();
        if USER_ID_CLAIMS.contains(&linking.to_ascii_lowercase().as_str()) {
            hint.push_str(
                ". If a service has accounts under the provider's ids, write subject = \"provider\" \
                 in its `[[resource]]`",
            );
        }
        report.error(table.source(), message, Some(hint));
    }
}

/// Requires `/email` as the source of `email-domain`: `email_verified` refers only to that address.
fn check_email(
    table: &At<ClaimTable>,
    action: &ClaimAction,
    from: &[Pointer],
    report: &mut Report<'_>,
) {
    let coarsens = matches!(action, ClaimAction::Coarsen(Coarsening::EmailDomain { .. }));
    if coarsens && !from.iter().all(|p| p.as_str() == "/email") {
        let message = "`email-domain` can only read `/email`, because `email_verified` refers to \
                       that address";
        report.error(table.source(), message, None);
    }
}
