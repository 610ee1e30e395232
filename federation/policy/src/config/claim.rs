//! `[[claim]]`: reads the claim rules and refuses rules that would release too much.

use serde_json::Value;
use toml::de::DeValue;

use super::{
    action,
    check::integer,
    diagnostic::{Report, meant},
    table::{At, Table},
};
use crate::{
    claims::Pointer,
    residency::{
        ClaimAction, ClaimClass, ClaimRule, Coarsening, RuleCondition, Selector, Separator,
        ValueBounds, ValueKind, is_linking_claim, is_protocol_claim,
    },
};

/// The maximum length of a regional claim name, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// Reads one `[[claim]]` table. `upstreams` contains the names of the region's providers.
pub(super) fn compile(
    table: &Table<'_>,
    upstreams: &[&str],
    report: &mut Report<'_>,
) -> Option<ClaimRule> {
    let class = table.choice("class", &ClaimClass::ALL, ClaimClass::as_str);
    let action = action::compile(table, class.as_ref().map(|c| c.value), report);
    let from = from(table, action.as_ref(), report);
    let selector = selector(table, report);
    let upstream = upstream(table, upstreams, report);
    let when = table.table("when").filter(|t| t.has("at")).and_then(|t| condition(&t));
    let bounds = ValueBounds {
        kind: table.choice("type", &KINDS, kind_name).map(|k| k.value),
        bytes_max: size(table.integer("bytes_max")),
        items_max: size(table.integer("items_max")),
    };
    let (action, from, selector) = (action?, from?, selector?);
    check_selector(table, &action, &selector, report);
    check_linking(table, &action, &from, &selector, report);
    check_email(table, &action, &from, report);
    let to = to(table, &action, &from, report)?;
    let required = table.flag("required");
    if required && action == ClaimAction::Drop {
        let message = "`required` has no meaning for a claim that is dropped";
        report.error(&table.location_of("required"), message, None);
    }
    Some(ClaimRule {
        line: report.line(&table.location),
        upstream: upstream?,
        from,
        class: class?.value,
        when,
        selector,
        bounds,
        action,
        to,
        required,
    })
}

/// Reports rules for the same provider that write the same claim.
pub(super) fn check_targets(rules: &[(Table<'_>, ClaimRule)], report: &mut Report<'_>) {
    for (index, (table, rule)) in rules.iter().enumerate() {
        let same = |(_, other): &&(Table<'_>, ClaimRule)| {
            let both = other.upstream.is_none() || rule.upstream.is_none();
            let releases = other.action != ClaimAction::Drop && rule.action != ClaimAction::Drop;
            releases && other.to == rule.to && (both || other.upstream == rule.upstream)
        };
        if let Some((_, first)) = rules.iter().take(index).find(same) {
            let message = format!("the rule in line {} already writes `{}`", first.line, rule.to);
            let hint = "write one rule for each claim, and use `first_of` for several sources";
            report.error(&table.location_of("to"), message, Some(hint.to_owned()));
        }
    }
}

/// Returns the name of the claim that a rule with errors is meant to write.
pub(super) fn declared_name(table: &Table<'_>) -> Option<String> {
    let own = || Some(table.text("from")?.value.rsplit('/').next()?.to_owned());
    table.text("to").map(|to| to.value).or_else(own)
}

const KINDS: [ValueKind; 3] = [ValueKind::Text, ValueKind::Number, ValueKind::Flag];

const fn kind_name(kind: ValueKind) -> &'static str {
    match kind {
        ValueKind::Flag => "flag",
        ValueKind::Number => "number",
        ValueKind::Text => "text",
    }
}

fn size(number: Option<u32>) -> usize {
    number.and_then(|n| usize::try_from(n).ok()).unwrap_or_default()
}

fn from(
    table: &Table<'_>,
    action: Option<&ClaimAction>,
    report: &mut Report<'_>,
) -> Option<Vec<Pointer>> {
    let lone_constant = matches!(action, Some(ClaimAction::Constant(_)));
    match (table.has("from"), table.has("first_of")) {
        (true, false) => Some(vec![table.pointer("from")?.value]),
        (false, true) => {
            let locations: Vec<Pointer> =
                table.pointers("first_of").into_iter().map(|p| p.value).collect();
            if locations.is_empty() {
                report.error(
                    &table.location_of("first_of"),
                    "`first_of` must name at least one location",
                    None,
                );
                return None;
            }
            Some(locations)
        }
        (false, false) if lone_constant => Some(Vec::new()),
        (both, _) => {
            let location =
                if both { table.location_of("first_of") } else { table.location.clone() };
            let hint = "write from = \"/claim\", or first_of = [\"/one\", \"/other\"]";
            let message = "the rule needs exactly one of `from` and `first_of`";
            report.error(&location, message, Some(hint.to_owned()));
            None
        }
    }
}

fn selector(table: &Table<'_>, report: &mut Report<'_>) -> Option<Selector> {
    let present = table.present(&["each", "keys", "split"]);
    if let [_, second, ..] = present.as_slice() {
        let message = "a rule can have only one of `each`, `keys` and `split`";
        report.error(&table.location_of(second), message, None);
        return None;
    }
    let is_true = |key| table.flag(key);
    let selector = match present.first().copied() {
        Some("each") if table.raw("each").is_some_and(|r| r.value.is_str()) => {
            Selector::Each(Some(table.pointer("each")?.value))
        }
        Some("each") if is_true("each") => Selector::Each(None),
        Some("keys") if is_true("keys") => Selector::Keys,
        Some("split") => match table.text("split")?.value.as_str() {
            "comma" => Selector::Split(Separator::Comma),
            _ => Selector::Split(Separator::Space),
        },
        _ => Selector::Whole,
    };
    Some(selector)
}

/// Returns the upstream of the rule. `Some(None)` means the only upstream of the region.
fn upstream(
    table: &Table<'_>,
    upstreams: &[&str],
    report: &mut Report<'_>,
) -> Option<Option<String>> {
    match table.text("upstream") {
        Some(name) if upstreams.contains(&name.value.as_str()) => Some(Some(name.value)),
        Some(name) => {
            let message = format!("`{}` is not an upstream of this region", name.value);
            report.error(&name.location, message, meant(&name.value, upstreams));
            None
        }
        None if upstreams.len() > 1 && !table.has("upstream") => {
            let message = "the rule needs `upstream`, because the region has several";
            report.error(&table.location, message, meant("", upstreams));
            None
        }
        None => Some(None),
    }
}

fn condition(table: &Table<'_>) -> Option<RuleCondition> {
    let equals = scalar(table.raw("equals")?.value)?;
    Some(RuleCondition { at: table.pointer("at")?.value, equals })
}

/// Returns a text, number or flag of the file as a JSON value.
pub(super) fn scalar(value: &DeValue<'_>) -> Option<Value> {
    match value {
        DeValue::String(text) => Some(Value::from(text.as_ref())),
        DeValue::Boolean(flag) => Some(Value::from(*flag)),
        DeValue::Integer(_) => integer(value).map(Value::from),
        DeValue::Float(_) | DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => None,
    }
}

/// Returns the regional name of the claim: `to`, or else the claim's own name.
fn to(
    table: &Table<'_>,
    action: &ClaimAction,
    from: &[Pointer],
    report: &mut Report<'_>,
) -> Option<String> {
    let own = from.first().map(Pointer::last_member);
    let given = table.text("to");
    if let Some(problem) = naming_problem(action, own, given.as_ref()) {
        report.error(&table.location_of("to"), problem.0, Some(problem.1.to_owned()));
        return None;
    }
    let location = given.as_ref().map_or_else(|| table.location_of("from"), |t| t.location.clone());
    let to = given.map_or_else(|| own.unwrap_or_default().to_owned(), |t| t.value);
    if *action == ClaimAction::Drop {
        return Some(to);
    }
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"_-.:/".contains(&b);
    if to.len() > NAME_BYTES_MAX || !to.bytes().all(plain) {
        let message = format!("`{to}` cannot be a claim's name: use letters, digits, _ - . : /");
        report.error(&location, message, Some("name it with `to`".to_owned()));
        return None;
    }
    if is_protocol_claim(&to) {
        let message = format!("`{to}` is a claim of the protocol, which rules cannot write");
        report.error(&location, message, Some("choose another name in `to`".to_owned()));
        return None;
    }
    Some(to)
}

fn naming_problem(
    action: &ClaimAction,
    own: Option<&str>,
    given: Option<&At<String>>,
) -> Option<(&'static str, &'static str)> {
    match (action, given) {
        (ClaimAction::Rename, None) => Some(("`rename` needs a name", "write to = \"name\"")),
        (ClaimAction::Keep, Some(to)) if own != Some(to.value.as_str()) => {
            Some(("`keep` keeps the claim's own name", "write action = \"rename\""))
        }
        (ClaimAction::Drop, Some(_)) => {
            Some(("a dropped claim cannot have a new name", "remove `to`"))
        }
        (ClaimAction::Constant(_), None) if own.is_none() => {
            Some(("a constant without `from` needs a name", "write to = \"name\""))
        }
        _ => None,
    }
}

fn check_selector(
    table: &Table<'_>,
    action: &ClaimAction,
    selector: &Selector,
    report: &mut Report<'_>,
) {
    let whole =
        matches!(action, ClaimAction::Coarsen(_) | ClaimAction::Constant(_) | ClaimAction::Drop);
    if whole && *selector != Selector::Whole {
        let message = format!("`{}` applies to the claim as a whole", action.as_str());
        let key = table.present(&["each", "keys", "split"]).first().copied().unwrap_or("each");
        report.error(&table.location_of(key), message, Some(format!("remove `{key}`")));
    }
}

fn check_linking(
    table: &Table<'_>,
    action: &ClaimAction,
    from: &[Pointer],
    selector: &Selector,
    report: &mut Report<'_>,
) {
    if !action.carries_value() {
        return;
    }
    let inner = match selector {
        Selector::Each(Some(inner)) => Some(inner),
        Selector::Each(None) | Selector::Keys | Selector::Split(_) | Selector::Whole => None,
    };
    let mut members = from.iter().chain(inner).flat_map(|p| p.members());
    if let Some(linking) = members.find(|m| is_linking_claim(m)) {
        let message = format!(
            "`{linking}` is the same at every service, so services could link a person's data"
        );
        let hint = "drop it, or write action = \"pseudonymise\"";
        let key = if table.has("from") { "from" } else { "first_of" };
        report.error(&table.location_of(key), message, Some(hint.to_owned()));
    }
}

/// Requires `/email` as the source of `email-domain`: `email_verified` refers only to that address.
fn check_email(table: &Table<'_>, action: &ClaimAction, from: &[Pointer], report: &mut Report<'_>) {
    let coarsens = matches!(action, ClaimAction::Coarsen(Coarsening::EmailDomain { .. }));
    if coarsens && !from.iter().all(|p| p.as_str() == "/email") {
        let message = "`email-domain` can only read `/email`, because `email_verified` refers to \
                       that address";
        let key = if table.has("from") { "from" } else { "first_of" };
        report.error(&table.location_of(key), message, None);
    }
}
